//! `pg_shdepend`: the uses of roles as owners, grantees or targets of policies, in all databases.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    Address, CatalogSnapshot,
    access::{Class, Securable},
    error::SqlResult,
    role::{LAST_SYSTEM_OID, protection::Protection},
    system_table::{SystemTable, int4, oid, text},
};
use pg::catalog::PG_SUBSCRIPTION;

use super::pg_default_acl;
use crate::object_address::{PG_AUTHID, PG_DATABASE};

type ProtectedObjects = Vec<(Securable, Arc<Protection>)>;

/// Adds the rows for the objects in the snapshot's database, and `with_databases` those for all databases themselves.
pub(crate) fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot, with_databases: bool) -> SqlResult<()> {
    let mut objects = if with_databases { snapshot.protected() } else { snapshot.protected_in_database() };
    objects.retain(|(object, _)| with_databases || object.class != Class::Database);
    for (address, role, kind) in role_dependencies(snapshot, objects)? {
        let is_shared = matches!(address.class, PG_DATABASE | PG_SUBSCRIPTION);
        rows.push(&[
            ("dbid", oid(if is_shared { 0 } else { snapshot.database_id() })),
            ("classid", oid(address.class)),
            ("objid", oid(address.oid)),
            ("objsubid", int4(address.column as i32)),
            ("refclassid", oid(PG_AUTHID)),
            ("refobjid", oid(role)),
            ("deptype", text(kind)),
        ]);
    }
    Ok(())
}

/// Returns each object that uses a role, with the role and the letter of `deptype`.
fn role_dependencies(
    snapshot: &CatalogSnapshot,
    objects: ProtectedObjects,
) -> SqlResult<Vec<(Address, u32, &'static str)>> {
    let mut uses = Vec::new();
    for (object, protection) in objects {
        let addresses = match object.class {
            Class::Database => vec![Address::new(PG_DATABASE, object.oid)],
            Class::Schema | Class::Table | Class::View => snapshot.addresses_of(&object)?,
            _ if object.is_builtin() => continue,
            _ => snapshot.addresses_of(&object)?,
        };

        for role in protection.roles() {
            let lists = protection.acl.iter().map(|acl| (&0, acl)).chain(&protection.columns);
            let granted = lists.filter(|(_, acl)| role != protection.owner && acl.mentions(role));
            let kinds = granted.map(|(column, _)| (*column, "a")).chain((role == protection.owner).then_some((0, "o")));
            for (column, kind) in kinds {
                uses.extend(addresses.iter().map(|address| (Address { column, ..*address }, role, kind)));
            }
            let policies = protection.policies.iter().filter(|policy| policy.roles.contains(&role));
            uses.extend(policies.map(|policy| (Address::new(pg::catalog::PG_POLICY, policy.id), role, "r")));
        }
    }

    for (oid, _, default) in pg_default_acl::entries(snapshot) {
        let listed = default.acl.items.iter().flat_map(|item| [item.grantee, item.grantor]);
        for role in BTreeSet::from_iter(listed.chain([default.role]).filter(|role| *role > LAST_SYSTEM_OID)) {
            uses.push((Address::new(pg_default_acl::CLASS, oid), role, if default.role == role { "o" } else { "a" }));
        }
    }
    Ok(uses)
}
