//! Finds the roles of a copied database in this cluster, by their names.
//!
//! A backup may mention a role that does not exist here. That role is created, without a login or any other attribute.
//! Giving its objects to a superuser instead would make its SECURITY DEFINER functions and its views run as one.

use std::collections::BTreeMap;

use catalog::{
    Role, Roles,
    error::SqlResult,
    role::{acl::Acl, protection::Protection},
    store,
};

use crate::PendingDdl;

/// Maps the oids of the original's roles to those of this cluster's roles.
pub(super) struct RoleMapping<'a> {
    source_roles: &'a Roles,
    oids: BTreeMap<u32, u32>,
    /// The names of the roles that were created for the copy.
    pub created: Vec<String>,
}

impl<'a> RoleMapping<'a> {
    pub fn new(original: &'a Roles, current: &Roles) -> Self {
        let oids = original.iter().filter_map(|role| Some((role.oid, current.named(&role.name)?.oid))).collect();
        RoleMapping { source_roles: original, oids, created: Vec::new() }
    }

    /// Returns the oid that one of the original's roles has in this cluster, if it exists here.
    pub fn existing(&self, original: u32) -> Option<u32> {
        self.oids.get(&original).copied()
    }

    /// Like [`RoleMapping::existing`], but leaves any other oid, such as that of PUBLIC, unchanged.
    pub fn oid(&self, original: u32) -> u32 {
        self.existing(original).unwrap_or(original)
    }

    /// Returns the oids of the original's roles that `is_needed` selects, and that this cluster lacks.
    pub fn missing(&self, is_needed: impl Fn(u32) -> bool) -> Vec<u32> {
        let all = self.source_roles.all.iter().map(|role| role.oid);
        all.filter(|oid| self.existing(*oid).is_none() && is_needed(*oid)).collect()
    }

    /// Returns the original's roles that have another oid or none in this cluster, each with its name and that oid.
    pub fn changed(&self) -> BTreeMap<u32, (String, Option<u32>)> {
        let changed = self.source_roles.all.iter().filter(|role| self.existing(role.oid) != Some(role.oid));
        changed.map(|role| (role.oid, (role.name.clone(), self.existing(role.oid)))).collect()
    }

    /// Creates the original's roles with these oids, as part of the schema change `pending`.
    pub async fn create(&mut self, client: &kv::Client, pending: &mut PendingDdl, missing: Vec<u32>) -> SqlResult<()> {
        for original in missing {
            let name = self.source_roles.name_of(original);
            let mut roles = Roles::clone(pending.catalog.roles());
            let oid = store::allocate_role_oid(client, roles.last_oid).await?;
            roles.last_oid = oid;
            roles.all.push(Role { oid, name: name.clone(), inherit: true, connection_limit: -1, ..Role::default() });
            crate::access::role::store_roles(pending, roles);

            self.oids.insert(original, oid);
            self.created.push(name);
        }
        Ok(())
    }

    pub fn map_acl(&self, acl: &mut Acl) {
        for item in &mut acl.items {
            item.grantee = self.oid(item.grantee);
            item.grantor = self.oid(item.grantor);
        }
    }

    pub fn protection(&self, mut protection: Protection) -> Protection {
        protection.owner = self.oid(protection.owner);
        for acl in protection.acls_mut() {
            self.map_acl(acl);
        }
        for role in protection.policies.iter_mut().flat_map(|policy| &mut policy.roles) {
            *role = self.oid(*role);
        }
        for default in &mut protection.defaults {
            default.role = self.oid(default.role);
            self.map_acl(&mut default.acl);
            default.acl = default.acl.clone().sorted();
        }
        protection
    }
}
