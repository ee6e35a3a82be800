//! Names as statements have them. PURE.

pub use pg::{ddl::RelationName, quoted};

/// The schema of user tables.
pub const PUBLIC_SCHEMA: &str = "public";

/// The schema of PostgreSQL's system tables.
pub const PG_CATALOG: &str = "pg_catalog";

/// The standard's schema.
pub const INFORMATION_SCHEMA: &str = "information_schema";
