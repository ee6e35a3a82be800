//! Derives the primary keys or key ranges that a scan must read from the conditions of `WHERE`.
//!
//! ```text
//!   key (a, b, c)     a = 1 AND b IN (2, 3) AND c > 4     fixed: [a = 1], [b = 2 | b = 3]; range: c > 4
//!                     a = 1 AND c > 4                     fixed: [a = 1]               (c's condition can't bound keys)
//! ```
//!
//! [`analyse`] finds the bounds at planning time, as expressions without columns. [`CompiledBounds::spans`] evaluates
//! them. The conditions are checked again on the rows, so a condition that is not recognised here
//! only makes the scan slower, never wrong.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{DataType, Schema},
};
use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult},
    types::{Datum, PgType, arrow as mapping},
};
use datafusion::{
    catalog::Session,
    common::{
        DFSchema, Result,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    logical_expr::{BinaryExpr, Expr, Operator, expr::InList},
    physical_expr::PhysicalExpr,
};
use pg::quoted;
use proto::KeyRange;

use table::{
    codec::KeyForm,
    read::bounds::{FittedValue, Spans, prefix_end, range},
};

use crate::failure::{external, from_datafusion};

/// The maximum number of value combinations from IN lists on key columns. Each combination is one key or key range to
/// read. An IN list that would exceed the limit does not bound the scan.
const MAX_SPANS: usize = 1024;

/// The lower or upper bound of a range on one key column.
#[derive(Clone, Debug)]
pub struct Bound<E> {
    /// The expression that computes the bound.
    pub value: E,
    /// Whether keys equal to the value belong to the range.
    pub inclusive: bool,
}

/// The bounds that conditions put on a table's key. `E` is a logical or a compiled expression.
#[derive(Clone, Debug)]
pub struct KeyBounds<E> {
    /// The allowed values, one or several, of each leading key column.
    pub fixed: Vec<Vec<E>>,
    /// The lower bound of the first key column that has no equality or IN condition (those are in `fixed`).
    pub lower: Option<Bound<E>>,
    /// The upper bound of the first key column that has no equality or IN condition.
    pub upper: Option<Bound<E>>,
}

impl<E> KeyBounds<E> {
    /// Returns whether no condition bounds the key, so that the whole table is read.
    pub fn is_empty(&self) -> bool {
        self.fixed.is_empty() && self.lower.is_none() && self.upper.is_none()
    }

    /// Returns these bounds with `f` applied to each expression.
    pub fn map<F>(&self, mut f: impl FnMut(&E) -> Result<F>) -> Result<KeyBounds<F>> {
        let fixed = self.fixed.iter().map(|values| values.iter().map(&mut f).collect()).collect::<Result<_>>()?;
        let mut bound = |bound: &Option<Bound<E>>| {
            bound.as_ref().map(|b| Ok(Bound { value: f(&b.value)?, inclusive: b.inclusive })).transpose()
        };
        let lower: Result<_> = bound(&self.lower);
        let upper: Result<_> = bound(&self.upper);
        Ok(KeyBounds { fixed, lower: lower?, upper: upper? })
    }
}

/// Returns whether `filter` compares `column` with a column-free expression.
fn bounds_column(filter: &Expr, column: &str) -> bool {
    allowed_values(filter, column).is_some() || inequality_bound(filter, column).is_some()
}

/// Finds the bounds that the conjunction of `filters` puts on a key.
pub fn analyse(filters: &[Expr], table: &TableDescriptor, form: &KeyForm) -> KeyBounds<Expr> {
    let conjuncts: Vec<&Expr> = filters.iter().flat_map(datafusion::logical_expr::utils::split_conjunction).collect();
    let mut bounds = KeyBounds { fixed: Vec::new(), lower: None, upper: None };
    let mut spans = 1;
    for (at, _) in form.columns() {
        // Stop at a type that is stored in PostgreSQL's binary format (opaque). Arrow compares those bytes, whose order
        // differs from the key order.
        let collator = table.columns[*at].collator;
        if table.columns[*at].column_type.is_opaque() || collator.is_some_and(|collator| !collator.is_deterministic()) {
            break;
        }

        let name = &table.columns[*at].name;
        let fixed = conjuncts
            .iter()
            .filter_map(|filter| allowed_values(filter, name))
            .min_by_key(Vec::len)
            .filter(|values| values.len() * spans <= MAX_SPANS);
        if let Some(values) = fixed {
            spans *= values.len();
            bounds.fixed.push(values);
            continue;
        }

        // A filter on a collated column itself compares bytes, whose order is not that of its keys.
        if collator.is_some() {
            break;
        }
        for (lower, bound) in conjuncts.iter().filter_map(|filter| inequality_bound(filter, name)) {
            let side = if lower { &mut bounds.lower } else { &mut bounds.upper };
            side.get_or_insert(bound);
        }
        break;
    }
    bounds
}

/// Returns the values that `filter` allows for `column`, if it is `column = value`, `column IN (…)` or an OR of these.
fn allowed_values(filter: &Expr, column: &str) -> Option<Vec<Expr>> {
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            if is_key_column(left, column) && is_constant(right) {
                Some(vec![right.as_ref().clone()])
            } else if is_key_column(right, column) && is_constant(left) {
                Some(vec![left.as_ref().clone()])
            } else {
                None
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let mut values = allowed_values(left, column)?;
            values.extend(allowed_values(right, column)?);
            Some(values)
        }
        Expr::InList(InList { expr, list, negated: false }) => {
            (is_key_column(expr, column) && list.iter().all(is_constant)).then(|| list.clone())
        }
        _ => None,
    }
}

