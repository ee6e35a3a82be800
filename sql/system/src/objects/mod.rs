//! The system tables about objects other than relations and roles.

pub(crate) mod pg_cast;
pub(crate) mod pg_collation;
pub(crate) mod pg_database;
pub(crate) mod pg_depend;
pub(crate) mod pg_description;
pub(crate) mod pg_enum;
pub(crate) mod pg_event_trigger;
pub(crate) mod pg_extension;
pub(crate) mod pg_namespace;
pub(crate) mod pg_operator;
pub(crate) mod pg_proc;
pub mod pg_publication;
pub(crate) mod pg_shdescription;
pub(crate) mod pg_subscription;
pub(crate) mod pg_tablespace;
pub(crate) mod pg_type;
pub(crate) mod text_search;
pub mod user_objects;
