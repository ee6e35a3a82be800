//! Finds the roles of a copied database in this cluster, by their names.
//!
//! A backup or the past may mention a role that does not exist now. That role is created, without a login or any other
//! attribute. Giving its objects to a superuser instead would make its SECURITY DEFINER functions and its views run as one.

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use catalog::{
    Role, Roles,
    error::{SqlError, SqlResult, SqlState},
    role::{acl::Acl, protection::Protection},
    types::{ColumnType, Datum},
};
use gateway::Gateway;
use pg::embedded_roles::{REGROLE, map_roles};

use super::SourceKind;
use crate::{PendingDdl, table::rewrite::Mapping};

/// An oid that is neither drawn nor that of a built-in role or of PUBLIC.
const NO_ROLE: u32 = 1;

/// Maps the oids of the original's roles to those of this cluster's roles.
pub(crate) struct RoleMapping<'a> {
    source_roles: &'a Roles,
    /// The original's roles that have another oid or none in this cluster, each with that oid.
    moved_roles: BTreeMap<u32, Option<u32>>,
    /// The names of the roles that were created for the copy.
    pub created: Vec<String>,
}

impl<'a> RoleMapping<'a> {
    pub fn new(original: &'a Roles, current: Arc<Roles>, kind: SourceKind) -> Self {
        let mut moved_roles = BTreeMap::new();
        match kind {
            SourceKind::Template => {}
            SourceKind::Branch(_) => {
                let dropped = original.iter().filter(|role| current.by_oid(role.oid).is_none());
                moved_roles.extend(dropped.map(|role| (role.oid, None)));
            }
            SourceKind::Backup => {
                let oids =
                    original.iter().map(|role| (role.oid, current.named(&role.name).map(|namesake| namesake.oid)));
                moved_roles.extend(oids.filter(|(old, new)| Some(*old) != *new));
            }
        }
        RoleMapping { source_roles: original, moved_roles, created: Vec::new() }
    }

    /// Maps the roles that this cluster lacks to an oid which no role has.
    pub fn without_missing(mut self) -> Self {
        self.moved_roles.values_mut().for_each(|oid| _ = oid.get_or_insert(NO_ROLE));
        self
    }

    /// Returns the oid that one of the original's roles has in this cluster, if it exists here.
    pub fn existing(&self, original: u32) -> Option<u32> {
        self.moved_roles.get(&original).copied().unwrap_or(Some(original))
    }

    /// Like [`RoleMapping::existing`], but leaves any other oid, such as that of PUBLIC, unchanged.
    pub fn oid(&self, original: u32) -> u32 {
        self.existing(original).unwrap_or(original)
    }

    /// Returns the oids of the original's roles that `is_needed` selects, and that this cluster lacks.
    pub fn missing(&self, is_needed: impl Fn(u32) -> bool) -> Vec<u32> {
        let missing = self.moved_roles.iter().filter(|(old, new)| new.is_none() && is_needed(**old));
        missing.map(|(old, _)| *old).collect()
    }

    /// Returns whether one of the original's roles has another oid or none in this cluster.
    pub fn has_moved_roles(&self) -> bool {
        !self.moved_roles.is_empty()
    }

    /// Returns the conversion of a column's values to the roles of this cluster. It fails with 42704 for a `regrole`
    /// whose role this cluster lacks.
    pub fn value_mapping(&self, column_type: ColumnType) -> Mapping {
        let named = self.moved_roles.iter().map(|(old, new)| (*old, (self.source_roles.name_of(*old), *new)));
        let roles = BTreeMap::from_iter(named);
        Arc::new(move |value: &Datum| {
            let missing = Cell::new(None);
            let new_oid = |oid: u32| match roles.get(&oid) {
                Some((_, Some(new))) => *new,
                Some((name, None)) => {
                    missing.set(Some(name.clone()));
                    oid
                }
                None => oid,
            };

            let new_value = match value {
                Datum::Oid(oid) if column_type.pg_type.below_domains().oid() == REGROLE => Datum::Oid(new_oid(*oid)),
                Datum::Other(bytes) => {
                    let mut bytes = bytes.to_vec();
                    map_roles(column_type.pg_type.oid(), &mut bytes, &new_oid).ok_or_else(|| {
                        SqlError::unsupported(format!("the restore of values of type {}", column_type.sql_name()))
                    })?;
                    Datum::Other(bytes.into())
                }
                other => other.clone(),
            };

            let Some(name) = missing.take() else { return Ok(new_value) };
            let message = format!("role \"{name}\", which a stored value names, does not exist: create it first");
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        })
    }

    /// Creates the original's roles with these oids, as part of the schema change `pending`. A role whose name is in use
    /// becomes its namesake. Fails with 42501 for anybody but a superuser.
    pub async fn create(&mut self, gateway: &Gateway, pending: &mut PendingDdl, missing: Vec<u32>) -> SqlResult<()> {
        for original in missing {
            let name = self.source_roles.name_of(original);
            if !pending.catalog.is_superuser() {
                let message = format!("permission denied to copy the privileges of the dropped role \"{name}\"");
                return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
            }
            if let Some(namesake) = pending.catalog.roles().named(&name) {
                self.moved_roles.insert(original, Some(namesake.oid));
                continue;
            }

            let mut roles = Roles::clone(pending.catalog.roles());
            let oid = crate::access::role::new_role_oid(gateway, &pending.catalog).await?;
            roles.put(Role { oid, name: name.clone(), inherit: true, connection_limit: -1, ..Role::default() });
            crate::access::role::store_roles(pending, roles);

            self.moved_roles.insert(original, Some(oid));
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
        for role in protection.policies.iter_mut().flat_map(|policy| &mut policy.roles).chain(&mut protection.admitted)
        {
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