/// If `filter` is an inequality such as `column < value`, returns its bound, with `true` for a lower bound.
fn inequality_bound(filter: &Expr, column: &str) -> Option<(bool, Bound<Expr>)> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else { return None };
    let (op, value) = if is_key_column(left, column) && is_constant(right) {
        (*op, right)
    } else if is_key_column(right, column) && is_constant(left) {
        (op.swap()?, left)
    } else {
        return None;
    };

    let (lower, inclusive) = match op {
        Operator::Gt => (true, false),
        Operator::GtEq => (true, true),
        Operator::Lt => (false, false),
        Operator::LtEq => (false, true),
        _ => return None,
    };
    Some((lower, Bound { value: value.as_ref().clone(), inclusive }))
}

/// Returns whether `expr` is the column, or its cast to a wider integer, which preserves the order.
fn is_key_column(expr: &Expr, column: &str) -> bool {
    match expr {
        Expr::Column(found) => found.name == column,
        Expr::Cast(cast) => {
            matches!(cast.field.data_type(), DataType::Int32 | DataType::Int64) && is_key_column(&cast.expr, column)
        }
        _ => false,
    }
}

/// Returns whether `expr` can be computed once per run: it has no columns, subqueries or aggregates.
fn is_constant(expr: &Expr) -> bool {
    let mut constant = true;
    let walked = expr.apply(|node| {
        constant &= !matches!(
            node,
            Expr::Column(_)
                | Expr::OuterReferenceColumn(..)
                | Expr::ScalarSubquery(_)
                | Expr::InSubquery(_)
                | Expr::Exists(_)
                | Expr::AggregateFunction(_)
                | Expr::WindowFunction(_)
        );
        Ok(if constant { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    });
    walked.is_ok() && constant
}

/// Primary key bounds whose values are compiled expressions.
#[derive(Clone, Debug)]
pub struct CompiledBounds {
    bounds: KeyBounds<Arc<dyn PhysicalExpr>>,
    form: Arc<KeyForm>,
    is_point_lookup: bool,
}

impl CompiledBounds {
    /// Returns whether no condition bounds the key.
    pub fn is_all(&self) -> bool {
        let bounds = self.bounds();
        bounds.fixed.is_empty() && bounds.lower.is_none() && bounds.upper.is_none()
    }

    /// Compiles the bounds that the conjunction of `filters` puts on the primary key.
    pub fn new(filters: &[Expr], table: &TableDescriptor, state: &dyn Session) -> Result<Self> {
        let form = Arc::new(KeyForm::primary(table));
        let schema = DFSchema::empty();
        let bounds = analyse(filters, table, &form).map(|value| state.create_physical_expr(value.clone(), &schema))?;
        Ok(CompiledBounds { is_point_lookup: bounds.fixed.len() == form.columns().len(), bounds, form })
    }

    /// The bounds, for EXPLAIN.
    pub fn bounds(&self) -> &KeyBounds<Arc<dyn PhysicalExpr>> {
        &self.bounds
    }

    /// Evaluates the bounds, and returns the keys or key ranges to read.
    pub fn spans(&self) -> Result<Spans> {
        self.compute().map_err(external)
    }

    fn compute(&self) -> SqlResult<Spans> {
        let mut prefixes: Vec<Vec<Datum>> = vec![Vec::new()];
        for (values, (_, column)) in self.bounds.fixed.iter().zip(self.form.columns()) {
            let mut next = Vec::with_capacity(prefixes.len() * values.len());
            for value in values {
                let FittedValue::Value(datum) = coerce_to_key_type(evaluate(value)?, column.pg_type)? else { continue };
                for prefix in &prefixes {
                    next.push(prefix.iter().cloned().chain([datum.clone()]).collect());
                }
            }
            prefixes = next;
        }

        let keys = prefixes.iter().map(|prefix| self.form.key_of(prefix)).collect::<SqlResult<BTreeSet<Bytes>>>()?;
        if self.is_point_lookup {
            return Ok(Spans::Points(keys.into_iter().collect()));
        }
        if self.bounds.is_empty() {
            return Ok(Spans::Ranges(vec![self.form.range()]));
        }
        let Some((_, column)) = self.form.columns().get(self.bounds.fixed.len()) else {
            let whole = |key: Bytes| KeyRange::new(key.clone(), prefix_end(&key));
            return Ok(Spans::Ranges(keys.into_iter().map(whole).collect()));
        };

        let side = |bound: &Option<Bound<Arc<dyn PhysicalExpr>>>| -> SqlResult<Option<(FittedValue, bool)>> {
            let Some(bound) = bound else { return Ok(None) };
            Ok(Some((coerce_to_key_type(evaluate(&bound.value)?, column.pg_type)?, bound.inclusive)))
        };
        let lower = side(&self.bounds.lower)?;
        let upper = side(&self.bounds.upper)?;

        let ranges = keys.into_iter().filter_map(|prefix| range(&prefix, &lower, &upper, *column));
        if self.bounds.fixed.is_empty() {
            return Ok(Spans::Ranges(ranges.flat_map(|range| self.form.shards().spread(&range)).collect()));
        }
        Ok(Spans::Ranges(ranges.collect()))
    }
}

impl CompiledBounds {
    /// Returns the bounds on the primary key of `table` as conditions, for EXPLAIN. `value` writes a constant.
    pub fn conditions(&self, table: &TableDescriptor, value: impl Fn(&Arc<dyn PhysicalExpr>) -> String) -> Vec<String> {
        let bounds = self.bounds();
        let column = |at: usize| &table.columns[self.form.position(at)];

        let mut parts = Vec::new();
        for (at, values) in bounds.fixed.iter().enumerate() {
            parts.push(match &Vec::from_iter(values.iter().map(&value))[..] {
                [only] => format!("({} = {only})", quoted(&column(at).name)),
                values => format!("({} = ANY (ARRAY[{}]))", quoted(&column(at).name), values.join(", ")),
            });
        }

        let at = bounds.fixed.len();
        for (bound, strict, loose) in [(&bounds.lower, ">", ">="), (&bounds.upper, "<", "<=")] {
            if let Some(bound) = bound {
                let sign = if bound.inclusive { loose } else { strict };
                parts.push(format!("({} {sign} {})", quoted(&column(at).name), value(&bound.value)));
            }
        }
        parts
    }
}

/// Returns whether `filter` compares a primary key column with a column-free expression.
pub fn mentions_key(filter: &Expr, table: &TableDescriptor) -> bool {
    table.key.iter().any(|at| bounds_column(filter, &table.columns[*at].name))
}

/// Evaluates a constant expression (one that reads no columns).
pub fn evaluate(expr: &Arc<dyn PhysicalExpr>) -> SqlResult<Datum> {
    mapping::datum_at(&evaluate_constant(expr)?, 0)
}

/// Computes an expression without columns, as an array of one value.
fn evaluate_constant(expr: &Arc<dyn PhysicalExpr>) -> SqlResult<ArrayRef> {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options)
        .map_err(|error| SqlError::internal(error.to_string()))?;
    expr.evaluate(&row).and_then(|value| value.into_array(1)).map_err(from_datafusion)
}

/// Converts a search value to the type of a key column. An integer that does not fit the type gives `Above` or `Below`.
fn coerce_to_key_type(datum: Datum, pg_type: PgType) -> SqlResult<FittedValue> {
    if datum.is_null() {
        return Ok(FittedValue::Nothing);
    }

    let limits = match pg_type {
        PgType::Int2 => (i64::from(i16::MIN), i64::from(i16::MAX)),
        PgType::Int4 => (i64::from(i32::MIN), i64::from(i32::MAX)),
        _ => (i64::MIN, i64::MAX),
    };
    Ok(match (pg_type, datum.as_i64()) {
        (PgType::Int2 | PgType::Int4 | PgType::Int8, Some(value)) if value > limits.1 => FittedValue::Above,
        (PgType::Int2 | PgType::Int4 | PgType::Int8, Some(value)) if value < limits.0 => FittedValue::Below,
        (PgType::Int2, Some(value)) => FittedValue::Value(Datum::Int2(value as i16)),
        (PgType::Int4, Some(value)) => FittedValue::Value(Datum::Int4(value as i32)),
        (PgType::Int8, Some(value)) => FittedValue::Value(Datum::Int8(value)),
        (PgType::Bpchar, _) => match datum {
            Datum::Text(text) => FittedValue::Value(Datum::text(text.as_str().trim_end_matches(' '))),
            other => return Err(type_mismatch_error(&other, pg_type)),
        },
        (pg_type, _) if datum.pg_type() == pg_type || (pg_type.is_text() && matches!(datum, Datum::Text(_))) => {
            FittedValue::Value(datum)
        }
        (pg_type, _) if pg_type.is_oid() && matches!(datum, Datum::Oid(_)) => FittedValue::Value(datum),
        _ => return Err(type_mismatch_error(&datum, pg_type)),
    })
}

/// Returns the internal error for a search value whose type differs from the key column's. That is a bug, because the
/// SQL analyser casts both sides of a comparison to one type.
fn type_mismatch_error(datum: &Datum, pg_type: PgType) -> SqlError {
    SqlError::internal(format!(
        "a key of type {} is compared with a {}",
        pg_type.sql_name(),
        datum.pg_type().sql_name()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_beyond_the_columns_type_bound_nothing_or_everything() {
        assert_eq!(coerce_to_key_type(Datum::Int8(1 << 40), PgType::Int4).unwrap(), FittedValue::Above);
        assert_eq!(coerce_to_key_type(Datum::Int8(-(1 << 40)), PgType::Int4).unwrap(), FittedValue::Below);
        assert_eq!(coerce_to_key_type(Datum::Null, PgType::Int4).unwrap(), FittedValue::Nothing);
    }
}
