//! Views, and the objects that belong to a relation: rules, triggers and statistics objects.
//!
//! A new object's SQL is analysed under the session's settings and deparsed at once. So the rows of a definition hold
//! only text that depends on no setting.

mod rule;
mod statistics;
mod trigger;
mod view;

use std::sync::Arc;

use pg::{
    Address, Error, Result, SqlState,
    ast::{List, Node, ObjectType, RangeVar},
    catalog::{
        CatalogRow, Definition, Key, PG_CONSTRAINT, PG_REWRITE, PG_STATISTIC_EXT, PG_TRIGGER, Relation, RelationKind,
        Rule, Statistics, StoredSql, Trigger,
    },
    oids, pg_bail, pg_error,
    tree::Expr,
};

use super::{Definer, Writer};
use crate::{
    Analyzer, ExpressionScope, Place,
    deparse::{Deparser, identifier},
    syntax::{names, required},
};

/// Returns true for the CREATE of a view, a rule, a trigger or a statistics object.
pub(super) fn is_create(node: &Node) -> bool {
    matches!(node, Node::ViewStmt(_) | Node::RuleStmt(_) | Node::CreateTrigStmt(_) | Node::CreateStatsStmt(_))
}

pub(super) fn create(definer: &mut Definer<'_>, node: &Node) -> Result<Definition> {
    match node {
        Node::ViewStmt(create) => view::create(definer, create),
        Node::RuleStmt(create) => rule::create(definer, create),
        Node::CreateTrigStmt(create) => trigger::create(definer, create),
        Node::CreateStatsStmt(create) => statistics::create(definer, create),
        _ => Err(unexpected_statement()),
    }
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    if let Some(rule) = definition.all_mut::<Rule>().next() {
        return rule::alter(definer, rule, node);
    }
    if let Some(trigger) = definition.all_mut::<Trigger>().next() {
        return trigger::alter(definer, trigger, node);
    }
    if let Some(statistics) = definition.all_mut::<Statistics>().next() {
        return statistics::alter(definer, statistics, node);
    }
    view::alter(definer, definition, node)
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    match (definition.first(), definition.first(), definition.first(), definition.first()) {
        (Some(rule), ..) => rule::write(writer, rule),
        (_, Some(trigger), ..) => trigger::write(writer, trigger),
        (_, _, Some(statistics), _) => statistics::write(writer, statistics),
        (.., view) => view::write(writer, required::<Arc<Relation>>(view)?),
    }
}

/// Returns the id of the object that an ALTER names, or `None` if IF EXISTS skips the statement.
pub(super) fn target(definer: &mut Definer<'_>, node: &Node) -> Result<Option<u32>> {
    let (relation, missing_ok) = match node {
        Node::AlterStatsStmt(alter) => return statistics::target(definer, &names(&alter.defnames), alter.missing_ok),
        Node::RenameStmt(rename) if let Some(Node::List(name)) = &rename.object => {
            return statistics::target(definer, &names(name), rename.missing_ok);
        }
        Node::AlterObjectSchemaStmt(alter) if let Some(Node::List(name)) = &alter.object => {
            return statistics::target(definer, &names(name), alter.missing_ok);
        }
        Node::RenameStmt(rename) => (&rename.relation, rename.missing_ok),
        Node::AlterObjectSchemaStmt(alter) => (&alter.relation, alter.missing_ok),
        Node::AlterTableStmt(alter) => (&alter.relation, alter.missing_ok),
        _ => return Err(unexpected_statement()),
    };

    let name = required(relation.as_deref())?;
    let relation = match open(&definer.analyzer, name) {
        Err(error) if missing_ok && error.state() == SqlState::UNDEFINED_TABLE => {
            definer.notice(skipping(format!(
                "relation \"{}\" does not exist",
                name.relname.as_deref().unwrap_or_default()
            )));
            return Ok(None);
        }
        result => result?,
    };
    check_not_system(&relation)?;

    Ok(Some(match node {
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_RULE => {
            rule::renamed(&definer.analyzer, &relation, rename.subname.as_deref().unwrap_or_default())?
        }
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_TRIGGER => {
            trigger::renamed(&definer.analyzer, &relation, rename.subname.as_deref().unwrap_or_default())?
        }
        _ => view::check_is_view(&relation).map(|()| relation.oid)?,
    }))
}

