//! DROP of kinds of objects that there are none of: views, types, functions, triggers … Tools say it with IF EXISTS before they begin.

use catalog::{
    CatalogSnapshot,
    access::Class,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::{RelationName, folded},
    system::oids,
    types::TYPES,
};
use sqlparser::ast::{AlterTable, AlterTableOperation, FunctionDesc, ObjectName, ObjectType, Statement};

use crate::statement::type_names;

/// What is dropped, as PostgreSQL names it.
struct Dropped {
    /// `view "v"`
    shown: String,
    /// Of the error without IF EXISTS.
    state: SqlState,
}

/// The tag of such a statement and its notices; `None` for any other. 42P01, 42704 and their kin without IF EXISTS.
pub fn drop(catalog: &CatalogSnapshot, statement: &Statement) -> SqlResult<Option<(&'static str, Vec<SqlError>)>> {
    let Some((tag, if_exists, dropped)) = objects(catalog, statement)? else { return Ok(None) };
    let notice = |Dropped { shown, state }| {
        if !if_exists {
            return Err(SqlError::new(state, format!("{shown} does not exist")));
        }
        let message = format!("{shown} does not exist, skipping");
        Ok(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message))
    };
    Ok(Some((tag, dropped.into_iter().map(notice).collect::<SqlResult<_>>()?)))
}

type Objects = (&'static str, bool, Vec<Dropped>);

fn objects(catalog: &CatalogSnapshot, statement: &Statement) -> SqlResult<Option<Objects>> {
    let undefined =
        |kind: &str, name: String| Dropped { shown: format!("{kind} \"{name}\""), state: SqlState::UNDEFINED_OBJECT };
    let on_table = |kind: &str, name: String, table: &ObjectName| -> SqlResult<Dropped> {
        let relation = RelationName::new(table)?;
        let is_there = catalog.resolve(relation.schema.as_deref(), &relation.name).is_ok();
        let shown = match is_there {
            true => format!("{kind} \"{name}\" for relation \"{}\"", relation.name),
            false => format!("relation \"{}\"", relation.name),
        };
        Ok(Dropped { shown, state: if is_there { SqlState::UNDEFINED_OBJECT } else { SqlState::UNDEFINED_TABLE } })
    };
    Ok(Some(match statement {
        Statement::Drop { object_type, if_exists, names, .. } => {
            let Some((tag, kind)) = kind(object_type) else { return Ok(None) };
            let dropped = names.iter().map(|name| named(catalog, kind, object_type, name));
            (tag, *if_exists, dropped.collect::<SqlResult<_>>()?)
        }
        Statement::DropFunction(function) => {
            ("DROP FUNCTION", function.if_exists, functions("function", &function.func_desc)?)
        }
        Statement::DropProcedure { if_exists, proc_desc, .. } => {
            ("DROP PROCEDURE", *if_exists, functions("procedure", proc_desc)?)
        }
        Statement::DropTrigger(trigger) => {
            let Some(table) = &trigger.table_name else { return Ok(None) };
            ("DROP TRIGGER", trigger.if_exists, vec![on_table("trigger", last(&trigger.trigger_name), table)?])
        }
        Statement::DropDomain(domain) => ("DROP DOMAIN", domain.if_exists, vec![undefined("type", last(&domain.name))]),
        _ => return Ok(None),
    }))
}

/// The tag, and the kind in PostgreSQL's messages.
fn kind(object_type: &ObjectType) -> Option<(&'static str, &'static str)> {
    Some(match object_type {
        ObjectType::View => ("DROP VIEW", "view"),
        ObjectType::Type => ("DROP TYPE", "type"),
        ObjectType::Schema => ("DROP SCHEMA", "schema"),
        ObjectType::Role | ObjectType::User => ("DROP ROLE", "role"),
        ObjectType::Collation => ("DROP COLLATION", "collation"),
        _ => return None,
    })
}

/// 42809 for a view that is a table; 0A000 for what is there and can't be dropped.
fn named(catalog: &CatalogSnapshot, kind: &str, object_type: &ObjectType, name: &ObjectName) -> SqlResult<Dropped> {
    let last = last(name);
    let (is_there, state) = match object_type {
        ObjectType::View => {
            let relation = RelationName::new(name)?;
            if let Some((other, command)) = relation_kind(catalog, &relation) {
                let message = format!("\"{}\" is not a {kind}", relation.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .with_hint(format!("Use {command} to remove {other}.")));
            }
            (false, SqlState::UNDEFINED_TABLE)
        }
        ObjectType::Schema => (oids::namespace(&last).is_ok(), SqlState::INVALID_SCHEMA_NAME),
        ObjectType::Role | ObjectType::User => (last == "postgres", SqlState::UNDEFINED_OBJECT),
        ObjectType::Type => (TYPES.iter().any(|row| row.name == last), SqlState::UNDEFINED_OBJECT),
        _ => (matches!(last.as_str(), "default" | "c" | "C" | "POSIX"), SqlState::UNDEFINED_OBJECT),
    };
    if is_there {
        return Err(SqlError::unsupported(format!("DROP of the {kind} \"{last}\"")));
    }
    Ok(Dropped { shown: format!("{kind} \"{last}\""), state })
}

fn relation_kind(catalog: &CatalogSnapshot, name: &RelationName) -> Option<(&'static str, &'static str)> {
    let schema = name.schema.as_deref();
    if catalog.resolve(schema, &name.name).is_ok() {
        return Some(("a table", "DROP TABLE"));
    }
    if catalog.resolve_sequence(schema, &name.name).is_ok() {
        return Some(("a sequence", "DROP SEQUENCE"));
    }
    oids::relation(catalog, &name.shown()).is_ok().then_some(("an index", "DROP INDEX"))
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

fn functions(kind: &str, described: &[FunctionDesc]) -> SqlResult<Vec<Dropped>> {
    let one = |function: &FunctionDesc| {
        let types = function.args.iter().flatten().map(|argument| match type_names::column_type(&argument.data_type) {
            Ok(column_type) => column_type.pg_type.sql_name().to_owned(),
            Err(_) => argument.data_type.to_string().to_lowercase(),
        });
        let types: Vec<String> = types.collect();
        let shown = format!("{kind} {}({})", last(&function.name), types.join(","));
        Ok(Dropped { shown, state: SqlState::UNDEFINED_FUNCTION })
    };
    described.iter().map(one).collect()
}

fn last(name: &ObjectName) -> String {
    name.0.last().and_then(|part| part.as_ident()).map(folded).unwrap_or_default()
}
