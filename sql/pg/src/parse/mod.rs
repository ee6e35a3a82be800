//! Parsing with PostgreSQL's grammar, and the parsed forms of utility statements other than DDL.

pub(crate) mod back_references;
pub(crate) mod cast_marks;
pub(crate) mod collate;
pub mod control;
pub mod copy;
pub mod cursor;
pub mod dialect;
pub(crate) mod in_lists;
pub mod inner;
pub(crate) mod input_values;
pub(crate) mod json_subscripts;
pub mod lexemes;
pub mod maintenance;
pub mod parsed;
pub(crate) mod plpgsql;
pub(crate) mod regex_locale;
pub(crate) mod row_text;
pub mod settings;
pub(crate) mod spatial_modifiers;
pub(crate) mod sql_json;
pub(crate) mod subject;
pub(crate) mod tokens;
pub(crate) mod walk;
