//! The values of ALTER SYSTEM, which every session inherits unless it has a value of its own. Pure logic, without I/O.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    CatalogSnapshot, Roles,
    configuration::{Configuration, Parameter, placement},
    error::{SqlError, SqlResult},
};
use proto::settings::{ClusterSettings, Setting};

use super::{
    definitions::{
        BUILTIN_SETTINGS, NO_EFFECT_SETTINGS, SettingDefinition, SettingKind, SettingLocation, find_setting_storage,
        is_transaction_mode_setting,
    },
    store::{Settings, StoredValues},
};

/// What a session inherits from the cluster, and the parts of the catalog that it was last checked against.
#[derive(Debug)]
pub(super) struct SystemValues {
    /// They have the quotas of roles and databases.
    roles: Arc<Roles>,
    configuration: Arc<Configuration>,
    /// The settings that are not left to their defaults, as SHOW prints them.
    texts: BTreeMap<String, String>,
}

impl SystemValues {
    /// `base` has the values of the cluster's settings without ALTER SYSTEM.
    fn new(catalog: &CatalogSnapshot, base: ClusterSettings) -> Self {
        let mut texts = catalog.configuration().listed_parameters();
        texts.retain(|name, _| Parameter::named(name).is_shown());
        for setting in Setting::ALL {
            let text = base.get(setting).map(|value| setting.format(value));
            if let Some(text) = text.filter(|text| text != setting.default_text()) {
                texts.entry(setting.name().to_owned()).or_insert(text);
            }
        }

        SystemValues { roles: Arc::clone(catalog.roles()), configuration: Arc::clone(catalog.configuration()), texts }
    }

    /// Returns the value that the cluster gives a setting in place of its default.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }
}

impl SettingDefinition {
    /// Returns whether ALTER SYSTEM can change the setting. It cannot change those that are read-only or have no
    /// effect, nor those that belong to one transaction or to one client's byte stream.
    fn allows_alter_system(&self) -> bool {
        let is_settable = !matches!(self.kind, SettingKind::Fixed | SettingKind::Seed | SettingKind::Encoding)
            || Parameter::named(self.name) != Parameter::SessionDefault;
        is_settable && !NO_EFFECT_SETTINGS.contains(&self.name) && !is_transaction_mode_setting(self.name)
    }
}

/// A validated assignment of ALTER SYSTEM.
pub(in crate::session) struct AlterSystemAssignment {
    /// The setting's name, in PostgreSQL's spelling.
    pub name: &'static str,
    /// `None` for RESET. The default of a session's setting is as SHOW prints it.
    pub value: Option<String>,
}

impl AlterSystemAssignment {
    /// Fails with 42704 for an unknown setting, with 0A000 for one that ALTER SYSTEM cannot change, and with 22023 for
    /// an invalid default of a session's setting.
    pub fn new(name: &str, value: Option<&str>) -> SqlResult<Self> {
        let row = match find_setting_storage(name)? {
            SettingLocation::BuiltIn(at) if BUILTIN_SETTINGS[at].allows_alter_system() => &BUILTIN_SETTINGS[at],
            _ => {
                let others = placement::PARAMETERS.join(", ");
                let hint = format!(
                    "ALTER SYSTEM sets hba, ident, {others}, and the defaults of settings that have an effect."
                );
                return Err(SqlError::unsupported(format!("ALTER SYSTEM for \"{name}\"")).with_hint(hint));
            }
        };

        // The configuration checks the values of its own settings.
        let value = match value {
            Some(value) if Parameter::named(row.name) == Parameter::SessionDefault => {
                Some(Settings::default().canonical_value(row, value)?)
            }
            _ => value.map(str::to_owned),
        };
        Ok(AlterSystemAssignment { name: row.name, value })
    }
}

impl Settings {
    /// Returns whether `catalog` has the records that [`Self::apply_alter_system_values`] has last seen.
    pub(super) fn has_applied(&self, catalog: &CatalogSnapshot) -> bool {
        self.alter_system_values.as_ref().is_some_and(|current| {
            Arc::ptr_eq(&current.roles, catalog.roles()) && Arc::ptr_eq(&current.configuration, catalog.configuration())
        })
    }

    /// Applies the values of ALTER SYSTEM in `catalog`, over the `base` values of the cluster's settings. Returns `None`
    /// if they are unchanged, and otherwise the changes to report.
    pub(in crate::session) fn apply_alter_system_values(
        &mut self,
        catalog: &CatalogSnapshot,
        base: ClusterSettings,
    ) -> Option<Vec<(String, String)>> {
        let new = Arc::new(SystemValues::new(catalog, base));
        let is_same = match self.alter_system_values.replace(Arc::clone(&new)) {
            Some(old) => old.texts == new.texts,
            None => new.texts.is_empty(),
        };
        if is_same {
            return None;
        }

        // Restoring the present values looks up each inherited one anew.
        Some(self.restore_saved_builtin_values(&Arc::clone(&self.values)))
    }

