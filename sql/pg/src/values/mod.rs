//! Operations on values that need no SQL statement: text and binary conversion, index key encoding, and calls of
//! built-in operators and casts.

mod binary_parts;
pub(crate) mod builtin;
pub mod embedded_roles;
pub mod embedded_text;
pub mod exclusion;
pub mod extents;
pub mod index_classes;
pub mod io;
pub mod keys;
pub mod spatial_index;
pub mod spatial_terms;
pub mod stored;
pub mod terms;

pub(crate) mod any_array;
