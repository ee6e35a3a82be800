//! The binder's scopes, which map the analyser's column references to expressions over registers (value slots).

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use catalog::error::{SqlError, SqlResult};
use pg::{
    Value, oid,
    tree::{Case, Expr, ExprKind, Relation},
};
use table::virtual_columns::VirtualColumns;

use crate::{
    access::TableRelation,
    expression::{Assignments, is_not_null, try_walk},
    logical::{BlockOrigin, RowMark},
    plan::{ColumnId, SubplanId},
};

/// The system columns; the attribute number of the first is -1.
const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];
pub(super) const CTID: i16 = -1;
pub(super) const XMIN: i16 = -2;
pub(super) const TABLE_OID: i16 = -6;
/// A pseudo attribute number for the row's storage key. SQL cannot reference it.
pub(super) const ROW_KEY: i16 = -7;

/// The scope of one query level, with the aggregates, window calls and row marks found in it so far.
pub(super) struct QueryScope {
    /// The lowest column id allocated for this query. Lower ids belong to other queries.
    pub start: ColumnId,
    pub relations: Vec<RelationScope>,
    /// The GROUP BY keys, in target order. Empty while binding expressions that read the rows before grouping.
    pub group_keys: Vec<GroupKey>,
    pub aggregates: Assignments,
    /// The `GROUPING(…)` calls: the register (value slot) of each result, and the arguments as positions in the target
    /// list.
    pub groupings: Vec<(ColumnId, Vec<usize>)>,
    pub window_calls: Assignments,
    pub row_marks: Vec<RowMark>,
    /// The subplan of each `SET (a, b) = (SELECT …)`, keyed by the id that the analyser gave the subquery.
    pub row_subqueries: BTreeMap<u32, SubplanId>,
}

/// An item of GROUP BY.
pub(super) struct GroupKey {
    /// The key's expression in the analyser's tree.
    pub source: Expr,
    pub column: ColumnId,
}

/// The columns of one FROM item, as the query's expressions can refer to them.
#[derive(Clone, Default)]
pub(super) struct RelationScope {
    /// The bound expression of each column, sorted by attribute number.
    pub columns: Vec<(i16, Expr)>,
    /// The expressions of the virtual generated columns. They take precedence over `columns`.
    pub virtual_columns: Option<Arc<VirtualColumns>>,
    /// The attribute number of each field of a whole-row reference such as `t.*`, and its name in `field_names`.
    fields: Vec<(i16, Range<usize>)>,
    /// The names of the fields, in one string because they are rarely needed.
    field_names: String,
    /// An expression that is NULL exactly when an outer join has NULL-extended this relation. `None` if the relation is
    /// not on the nullable side of an outer join.
    pub presence: Option<Expr>,
    /// The table, if the relation is a stored table.
    pub table: Option<TableRelation>,
    /// If the relation is a subquery: its analysed form, kept so that it can be handed to the columnar engine.
    pub origin: Option<std::rc::Rc<BlockOrigin>>,
}

impl QueryScope {
    pub fn new(start: ColumnId, relations: usize) -> Self {
        let (group_keys, aggregates, groupings, window_calls, row_marks, row_subqueries) = Default::default();
        let relations = vec![RelationScope::default(); relations];
        QueryScope { start, relations, group_keys, aggregates, groupings, window_calls, row_marks, row_subqueries }
    }
}

/// The name of a column in the statement, by its position from 0.
pub(super) fn column_name(relation: &Relation, at: usize) -> &str {
    relation.alias.as_ref().and_then(|names| names.get(at)).unwrap_or(&relation.columns[at].name)
}

/// Returns whether a relation's whole row has a type other than `record`: that of a table, a view or a function's result.
fn has_named_row_type(relation: &Relation) -> bool {
    match &relation.function {
        Some(function) => !function.ordinality && matches!(&function.calls[..], [(call, _)] if call.ty != oid::RECORD),
        None => relation.oid != 0,
    }
}

