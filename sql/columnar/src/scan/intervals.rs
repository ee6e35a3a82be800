//! Min/max intervals (zone maps). A store skips a cached column block if the block's interval for a column does not
//! overlap the interval that the scan's conditions require. This module computes both intervals.
//!
//! Integers, dates, timestamps and decimals are supported, through the integers that Arrow stores for them. Decimals
//! beyond 64 bits are clamped, which can never make overlapping intervals disjoint.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, ArrowPrimitiveType, AsArray},
    compute::{max, min},
    datatypes::{
        DataType, Date32Type, Decimal128Type, Int16Type, Int32Type, Int64Type, TimeUnit, TimestampMicrosecondType,
    },
};
use catalog::{ColumnDescriptor, TableDescriptor, types::arrow as mapping};
use datafusion::{
    catalog::Session,
    common::{DFSchema, Result},
    logical_expr::Expr,
    physical_expr::PhysicalExpr,
};
use proto::wire::Interval;

use super::bounds::{self, Bound};

/// Returns the least and greatest non-NULL value; `None` if there is none or the type is unsupported.
fn min_max(values: &dyn Array) -> Option<(i128, i128)> {
    fn of<T: ArrowPrimitiveType<Native: Into<i128>>>(values: &dyn Array) -> Option<(i128, i128)> {
        let values = values.as_primitive::<T>();
        Some((min(values)?.into(), max(values)?.into()))
    }
    match values.data_type() {
        DataType::Int16 => of::<Int16Type>(values),
        DataType::Int32 => of::<Int32Type>(values),
        DataType::Int64 => of::<Int64Type>(values),
        DataType::Date32 => of::<Date32Type>(values),
        DataType::Timestamp(TimeUnit::Microsecond, _) => of::<TimestampMicrosecondType>(values),
        DataType::Decimal128(..) => of::<Decimal128Type>(values),
        _ => None,
    }
}

fn interval(column: u32, least: i128, greatest: i128) -> Interval {
    let narrow = |value: i128| value.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
    Interval { column, least: narrow(least), greatest: narrow(greatest) }
}

/// Returns the min/max interval of `values`, which belong to the column with this id.
pub fn of_column(id: u32, values: &ArrayRef) -> Option<Interval> {
    min_max(values).map(|(least, greatest)| interval(id, least, greatest))
}

fn stored_type(column: &ColumnDescriptor) -> Option<DataType> {
    let stored = mapping::data_type(column.column_type);
    let is_numbered = stored.is_signed_integer() || stored.is_temporal() || stored.is_decimal();
    (is_numbered && !column.column_type.is_opaque()).then_some(stored)
}

/// Returns whether `filter` bounds a column whose type has min/max intervals, so that it can skip column blocks.
pub fn takes(filter: &Expr, table: &TableDescriptor) -> bool {
    table.columns.iter().any(|column| stored_type(column).is_some() && bounds::bounds_column(filter, &column.name))
}

/// One filter condition that restricts a column to an interval, such as `a > 5` or `a IN (1, 2)`.
#[derive(Clone, Debug)]
struct IntervalCondition {
    column: u32,
    storage_type: DataType,
    /// The values that the column is compared with. The interval runs from their least to their greatest.
    values: Vec<Arc<dyn PhysicalExpr>>,
    /// The offset that turns the least of `values` into an inclusive lower bound: 1 for `>`, otherwise 0. `None` if the
    /// condition has no lower bound.
    lower_offset: Option<i128>,
    /// The offset that turns the greatest of `values` into an inclusive upper bound: −1 for `<`, otherwise 0. `None` if
    /// the condition has no upper bound.
    upper_offset: Option<i128>,
}

/// The conditions of a scan that stores can check against the min/max intervals of column blocks, to skip blocks.
#[derive(Clone, Debug)]
pub struct Conditions(Arc<[IntervalCondition]>);

