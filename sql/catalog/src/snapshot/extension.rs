//! The installed extensions, and the members of `pg_cron`, which do not record their extension. Pure logic, without
//! I/O.

use pg::{ObjectKind, extensions::pg_cron};

use crate::{
    CatalogSnapshot, Object,
    error::{SqlResult, sql_bail},
    object::properties::ScriptExtension,
};

impl CatalogSnapshot {
    /// Returns the installed extension of this name.
    pub fn extension(&self, name: &str) -> Option<&Object> {
        self.of_kind(ObjectKind::Extension).find(|extension| extension.name == name)
    }

    /// Returns the extension whose script the transaction is running.
    pub fn running_extension(&self) -> Option<(&Object, &ScriptExtension)> {
        self.of_kind(ObjectKind::Extension)
            .filter_map(|object| Some((object, object.script_extension()?)))
            .find(|(_, extension)| extension.is_running)
    }

    /// Fails with 0A000 within an extension's script. `tag` is that of CREATE EXTENSION or ALTER EXTENSION.
    pub fn check_not_in_script(&self, tag: &str) -> SqlResult<()> {
        if self.running_extension().is_some() {
            sql_bail!(FEATURE_NOT_SUPPORTED, "nested {tag} is not supported");
        }
        Ok(())
    }

    /// Returns the id and the name of the schema, tables, sequences and functions of `pg_cron`, if it is installed.
    pub fn cron_members(&self) -> Vec<(u32, &str)> {
        let Some(schema) = self.extension(pg_cron::NAME).and(self.schema(pg_cron::SCHEMA)) else { return Vec::new() };
        let name = |id: u32| {
            let function = || self.object(id).filter(|object| object.kind == ObjectKind::Function);
            (self.by_id(id).map(|table| table.name.as_str()))
                .or_else(|| self.sequence(id).map(|sequence| sequence.name.as_str()))
                .or_else(|| function().map(|function| function.name.as_str()))
        };
        let all = self.members_of(pg_cron::SCHEMA).into_iter().filter_map(|id| Some((id, name(id)?)));
        all.filter(|(_, name)| pg_cron::is_member(name)).chain([(schema.id, pg_cron::SCHEMA)]).collect()
    }
}
