//! Sorts by rows with a field that has no order, such as `json`.
//!
//! PostgreSQL fails only when a comparison reaches that field, that is, when two keys are equal up to it. Our sorts compare bytes,
//! so they look for such a pair separately.

use catalog::error::SqlResult;
use pg::{
    Value,
    eval::{self, SortOrder},
};

use crate::{execution::Execution, hash_table::KeySet};

/// The keys so far that have such a field, each up to that field.
#[derive(Default)]
pub(crate) struct IncomparableKeys(Option<Box<KeySet>>);

impl IncomparableKeys {
    /// Adds a key of the sort with the number `sort`. 42883 if only such a field could tell it from an earlier key.
    #[inline]
    pub fn check<'a>(
        &mut self,
        sort: usize,
        key: impl Iterator<Item = (&'a SortOrder, &'a Value)> + Clone,
        execution: &Execution,
    ) -> SqlResult<()> {
        let mut rows = key.clone().enumerate().filter(|(_, (_, value))| matches!(value, Value::Record(_)));
        let found = rows.find_map(|(at, (order, value))| Some((at, order, eval::incomparable_field(value)?)));
        let Some((at, order, (type_oid, start))) = found else { return Ok(()) };
        let mut prefix = sort.to_le_bytes().to_vec();
        key.take(at).try_for_each(|(order, value)| order.encode(value, execution.runtime, &mut prefix))?;
        order.encode(&start, execution.runtime, &mut prefix)?;
        let is_new = self.0.get_or_insert_with(|| Box::new(KeySet::new(&execution.state.spill))).insert(&prefix)?;
        if is_new { Ok(()) } else { Err(eval::no_comparison(type_oid).into()) }
    }
}