/// Resolves the name of a view, a view's column, a rule, a trigger, its constraint, or a statistics object.
pub(super) fn find(definer: &mut Definer<'_>, kind: ObjectType, name: &Node) -> Result<Address> {
    let Node::List(list) = name else { return Err(unexpected_statement()) };
    let analyzer = &definer.analyzer;
    if kind == ObjectType::OBJECT_STATISTIC_EXT {
        return statistics::find(analyzer, &names(list)).map(|row| Address::new(PG_STATISTIC_EXT, row.oid));
    }
    if kind == ObjectType::OBJECT_VIEW {
        let view = open(analyzer, &range_var(list))?;
        return view::check_is_view(&view).map(|()| Address::relation(view.oid));
    }

    let member = names(list).pop().unwrap_or_default();
    let Some((_, qualifier @ [_, ..])) = list.split_last() else {
        pg_bail!(SYNTAX_ERROR, "must specify relation and object name");
    };
    let relation = open(analyzer, &range_var(&qualifier.to_vec()))?;

    let missing = |state, kind: &str, link: &str| {
        Error::new(state, format!("{kind} \"{member}\" {link} \"{}\" does not exist", relation.name))
    };
    match kind {
        ObjectType::OBJECT_RULE => rule::find(analyzer, &relation, member).map(|oid| Address::new(PG_REWRITE, oid)),
        ObjectType::OBJECT_TRIGGER => {
            trigger::find(analyzer, &relation, member).map(|oid| Address::new(PG_TRIGGER, oid))
        }
        ObjectType::OBJECT_TABCONSTRAINT => member_named::<Trigger>(analyzer, relation.oid, member)
            .and_then(|trigger| Some(Address::new(PG_CONSTRAINT, trigger.constraint?.oid)))
            .ok_or_else(|| missing(SqlState::UNDEFINED_OBJECT, "constraint", "for table")),
        _ => relation
            .column_named(member)
            .map(|(at, _)| Address { column: at.unsigned_abs().into(), ..Address::relation(relation.oid) })
            .ok_or_else(|| missing(SqlState::UNDEFINED_COLUMN, "column", "of relation")),
    }
}

/// Returns the words after COMMENT ON for a row or a column of a definition.
pub(super) fn name(writer: &Writer<'_>, definition: &Definition, subject: Address) -> Result<String> {
    let object = &writer.stored.object;
    let qualified = format!("{}.{}", identifier(&object.schema), identifier(&object.name));
    let member = |keyword: &str, table: u32| {
        Ok(format!("{keyword} {} ON {}", identifier(&object.name), Deparser::stored(writer.new).relation_name(table)?))
    };
    match (subject.class, definition.first::<Trigger>(), definition.first::<Rule>()) {
        (PG_CONSTRAINT, Some(trigger), _) => member("CONSTRAINT", trigger.relation),
        (_, Some(trigger), _) => member("TRIGGER", trigger.relation),
        (_, _, Some(rule)) => member("RULE", rule.relation),
        (PG_STATISTIC_EXT, ..) => Ok(format!("STATISTICS {qualified}")),
        (PG_REWRITE, ..) => Err(unsupported("COMMENT ON the rule _RETURN of a view is not supported yet")),
        _ => {
            Ok(match definition.first::<Relation>().and_then(|view| view.column(i16::try_from(subject.column).ok()?)) {
                Some(column) => format!("COLUMN {qualified}.{}", identifier(&column.name)),
                None if subject.class == pg::catalog::PG_TYPE => format!("TYPE {qualified}"),
                None => format!("VIEW {qualified}"),
            })
        }
    }
}