impl RelationScope {
    pub fn new(relation: &Relation, columns: impl IntoIterator<Item = (i16, Expr)>) -> Self {
        // Collect the field names for whole-row references. A named row type ignores column aliases. Dropped
        // columns, which have type OID 0, are skipped.
        let is_named = has_named_row_type(relation);
        let name = |at: usize| if is_named { relation.columns[at].name.as_str() } else { column_name(relation, at) };
        let count = relation.columns.len();
        let mut scope = RelationScope {
            columns: Vec::with_capacity(count + SYSTEM_COLUMNS.len()),
            fields: Vec::with_capacity(count),
            field_names: String::with_capacity((0..count).map(|at| name(at).len()).sum()),
            ..RelationScope::default()
        };

        for at in (0..count).filter(|at| relation.columns[*at].ty != 0) {
            let start = scope.field_names.len();
            scope.field_names.push_str(name(at));
            scope.fields.push((at as i16 + 1, start..scope.field_names.len()));
        }

        for (number, value) in columns {
            scope.set_column(number, value);
        }
        scope
    }

    /// Returns the bound expression of the stored or system column with this attribute number.
    pub fn column(&self, number: i16) -> Option<&Expr> {
        self.columns.binary_search_by_key(&number, |(other, _)| *other).ok().map(|at| &self.columns[at].1)
    }

    /// Sets the bound expression of the column with this attribute number.
    pub fn set_column(&mut self, number: i16, value: Expr) {
        match self.columns.binary_search_by_key(&number, |(other, _)| *other) {
            Ok(at) => self.columns[at].1 = value,
            Err(at) => self.columns.insert(at, (number, value)),
        }
    }

    /// Returns the expression for the column with this attribute number; 0 means the whole row. Fails with 0A000 for a
    /// system column that is not available in this place.
    pub fn attribute(&self, number: i16, type_oid: u32) -> SqlResult<Expr> {
        if let Some(generation) = self.virtual_columns.as_ref().and_then(|columns| columns.get(&number)) {
            return self.virtual_value(generation);
        }

        // In UPDATE and DELETE, the analysed query identifies the old row by a special `ctid` reference, whose type is
        // not `tid`. Bind that reference to the row's storage key.
        let is_version = number == CTID && type_oid != oid::TID;
        let row_key = if is_version { self.column(ROW_KEY) } else { None };
        match row_key.or_else(|| self.column(number)) {
            Some(value) if number < 0 && value.as_const().is_some() => Ok(self.null_if_unmatched(value.clone())),
            Some(value) => Ok(value.clone()),
            None if number == 0 => self.whole_row(type_oid),
            None => Err(match usize::try_from(-number - 1).ok().and_then(|at| SYSTEM_COLUMNS.get(at)) {
                Some(name) => SqlError::unsupported(format_args!("the system column {name} in this place")),
                None => SqlError::internal("an expression reads a column that is not in scope"),
            }),
        }
    }

    /// Binds the expression of a virtual generated column to this relation's row.
    fn virtual_value(&self, generation: &Expr) -> SqlResult<Expr> {
        let mut value = generation.clone();
        try_walk::<SqlError>(&mut value, |part| {
            let ExprKind::Var(var) = part.kind else { return Ok(false) };
            *part = self.attribute(var.attnum, part.ty)?;
            Ok(true)
        })?;
        Ok(self.null_if_unmatched(value))
    }

    fn whole_row(&self, type_oid: u32) -> SqlResult<Expr> {
        let fields = self.fields.iter().map(|(number, _)| self.attribute(*number, 0)).collect::<SqlResult<_>>()?;
        let names = self.fields.iter().map(|(_, name)| self.field_names[name.clone()].to_owned()).collect();
        Ok(self.null_if_unmatched(pg::eval::named_row(names, fields, type_oid)))
    }

    /// Wraps `value` in a CASE that yields NULL for the rows in which an outer join has NULL-extended this relation.
    fn null_if_unmatched(&self, value: Expr) -> Expr {
        let (Some(presence), type_oid) = (&self.presence, value.ty) else { return value };
        let default = Box::new(Expr::new(ExprKind::Const(Value::Null), type_oid));
        let case = Case { arg: None, whens: vec![(is_not_null(presence.clone()), value)], default };
        Expr::new(ExprKind::Case(case), type_oid)
    }
}
