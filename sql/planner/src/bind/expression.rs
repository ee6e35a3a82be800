//! Binds expressions: references to columns, GROUP BY keys, aggregates and window functions are replaced by references
//! to registers (the executor's value slots).

use std::mem;

use catalog::error::{SqlError, SqlResult};
use pg::{
    eval,
    tree::{Aggref, BoolOp, Case, Expr, ExprKind, JoinRow, Var},
};

use super::Binder;
use crate::{
    expression::{Assignments, is_not_null, try_walk},
    plan::ColumnId,
};

impl Binder<'_, '_> {
    pub(super) fn bind_expr(&mut self, source: &Expr) -> SqlResult<Expr> {
        self.bind_test_expr(source, &[])
    }

    pub(super) fn bind_exprs<'e>(&mut self, sources: impl IntoIterator<Item = &'e Expr>) -> SqlResult<Vec<Expr>> {
        sources.into_iter().map(|source| self.bind_expr(source)).collect()
    }

    pub(super) fn bind_optional(&mut self, source: &Option<Expr>) -> SqlResult<Option<Expr>> {
        source.as_ref().map(|source| self.bind_expr(source)).transpose()
    }

    /// Binds an expression. For the comparison of an ANY or ALL subquery, `output` has the registers (value slots) of
    /// the subquery's result columns; otherwise it is empty.
    pub(super) fn bind_test_expr(&mut self, source: &Expr, output: &[ColumnId]) -> SqlResult<Expr> {
        let mut expr = source.clone();
        try_walk::<SqlError>(&mut expr, |part| Ok(self.bind_node(part, output)?.map(|value| *part = value).is_some()))?;
        Ok(expr)
    }

    /// Binds one expression node, such as a column reference or an aggregate call, and returns its replacement. Returns
    /// `None` if the node itself needs no change, and only its operands must be bound.
    fn bind_node(&mut self, source: &Expr, output: &[ColumnId]) -> SqlResult<Option<Expr>> {
        let column = match &source.kind {
            ExprKind::Const(_) => return Ok(None),
            ExprKind::Var(var) => return self.bind_var(*var, source).map(Some),
            _ if let Some(column) = self.group_key(source) => column,
            ExprKind::SubLink(link) => return self.bind_sublink(link, source).map(Some),
            ExprKind::JoinRow(row) if row.alias.is_some() => return self.bind_join_row(row, source).map(Some),
            ExprKind::SubColumn(at) => {
                *output.get(*at).ok_or_else(|| SqlError::internal("a test reads no column of its subquery"))?
            }
            ExprKind::Agg(call) => self.bind_aggregate(call, source)?,
            ExprKind::Grouping(call) => {
                let column = self.state.new_column(source.ty);
                if call.levels_up > 0 {
                    self.outer_aggregates.push(column);
                }
                self.level_at(call.levels_up)?.groupings.push((column, call.refs.clone()));
                column
            }
            ExprKind::Window(call) => {
                let mut call = call.clone();
                self.bind_operands(call.args.iter_mut().chain(call.filter.as_deref_mut()))?;
                let mut calls = mem::take(&mut self.level.window_calls);
                let column = self.call_register(Expr::new(ExprKind::Window(call), source.ty), &mut calls);
                self.level.window_calls = calls;
                column
            }
            _ => return Ok(None),
        };
        Ok(Some(eval::column(column, source.ty, source.typmod)))
    }

    /// Binds the whole row of a join. It is NULL if an outer join has NULL-extended all of the join's relations.
    fn bind_join_row(&mut self, row: &JoinRow, source: &Expr) -> SqlResult<Expr> {
        let value = eval::named_row(row.names.clone(), self.bind_exprs(&row.fields)?, source.ty);

        let mut columns = Vec::new();
        source.each(0, &mut |part, _| columns.extend(part.as_var()));
        columns.dedup_by_key(|column| column.relation);

        let mut tests = Vec::new();
        for column in columns {
            let relation = self.level_at(column.levels_up)?.relations.get(column.relation);
            let Some(presence) = relation.and_then(|relation| relation.presence.clone()) else { return Ok(value) };
            tests.push(is_not_null(presence));
        }

        let Some(is_matched) = Expr::connect(BoolOp::Or, tests) else { return Ok(value) };
        let case = Case { arg: None, whens: vec![(is_matched, value)], default: Box::new(Expr::null(source.ty)) };
        Ok(Expr::new(ExprKind::Case(case), source.ty))
    }

    fn bind_operands<'e>(&mut self, mut operands: impl Iterator<Item = &'e mut Expr>) -> SqlResult<()> {
        operands.try_for_each(|operand| self.bind_expr(operand).map(|bound| *operand = bound))
    }

    fn group_key(&self, source: &Expr) -> Option<ColumnId> {
        self.level.group_keys.iter().find(|key| key.source == *source).map(|key| key.column)
    }

    fn bind_var(&mut self, var: Var, source: &Expr) -> SqlResult<Expr> {
        let level = self.level_at(var.levels_up)?;
        let local_var = ExprKind::Var(Var { levels_up: 0, ..var });
        if let Some(key) = level.group_keys.iter().find(|key| key.source.kind == local_var) {
            return Ok(eval::column(key.column, source.ty, source.typmod));
        }

        let relation = level.relations.get(var.relation);
        let value =
            relation.ok_or_else(|| SqlError::internal("a column of no relation"))?.attribute(var.attnum, source.ty)?;
        // Use the analyser's type for the column, which is more exact for extension types.
        let column = eval::as_column(&value).filter(|_| var.attnum > 0);
        Ok(column.map_or(value, |column| eval::column(column, source.ty, source.typmod)))
    }

    /// Adds an aggregate call to the query level whose rows it aggregates, and returns its register.
    fn bind_aggregate(&mut self, call: &Aggref, source: &Expr) -> SqlResult<ColumnId> {
        let levels_up = call.levels_up;
        let mut call = Box::new(Aggref { levels_up: 0, ..call.clone() });
        self.bind_operands(call.direct.iter_mut())?;

        let keys = mem::take(&mut self.level_at(levels_up)?.group_keys);
        self.bind_operands(call.args.iter_mut().chain(call.filter.as_deref_mut()))?;

        let mut calls = mem::take(&mut self.level_at(levels_up)?.aggregates);
        let column = self.call_register(Expr::new(ExprKind::Agg(call), source.ty), &mut calls);
        if levels_up > 0 {
            self.outer_aggregates.push(column);
        }

        let level = self.level_at(levels_up)?;
        level.group_keys = keys;
        level.aggregates = calls;
        Ok(column)
    }

    /// Returns the register (value slot) for the result of an aggregate or window call. Equal calls share one, unless
    /// they are volatile.
    fn call_register(&mut self, call: Expr, calls: &mut Assignments) -> ColumnId {
        match calls.iter().find(|(_, candidate)| *candidate == call && !self.state.estimator.is_volatile(candidate)) {
            Some((column, _)) => *column,
            None => self.assign(call, calls),
        }
    }

    /// Assigns `value` to a new register (value slot), and returns the register.
    pub(super) fn assign(&mut self, value: Expr, assignments: &mut Assignments) -> ColumnId {
        let column = self.state.new_column(value.ty);
        assignments.push((column, value));
        column
    }

    /// Returns a register (value slot) that holds `value` and belongs to this query level, allocating one if needed. A
    /// column of an outer query is always copied, so that this level's plan nodes cannot overwrite the original.
    pub(super) fn ensure_register(&mut self, value: Expr, assignments: &mut Assignments) -> ColumnId {
        let is_own = |column: &ColumnId| *column >= self.level.start && !self.outer_aggregates.contains(column);
        let is_typed = |column: &ColumnId| self.state.columns[column.index()].type_oid == value.ty;
        match eval::as_column(&value).filter(is_own).filter(is_typed) {
            Some(column) => column,
            None => self.assign(value, assignments),
        }
    }
}
