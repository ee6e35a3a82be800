//! Relation names, identifier quoting, and the names of the built-in schemas. Pure logic, without I/O.

pub use analyzer::ddl::RelationName;
pub use pg::quoted;

/// The default schema for user tables.
pub const PUBLIC_SCHEMA: &str = "public";

/// The schema of PostgreSQL's system tables.
pub const PG_CATALOG: &str = "pg_catalog";

/// The SQL standard's information schema.
pub const INFORMATION_SCHEMA: &str = "information_schema";