fn unexpected_statement() -> Error {
    Error::internal("a statement does not fit its object")
}

fn unsupported(message: impl Into<String>) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn skipping(reason: String) -> Error {
    pg_error!(SUCCESSFUL_COMPLETION, "{reason}, skipping").as_notice()
}

fn range_var(parts: &List) -> RangeVar {
    let mut parts = names(parts).into_iter().rev().map(Into::into);
    let relname = parts.next();
    let schemaname = parts.next();
    let catalogname = parts.next();
    RangeVar { relname, schemaname, catalogname, location: -1, ..RangeVar::default() }
}

/// Resolves the relation that a statement is about. Fails with 3F000 or 42P01, without a position.
fn open(analyzer: &Analyzer<'_>, name: &RangeVar) -> Result<Arc<Relation>> {
    analyzer.relation(name).map_err(|error| match name.schemaname.as_deref() {
        Some(schema) if schema != "pg_temp" && analyzer.catalog.schema_named(schema).is_none() => {
            pg_error!(UNDEFINED_SCHEMA, "schema \"{schema}\" does not exist")
        }
        _ => error.with_position(None),
    })
}

fn check_not_system(relation: &Relation) -> Result<()> {
    let message = || format!("permission denied: \"{}\" is a system catalog", relation.name);
    if oids::is_system(relation.oid) { Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message())) } else { Ok(()) }
}

/// Returns error 42809 for an operation that a relation of this kind does not support.
fn wrong_kind(relation: &Relation, message: String) -> Error {
    let kinds = match relation.kind {
        RelationKind::Table => "tables",
        RelationKind::Partitioned => "partitioned tables",
        RelationKind::View => "views",
        RelationKind::MaterializedView => "materialized views",
        RelationKind::Sequence => "sequences",
        RelationKind::Index => "indexes",
        RelationKind::PartitionedIndex => "partitioned indexes",
        RelationKind::Composite => "composite types",
        RelationKind::Toast => "TOAST tables",
    };
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
        .with_detail(format!("This operation is not supported for {kinds}."))
}

/// A rule or a trigger.
trait Member: CatalogRow {
    /// Returns the oid of the table or view.
    fn relation(&self) -> u32;
}

/// Looks up a rule or trigger of a relation, whether it is enabled or not.
fn member_named<R: Member>(analyzer: &Analyzer<'_>, relation: u32, name: &str) -> Option<Arc<R>> {
    let definitions = analyzer.catalog.definitions(Key::Relation(R::CLASS, relation));
    let mut rows = definitions.iter().flat_map(|definition| definition.all::<R>());
    rows.find(|row| row.relation() == relation && row.qualified_name().1 == name).cloned()
}

fn duplicate_member(kind: &str, name: &str, relation: &Relation) -> Error {
    pg_error!(DUPLICATE_OBJECT, "{kind} \"{name}\" for relation \"{}\" already exists", relation.name)
}

/// Analyses a stored expression.
fn analyze_stored(
    analyzer: &mut Analyzer<'_>,
    sql: &StoredSql,
    place: Place,
    scope: ExpressionScope<'_>,
) -> Result<Expr> {
    analyzer.stored(sql, |analyzer| analyzer.standalone(sql.node()?, place, scope, None))
}

/// Returns the relation with this oid in the writer's old and in its new catalog.
fn versions(writer: &Writer<'_>, oid: u32) -> Result<(Arc<Relation>, Arc<Relation>)> {
    let new = writer.new.relation(oid).ok_or_else(|| Error::internal(format!("relation {oid} has gone")))?;
    Ok((writer.old.relation(oid).unwrap_or_else(|| Arc::clone(&new)), new))
}

/// Returns the addresses of some columns of a table.
fn column_addresses(table: &Relation, columns: &[String]) -> Vec<Address> {
    let positions = columns.iter().filter_map(|name| table.column_named(name));
    positions.map(|(at, _)| Address { column: at.unsigned_abs().into(), ..Address::relation(table.oid) }).collect()
}
