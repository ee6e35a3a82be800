//! UNION, INTERSECT and EXCEPT (manual, 7.4 and 10.5).
//!
//! Each operation resolves the types of its own two operands. Only literals are converted here; `expansion` adds the
//! other casts, which the deparser must not see.

use pg::{
    Result, SqlState,
    ast::{SelectStmt, SetOperation},
    oid, pg_error,
    tree::{Column, Expr, SetKind, SetOp, SetTree, SortGroup, Target, Var},
};

use super::{
    locking::first_strength,
    select::{Role, refuse_into},
    sort::Matching,
};
use crate::{
    Analyzer, Place,
    resolve::common_typmod,
    scope::{Item, subquery_relation},
    syntax::{error_at, required},
};

/// An analysed operand, and for each of its columns an expression with that column's type, collation and position.
type Operand = (SetTree, Vec<Expr>);

fn refuse_locking(select: &SelectStmt) -> Result<()> {
    let Some(strength) = first_strength(&select.lockingClause) else { return Ok(()) };
    Err(pg_error!(FEATURE_NOT_SUPPORTED, "{} is not allowed with UNION/INTERSECT/EXCEPT", strength.name()))
}

/// Returns whether an operand has clauses that make it a query of its own.
fn has_own_clauses(select: &SelectStmt) -> bool {
    let has_limits = select.limitOffset.is_some() || select.limitCount.is_some();
    has_limits || !select.sortClause.is_empty() || select.withClause.is_some()
}

/// Returns references to the result columns of an operation, which stand in the place of the first operand's.
pub(super) fn result_references(operation: &SetOp) -> impl Iterator<Item = Expr> {
    (1..).zip(operation.columns.iter().zip(&operation.collations)).map(|(attnum, (&(ty, typmod), &collation))| {
        let column = Column { name: String::new(), ty, typmod, collation, not_null: false };
        column.reference(Var { relation: 0, attnum, levels_up: 0 })
    })
}

