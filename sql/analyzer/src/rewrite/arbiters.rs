//! Finds the indexes whose keys fit ON CONFLICT (manual, INSERT). The planner then tests the predicates of partial ones.

use std::sync::Arc;

use pg::{
    Error, Result, Runtime,
    catalog::{Index, Relation as Table, StoredSql},
    pg_bail,
    tree::{Arbiter, ConflictClause, ConflictKey, Expr, ExprKind},
};

use crate::{Analyzer, ExpressionScope, Place, write::column_var};

/// `pg_am.oid` of B-tree indexes.
const BTREE: u32 = 403;

/// Returns a key without the COLLATE at its top, which is not part of an index's expression.
fn without_collate(expr: &Expr) -> &Expr {
    if let ExprKind::Collate(operand, _) = &expr.kind { without_collate(operand) } else { expr }
}

impl Analyzer<'_> {
    /// Returns the indexes that may be arbiters, or `None` if the clause names neither keys nor a constraint.
    pub(super) fn arbiters(&mut self, conflict: &ConflictClause, table: &Arc<Table>) -> Result<Option<Vec<Arbiter>>> {
        if let Some((name, _)) = &conflict.constraint {
            if table.indexes.iter().all(|index| index.name != *name) {
                pg_bail!(WRONG_OBJECT_TYPE, "constraint in ON CONFLICT clause has no associated index");
            }
            return Ok(Some(vec![Arbiter { name: name.clone(), predicate: None }]));
        }
        if conflict.keys.is_empty() {
            return Ok(None);
        }

        let mut written = conflict.keys.clone();
        for key in &mut written {
            self.normalize_key(&mut key.expr)?;
        }

        let mut arbiters = Vec::new();
        for index in table.indexes.iter().filter(|index| index.is_unique && index.is_valid && !index.is_exclusion) {
            let keys = self.indexed_keys(index, table)?;
            let is_same =
                |one: &ConflictKey, other: &ConflictKey| without_collate(&one.expr) == without_collate(&other.expr);
            let is_indexed =
                |written_key| keys.iter().any(|key| is_same(written_key, key) && self.has_options(key, written_key));
            if written.iter().all(is_indexed)
                && keys.iter().all(|key| written.iter().any(|written_key| is_same(written_key, key)))
            {
                let predicate = index.predicate.as_ref().map(|sql| self.index_part(sql, Place::IndexPredicate, table));
                arbiters.push(Arbiter { name: index.name.clone(), predicate: predicate.transpose()? });
            }
        }
        Ok(Some(arbiters))
    }

    fn index_part(&mut self, sql: &StoredSql, place: Place, table: &Arc<Table>) -> Result<Expr> {
        self.apart(sql, |analyzer, node| analyzer.standalone(node, place, ExpressionScope::Table(table), None))
    }

    fn indexed_keys(&mut self, index: &Index, table: &Arc<Table>) -> Result<Vec<ConflictKey>> {
        let mut keys = Vec::new();
        for key in &index.keys {
            let mut expr = match (&key.expression, table.column(key.column)) {
                (Some(sql), _) => self.index_part(sql, Place::IndexExpression, table)?,
                (None, Some(column)) => column_var(0, key.column, column),
                (None, None) => return Err(Error::internal(format!("a key of index {} has no column", index.name))),
            };
            let collation = if key.collation == 0 { expr.collation } else { key.collation };
            self.normalize_key(&mut expr)?;
            keys.push(ConflictKey { expr, collation, class: key.class });
        }
        Ok(keys)
    }

    /// Makes the spellings of a key equal: completes the arguments of its calls, and computes its constant parts.
    fn normalize_key(&mut self, key: &mut Expr) -> Result<()> {
        self.fill_all_arguments(key, false)?;
        let varies = |part: &Expr| matches!(part.kind, ExprKind::Var(_) | ExprKind::Param(_) | ExprKind::CaseTest);
        key.each_mut(0, &mut |part, _| {
            if part.as_const().is_some() || part.find_local(&varies).is_some() {
                return false;
            }

            let runtime = Runtime::for_analysis(self.session, self.catalog);
            let mut lowered = part.clone();
            let folded =
                pg::lower_expr(&mut lowered, self.catalog).and_then(|_| pg::fold::expression(lowered, None, &runtime));
            // A part that fails, or that calls a function of a user, is compared as it is written.
            let Ok(Expr { kind: constant @ ExprKind::Const(_), .. }) = folded else { return false };
            part.kind = constant;
            true
        });
        Ok(())
    }

    /// Returns whether the key of an index has the collation and the operator class that ON CONFLICT asks for.
    fn has_options(&self, key: &ConflictKey, written: &ConflictKey) -> bool {
        let ordering = |class: u32| {
            let class = self.catalog.operator_class(class).or_else(|| self.default_operator_class(key.expr.ty, BTREE));
            class.map(|class| (class.family, class.input_type))
        };
        [0, key.collation].contains(&written.collation)
            && (written.class == 0 || ordering(written.class) == ordering(key.class))
    }
}
