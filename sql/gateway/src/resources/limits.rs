//! Finds a session's resource group and its limits in the catalog. Pure logic, without I/O.
//!
//! Both follow from the login role and the database alone, and from defaults that only a superuser can store. No value
//! of the session's own settings is read, so nothing that a session does can change them.

use catalog::{
    CatalogSnapshot, Roles,
    configuration::tenant::{CPU_WEIGHT, MEMORY_LIMIT, TenantSettings},
};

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
        let makes_group =
            |name: &str| [CPU_WEIGHT, MEMORY_LIMIT].iter().any(|setting| setting.eq_ignore_ascii_case(name));
        let is_group =
            |key: &GroupKey| roles.defaults(key.role, key.database).iter().any(|default| makes_group(&default.name));
        of_role.into_iter().find(is_group).unwrap_or(GroupKey::of_database(database))
    }

    pub fn of_database(database: u32) -> Self {
        GroupKey { role: None, database: Some(database) }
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

    /// Returns the group's weight and limits.
    pub fn settings(self, catalog: &CatalogSnapshot) -> TenantSettings {
        catalog.tenant_settings(self.role, self.database)
    }
}

#[cfg(test)]
mod tests {
    use catalog::role::SettingDefault;

    use super::*;

    const ROLE: Option<u32> = Some(20_000);
    const DATABASE: Option<u32> = Some(30_000);

    fn set(catalog: &mut CatalogSnapshot, role: Option<u32>, database: Option<u32>, name: &str, value: &str) {
        let mut roles = Roles::clone(catalog.roles());
        let mut defaults = roles.defaults(role, database).to_vec();
        defaults.push(SettingDefault { role, database, name: name.to_owned(), value: value.to_owned() });
        roles.set_defaults(role, database, defaults);
        catalog.set_roles(roles.into());
    }

    #[test]
    fn the_most_specific_setting_decides() {
        let mut catalog = CatalogSnapshot::default();
        let session = |catalog: &CatalogSnapshot| {
            let key = GroupKey::of_session(catalog.roles(), 20_000, 30_000);
            let settings = key.settings(catalog);
            (key.role, key.database, settings.cpu_weight, settings.memory_limit)
        };
        assert_eq!(session(&catalog), (None, DATABASE, 100, None));

        let configuration = catalog.configuration().with_parameter(MEMORY_LIMIT, Some("1GB")).unwrap();
        catalog.set_configuration(configuration.into());
        set(&mut catalog, None, None, CPU_WEIGHT, "7");
        set(&mut catalog, None, DATABASE, CPU_WEIGHT, "50");
        assert_eq!(session(&catalog), (None, DATABASE, 50, Some(1 << 30)));

        set(&mut catalog, None, DATABASE, MEMORY_LIMIT, "1.5 GiB");
        assert_eq!(session(&catalog), (None, DATABASE, 50, Some(3 << 29)));

        set(&mut catalog, ROLE, None, MEMORY_LIMIT, "2048");
        assert_eq!(session(&catalog), (ROLE, None, 7, Some(2 << 20)));

        set(&mut catalog, ROLE, DATABASE, MEMORY_LIMIT, "-1");
        assert_eq!(session(&catalog), (ROLE, DATABASE, 50, None));
    }
}
