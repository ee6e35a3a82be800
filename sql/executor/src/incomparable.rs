//! Raises PostgreSQL's errors for sorting or grouping by records that cannot be compared. A record field is
//! incomparable if its type has no order (such as `json`), or if it has different types in two records.
//!
//! PostgreSQL fails only if a comparison reaches such a field, that is, if two keys are equal in all earlier fields.
//! FlareDB compares encoded bytes, which never fails, so this module searches for such pairs of keys separately.

use std::collections::BTreeSet;

use catalog::error::{SqlError, SqlResult};
use pg::{
    Value,
    eval::{self, RowShapes, SortOrder},
};
use planner::plan::SortKey;
use table::spill::{RecordCursor, RowStore};

use crate::{execution::Execution, hash_table::KeySet};

type SortKeyPart<'a> = (&'a SortOrder, &'a Value);

/// Tracks the sort or group keys that contain records, to detect two keys that PostgreSQL would fail to compare.
#[derive(Default)]
pub(crate) struct RecordComparabilityCheck(Option<Box<RecordKeyChecker>>);

struct RecordKeyChecker {
    /// For each sort key with a field whose type has no order (such as `json`): the key's encoding up to that field. If
    /// the same prefix occurs twice, PostgreSQL would have to compare that field, which is an error.
    prefixes_before_unorderable_field: KeySet,
    first_record_field_types: RowShapes,
    /// All keys so far, in case a later record has different field types and must be checked against them. `None` once
    /// that has happened.
    unchecked_keys: Option<StoredKeys>,
    /// For each record field of each key: the key's encoding up to that field, followed by the field's type OID. The
    /// same prefix with two different types is an error. Empty while all records have the same field types.
    key_prefixes_with_field_type: KeySet,
    seen_field_types: BTreeSet<u32>,
}

/// Sort keys in a store that can spill.
struct StoredKeys {
    /// For each key: the id of its sort, its index in `orders`, and its values.
    rows: RowStore,
    /// The distinct lists of orders that the keys have.
    orders: Vec<Vec<SortOrder>>,
}

impl StoredKeys {
    fn push(&mut self, sort: usize, key: &[SortKeyPart]) -> SqlResult<()> {
        let key_orders = || key.iter().map(|(order, _)| *order);
        let known_index = self.orders.iter().position(|orders| orders.iter().eq(key_orders()));
        let index = known_index.unwrap_or(self.orders.len());
        if known_index.is_none() {
            self.orders.push(key_orders().cloned().collect());
        }

        let header = [Value::Int8(sort as i64), Value::Int8(index as i64)];
        self.rows.push(header.iter().chain(key.iter().map(|(_, value)| *value)))
    }

    /// Calls `visit` with each key and the id of its sort.
    fn for_each(mut self, mut visit: impl FnMut(usize, &[SortKeyPart]) -> SqlResult<()>) -> SqlResult<()> {
        let mut cursor = RecordCursor::default();
        let mut row = Vec::new();
        while self.rows.read(&mut cursor, &mut row)? {
            let [Value::Int8(sort), Value::Int8(index), values @ ..] = &row[..] else {
                return Err(SqlError::internal("a stored sort key has no header"));
            };
            let key = Vec::from_iter(self.orders[*index as usize].iter().zip(values));
            visit(*sort as usize, &key)?;
        }
        Ok(())
    }
}

impl RecordComparabilityCheck {
    /// Returns whether a checked key has contained a record.
    pub fn has_seen_records(&self) -> bool {
        self.0.is_some()
    }

    /// Fails if PostgreSQL could not compare the current row's sort key with an earlier row's, because of a record
    /// field. See [`RecordComparabilityCheck::check`].
    #[inline]
    pub fn check_current(&mut self, keys: &[SortKey], execution: &Execution) -> SqlResult<()> {
        self.check(0, keys.iter().map(|key| (&key.order, execution.get(key.column))), execution)
    }

    /// Fails with 42883 or 42804 if PostgreSQL could not compare `key` with an earlier key of the same sort, because of
    /// a record field. `sort` identifies the sort. The key is remembered for later checks.
    #[inline]
    pub fn check<'a>(
        &mut self,
        sort: usize,
        key: impl Iterator<Item = SortKeyPart<'a>> + Clone,
        execution: &Execution,
    ) -> SqlResult<()> {
        // Only records can hide an incomparable field, so other keys need no tracking.
        if !key.clone().any(|(order, value)| order.has_anonymous_rows || matches!(value, Value::Record(_))) {
            return Ok(());
        }

        let checker = self.0.get_or_insert_with(|| RecordKeyChecker::new(execution));
        let key = Vec::from_iter(key);
        checker.check_field_types_match(sort, &key, execution)?;
        checker.check_fields_orderable(sort, &key, execution)
    }
}

