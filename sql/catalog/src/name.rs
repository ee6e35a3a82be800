//! Names as statements have them. PURE.

pub use pg::{ddl::RelationName, quoted};
