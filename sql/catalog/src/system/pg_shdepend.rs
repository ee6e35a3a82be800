//! `pg_shdepend`: the uses of roles as owners, grantees or targets of policies. Objects of other databases are omitted.

use super::table::{SystemTable, int4, oid, text};
use crate::{Address, CatalogSnapshot, access::Class, error::SqlResult, name::PG_CATALOG, oids};

/// `pg_class.oid` of `pg_authid`.
const PG_AUTHID: u32 = 1260;
/// `pg_class.oid` of `pg_database`.
const PG_DATABASE: u32 = 1262;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_shdepend");
    let mut push = |address: Address, role: u32, kind: &str| {
        rows.push(&[
            ("dbid", oid(if address.class == PG_DATABASE { 0 } else { snapshot.own_database().oid })),
            ("classid", oid(address.class)),
            ("objid", oid(address.oid)),
            ("objsubid", int4(address.column as i32)),
            ("refclassid", oid(PG_AUTHID)),
            ("refobjid", oid(role)),
            ("deptype", text(kind)),
        ]);
    };
    let roles = Vec::from_iter(
        snapshot.roles().iter().map(|role| role.oid).filter(|role| *role > crate::role::LAST_SYSTEM_OID),
    );
    for (object, protection) in snapshot.protected() {
        let addresses = match object.class {
            Class::Database => vec![Address::new(PG_DATABASE, object.oid)],
            Class::Schema | Class::Table | Class::View => snapshot.addresses_of(&object)?,
            _ if object.is_builtin() => continue,
            _ => snapshot.addresses_of(&object)?,
        };
        for role in roles.iter().copied().filter(|role| protection.mentions(*role)) {
            let lists = protection.acl.iter().map(|acl| (&0, acl)).chain(&protection.columns);
            let granted = lists.filter(|(_, acl)| role != protection.owner && acl.mentions(role));
            let kinds = granted.map(|(column, _)| (*column, "a")).chain((role == protection.owner).then_some((0, "o")));
            for (column, kind) in kinds {
                addresses.iter().for_each(|address| push(Address { column, ..*address }, role, kind));
            }
            for policy in protection.policies.iter().filter(|policy| policy.roles.contains(&role)) {
                push(Address::new(pg::dependencies::PG_POLICY, oids::of(policy.id)), role, "r");
            }
        }
    }
    Ok(rows)
}