impl RecordKeyChecker {
    fn new(execution: &Execution) -> Box<Self> {
        Box::new(RecordKeyChecker {
            prefixes_before_unorderable_field: KeySet::new(&execution.state.spill),
            first_record_field_types: RowShapes::default(),
            unchecked_keys: Some(StoredKeys { rows: RowStore::new(&execution.state.spill), orders: Vec::new() }),
            key_prefixes_with_field_type: KeySet::new(&execution.state.spill),
            seen_field_types: BTreeSet::new(),
        })
    }

    /// Fails with 42883 if an earlier key equals `key` up to a field whose type has no order.
    fn check_fields_orderable(&mut self, sort: usize, key: &[SortKeyPart], execution: &Execution) -> SqlResult<()> {
        let mut parts = key.iter().enumerate();
        let first_unorderable =
            parts.find_map(|(index, (order, value))| Some((index, order, eval::incomparable_field(value)?)));
        let Some((index, order, (type_oid, leading_fields))) = first_unorderable else { return Ok(()) };

        // Encode all that a comparison passes before it reaches that field. If the same bytes have occurred before, the
        // comparison of those two keys would reach it.
        let mut prefix = sort.to_le_bytes().to_vec();
        for (order, value) in &key[..index] {
            order.encode(value, execution.runtime, &mut prefix)?;
        }
        order.encode(&leading_fields, execution.runtime, &mut prefix)?;

        let is_new = self.prefixes_before_unorderable_field.insert(&prefix)?;
        if !is_new {
            return Err(eval::no_comparison(type_oid).into());
        }
        Ok(())
    }

    /// Fails with 42804 if an earlier key equals `key` up to a field that has another type there.
    fn check_field_types_match(&mut self, sort: usize, key: &[SortKeyPart], execution: &Execution) -> SqlResult<()> {
        // Only an anonymous record (`ROW(…)`) can vary in its field types, so the parts after the last one do not
        // matter.
        let Some(last) = key.iter().rposition(|(order, _)| order.has_anonymous_rows) else { return Ok(()) };
        let key = &key[..=last];

        // While all records have the same field types, no two keys can conflict, so the keys are only kept.
        let mut rows = (0..).zip(key).filter(|(_, (order, _))| order.has_anonymous_rows);
        if let Some(unchecked_keys) = &mut self.unchecked_keys
            && rows.all(|(place, (_, value))| self.first_record_field_types.agrees(place, value))
        {
            return unchecked_keys.push(sort, key);
        }

        // The field types vary. The first time, catch up on the keys that were kept.
        if let Some(unchecked_keys) = self.unchecked_keys.take() {
            unchecked_keys.for_each(|sort, key| self.check_and_remember_field_types(sort, key, execution))?;
        }
        self.check_and_remember_field_types(sort, key, execution)
    }

    /// Adds each record field of `key` to `key_prefixes_with_field_type`. Fails if its prefix is there with another
    /// type.
    fn check_and_remember_field_types(
        &mut self,
        sort: usize,
        key: &[SortKeyPart],
        execution: &Execution,
    ) -> SqlResult<()> {
        // Encode the key behind the id of its sort, and note the offset and type of each record field.
        let mut bytes = sort.to_le_bytes().to_vec();
        let mut fields = Vec::new();
        // `row_fields` takes no runtime, and relies on the thread's current catalog.
        execution.runtime.activate();
        for (order, value) in key {
            if order.has_anonymous_rows {
                eval::row_fields(value, &mut bytes, &mut fields)?
            } else {
                order.encode(value, execution.runtime, &mut bytes)?
            }
        }

        for field in fields {
            let typed_prefix = |type_oid: u32| [&bytes[..field.offset], &type_oid.to_le_bytes()].concat();
            for other_type in self.seen_field_types.iter().filter(|other_type| **other_type != field.type_oid) {
                if self.key_prefixes_with_field_type.contains(&typed_prefix(*other_type))? {
                    return Err(eval::dissimilar_fields(*other_type, field).into());
                }
            }

            self.seen_field_types.insert(field.type_oid);
            self.key_prefixes_with_field_type.insert(&typed_prefix(field.type_oid))?;
        }
        Ok(())
    }
}
