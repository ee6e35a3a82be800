//! The conditions of a scan, tested on the compressed columns of a page. No I/O.
//!
//! Tests that need no decoding come first: ranges of integers, conditions on a dictionary's values, and join filters.
//! The other conditions follow in the query's order, and each sees only the rows that are left.
//!
//! The ranges also go to the store, which skips the blocks whose minimum and maximum lie outside them.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions},
    buffer::BooleanBuffer,
    compute::cast,
    datatypes::{DataType, Int64Type, Schema, SchemaRef},
};
use datafusion::{
    common::{Result, cast::as_boolean_array},
    logical_expr::Operator,
    physical_expr::{
        PhysicalExpr,
        expressions::{self, BinaryExpr, InListExpr, Literal},
    },
};
use proto::wire::Interval;

use super::{
    join_filter::JoinFilter,
    page::{Column, Columns, Selection, min_max},
};

/// A condition on some of a scan's columns.
pub struct Condition {
    /// The positions of the columns in the scan.
    pub columns: Vec<usize>,
    /// The condition, over a batch of only those columns.
    pub expr: Arc<dyn PhysicalExpr>,
    schema: SchemaRef,
    range: Option<IntegerRange>,
}

/// The values that a condition allows in its only column, in the unit of the column's type.
#[derive(Clone, Copy)]
struct IntegerRange {
    least: i128,
    greatest: i128,
    /// Whether all values in the range satisfy the condition.
    is_exact: bool,
}

impl IntegerRange {
    fn of(condition: &Arc<dyn PhysicalExpr>, data_type: &DataType) -> Option<Self> {
        let constant = |expr: &Arc<dyn PhysicalExpr>| {
            let value = expr.downcast_ref::<Literal>()?.value();
            min_max(&value.to_array().ok().filter(|array| array.data_type() == data_type)?).map(|(value, _)| value)
        };
        let is_column = |expr: &Arc<dyn PhysicalExpr>| expr.is::<expressions::Column>();

        if let Some(list) =
            condition.downcast_ref::<InListExpr>().filter(|list| !list.negated() && is_column(list.expr()))
        {
            let values = list.list().iter().map(constant).collect::<Option<Vec<_>>>()?;
            return Some(IntegerRange {
                least: *values.iter().min()?,
                greatest: *values.iter().max()?,
                is_exact: false,
            });
        }

        let binary = condition.downcast_ref::<BinaryExpr>()?;
        let left = binary.left();
        let right = binary.right();
        let (operator, value) = match binary.op() {
            Operator::Or => {
                let one = IntegerRange::of(left, data_type)?;
                let other = IntegerRange::of(right, data_type)?;
                let least = one.least.min(other.least);
                let greatest = one.greatest.max(other.greatest);
                return Some(IntegerRange { least, greatest, is_exact: false });
            }
            Operator::And => return Some(IntegerRange::of(left, data_type)?.and(IntegerRange::of(right, data_type)?)),
            operator if is_column(left) => (*operator, constant(right)?),
            operator if is_column(right) => (operator.swap()?, constant(left)?),
            _ => return None,
        };

        let (least, greatest) = match operator {
            Operator::Eq => (value, value),
            Operator::Lt => (i128::MIN, value - 1),
            Operator::LtEq => (i128::MIN, value),
            Operator::Gt => (value + 1, i128::MAX),
            Operator::GtEq => (value, i128::MAX),
            _ => return None,
        };
        Some(IntegerRange { least, greatest, is_exact: true })
    }

    fn and(self, other: IntegerRange) -> IntegerRange {
        let least = self.least.max(other.least);
        let greatest = self.greatest.min(other.greatest);
        IntegerRange { least, greatest, is_exact: self.is_exact && other.is_exact }
    }
}

impl Condition {
    /// Creates a condition on the `columns` of a scan that reads `schema`. `compile` gets the schema of those columns.
    pub fn new(
        schema: &Schema,
        columns: Vec<usize>,
        compile: impl FnOnce(&SchemaRef) -> Result<Arc<dyn PhysicalExpr>>,
    ) -> Result<Self> {
        let schema = Arc::new(schema.project(&columns)?);
        let expr = compile(&schema)?;
        let range = if let [only] = &schema.fields()[..] { IntegerRange::of(&expr, only.data_type()) } else { None };
        Ok(Condition { columns, expr, schema, range })
    }

    /// Returns for each of `rows` rows whether the condition is true.
    fn evaluate(&self, arrays: Vec<ArrayRef>, rows: usize) -> Result<BooleanBuffer> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)?;
        let results = self.expr.evaluate(&batch)?.into_array(rows)?;
        let results = as_boolean_array(&results)?;
        let nulls = arrow::array::Array::nulls(results);
        Ok(nulls.map_or_else(|| results.values().clone(), |nulls| results.values() & nulls.inner()))
    }

    /// Applies the condition if that needs no decoding, and returns whether it did. The caller has applied the ranges.
    fn apply_encoded(&self, page: &Columns, rows: &mut Selection) -> bool {
        let [column] = self.columns[..] else { return false };
        match &*page.columns[column] {
            Column::Packed(_) => self.range.is_some_and(|range| range.is_exact),
            // The condition may fail for a value that no selected row has.
            Column::Dictionary(values, codes)
                if let Ok(results) = self.evaluate(vec![Arc::clone(values)], values.len()) =>
            {
                let mut passes = [false; 256];
                for code in results.set_indices() {
                    passes[code] = true;
                }
                rows.retain(codes, |code| passes[usize::from(code)]);
                true
            }
            _ => false,
        }
    }
}

