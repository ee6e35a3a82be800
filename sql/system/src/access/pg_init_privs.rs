//! `pg_init_privs`: the initial privileges of schemas and of the members of extensions, which pg_dump does not dump.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    object::properties::Member,
    oids,
    system_table::{SystemTable, int4, oid, text},
};
use pg::{ObjectKind, catalog::PG_NAMESPACE};

use super::privileges;
use crate::row::row;

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for (schema, privileges) in [
        (oids::PUBLIC_NAMESPACE, privileges::OF_PUBLIC),
        (oids::PG_CATALOG_NAMESPACE, privileges::OF_SYSTEM_SCHEMAS),
        (oids::INFORMATION_NAMESPACE, privileges::OF_SYSTEM_SCHEMAS),
    ] {
        if schema == oids::PUBLIC_NAMESPACE && snapshot.initial_schema().is_none() {
            continue;
        }
        rows.push(&[
            ("objoid", oid(schema)),
            ("classoid", oid(PG_NAMESPACE)),
            ("objsubid", int4(0)),
            ("privtype", text("i")),
            ("initprivs", text(privileges)),
        ]);
    }

    let extensions = snapshot.of_kind(ObjectKind::Extension).filter_map(|object| object.script_extension());
    for member in extensions.flat_map(|extension| &extension.members).filter(|member| snapshot.has(member.id)) {
        add_member(rows, snapshot, member)?;
    }
    Ok(())
}

/// Adds the rows of an extension's member and of its columns, without the roles and columns that were dropped since.
fn add_member(rows: &mut SystemTable, snapshot: &CatalogSnapshot, member: &Member) -> SqlResult<()> {
    let mut acls = Vec::from_iter(member.initial_acl.iter().map(|acl| (0, acl)));
    if !member.initial_column_acls.is_empty()
        && let Some(relation) = snapshot.securable(member.id)
    {
        let numbers = snapshot.columns_with_privileges(&relation).into_iter().map(|(number, _)| number);
        acls.extend(numbers.filter_map(|number| Some((number, member.initial_column_acls.get(&number)?))));
    }

    let exists = |role: u32| role == catalog::role::acl::PUBLIC || snapshot.roles().by_oid(role).is_some();
    for (column, acl) in acls {
        let mut acl = acl.clone();
        acl.items.retain(|item| exists(item.grantee) && exists(item.grantor));
        for address in snapshot.addresses(member.id)? {
            let privileges = privileges::shown(snapshot, Some(&acl));
            rows.extend(vec![row![address.oid, address.class, column.cast_signed(), b'e', privileges]]);
        }
    }
    Ok(())
}
