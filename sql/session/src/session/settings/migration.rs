//! The settings and roles of a session that moves. Pure logic, without I/O.

use std::{collections::BTreeMap, sync::Arc};

use catalog::error::SqlResult;
use prost::Message;

use super::{
    definitions::{BUILTIN_SETTINGS, IS_SUPERUSER_SETTING, POSITIONS, SettingKind, as_role_setting_name},
    store::{SessionIdentity, Settings, StoredValues, Values},
    values::unknown_setting_error,
};

/// The words of `pg_settings.source` for a value from the login.
const LOGIN_SOURCES: [&str; 5] = ["global", "database", "user", "database user", "client"];

/// The values that a session has, and those to which RESET returns.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MigratableSettings {
    #[prost(message, required, tag = "1")]
    current: OwnValues,
    #[prost(message, required, tag = "2")]
    at_login: OwnValues,
    #[prost(btree_map = "string, string", tag = "3")]
    custom_name_spellings: BTreeMap<String, String>,
    #[prost(bool, tag = "4")]
    is_plpgsql_prefix_reserved: bool,
    #[prost(btree_map = "string, string", tag = "5")]
    login_value_sources: BTreeMap<String, String>,
}

/// The values that do not come from the node or the cluster. They go by name, because the nodes' lists may differ.
#[derive(Clone, PartialEq, Message)]
struct OwnValues {
    #[prost(btree_map = "string, string", tag = "1")]
    builtin: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "2")]
    custom: BTreeMap<String, String>,
    #[prost(uint32, tag = "3")]
    session_user: u32,
    #[prost(uint32, optional, tag = "4")]
    role: Option<u32>,
}

impl OwnValues {
    fn of(values: &StoredValues) -> Self {
        let mut builtin = BTreeMap::new();
        for (at, row) in BUILTIN_SETTINGS.iter().enumerate() {
            let shows_roles = as_role_setting_name(row.name).is_some() || row.name == IS_SUPERUSER_SETTING;
            if values.is_explicitly_set[at] || shows_roles {
                builtin.insert(row.name.to_owned(), values.builtin[at].clone());
            }
        }

        let SessionIdentity { session_user, role } = values.session_user_and_role;
        OwnValues { builtin, custom: values.custom.clone(), session_user, role }
    }

    /// Returns these values, with the others from `base`. Fails with 42704 for an unknown built-in setting.
    fn over(&self, base: &StoredValues) -> SqlResult<Arc<StoredValues>> {
        let mut values = StoredValues {
            builtin: base.builtin.clone(),
            is_explicitly_set: [false; BUILTIN_SETTINGS.len()],
            custom: self.custom.clone(),
            session_user_and_role: SessionIdentity { session_user: self.session_user, role: self.role },
        };
        for (name, value) in &self.builtin {
            let at = *POSITIONS.get(name.as_str()).ok_or_else(|| unknown_setting_error(name))?;
            values.builtin[at].clone_from(value);
            values.is_explicitly_set[at] = BUILTIN_SETTINGS[at].kind != SettingKind::Fixed;
        }
        Ok(Arc::new(values))
    }
}

impl Settings {
    pub(crate) fn migratable(&self) -> MigratableSettings {
        let sources = self.login_value_sources.iter().map(|(name, source)| (name.clone(), (*source).to_owned()));
        MigratableSettings {
            current: OwnValues::of(&self.values),
            at_login: OwnValues::of(&self.reset_values),
            custom_name_spellings: BTreeMap::clone(&self.custom_name_spellings),
            is_plpgsql_prefix_reserved: self.is_plpgsql_prefix_reserved,
            login_value_sources: sources.collect(),
        }
    }

    /// Takes the values of another session, which has checked them. Fails with 42704 for an unknown built-in setting.
    pub(crate) fn restore_migrated(&mut self, saved: &MigratableSettings) -> SqlResult<()> {
        let current = saved.current.over(&self.values)?;
        self.reset_values = saved.at_login.over(&self.values)?;
        self.custom_name_spellings = Arc::new(saved.custom_name_spellings.clone());
        self.is_plpgsql_prefix_reserved = saved.is_plpgsql_prefix_reserved;

        let known_source = |(name, source): (&String, &String)| {
            Some((name.clone(), LOGIN_SOURCES.into_iter().find(|known| known == source)?))
        };
        self.login_value_sources = Arc::new(saved.login_value_sources.iter().filter_map(known_source).collect());

        // `restore` adds no custom setting.
        Arc::make_mut(&mut self.values).custom.clone_from(&current.custom);
        self.restore(&Values(current));
        self.count_memory();
        Ok(())
    }
}
