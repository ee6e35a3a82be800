//! `pg_db_role_setting`: the defaults of settings for roles and databases.

use std::collections::BTreeMap;

use catalog::{error::SqlResult, role::SettingDefault, system_table::SystemTable};
use pg::Value;

use super::privileges;
use crate::scan::{GENERAL, Selection};

/// Builds the rows of the selected roles. The defaults for any role are general rows.
pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let roles = selection.snapshot.roles();
    let mut defaults: Vec<&SettingDefault> = Vec::new();
    for &id in selection.ids {
        if id == GENERAL {
            defaults.extend(roles.all_defaults().filter(|default| default.role.is_none()));
        } else {
            defaults.extend(roles.defaults_naming(id).filter(|default| default.role == Some(id)));
        }
    }

    let mut groups = BTreeMap::<(u32, u32), Vec<String>>::new();
    for default in defaults {
        let database_and_role = (default.database.unwrap_or(0), default.role.unwrap_or(0));
        let setting = format!("{}={}", pg::settings::spelling(&default.name), default.value);
        groups.entry(database_and_role).or_default().push(setting);
    }

    for ((database, role), settings) in groups {
        rows.extend(vec![vec![Value::Oid(database), Value::Oid(role), privileges::array(settings.into_iter())]]);
    }
    Ok(())
}
