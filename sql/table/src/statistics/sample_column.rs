//! One decoded column of a table's sample, in which the planner finds the rows that satisfy a comparison by binary
//! search.

use std::{
    cmp::Ordering,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use pg::{Value, eval::compare, tree::Expr};

/// The maximum number of expressions over one column whose values are cached.
const MAX_DERIVED: usize = 4;

/// The values of one column, or of an expression over it, in the rows of a sample.
#[derive(Debug)]
pub struct SampleColumn {
    /// The value in each row, in the order of the sample.
    pub values: Vec<Value>,
    /// The positions of the non-NULL values, sorted by value. `None` if [`compare`] does not support them.
    order: OnceLock<Option<Vec<usize>>>,
    derived: Mutex<Vec<(Expr, Option<Arc<SampleColumn>>)>>,
}

impl SampleColumn {
    pub(super) fn new(values: Vec<Value>) -> Arc<Self> {
        Arc::new(SampleColumn { values, order: OnceLock::new(), derived: Mutex::default() })
    }

    /// Returns the positions of the values that are less than, equal to and greater than `pivot`. NULLs are in none of
    /// the lists. Returns `None` if [`compare`] cannot compare the values with `pivot`.
    pub fn split(&self, pivot: &Value) -> Option<[&[usize]; 3]> {
        let order = self.order.get_or_init(|| self.sorted_positions()).as_deref()?;
        let side = |at: &usize| compare(&self.values[*at], pivot);
        if order.first().is_some_and(|at| side(at).is_none()) {
            return None;
        }
        let (less, rest) = order.split_at(order.partition_point(|at| side(at) == Some(Ordering::Less)));
        let (equal, greater) = rest.split_at(rest.partition_point(|at| side(at) == Some(Ordering::Equal)));
        Some([less, equal, greater])
    }

    fn sorted_positions(&self) -> Option<Vec<usize>> {
        let values = &self.values;
        let mut order = Vec::from_iter((0..values.len()).filter(|at| !values[*at].is_null()));
        if order.iter().any(|at| compare(&values[*at], &values[order[0]]).is_none()) {
            return None;
        }
        order.sort_unstable_by(|left, right| compare(&values[*left], &values[*right]).unwrap_or(Ordering::Equal));
        Some(order)
    }

    /// Returns the values of the immutable expression `expr` over this column. On first use, they are computed with the
    /// function that `evaluator` returns. The result is `None` if that function returns `None` for any value, or if too
    /// many expressions are cached already.
    pub fn derive<F>(&self, expr: Expr, evaluator: impl FnOnce(&Expr) -> F) -> Option<Arc<SampleColumn>>
    where
        F: FnMut(&Value) -> Option<Value>,
    {
        let cache = self.derived.lock();
        if let Some((_, column)) = cache.iter().find(|(other, _)| *other == expr) {
            return column.clone();
        }
        if cache.len() >= MAX_DERIVED {
            return None;
        }
        drop(cache);

        let compute = || self.values.iter().map(evaluator(&expr)).collect::<Option<_>>().map(SampleColumn::new);
        let (column, was_interrupted) = pg::interrupt::watched(compute);
        if !was_interrupted {
            self.derived.lock().push((expr, column.clone()));
        }
        column
    }
}

#[cfg(test)]
mod tests {
    use pg::Value;

    use super::SampleColumn;

    #[test]
    fn an_interrupted_expression_is_computed_again() {
        let column = SampleColumn::new(vec![Value::Int4(7)]);
        let copy = |value: &Value| pg::interrupt::allocate(1 << 20).ok().map(|()| value.clone());
        let derive = || column.derive(pg::tree::Expr::null(pg::oid::INT4), |_| copy);

        let interrupted = pg::interrupt::checked(|_| Err(pg::Error::internal("interrupted")), || Ok(derive()));
        assert!(interrupted.unwrap().is_none());
        assert!(derive().is_some());
    }

    #[test]
    fn a_split_leaves_out_nulls() {
        let column = SampleColumn::new(vec![Value::Int4(7), Value::Null, Value::Int4(3), Value::Int4(5)]);
        let split = |pivot: Value| column.split(&pivot).map(|sides| sides.map(<[usize]>::to_vec));
        assert_eq!(split(Value::Int8(5)), Some([vec![2], vec![3], vec![0]]));
        assert_eq!(split(Value::Int8(9)), Some([vec![2, 3, 0], Vec::new(), Vec::new()]));
        assert!(split(Value::Null).is_none());
    }
}
