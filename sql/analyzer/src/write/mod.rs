//! Analyses INSERT, UPDATE, DELETE and MERGE as they are written. Defaults, views and rules are the rewriter's work.
//!
//! This file has UPDATE and DELETE, and what all writes share: the target and the SET list.

mod conflict;
mod insert;
mod merge;
mod returning;
pub(crate) mod stored_rows;

use std::sync::Arc;

use pg::{
    Error, Result, SqlState, Value,
    ast::{self, List, Node},
    catalog::{Attribute, Relation as Table},
    oid, pg_bail,
    tree::{Assignment, CurrentOf, Expr, ExprKind, FromItem, Modify, Query, SubLink, SubLinkKind, Var, WriteKind},
};

use crate::{
    Analyzer, Place,
    scope::{Item, Lateral},
    syntax::{error_at, nodes, position, required, start_of},
};

const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];

/// The table or view that a statement writes.
struct WriteTarget {
    table: Arc<Table>,
    item: Item,
}

/// A column that a statement assigns, or a part of one.
struct ColumnTarget<'n> {
    number: i16,
    column: &'n Attribute,
    indirection: &'n [Option<Node>],
    at: Option<usize>,
}

/// Builds a reference to a column of the relation at a position of the range table.
pub(crate) fn column_var(relation: usize, attnum: i16, column: &Attribute) -> Expr {
    let var = Expr::new(ExprKind::Var(Var { relation, attnum, levels_up: 0 }), column.ty);
    var.with_typmod(column.typmod).with_collation(column.collation)
}

fn res_targets(list: &List) -> impl Iterator<Item = &ast::ResTarget> {
    nodes(list).filter_map(|node| if let Node::ResTarget(target) = node { Some(&**target) } else { None })
}

impl<'n> ColumnTarget<'n> {
    /// Finds the column that an item of a column list or of SET names.
    fn find(table: &'n Table, item: &'n ast::ResTarget) -> Result<Self> {
        let name = item.name.as_deref().unwrap_or_default();
        let at = position(item.location);
        let (number, column) = table.column_named(name).ok_or_else(|| {
            let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
            error_at(SqlState::UNDEFINED_COLUMN, message, at)
        })?;
        Ok(ColumnTarget { number, column, indirection: &item.indirection, at })
    }
}

