//! Values outside of statements: their text and binary forms, their keys in indexes, and single operators.

pub(crate) mod builtin;
pub mod embedded_oids;
pub mod io;
pub mod keys;
pub mod spatial_terms;
pub mod terms;
