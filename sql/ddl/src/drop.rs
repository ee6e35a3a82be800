//! DROP of every kind of object, column and constraint.
//!
//! ```text
//!   resolve the names ──▶ collect the dependents ──▶ lock them ──▶ fail (2BP01) without CASCADE ──▶ remove each one
//! ```

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::DropOfNothing;
use catalog::{
    Address, CatalogSnapshot, Entity, Object, Table,
    access::{Class, Securable, denied},
    dependency::DropClosure,
    error::{SqlError, SqlResult, SqlState},
    oids,
    role::protection::Protection,
};
use gateway::Gateway;
use pg::{
    ObjectKind, TableName,
    ast::{Node, ObjectType},
    catalog::{Catalog, PG_CONSTRAINT, PG_OPERATOR},
};
use system::object_address;

use super::{PendingDdl, constraint::DdlTransaction, index, object, partition};
use crate::{
    constraint::{foreign_key, primary_key},
    expressions::Dependents,
    index::{expression_index, operator_class},
    object::{domain, extension},
    report,
    table::alter,
};

/// The objects and options of a DROP statement.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The entities that the statement names.
    pub named: Vec<Address>,
    /// Whether the statement says CASCADE, so that dependent objects are dropped too.
    pub cascade: bool,
    /// Whether the statement is DROP INDEX CONCURRENTLY.
    pub concurrently: bool,
    /// A "skipping" notice for each name that IF EXISTS did not find, or that belongs to the schema `flaredb`.
    pub skipped: Vec<SqlError>,
    /// The temporary schema that goes too, because `named` has all its members.
    pub temporary_schema: Option<String>,
}

impl Request {
    /// Parses a DROP statement and resolves its names. Fails with 42501 unless the user may drop those objects.
    pub fn read(catalog: &CatalogSnapshot, sql: &str) -> SqlResult<Self> {
        let parsed = object::parse_statement(sql)?;
        let drop_statement = analyzer::ddl::object::DropStatement::of(&parsed)
            .ok_or_else(|| SqlError::unsupported("this form of DROP"))?;
        let mut request = Request {
            cascade: drop_statement.cascade,
            concurrently: drop_statement.concurrently,
            ..Request::default()
        };

        if let Some(pg::extensions::Statement::Drop { names, .. }) = pg::extensions::Statement::of(&parsed)? {
            for name in names {
                let addresses = extension::find_installed(catalog, &name)
                    .and_then(|(extension, _)| catalog.addresses(extension.id));
                request.add(addresses, drop_statement.if_exists)?;
            }
        } else if let Some((class, names)) = &drop_statement.unqualified {
            for name in names {
                let addresses = catalog.unqualified(*class, name).and_then(|object| catalog.addresses(object.id));
                request.add(addresses, drop_statement.if_exists)?;
            }
        } else if let Some((class, names)) = &drop_statement.relations {
            if drop_statement.concurrently {
                check_concurrent(catalog, names, drop_statement.cascade)?;
            }
            for name in names {
                // A script that drops all views that `pg_class` lists must not fail at these.
                if *class == Class::View && catalog::cluster::names_own_view(name) {
                    let message = format!("view flaredb.{} is part of the database system, skipping", name.1);
                    request.skipped.push(report::notice(message));
                    continue;
                }
                request.add(resolve_relation(catalog, *class, name), drop_statement.if_exists)?;
            }
        } else if let Node::DropStmt(drop) = parsed.node() {
            let session_snapshot = pg::SessionSnapshot {
                schemas: catalog.searched().lookup_order(),
                database: catalog.own_database().name,
                ..pg::SessionSnapshot::default()
            };
            let resolved = analyzer::define::dropped(&droppable(catalog, drop), &session_snapshot, drop);
            let (targets, skipped) = resolved.map_err(|error| SqlError::located(error, sql))?;
            request.named = targets;
            request.skipped = skipped.into_iter().map(object::notice).collect();
        }

        for entity in request.named.iter().filter_map(|address| catalog.entity(*address)) {
            catalog.holder(entity)?.iter().try_for_each(|holder| catalog.check_drop(holder))?;
        }
        Ok(request)
    }