impl Analyzer<'_> {
    /// Analyses a set operation with its own clauses into the current query.
    pub(super) fn set_operation(&mut self, select: &SelectStmt, role: Role) -> Result<()> {
        refuse_locking(select)?;
        self.with_clause(select.withClause.as_deref())?;
        let (operation, _) = self.combine(select, role == Role::Recursive)?;

        let first = self.level().query.relations.first().and_then(|relation| relation.subquery.as_deref());
        let mut targets =
            Vec::from_iter(required(first)?.outputs().zip(result_references(&operation)).map(|(output, column)| {
                Target { name: output.name.clone(), expr: column.at(output.expr.place()), origin: None, junk: false }
            }));

        let columns = Vec::from_iter(targets.iter().map(|target| (target.name.clone(), target.expr.clone())));
        self.expose(Item::join(None, columns));
        let sort = self.sort_clause(&select.sortClause, &mut targets, Matching::Outputs(Place::OrderBy))?;
        self.level_mut().names.clear();
        if let Some(extra) = targets.get(operation.columns.len()) {
            let message = "invalid UNION/INTERSECT/EXCEPT ORDER BY clause";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, extra.expr.place())
                .with_detail("Only result column names can be used, not expressions or functions.")
                .with_hint("Add the expression/function to every SELECT, or move the UNION into a FROM clause."));
        }

        self.limit_clauses(select)?;
        let query = &mut self.level_mut().query;
        query.targets = targets;
        query.sort = sort;
        query.set_op = Some(operation);
        Ok(())
    }

    fn set_operand(&mut self, select: &SelectStmt) -> Result<Operand> {
        let index = self.level().query.relations.len();
        if index > 0 {
            refuse_into(select, "INTO is only allowed on first SELECT of UNION/INTERSECT/EXCEPT")?;
        }
        refuse_locking(select)?;

        if select.op != SetOperation::SETOP_NONE && !has_own_clauses(select) {
            let (operation, columns) = self.nested_relation(|this| this.combine(select, false))?;
            return Ok((SetTree::Op(Box::new(operation)), columns));
        }

        let query = self.select_as(select, Role::Untyped)?;
        let columns = query.outputs().map(|target| target.expr.clone()).collect();
        self.add_relation(subquery_relation(&format!("*SELECT* {}", index + 1), query));
        Ok((SetTree::Leaf(index), columns))
    }

    fn combine(&mut self, select: &SelectStmt, is_recursive: bool) -> Result<(SetOp, Vec<Expr>)> {
        // The planner flattens a chain of UNIONs, so the chain is read in a loop, and does not count as nesting.
        let is_union = |select: &SelectStmt| select.op == SetOperation::SETOP_UNION;
        let mut earlier_unions = Vec::new();
        let mut leftmost = required(select.larg.as_deref())?;
        while is_union(select) && is_union(leftmost) && !has_own_clauses(leftmost) {
            refuse_locking(leftmost)?;
            earlier_unions.push(leftmost);
            leftmost = required(leftmost.larg.as_deref())?;
        }

        let mut left = self.set_operand(leftmost)?;
        for earlier in earlier_unions.into_iter().rev() {
            let (operation, columns) = self.add_right_operand(earlier, left, false)?;
            left = (SetTree::Op(Box::new(operation)), columns);
        }
        self.add_right_operand(select, left, is_recursive)
    }

    /// Analyses the operation `select`, whose left operand has been analysed.
    fn add_right_operand(
        &mut self,
        select: &SelectStmt,
        (left, left_columns): Operand,
        is_recursive: bool,
    ) -> Result<(SetOp, Vec<Expr>)> {
        let (kind, construct) = match select.op {
            SetOperation::SETOP_UNION => (SetKind::Union, "UNION"),
            SetOperation::SETOP_INTERSECT => (SetKind::Intersect, "INTERSECT"),
            _ => (SetKind::Except, "EXCEPT"),
        };

        let work = if is_recursive { self.describe_work_table(&left_columns)? } else { None };
        let (right, right_columns) = self.set_operand(required(select.rarg.as_deref())?)?;
        if left_columns.len() != right_columns.len() {
            let message = format!("each {construct} query must have the same number of columns");
            return Err(error_at(SqlState::SYNTAX_ERROR, message, right_columns.iter().find_map(Expr::place)));
        }

        let mut operation = SetOp {
            kind,
            all: select.all,
            left,
            right,
            columns: Vec::new(),
            collations: Vec::new(),
            groups: Vec::new(),
            work,
        };
        let mut positions = Vec::new();
        for (a, b) in left_columns.into_iter().zip(right_columns) {
            positions.push(self.add_result_column(&mut operation, a, b, construct)?);
        }
        let columns = result_references(&operation).zip(positions).map(|(column, at)| column.at(at)).collect();
        Ok((operation, columns))
    }

    /// Resolves the next column of an operation. Returns the position of the operand that decides its type.
    fn add_result_column(&mut self, operation: &mut SetOp, a: Expr, b: Expr, construct: &str) -> Result<Option<usize>> {
        let index = operation.columns.len();
        let ty = self.common_type(&[&a, &b], construct)?;
        let at = if a.ty != ty && b.ty == ty { b.place() } else { a.place() };
        let mut a = self.operand_column(&operation.left, index, a, (ty, construct))?;
        let mut b = self.operand_column(&operation.right, index, b, (ty, construct))?;

        let keeps_all = operation.kind == SetKind::Union && operation.all;
        operation.columns.push((ty, common_typmod(&[&a, &b], ty)));
        operation.collations.push(self.common_collation([&mut a, &mut b], keeps_all)?);
        if !keeps_all {
            operation.groups.push(self.set_key(ty, index, operation.work.is_some(), at)?);
        }
        Ok(at)
    }

    /// Returns the key by which a column is compared. A recursive UNION hashes even rows of unknown fields.
    pub(super) fn set_key(&self, ty: u32, index: usize, is_recursive: bool, at: Option<usize>) -> Result<SortGroup> {
        let key = self.equality_key(ty, index, at)?;
        Ok(SortGroup {
            hashable: key.hashable || (is_recursive && matches!(ty, oid::RECORD | oid::RECORD_ARRAY)),
            ..key
        })
    }

    /// Casts an operand's column to the common type. A literal or parameter of unknown type is replaced in its query.
    fn operand_column(&mut self, operand: &SetTree, index: usize, column: Expr, to: (u32, &str)) -> Result<Expr> {
        let is_untyped = column.ty == oid::UNKNOWN;
        let mut column = self.coerce_to_common_type(column, to.0, to.1)?;
        if is_untyped && let SetTree::Leaf(leaf) = operand {
            self.assign_collations(&mut column)?;
            let relation = &mut self.level_mut().query.relations[*leaf];
            relation.columns[index] = Column::of(&relation.columns[index].name, &column);
            relation.subquery.iter_mut().for_each(|query| query.targets[index].expr = column.clone());
        }
        Ok(column)
    }
}
