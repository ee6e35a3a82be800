//! The checks around CREATE OPERATOR CLASS, CREATE OPERATOR FAMILY and the changes of a family's members, which
//! [`crate::object`] runs.

use catalog::{
    CatalogSnapshot,
    access::denied,
    error::{SqlError, SqlResult},
    role::acl,
};
use pg::ast::Node;

/// Fails with 42501 if the statement defines a class, a family or their members, and the user is no superuser.
pub(crate) fn authorize(catalog: &CatalogSnapshot, statement: &Node) -> SqlResult<()> {
    if catalog.is_superuser() {
        return Ok(());
    }

    let (action, name) = match statement {
        Node::CreateOpClassStmt(create) => ("create an operator class", &create.opclassname),
        Node::CreateOpFamilyStmt(create) => ("create an operator family", &create.opfamilyname),
        Node::AlterOpFamilyStmt(alter) => ("alter an operator family", &alter.opfamilyname),
        _ => return Ok(()),
    };

    if let [.., Some(Node::String(schema)), _] = &name[..] {
        catalog.check(&catalog.securable_schema(schema)?, acl::USAGE)?;
    }
    Err(denied(format!("must be superuser to {action}")))
}

/// Fails with 0A000 if a partitioned table has lost a member that its key needs from one of the `changed` classes and
/// families. PostgreSQL allows that, and then fails on each use of the table.
pub(crate) fn check_partition_keys(catalog: &CatalogSnapshot, changed: impl IntoIterator<Item = u32>) -> SqlResult<()> {
    let affected = catalog::dependency::with_users(changed, catalog);
    let users = affected.iter().flat_map(|id| catalog::dependency::tables_using(catalog, *id));
    for table in users.filter(|table| table.family.partitioned_by.is_some()) {
        catalog.bounds_of(table.id).map_err(|error| {
            SqlError::unsupported(format!("removing a member of an operator family that table {} needs", table.name))
                .with_detail(error.message())
        })?;
    }
    Ok(())
}
