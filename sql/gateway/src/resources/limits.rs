//! Finds a session's resource group and its limits in the catalog. Pure logic, without I/O.
//!
//! Both follow from the login role and the database alone, and from defaults that only a superuser can store. No value
//! of the session's own settings is read, so nothing that a session does can change them.

use catalog::Roles;
use kv::resource_group::DEFAULT_WEIGHT;

use crate::setting_units::kilobytes;

/// The setting with a group's claim to CPU time, relative to other groups.
pub const CPU_WEIGHT: &str = "flaredb.cpu_weight";
/// The setting that limits the memory of a group's statements on each node.
pub const MEMORY_LIMIT: &str = "flaredb.memory_limit";
/// The setting with the size above which a database takes no more rows.
pub const MAX_DATABASE_SIZE: &str = "flaredb.max_database_size";

/// Identifies a resource group by the oids of its login role, of its database, or of both. `None` stands for any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupKey {
    pub role: Option<u32>,
    pub database: Option<u32>,
}

impl GroupKey {
    /// Returns the group of a session: that of its login role if that has a weight or a memory limit, and otherwise
    /// that of its database.
    pub fn of_session(roles: &Roles, role: u32, database: u32) -> Self {
        let of_role = [Some(database), None].map(|database| GroupKey { role: Some(role), database });
        let is_group =
            |key: &GroupKey| [CPU_WEIGHT, MEMORY_LIMIT].iter().any(|name| key.own_value(roles, name).is_some());
        of_role.into_iter().find(is_group).unwrap_or(GroupKey { role: None, database: Some(database) })
    }

    /// Returns the number by which stores know the group.
    pub fn id(self) -> u64 {
        u64::from(self.role.unwrap_or(0)) << 32 | u64::from(self.database.unwrap_or(0))
    }

    /// Returns the group with this [`GroupKey::id`].
    pub fn from_id(id: u64) -> Self {
        let oid = |oid: u32| Some(oid).filter(|oid| *oid != 0);
        GroupKey { role: oid((id >> 32) as u32), database: oid(id as u32) }
    }

    /// Returns `flaredb.cpu_weight`, which is at least 1.
    pub fn weight(self, roles: &Roles) -> u32 {
        let weight = self.value(roles, CPU_WEIGHT).and_then(|value| value.trim().parse().ok());
        weight.filter(|weight| *weight > 0).unwrap_or(DEFAULT_WEIGHT)
    }

    /// Returns the size setting `name` in bytes; `None` for no limit.
    pub fn byte_limit(self, roles: &Roles, name: &str) -> Option<u64> {
        kilobytes(self.value(roles, name)?)?.checked_mul(1024)
    }

    /// Returns the most specific value of a setting, in the order in which a new session takes its defaults.
    fn value<'a>(self, roles: &'a Roles, name: &str) -> Option<&'a str> {
        let of_role = self.role.map(|_| GroupKey { database: None, ..self });
        let of_database = self.database.map(|_| GroupKey { role: None, ..self });
        let scopes = [Some(self), of_role, of_database, Some(GroupKey { role: None, database: None })];

        let default = scopes.into_iter().flatten().find_map(|scope| scope.own_value(roles, name));
        default.or_else(|| roles.system_settings.get(name).map(String::as_str))
    }

    fn own_value<'a>(self, roles: &'a Roles, name: &str) -> Option<&'a str> {
        let defaults = roles.defaults(self.role, self.database);
        defaults.iter().find(|default| default.name.eq_ignore_ascii_case(name)).map(|default| default.value.as_str())
    }
}

#[cfg(test)]
mod tests {
    use catalog::role::SettingDefault;

    use super::*;

    const ROLE: Option<u32> = Some(20_000);
    const DATABASE: Option<u32> = Some(30_000);

    fn set(roles: &mut Roles, role: Option<u32>, database: Option<u32>, name: &str, value: &str) {
        let mut defaults = roles.defaults(role, database).to_vec();
        defaults.push(SettingDefault { role, database, name: name.to_owned(), value: value.to_owned() });
        roles.set_defaults(role, database, defaults);
    }

    #[test]
    fn the_most_specific_setting_decides() {
        let mut roles = Roles::default();
        let session = |roles: &Roles| {
            let key = GroupKey::of_session(roles, 20_000, 30_000);
            (key.role, key.database, key.weight(roles), key.byte_limit(roles, MEMORY_LIMIT))
        };
        assert_eq!(session(&roles), (None, DATABASE, 100, None));

        roles.system_settings.insert(MEMORY_LIMIT.to_owned(), "1GB".to_owned());
        set(&mut roles, None, None, CPU_WEIGHT, "7");
        set(&mut roles, None, DATABASE, CPU_WEIGHT, "50");
        assert_eq!(session(&roles), (None, DATABASE, 50, Some(1 << 30)));

        set(&mut roles, ROLE, None, MEMORY_LIMIT, "2048");
        assert_eq!(session(&roles), (ROLE, None, 7, Some(2 << 20)));

        set(&mut roles, ROLE, DATABASE, MEMORY_LIMIT, "-1");
        assert_eq!(session(&roles), (ROLE, DATABASE, 50, None));
    }
}
