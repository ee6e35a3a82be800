//! The setting `flaredb.list_schema`, which decides whether the system tables list the schema `flaredb`.
//!
//! A person should find the schema, and a program that walks over all schemas should not. psql's `\dn` asks the same
//! question as such a program, so only the client's name tells them apart. Scripts run in psql too. They mostly use
//! views such as `information_schema.tables`, or loops in DO blocks, which psql's own commands never do.

use super::{definitions::LIST_FLAREDB_SCHEMA_SETTING, store::Settings};

impl Settings {
    /// Returns whether a scan of a system table sees the schema `flaredb`. `is_direct` says that the client's own
    /// statement names the table, and not a view or a function.
    pub(crate) fn shows_flaredb_schema(&self, is_direct: bool) -> bool {
        let value_of = |name: &str| self.show(name).unwrap_or_default();

        // pg_dump turns this restriction on. A dump with the schema could not be restored.
        if !value_of("restrict_nonsystem_relation_kind").is_empty() {
            return false;
        }

        match value_of(LIST_FLAREDB_SCHEMA_SETTING) {
            "on" => true,
            "auto" => is_direct && value_of("application_name") == "psql",
            _ => false,
        }
    }
}
