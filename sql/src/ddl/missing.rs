//! Statements that miss their object: ALTER TABLE of another relation, and DROP COLLATION.

use catalog::{
    CatalogSnapshot,
    access::Class,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::RelationName,
    system::oids,
};
use sqlparser::ast::{AlterTable, AlterTableOperation, ObjectName};

/// The notice of DROP COLLATION IF EXISTS, which tools say before they begin. 42704 without IF EXISTS, 0A000 for a built-in collation.
pub fn drop_collation(name: &ObjectName, if_exists: bool) -> SqlResult<SqlError> {
    let name = RelationName::new(name)?.name;
    let missing = format!("collation \"{name}\" does not exist");
    match name.as_str() {
        "default" | "C" | "POSIX" => Err(SqlError::unsupported(format!("DROP of the collation \"{name}\""))),
        _ if if_exists => Ok(SqlError::notice(Severity::Notice, SqlState::SUCCESS, format!("{missing}, skipping"))),
        _ => Err(SqlError::new(SqlState::UNDEFINED_OBJECT, missing)),
    }
}

/// ALTER TABLE may rename a view, a sequence or an index, and set a view's defaults. Returns the statement for that kind.
pub fn respelled(catalog: &CatalogSnapshot, alter: &AlterTable) -> Option<String> {
    use AlterTableOperation::{AlterColumn, RenameColumn, RenameTable};
    let RelationName { schema, name } = RelationName::new(&alter.name).ok()?;
    let [operation] = alter.operations.as_slice() else { return None };
    let kind = match (catalog.securable_relation(&(schema, name)).ok()?.class, operation) {
        (Class::View, RenameTable { .. } | RenameColumn { .. } | AlterColumn { .. }) => "VIEW",
        (Class::Sequence, RenameTable { .. }) => "SEQUENCE",
        (Class::Index, RenameTable { .. }) => "INDEX",
        _ => return None,
    };
    Some(format!("ALTER {kind} {} {operation}", alter.name))
}

/// ALTER TABLE of a view, sequence or index, which PostgreSQL allows for some changes; `None` when there is no such relation.
pub fn altered(
    catalog: &CatalogSnapshot,
    (name, changes): (&RelationName, &[AlterTableOperation]),
) -> Option<SqlResult<()>> {
    let relation = oids::relation(catalog, &name.shown()).ok()?;
    if pg::relations::all().iter().any(|known| known.oid == relation) {
        let message = format!("permission denied: \"{}\" is a system catalog", name.name);
        return Some(Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)));
    }
    let is_view = pg::oids::object_of(relation).is_some();
    let kinds = match (is_view, catalog.resolve_sequence(name.schema.as_deref(), &name.name).is_ok()) {
        (true, _) => "views",
        (_, true) => "sequences",
        _ => "indexes",
    };
    let is_keyword = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase());
    let keywords = |text: &str| text.split(' ').take_while(is_keyword).collect::<Vec<_>>().join(" ");
    let action = match changes.first() {
        Some(AlterTableOperation::AlterColumn { op, .. }) => format!("ALTER COLUMN ... {}", keywords(&op.to_string())),
        Some(AlterTableOperation::DropColumn { .. }) => "DROP COLUMN".to_owned(),
        other => keywords(&other.map(ToString::to_string).unwrap_or_default()),
    };
    let message = format!("ALTER action {action} cannot be performed on relation \"{}\"", name.name);
    let detail = format!("This operation is not supported for {kinds}.");
    Some(Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail(detail)))
}
