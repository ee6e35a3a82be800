//! Puts in the query of each view that a statement reads, and the policies of each table (manual, 39.2).

use pg::{
    Error, Result, Value,
    ast::Node,
    catalog::Relation as Table,
    oid, pg_bail, pg_error,
    tree::{BoolOp, Expr, FromItem, Permissions, Query, Relation, Target, Var},
};

use super::{columns::renumber, layout::scanned_relations, note_privileges};
use crate::Analyzer;

/// Returns the error for a view or rule that leads back to its relation.
pub(super) fn recursion_error(table: &Table) -> Error {
    pg_error!(INVALID_OBJECT_DEFINITION, "infinite recursion detected in rules for relation \"{}\"", table.name)
}

/// Moves the conditions that protect the rows of a view into a subquery, which no other condition can enter.
fn enclose_conditions(relation: &mut Relation) {
    let conditions = std::mem::take(&mut relation.policies).into_iter().map(|condition| renumber(condition, 0));
    let Some(filter) = Expr::connect(BoolOp::And, conditions) else { return };

    let target = |(attnum, column): (i16, &pg::tree::Column)| Target {
        name: column.name.clone(),
        ..pg::tree::target(column.reference(Var { relation: 0, attnum, levels_up: 0 }))
    };
    let rows = Query {
        targets: (1..).zip(&relation.columns).map(target).collect(),
        relations: vec![Relation { permissions: Permissions::default(), ..relation.clone() }],
        from: vec![FromItem::Relation(0)],
        filter: Some(filter),
        limit_clause: pg::tree::LimitClause {
            offset: Some(Expr::constant(Value::Int8(0), oid::INT8, -1, None)),
            ..Default::default()
        },
        ..Query::default()
    };

    relation.subquery = Some(Box::new(rows));
    relation.is_barrier = true;
}

/// Returns a query with the columns of a relation, which reads nothing.
fn row_of_nulls(relation: &Relation) -> Query {
    let target = |column: &pg::tree::Column| {
        let null = Expr::null(column.ty).with_typmod(column.typmod).with_collation(column.collation);
        Target { name: column.name.clone(), ..pg::tree::target(null) }
    };
    Query { targets: relation.columns.iter().map(target).collect(), ..Query::default() }
}

impl Analyzer<'_> {
    /// Analyses the query of a view. Its relations are checked as the view's owner, unless it has `security_invoker`.
    pub(super) fn stored_view_query(&mut self, view: &Table) -> Result<Option<Query>> {
        let Some(definition) = &view.view else { return Ok(None) };
        let mut query = self.apart(&definition.query, |analyzer, node| match node {
            Node::SelectStmt(select) => analyzer.select(select),
            _ => Err(Error::internal("the query of a view is not a SELECT")),
        })?;
        note_privileges(&mut query, (!view.has_option("security_invoker")).then_some(view.oid));
        Ok(Some(query))
    }

    /// Fails with 55000 if the session may not use the query of a view. Those of the system are exempt, and so are the
    /// internal views of materialized views, which are in `information_schema`.
    pub(super) fn check_unrestricted(&self, view: &Table) -> Result<()> {
        let is_restricted = self.session.user.authority.as_ref().is_some_and(|authority| authority.restricts_views());
        if is_restricted && !pg::oids::is_system(view.oid) && view.namespace != pg::oids::INFORMATION_SCHEMA {
            pg_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "access to non-system view \"{}\" is restricted", view.name);
        }
        Ok(())
    }

    /// Applies views and policies at all levels of a query. `active` has the relations whose query or policies are being
    /// expanded.
    pub(crate) fn expand_relations(&mut self, query: &mut Query, active: &mut Vec<u32>) -> Result<()> {
        self.nested_relation(|analyzer| {
            query.sources_mut().try_for_each(|inner| analyzer.expand_relations(inner, active))?;
            query.exprs_mut().into_iter().try_for_each(|expr| analyzer.expand_subqueries(expr, active))?;
            let mut used = scanned_relations(query);
            used.extend(query.modify.as_ref().filter(|_| !used.contains(&0)).map(|_| 0));
            used.into_iter().try_for_each(|at| analyzer.expand_relation(query, at, active))
        })
    }

    pub(super) fn expand_subqueries(&mut self, expr: &mut Expr, active: &mut Vec<u32>) -> Result<()> {
        if expr.subqueries().is_empty() {
            return Ok(());
        }

        // A view in a subquery lies beneath the expression around it.
        self.nested_by(expr.depth(), |analyzer| {
            expr.subqueries_mut().into_iter().try_for_each(|inner| analyzer.expand_relations(inner, active))
        })
    }

    fn expand_relation(&mut self, query: &mut Query, at: usize, active: &mut Vec<u32>) -> Result<()> {
        if query.relations[at].oid == 0 {
            return Ok(());
        }

        let table = self.relation_by_oid(query.relations[at].oid)?;
        let mark = query.row_marks.iter().find(|mark| mark.relation == at).copied();
        if mark.is_some() {
            query.relations[at].permissions.required |= Permissions::UPDATE;
        }

        if table.view.is_none() {
            return self.apply_policies(query, at, &table, active);
        }
        if !scanned_relations(query).contains(&at) {
            return Ok(());
        }
        if active.contains(&table.oid) {
            return Err(recursion_error(&table));
        }
        self.check_unrestricted(&table)?;

        if active.len() >= self.view_levels {
            query.relations[at].subquery = Some(Box::new(row_of_nulls(&query.relations[at])));
            return Ok(());
        }

        let Some(mut rows) = self.stored_view_query(&table)? else { return Ok(()) };
        if let Some(mark) = mark {
            self.lock_query(&mut rows, mark.strength, mark.wait)?;
        }
        active.push(table.oid);
        self.expand_relations(&mut rows, active)?;
        active.pop();

        let relation = &mut query.relations[at];
        relation.subquery = Some(Box::new(rows));
        relation.is_barrier = table.has_option("security_barrier");
        enclose_conditions(relation);
        Ok(())
    }
}