impl Conditions {
    /// Compiles those of `filters` that bound a column by a min/max interval. The filters are a conjunction.
    pub fn new(filters: &[Expr], table: &TableDescriptor, state: &dyn Session) -> Result<Self> {
        let (mut conditions, no_columns) = (Vec::new(), DFSchema::empty());
        for (column, stored) in table.columns.iter().filter_map(|column| Some((column, stored_type(column)?))) {
            for filter in filters {
                let (values, below, above) = match bounds::inequality_bound(filter, &column.name) {
                    Some((true, Bound { value, inclusive })) => (vec![value], Some(i128::from(!inclusive)), None),
                    Some((false, Bound { value, inclusive })) => (vec![value], None, Some(-i128::from(!inclusive))),
                    None => match bounds::allowed_values(filter, &column.name) {
                        Some(values) => (values, Some(0), Some(0)),
                        None => continue,
                    },
                };
                let compiled = values.into_iter().map(|value| state.create_physical_expr(value, &no_columns));
                let values = compiled.collect::<Result<_>>()?;
                conditions.push(IntervalCondition {
                    column: column.id,
                    storage_type: stored.clone(),
                    values,
                    lower_offset: below,
                    upper_offset: above,
                });
            }
        }
        Ok(Conditions(conditions.into()))
    }

    /// Evaluates each condition to the min/max interval that it requires. A condition whose value is NULL or fails to
    /// evaluate is skipped, and left to the filter above the scan.
    pub fn intervals(&self) -> Vec<Interval> {
        self.0.iter().filter_map(IntervalCondition::interval).collect()
    }
}

impl IntervalCondition {
    fn interval(&self) -> Option<Interval> {
        let (mut least, mut greatest) = (i128::MAX, i128::MIN);
        for value in &self.values {
            let value = bounds::evaluate_constant(value)
                .ok()
                .filter(|value| has_same_unit(value.data_type(), &self.storage_type))?;
            let (value, _) = min_max(&value)?;
            (least, greatest) = (least.min(value), greatest.max(value));
        }
        let least = self.lower_offset.map_or(i128::MIN, |step| least.saturating_add(step));
        Some(interval(self.column, least, self.upper_offset.map_or(i128::MAX, |step| greatest.saturating_add(step))))
    }
}

/// Returns whether two types use the same unit, so that equal integers represent equal values.
fn has_same_unit(a: &DataType, b: &DataType) -> bool {
    match (a, b) {
        (DataType::Decimal128(_, a), DataType::Decimal128(_, b)) => a == b,
        _ => a == b || (a.is_signed_integer() && b.is_signed_integer()),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, Float64Array, Int32Array};
    use datafusion::physical_expr::expressions::lit;

    use super::*;

    #[test]
    fn a_column_has_the_interval_of_its_values() {
        let bounds_of = |values: ArrayRef| of_column(3, &values).map(|found| (found.least, found.greatest));
        assert_eq!(bounds_of(Arc::new(Int32Array::from(vec![Some(4), None, Some(-2)]))), Some((-2, 4)));
        assert_eq!(bounds_of(Arc::new(Decimal128Array::from(vec![1 << 70, 1 << 80]))), Some((i64::MAX, i64::MAX)));
        assert_eq!(bounds_of(Arc::new(Int32Array::new_null(2))), None);
        assert_eq!(bounds_of(Arc::new(Float64Array::from(vec![1.0]))), None);
    }

    #[test]
    fn a_condition_gives_an_interval_only_in_the_columns_unit() {
        let of = |stored, values, below, above| {
            IntervalCondition { column: 3, storage_type: stored, values, lower_offset: below, upper_offset: above }
                .interval()
                .map(|found| (found.least, found.greatest))
        };
        assert_eq!(of(DataType::Int16, vec![lit(5_i64)], Some(1), None), Some((6, i64::MAX)));
        assert_eq!(of(DataType::Int32, vec![lit(9), lit(2)], Some(0), Some(0)), Some((2, 9)));
        assert_eq!(of(DataType::Decimal128(9, 2), vec![lit(5)], None, Some(0)), None);
    }
}