impl Analyzer<'_> {
    /// Analyses a write in a level of its own. Returns `None` for any other statement.
    pub(crate) fn modify(&mut self, node: &Node) -> Result<Option<Query>> {
        if !matches!(node, Node::InsertStmt(_) | Node::UpdateStmt(_) | Node::DeleteStmt(_) | Node::MergeStmt(_)) {
            return Ok(None);
        }
        let (modify, mut query) = self.with_level(|analyzer| match node {
            Node::InsertStmt(insert) => analyzer.insert(insert),
            Node::UpdateStmt(update) => analyzer.update(update),
            Node::DeleteStmt(delete) => analyzer.delete(delete),
            Node::MergeStmt(merge) => analyzer.merge(merge),
            _ => Err(Error::internal("a statement was taken for a write")),
        })?;

        query.modify = Some(Box::new(modify));
        self.assign_query_collations(&mut query)?;
        Ok(Some(query))
    }

    /// Makes the target relation 0 of the level. No name finds it yet.
    fn write_target(&mut self, name: Option<&ast::RangeVar>) -> Result<WriteTarget> {
        let name = required(name)?;
        let is_named =
            |(transition, _): &&(String, u32)| name.schemaname.is_none() && name.relname.as_deref() == Some(transition);
        if let Some((transition, _)) = self.source.transition_tables.iter().find(is_named) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "relation \"{transition}\" cannot be the target of a modifying statement");
        }

        let table = self.open_table(name)?;
        let item = self.add_table(&table, name.alias.as_deref(), !name.inh)?;
        Ok(WriteTarget { table, item })
    }

    fn update(&mut self, statement: &ast::UpdateStmt) -> Result<Modify> {
        self.with_clause(statement.withClause.as_deref())?;
        let target = self.write_target(statement.relation.as_deref())?;
        self.join_target(&target, &statement.fromClause, statement.whereClause.as_ref())?;
        let mut modify = Modify::new(WriteKind::Update);
        self.returning(statement.returningClause.as_deref(), &target, &mut modify)?;
        modify.assignments = self.set_list(&statement.targetList, &target)?;
        Ok(modify)
    }

    fn delete(&mut self, statement: &ast::DeleteStmt) -> Result<Modify> {
        self.with_clause(statement.withClause.as_deref())?;
        let target = self.write_target(statement.relation.as_deref())?;
        self.join_target(&target, &statement.usingClause, statement.whereClause.as_ref())?;
        let mut modify = Modify::new(WriteKind::Delete);
        self.returning(statement.returningClause.as_deref(), &target, &mut modify)?;
        Ok(modify)
    }

    /// Analyses FROM or USING, and WHERE. The items of FROM may not refer to the target.
    fn join_target(&mut self, target: &WriteTarget, from: &List, filter: Option<&Node>) -> Result<()> {
        let mut item = target.item.clone();
        item.lateral = Lateral::Forbidden;
        self.expose(item);
        self.level_mut().query.from.push(FromItem::Relation(0));
        self.analyze_from(from)?;
        self.level_mut().query.filter = self.where_clause(filter, Place::Where, "WHERE")?;
        Ok(())
    }

    /// Analyses CURRENT OF. In a routine, the name may be that of a `refcursor` variable.
    pub(crate) fn current_of(&mut self, node: &ast::CurrentOfExpr) -> Result<Expr> {
        let name = node.cursor_name.as_deref().unwrap_or_default();
        let reference = ast::ColumnRef { fields: vec![Some(Node::String(name.into()))], location: -1 };
        let variable = match self.variable_before(&reference)? {
            None => self.variable_after(&reference, None)?,
            variable => variable,
        };

        let constant = || Expr::constant(Value::text(name), oid::TEXT, -1, None);
        let cursor = variable.filter(|variable| variable.ty == oid::REFCURSOR).unwrap_or_else(constant);
        let table = self.level().query.relations.first().map_or(0, |target| target.oid);
        Ok(Expr::new(ExprKind::CurrentOf(Box::new(CurrentOf { table, args: vec![cursor] })), oid::BOOL))
    }

    fn set_list(&mut self, list: &List, target: &WriteTarget) -> Result<Vec<Assignment>> {
        let mut values = Vec::new();
        for item in res_targets(list) {
            match required(item.val.as_ref())? {
                Node::MultiAssignRef(multiple) if multiple.colno == 1 => {
                    let id = values.len() as u32 + 1;
                    values.extend(self.multiple_values(multiple, id)?);
                }
                Node::MultiAssignRef(_) => {}
                value => values.push(self.expr_or_default(value, Place::UpdateSource)?),
            }
        }

        let mut assignments = Vec::new();
        for (item, value) in res_targets(list).zip(values) {
            let part =
                ColumnTarget::find(&target.table, item).map_err(|error| set_column_error(error, item, target))?;
            let old = column_var(0, part.number, part.column).at(part.at);
            let is_column =
                matches!(&value.kind, ExprKind::SubLink(link) if matches!(link.kind, SubLinkKind::Multi { .. }));
            let assign = |analyzer: &mut Self| analyzer.assign_column(value, &part, Some(old));
            let value = if is_column { self.with_present_casts(assign) } else { assign(self) }?;
            assignments.push(Assignment { column: part.number, value });
        }
        Ok(assignments)
    }

    /// Returns the values of `SET (a, b) = …`, one for each column.
    fn multiple_values(&mut self, multiple: &ast::MultiAssignRef, id: u32) -> Result<Vec<Expr>> {
        let source = required(multiple.source.as_ref())?;
        let values = match source {
            Node::SubLink(link) if link.subLinkType == ast::SubLinkType::EXPR_SUBLINK => {
                let query = self.in_place(Place::UpdateSource, |analyzer| analyzer.sublink_query(link))?;
                let column = |(column, output): (usize, &pg::tree::Target)| {
                    let link = SubLink { kind: SubLinkKind::Multi { id, column }, test: None, query: query.clone() };
                    let value = Expr::new(ExprKind::SubLink(Box::new(link)), output.expr.ty);
                    value.with_typmod(output.expr.typmod).with_collation(output.expr.collation).at(output.expr.place())
                };
                query.outputs().enumerate().map(column).collect()
            }
            Node::RowExpr(row) => self.values_or_defaults(&row.args, Place::UpdateSource)?,
            _ => {
                let message = "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
                return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, start_of(source)));
            }
        };

        if usize::try_from(multiple.ncolumns) != Ok(values.len()) {
            let message = "number of columns does not match number of values";
            return Err(error_at(SqlState::SYNTAX_ERROR, message, start_of(source)));
        }
        Ok(values)
    }

    /// Analyses a row whose items may be DEFAULT or `t.*`.
    fn values_or_defaults(&mut self, list: &List, place: Place) -> Result<Vec<Expr>> {
        let mut values = Vec::with_capacity(list.len());
        for item in nodes(list) {
            match item {
                Node::ColumnRef(_) | Node::A_Indirection(_) => {
                    values.extend(self.expression_list(&vec![Some(item.clone())], place)?);
                }
                _ => values.push(self.expr_or_default(item, place)?),
            }
        }
        Ok(values)
    }

    /// Returns the column's value after `value` is assigned to it, or to a part of it. An INSERT has no `old` value.
    fn assign_column(&mut self, value: Expr, part: &ColumnTarget<'_>, old: Option<Expr>) -> Result<Expr> {
        let Attribute { name, ty, typmod, collation, .. } = part.column;
        let target = crate::expr::Target { name, ty: *ty, typmod: *typmod, collation: *collation };
        let place = if old.is_some() { Place::UpdateTarget } else { Place::InsertTarget };
        self.in_place(place, |analyzer| analyzer.assign(value, target, old, part.indirection, part.at))
    }
}

/// Improves the error for an item of SET that names no column of the target.
fn set_column_error(error: Error, item: &ast::ResTarget, target: &WriteTarget) -> Error {
    let name = item.name.as_deref().unwrap_or_default();
    if SYSTEM_COLUMNS.contains(&name) && target.table.view.is_none() {
        let message = format!("cannot assign to system column \"{name}\"");
        error_at(SqlState::FEATURE_NOT_SUPPORTED, message, error.position())
    } else if !item.indirection.is_empty() && name == target.item.name {
        error.with_hint("SET target columns cannot be qualified with the relation name.")
    } else {
        error
    }
}