    /// Gives all built-in settings their values in `saved`, and returns the changes to report.
    pub(super) fn restore_saved_builtin_values(&mut self, saved: &StoredValues) -> Vec<(String, String)> {
        Arc::make_mut(&mut self.values).is_explicitly_set = saved.is_explicitly_set;
        let is_changed = |at: &usize| self.values.builtin[*at] != self.saved_or_inherited_value(saved, *at);
        let changed = Vec::from_iter((0..BUILTIN_SETTINGS.len()).filter(is_changed));

        let mut changes = Vec::new();
        for at in changed {
            changes.extend(self.restore_saved_builtin_value(saved, at));
        }
        changes
    }

    /// Gives the setting at this index of [`BUILTIN_SETTINGS`] its value in `saved`, and returns the change to report.
    pub(super) fn restore_saved_builtin_value(&mut self, saved: &StoredValues, at: usize) -> Option<(String, String)> {
        if self.values.is_explicitly_set[at] != saved.is_explicitly_set[at] {
            Arc::make_mut(&mut self.values).is_explicitly_set[at] = saved.is_explicitly_set[at];
        }
        let value = self.saved_or_inherited_value(saved, at).to_owned();
        self.set_builtin_value(at, value)
    }

    /// Makes a built-in setting follow ALTER SYSTEM again.
    pub(super) fn reset_to_system_value(&mut self, name: &str) {
        let Ok(SettingLocation::BuiltIn(at)) = find_setting_storage(name) else { return };
        if self.values.is_explicitly_set[at] {
            Arc::make_mut(&mut self.values).is_explicitly_set[at] = false;
            let value =
                self.value_from_alter_system(&BUILTIN_SETTINGS[at]).unwrap_or(BUILTIN_SETTINGS[at].default).to_owned();
            self.set_builtin_value(at, value);
        }
    }

    fn value_from_alter_system(&self, row: &SettingDefinition) -> Option<&str> {
        self.alter_system_values.as_ref()?.get(row.name)
    }

    /// Returns a setting's value in `saved`. An inherited one is looked up anew, because ALTER SYSTEM may have changed
    /// it.
    pub(super) fn saved_or_inherited_value<'a>(&'a self, saved: &'a StoredValues, at: usize) -> &'a str {
        let row = &BUILTIN_SETTINGS[at];
        let stored = saved.builtin[at].as_str();
        if saved.is_explicitly_set[at] {
            return stored;
        }

        match self.value_from_alter_system(row) {
            Some(value) => value,
            // The saved value came from an ALTER SYSTEM that has been reset since.
            None if stored != row.default && row.allows_alter_system() => row.default,
            None => stored,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn alter_system(settings: &mut Settings, assignments: &[(&str, &str)]) -> Option<Vec<(String, String)>> {
        let mut configuration = Configuration::default();
        for (name, value) in assignments {
            let AlterSystemAssignment { name, value } = AlterSystemAssignment::new(name, Some(value)).unwrap();
            configuration = configuration.with_parameter(name, value.as_deref()).unwrap();
        }
        let mut catalog = CatalogSnapshot::default();
        catalog.set_configuration(Arc::new(configuration));
        settings.apply_alter_system_values(&catalog, ClusterSettings::default())
    }

    #[test]
    fn a_session_follows_the_system_unless_it_has_its_own_value() {
        let mut settings = Settings::default();
        let seconds = |settings: &Settings| settings.parsed.lock_timeout.as_ref().map(Duration::as_secs);
        let before = settings.values();
        let changes = alter_system(&mut settings, &[("lock_timeout", "2000"), ("timezone", "asia/tokyo")]);
        assert_eq!(changes, Some(vec![("TimeZone".to_owned(), "Asia/Tokyo".to_owned())]));
        settings.set("lock_timeout", "2s").unwrap();
        alter_system(&mut settings, &[("lock_timeout", "3s")]);
        assert_eq!((seconds(&settings), settings.show("timezone").unwrap()), (Some(2), "UTC"));
        settings.restore(&before);
        assert_eq!(seconds(&settings), Some(3), "a rollback does not undo ALTER SYSTEM");

        settings.enter_function_frame(&[("lock_timeout", "9s".to_owned())], None).unwrap();
        settings.leave_function_frames(0);
        alter_system(&mut settings, &[("lock_timeout", "4s")]);
        assert_eq!(seconds(&settings), Some(4), "a function's SET clause leaves nothing behind");
        settings.set("lock_timeout", "0").unwrap();
        settings.reset("lock_timeout").unwrap();
        assert_eq!(seconds(&settings), Some(4));
        alter_system(&mut settings, &[]);
        assert_eq!(seconds(&settings), None);
    }

    #[test]
    fn settings_without_a_cluster_wide_meaning_are_refused() {
        for name in ["work_mem", "jit", "port", "role", "client_encoding", "transaction_isolation", "app.user"] {
            assert_eq!(
                AlterSystemAssignment::new(name, None).err().map(|error| error.sqlstate.0),
                Some("0A000"),
                "{name}"
            );
        }
    }
}