    /// Adds the entities that a name resolved to. With IF EXISTS, an unknown name becomes a notice.
    pub(crate) fn add(&mut self, addresses: SqlResult<Vec<Address>>, if_exists: bool) -> SqlResult<()> {
        match addresses {
            Ok(addresses) => self.named.extend(addresses),
            Err(error) if if_exists && is_undefined_error(&error) => self.skipped.push(report::skipped(&error)),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns the catalog in which a DROP resolves its names. Unlike any other statement, it also
/// finds the types whose definitions cannot be read.
fn droppable(catalog: &CatalogSnapshot, drop: &pg::ast::DropStmt) -> Arc<dyn Catalog> {
    if !matches!(drop.removeType, ObjectType::OBJECT_TYPE | ObjectType::OBJECT_DOMAIN) {
        return catalog.shared();
    }

    let mut namesakes = BTreeSet::new();
    for node in drop.objects.iter().flatten() {
        if let Node::TypeName(type_name) = node
            && let [qualifiers @ .., Some(Node::String(name))] = &type_name.names[..]
        {
            let schemas = match qualifiers {
                [.., Some(Node::String(schema))] => vec![catalog.searched().meant(schema)],
                _ => Vec::from_iter(catalog.searched().schemas()),
            };
            namesakes.extend(schemas.into_iter().flat_map(|schema| catalog.ids_named(schema, name)));
        }
    }

    let types = namesakes.iter().filter_map(|id| catalog.object(*id)).filter(|object| object.kind == ObjectKind::Type);
    let unreadable = types.filter(|object| catalog.definition_of(object.id).is_err());
    let outlines = Vec::from_iter(unreadable.filter_map(|object| catalog.definition_or_outline(object.id).ok()));
    if outlines.is_empty() {
        return catalog.shared();
    }
    object::overlay(&catalog.shared(), outlines.iter().map(Arc::as_ref))
}

/// Returns true for the error that an object or its schema does not exist.
fn is_undefined_error(error: &SqlError) -> bool {
    use catalog::error::SqlState as S;
    [S::UNDEFINED_OBJECT, S::UNDEFINED_TABLE, S::UNDEFINED_COLUMN, S::INVALID_SCHEMA_NAME].contains(&error.sqlstate)
}

/// Runs the DROP of a kind of object that users cannot create, and returns the notices of IF EXISTS. Fails with 0A000
/// for a built-in object.
pub fn of_nothing(catalog: &Arc<CatalogSnapshot>, statement: &DropOfNothing) -> SqlResult<Vec<SqlError>> {
    let mut request = Request::default();
    for object in &statement.objects {
        let addresses = match (object.kind.as_str(), object.names.split_last()) {
            ("foreign table", Some((name, above))) => {
                reject_foreign_table(catalog, &(above.last().cloned(), name.clone()))
            }
            (kind, _) => match object_address::resolve(catalog, object) {
                Ok(_) if kind == "role" => continue,
                Ok(_) => Err(SqlError::unsupported(format!("{} of a built-in object", statement.tag))),
                Err(error) => Err(error),
            },
        };
        request.add(addresses, statement.if_exists)?;
        if object.kind == "role" {
            break;
        }
    }
    Ok(request.skipped)
}

/// Fails with the error for the name of a foreign table, of which there are none.
fn reject_foreign_table(catalog: &CatalogSnapshot, name: &TableName) -> SqlResult<Vec<Address>> {
    name.0.iter().try_for_each(|schema| catalog.securable_schema(schema).map(|_| ()))?;
    Err(match catalog.securable_relation(name) {
        Ok(found) => wrong_kind_error(&found, "a foreign table"),
        Err(_) => SqlError::new(SqlState::UNDEFINED_OBJECT, format!("foreign table \"{}\" does not exist", name.1)),
    })
}

fn with_article(class: Class) -> String {
    format!("{} {}", if class == Class::Index { "an" } else { "a" }, class.noun())
}

fn wrong_kind_error(found: &Securable, expected_kind: &str) -> SqlError {
    let hint = format!("Use DROP {} to remove {}.", found.class.noun().to_uppercase(), with_article(found.class));
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not {expected_kind}", found.name)).with_hint(hint)
}

/// Resolves the name of a relation of this class. Fails with 3F000 for an unknown schema, 42P01 or (for an index) 42704
/// for an unknown name, and 42809 for another class.
fn resolve_relation(catalog: &CatalogSnapshot, class: Class, name: &TableName) -> SqlResult<Vec<Address>> {
    let relation = catalog.securable_relation(name).or_else(|error| {
        if error.sqlstate != SqlState::UNDEFINED_TABLE {
            return Err(error);
        }
        if let Some(schema) = &name.0
            && schema != "pg_temp"
        {
            catalog.securable_schema(schema)?;
        }
        let state = if class == Class::Index { SqlState::UNDEFINED_OBJECT } else { SqlState::UNDEFINED_TABLE };
        Err(SqlError::new(state, format!("{} \"{}\" does not exist", class.noun(), name.1)))
    })?;

    if relation.class != class {
        return Err(wrong_kind_error(&relation, &with_article(class)));
    }
    if relation.is_builtin() {
        return Err(denied(format!("permission denied: \"{}\" is a system catalog", relation.name)));
    }
    catalog.addresses_of(&relation)
}

/// The phases of a DROP, in execution order. An earlier phase may still need the objects that a later one removes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DropPhase {
    Parts,
    Columns,
    Tables,
    Others,
}

/// Drops the requested objects and all that depend on them, and returns the notices for the client. Fails with 2BP01 if
/// there are dependents and the request has no CASCADE.
pub async fn run(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    request: Request,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<Vec<SqlError>> {
    if request.concurrently && !transaction.single {
        let message = "DROP INDEX CONCURRENTLY cannot run inside a transaction block";
        return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
    }

    let before = Arc::clone(&pending.catalog);
    let closure = DropClosure::of(&before, &request.named)?;
    let notices = request.skipped.into_iter().chain(closure.report(request.cascade)?).collect();
    let whole = BTreeSet::from_iter(
        closure
            .addresses()
            .filter(|candidate| !is_subobject(*candidate))
            .filter_map(|address| Some(before.object_with(address.oid)?.id)),
    );

    let mut steps = Vec::new();
    let mut parts = Vec::new();
    let mut narrowed = BTreeSet::new();
    for (place, address) in (0..).zip(closure.addresses()) {
        let Some(entity) = before.entity(address) else { continue };
        let step = match entity {
            // Drop a partitioned table before its partitions, so that dropping them need not update any bounds.
            Entity::Table(_) => (DropPhase::Tables, -place),
            part if part.table().is_some_and(|table| closure.has(table.address())) => continue,
            // Skip the constraint of a constraint trigger, and a trigger's copies on partitions. Dropping the trigger
            // removes both.
            Entity::Object(object)
                if object.kind == ObjectKind::Trigger
                    && (is_subobject(address) || closure.is_partition_member(address)) =>
            {
                continue;
            }
            Entity::Object(object) if is_subobject(address) && whole.contains(&object.id) => continue,
            Entity::Object(object)
                if object.extension.is_none() && (is_subobject(address) || address.class == PG_OPERATOR) =>
            {
                parts.push(address);
                continue;
            }
            Entity::Object(_) if address.is_family_member() => continue,
            Entity::Column(table, _) => {
                narrowed.insert(table.id);
                (DropPhase::Columns, place)
            }
            Entity::Object(object) if object.kind == ObjectKind::Operator => {
                parts.push(address);
                (DropPhase::Others, place)
            }
            Entity::Object(object) if object.kind.is_text_search() => (DropPhase::Others, place),
            Entity::Object(object) if is_subobject(address) || !is_needed_by_tables(object) => {
                (DropPhase::Parts, place)
            }
            Entity::Object(_) | Entity::Sequence(_) | Entity::Schema(_) => (DropPhase::Others, place),
            _ => (DropPhase::Parts, place),
        };
        steps.push((step, address));
    }
    steps.sort();

    let changed = object::remove_parts(pending, &parts, |id| whole.contains(&id))?;
    for (_, address) in &steps {
        remove(gateway, pending, *address, transaction).await?;
    }
    operator_class::check_partition_keys(&pending.catalog, changed)?;

    let reshaped = parts
        .iter()
        .filter(|address| address.column != 0)
        .filter_map(|address| Some(before.object_with(address.oid)?.id));
    if let Some((table, at)) = reshaped.flat_map(|id| domain::columns(&pending.catalog, id)).next() {
        let column = pending.catalog.described(table.column_address(at));
        return Err(SqlError::unsupported(format!("CASCADE to an attribute of the type of {column}"))
            .with_hint("Use ALTER TYPE ... DROP ATTRIBUTE first."));
    }

    // An alias list such as `FROM t AS x(a, b, c)` is positional, so it must lose the alias of a dropped column.
    Dependents::objects_of(&pending.catalog, narrowed.iter().copied()).follow(pending, &before)?;
    let session_snapshot = Arc::clone(&pending.session_snapshot);
    for table in narrowed {
        let scope = partition::DdlScope { gateway, transaction, session_snapshot: &session_snapshot };
        Box::pin(crate::object::stored_type::rewrite_row_type_users(scope, pending, &before, table)).await?;
    }

    if let Some(schema) = &request.temporary_schema {
        crate::temporary::drop_schema(pending, schema);
    }
    Ok(notices)
}

/// Returns whether the address is that of a column, a constraint or a member of an operator family.
fn is_subobject(address: Address) -> bool {
    address.column != 0 || address.class == PG_CONSTRAINT || address.is_family_member()
}

fn is_needed_by_tables(object: &Object) -> bool {
    use pg::ObjectKind::{Collation, Extension, Function, Operator, Type};
    object.kind.is_class_or_family() || matches!(object.kind, Type | Function | Operator | Extension | Collation)
}

/// Removes one entity. Its dependents are already removed, or will be later in the same statement.
async fn remove(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    address: Address,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let Some(entity) = catalog.entity(address) else { return Ok(()) };
    match entity {
        Entity::Table(table) => remove_table(pending, table)?,
        Entity::Column(table, at) => {
            crate::table::ttl::check_column_unused(table, at, SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "drop")?;
            let kept_positions = Vec::from_iter((0..table.columns.len()).filter(|other| *other != at));
            pending.put(Arc::new(foreign_key::next(table).with_columns(&kept_positions)));
            alter::remap_referenced_columns(pending, table, &kept_positions);
        }
        Entity::Default(table, at) => pending.update(table, |new| {
            new.columns[at].default = None;
            new.columns[at].generated = None;
            new.columns[at].sequence = None;
            new.columns[at].is_virtual = false;
        }),
        Entity::Index(table, _) if address.oid == oids::primary_index(table) => {
            primary_key::drop(gateway, pending, table, transaction).await?;
        }
        Entity::Index(table, name) => match table.indexes.iter().find(|index| index.name == name) {
            Some(index) => index::remove(pending, table, index.id),
            None => expression_index::remove(pending, table, name),
        },
        Entity::Constraint(table, _) => remove_constraint(pending, table, address),
        Entity::Policy(table, policy) => {
            let mut protection = Protection::clone(&catalog.protection(&Securable::table(table)));
            protection.policies.retain(|other| other.id != policy.id);
            pending.protect(&Securable::table(table), protection);
            for id in policy.conditions() {
                pending.drop_object(id);
            }
        }
        Entity::Sequence(sequence) => pending.drop_sequence(sequence),
        Entity::Schema(name) => object::schema::remove(gateway, pending, name).await?,
        Entity::Object(object) => pending.drop_object(object.id),
        Entity::RowType(_) => {}
    }
    Ok(())
}

fn remove_table(pending: &mut PendingDdl, table: &Table) -> SqlResult<()> {
    if !table.foreign_keys.is_empty() {
        foreign_key::remove(pending, table.id, &Vec::from_iter(table.foreign_keys.iter().map(|key| key.id)));
    }
    partition::leave(pending, table.id, None)?;
    pending.catalog.by_id(table.id).cloned().iter().for_each(|table| pending.drop(table));
    Ok(())
}

/// Removes a CHECK or foreign key constraint. Other constraints are removed with their index.
fn remove_constraint(pending: &mut PendingDdl, table: &Table, address: Address) {
    match table.foreign_keys.iter().find(|key| key.id == address.oid) {
        Some(key) => foreign_key::remove(pending, table.id, &[key.id]),
        None => pending.update(table, |new| new.checks.retain(|check| check.id != address.oid)),
    }
}

/// Fails with 0A000 for the forms of DROP INDEX CONCURRENTLY that PostgreSQL refuses.
fn check_concurrent(catalog: &CatalogSnapshot, names: &[TableName], cascade: bool) -> SqlResult<()> {
    let is_partitioned = |(schema, name): &TableName| {
        catalog
            .table_of_index(schema.as_deref(), name)
            .is_some_and(|table| table.family.partitioned_by.is_some() && !table.is_temporary())
    };
    let message = match names {
        [_, _, ..] => "DROP INDEX CONCURRENTLY does not support dropping multiple objects".to_owned(),
        _ if cascade => "DROP INDEX CONCURRENTLY does not support CASCADE".to_owned(),
        [name] if is_partitioned(name) => format!("cannot drop partitioned index \"{}\" concurrently", name.1),
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}