/// All conditions and join filters of a scan.
pub struct Predicate {
    /// The conditions, in the order of the query.
    pub conditions: Vec<Condition>,
    /// The join filters, each with the position of its column in the scan.
    pub join_filters: Vec<(usize, Arc<JoinFilter>)>,
    /// The range that the conditions leave for a column, with the column's position.
    ranges: Vec<(usize, IntegerRange)>,
}

impl Predicate {
    /// Creates the conjunction of `conditions` and `join_filters`.
    pub fn new(conditions: Vec<Condition>, join_filters: Vec<(usize, Arc<JoinFilter>)>) -> Self {
        let mut ranges = Vec::<(usize, IntegerRange)>::new();
        for (range, column) in conditions.iter().filter_map(|condition| Some((condition.range?, condition.columns[0])))
        {
            match ranges.iter_mut().find(|(candidate, _)| *candidate == column) {
                Some((_, earlier)) => *earlier = earlier.and(range),
                None => ranges.push((column, range)),
            }
        }
        Predicate { conditions, join_filters, ranges }
    }

    /// Returns whether all rows pass.
    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty() && self.join_filters.is_empty()
    }

    /// Returns the intervals outside of which no row passes. `column_ids` has the id of each of the scan's columns.
    pub fn intervals(&self, column_ids: &[u32]) -> Vec<Interval> {
        let ranges = self.ranges.iter().map(|(column, range)| (column, range.least, range.greatest));
        let keys = self.join_filters.iter().map(|(column, keys)| (column, keys.least.into(), keys.greatest.into()));
        ranges.chain(keys).map(|(column, least, greatest)| interval(column_ids[*column], (least, greatest))).collect()
    }

    /// Returns those of `rows` that pass. Fails if a condition does.
    pub fn apply(&self, page: &Columns, mut rows: Selection) -> Result<Selection> {
        for (column, range) in &self.ranges {
            if let Column::Packed(packed) = &*page.columns[*column] {
                packed.retain_between(&mut rows, range.least, range.greatest);
            }
        }

        for (column, filter) in &self.join_filters {
            match &*page.columns[*column] {
                Column::Packed(packed) => packed.retain(&mut rows, |key| filter.may_contain(key)),
                other => {
                    let keys = cast(&other.decode(&rows)?, &DataType::Int64)?;
                    let keys = keys.as_primitive::<Int64Type>().iter().enumerate();
                    rows.keep(keys.filter(|(_, key)| key.is_some_and(|key| filter.may_contain(key))).map(|(at, _)| at));
                }
            }
        }

        let mut needing_values = Vec::new();
        for condition in &self.conditions {
            if rows.len() > 0 && !condition.apply_encoded(page, &mut rows) {
                needing_values.push(condition);
            }
        }

        for condition in needing_values {
            if rows.len() > 0 {
                let arrays = condition.columns.iter().map(|column| page.columns[*column].decode(&rows));
                let results = condition.evaluate(arrays.collect::<Result<_>>()?, rows.len())?;
                if results.count_set_bits() < rows.len() {
                    rows.keep(results.set_indices());
                }
            }
        }
        Ok(rows)
    }
}

/// Returns the interval of a column between two values. Decimals beyond 64 bits are clamped, which can never make
/// overlapping intervals disjoint.
pub fn interval(column: u32, (least, greatest): (i128, i128)) -> Interval {
    let narrow = |value: i128| value.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
    Interval { column, least: narrow(least), greatest: narrow(greatest) }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int32Array, StringArray};
    use datafusion::{
        common::DFSchema,
        logical_expr::{Expr, col, lit},
    };

    use super::{super::page::Page, *};
    use crate::state::physical_expr;

    #[test]
    fn compressed_and_plain_columns_pass_the_same_rows() {
        let numbers = Int32Array::from_iter((0..40).map(|n| (n % 9 > 0).then_some(n)));
        let words = StringArray::from_iter((0..40).map(|n| [Some("a"), Some("b"), None][n % 3]));
        let batch = RecordBatch::try_from_iter([("n", Arc::new(numbers) as ArrayRef), ("w", Arc::new(words))]).unwrap();

        let cases: [(usize, Expr, usize); 6] = [
            (0, col("n").gt(lit(30)), 8),
            (0, lit(3).gt_eq(col("n")).or(col("n").eq(lit(39))), 4),
            (0, col("n").in_list([2, 4, 9, 11, 50].map(lit).into(), false), 3),
            (0, col("n").is_null(), 5),
            (1, col("w").not_eq(lit("a")), 13),
            (1, col("w").is_null(), 13),
        ];

        for (column, expr, expected) in cases {
            let compile = |schema: &SchemaRef| physical_expr(&expr, &DFSchema::try_from(schema.clone())?);
            let predicate =
                Predicate::new(vec![Condition::new(&batch.schema(), vec![column], compile).unwrap()], vec![]);
            for page in [Page::from(batch.clone()), Page::from(batch.clone()).compress().unwrap()] {
                assert_eq!(predicate.apply(&page.block, Selection::Range(0..40)).unwrap().len(), expected, "{expr}");
            }
        }
    }
}
