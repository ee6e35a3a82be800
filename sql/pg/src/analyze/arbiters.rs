//! The choice of the unique indexes for ON CONFLICT (manual, INSERT), where the rupg library's is too narrow:
//!
//! - It matches only the collations "default", "C" and "POSIX". Others are removed before analysis, and compared with
//!   those of the inferred indexes afterwards.
//! - It takes a partial index only if the clause repeats its predicate. Predicates that the clause implies are added.

use rupg_analyze::{Expr, ExprKind, Params, Query, node};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{BoolExpr, BoolExprType, Node, RangeVar, SelectStmt};

use crate::{
    AnalyzerCatalog,
    eval::implication::implies,
    functions::collations,
    parse::{
        collate::KeyCollation,
        parsed::parse,
        walk::{each_node, try_visit_mut},
    },
    runtime::Runtime,
};

/// Analyses a condition on the rows of `table`. Returns `None` if it is invalid.
fn condition_on(table: &RangeVar, condition: &Node, runtime: &Runtime<'_>, parameters: &Params) -> Option<Expr> {
    let from = vec![Some(Node::RangeVar(Box::new(table.clone())))];
    let select = SelectStmt { fromClause: from, whereClause: Some(condition.clone()), ..SelectStmt::default() };
    rupg_analyze::analyze(&Node::SelectStmt(Box::new(select)), runtime, parameters).ok()?.filter
}

fn reads_row(expr: &Expr) -> bool {
    expr.find(0, &mut |part, _| matches!(part.kind, ExprKind::Var(_)).then_some(())).is_some()
}

fn conjuncts(condition: Node) -> Vec<Option<Node>> {
    match condition {
        Node::BoolExpr(all) if all.boolop == BoolExprType::AND_EXPR => all.args,
        other => vec![Some(other)],
    }
}

impl AnalyzerCatalog {
    /// Gives the keys of the unique index with this oid their true collations. `clauses` are those of its definition.
    pub(super) fn set_index_collations(&mut self, index: u32, clauses: &[KeyCollation]) -> Result<()> {
        let is_needed = self.has_declared_collations() || !clauses.is_empty();
        let Some(relation) = self.catalog().relation(index).filter(|_| is_needed).cloned() else { return Ok(()) };
        let Some(info) = &relation.index else { return Ok(()) };
        let mut exprs = info.exprs.as_deref().map(node::read_list).transpose()?.unwrap_or_default().into_iter();
        for (at, ((number, class), column)) in info.keys.iter().zip(&info.classes).zip(&relation.columns).enumerate() {
            let derived = match usize::try_from(*number - 1) {
                Ok(position) => self.column_collation((info.table, position), column.ty),
                Err(_) => match exprs.next() {
                    Some(mut expr) => collations::put_into_expression(&mut expr, info.table, self)?.collation(),
                    None => None,
                },
            };
            let named = clauses.iter().find(|clause| clause.position == at);
            let named = named.map(|clause| self.find_collation(&clause.name, &[])).transpose()?;
            if let Some(own) = named.or(derived).filter(|own| own.oid != column.collation) {
                self.catalog_mut().set_index_column(index, at, *class, own.oid, column)?;
            }
        }
        Ok(())
    }

    /// Returns the predicates of the partial unique indexes of the table with this oid.
    fn unique_predicates(&self, table: u32) -> Vec<Node> {
        let predicate = |(index, statement): (&u32, &String)| {
            self.catalog().relation(*index)?.index.as_ref().filter(|info| info.table == table)?;
            match parse(statement).ok()?.pop()?.node {
                Node::IndexStmt(create) => create.whereClause,
                _ => None,
            }
        };
        self.index_statements.iter().filter_map(predicate).collect()
    }

    /// Extends the WHERE of each ON CONFLICT target in `statement` with the index predicates that it implies. Returns
    /// whether there was any.
    pub(super) fn add_implied_predicates(
        &self,
        statement: &mut Node,
        runtime: &Runtime<'_>,
        parameters: &Params,
    ) -> bool {
        let mut is_changed = false;
        each_node(statement, &mut |part| {
            let Node::InsertStmt(insert) = part else { return };
            let insert = &mut **insert;
            let target = insert.onConflictClause.as_deref_mut().and_then(|clause| clause.infer.as_deref_mut());
            let (Some(table), Some(target)) = (insert.relation.as_deref(), target) else { return };
            let Some(written) = target.whereClause.clone() else { return };
            let Some(fact) = condition_on(table, &written, runtime, parameters) else { return };
            let oid = super::binding::relation_oid(runtime, table);
            let mut implied = oid.map_or_else(Vec::new, |oid| self.unique_predicates(oid));
            implied.retain(|predicate| {
                let claim = condition_on(table, predicate, runtime, parameters);
                claim.is_some_and(|claim| implies(&[&fact], &claim, &reads_row))
            });
            if !implied.is_empty() {
                let args = std::iter::once(written).chain(implied).flat_map(conjuncts).collect();
                let all = BoolExpr { boolop: BoolExprType::AND_EXPR, args, location: -1 };
                (target.whereClause, is_changed) = (Some(Node::BoolExpr(Box::new(all))), true);
            }
        });
        is_changed
    }

    /// Keeps only those arbiter indexes of a statement that have the collations of `clauses`, whose names are resolved
    /// under the search path `schemas`. Fails with 42P10 if none is left.
    pub(super) fn match_arbiters(&self, query: &mut Query, clauses: &[KeyCollation], schemas: &[String]) -> Result<()> {
        try_visit_mut(query, |query| {
            let Some(write) = query.write.as_mut() else { return Ok(()) };
            let Some(conflict) = write.on_conflict.as_mut().filter(|own| !own.all) else { return Ok(()) };
            for clause in clauses.iter().filter(|clause| clause.table == write.name) {
                let collation = self.find_collation(&clause.name, schemas)?.oid;
                conflict.arbiters.retain(|at| self.has_key(write.unique[*at].oid, clause.column.as_deref(), collation));
            }
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            match conflict.arbiters.is_empty() {
                true => Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)),
                false => Ok(()),
            }
        })
    }

    /// Returns true if an index has a key with this collation on the named column, or else on an expression.
    fn has_key(&self, index: u32, column: Option<&str>, collation: u32) -> bool {
        let Some(info) = self.catalog().relation(index).and_then(|own| own.index.as_ref()) else { return false };
        let number = column.and_then(|name| self.catalog().relation(info.table)?.column_number(name)).unwrap_or(0);
        info.keys.iter().zip(&info.collations).any(|key| key == (&number, &collation))
    }
}
