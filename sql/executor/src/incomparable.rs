//! Raises PostgreSQL's errors for sorting or grouping by records that cannot be compared. A record field is
//! incomparable if its type has no order (such as `json`), or if it has different types in two records.
//!
//! PostgreSQL fails only if a comparison reaches such a field, that is, if two keys are equal in all earlier fields.
//! FlareDB compares encoded bytes, which never fails, so this module searches for such pairs of keys separately.

use std::collections::BTreeSet;

use catalog::error::SqlResult;
use pg::{
    Value,
    eval::{self, RowShapes, SortOrder},
};
use planner::plan::SortKey;

use crate::{execution::Execution, hash_table::KeySet};

/// The maximum number of sort keys that are kept in case a later record has different field types. Such a record is
/// checked against these keys, so a conflict with a key beyond the limit goes unnoticed.
const MAX_SIMILAR_KEYS: usize = 1024;

type SortValue<'a> = (&'a SortOrder, &'a Value);
type OwnedSortKey = Vec<(SortOrder, Value)>;

/// Tracks the sort or group keys that contain records, to detect two keys that PostgreSQL would fail to compare.
#[derive(Default)]
pub(crate) struct IncomparableKeys(Option<Box<RecordKeyChecker>>);

struct RecordKeyChecker {
    /// For each sort key with a field whose type has no order (such as `json`): the key's encoding up to that field. If
    /// the same prefix occurs twice, PostgreSQL would have to compare that field, which is an error.
    unorderable_prefixes: KeySet,
    shapes: RowShapes,
    /// The first keys seen, each with the id of its sort. They are kept in case a later record has different field
    /// types, and must be checked against them. `None` once that has happened.
    first_keys: Option<Vec<(usize, OwnedSortKey)>>,
    /// For each record field of each key: the key's encoding up to that field, followed by the field's type OID. The
    /// same prefix with two different types is an error. Empty while all records have the same field types.
    typed_prefixes: KeySet,
    field_types: BTreeSet<u32>,
}

impl IncomparableKeys {
    /// Fails if PostgreSQL could not compare the current row's sort key with an earlier row's, because of a record
    /// field. See [`IncomparableKeys::check`].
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
        key: impl Iterator<Item = SortValue<'a>> + Clone,
        execution: &Execution,
    ) -> SqlResult<()> {
        if !key.clone().any(|(order, value)| order.has_anonymous_rows || matches!(value, Value::Record(_))) {
            return Ok(());
        }
        let keys = self.0.get_or_insert_with(|| RecordKeyChecker::new(execution));
        let key = Vec::from_iter(key);
        keys.check_types(sort, &key, execution)?;
        keys.check_order(sort, &key, execution)
    }
}

impl RecordKeyChecker {
    fn new(execution: &Execution) -> Box<Self> {
        Box::new(RecordKeyChecker {
            unorderable_prefixes: KeySet::new(&execution.state.spill),
            shapes: RowShapes::default(),
            first_keys: Some(Vec::new()),
            typed_prefixes: KeySet::new(&execution.state.spill),
            field_types: BTreeSet::new(),
        })
    }

    fn check_order(&mut self, sort: usize, key: &[SortValue], execution: &Execution) -> SqlResult<()> {
        let mut parts = key.iter().enumerate();
        let found = parts.find_map(|(at, (order, value))| Some((at, order, eval::incomparable_field(value)?)));
        let Some((at, order, (type_oid, start))) = found else { return Ok(()) };
        let mut prefix = sort.to_le_bytes().to_vec();
        key[..at].iter().try_for_each(|(order, value)| order.encode(value, execution.runtime, &mut prefix))?;
        order.encode(&start, execution.runtime, &mut prefix)?;
        if self.unorderable_prefixes.insert(&prefix)? { Ok(()) } else { Err(eval::no_comparison(type_oid).into()) }
    }

    fn check_types(&mut self, sort: usize, key: &[SortValue], execution: &Execution) -> SqlResult<()> {
        let Some(last) = key.iter().rposition(|(order, _)| order.has_anonymous_rows) else { return Ok(()) };
        let key = &key[..=last];
        let mut rows = (0..).zip(key).filter(|(_, (order, _))| order.has_anonymous_rows);
        if let Some(similar) = &mut self.first_keys
            && rows.all(|(place, (_, value))| self.shapes.agrees(place, value))
        {
            if similar.len() < MAX_SIMILAR_KEYS {
                similar.push((sort, key.iter().map(|&(order, value)| (order.clone(), value.clone())).collect()));
            }
            return Ok(());
        }
        for (sort, key) in self.first_keys.take().unwrap_or_default() {
            self.add_prefixes(sort, &Vec::from_iter(key.iter().map(|(order, value)| (order, value))), execution)?;
        }
        self.add_prefixes(sort, key, execution)
    }

    fn add_prefixes(&mut self, sort: usize, key: &[SortValue], execution: &Execution) -> SqlResult<()> {
        let mut bytes = sort.to_le_bytes().to_vec();
        let mut fields = Vec::new();
        execution.runtime.activate();
        for (order, value) in key {
            if order.has_anonymous_rows {
                eval::row_fields(value, &mut bytes, &mut fields)?
            } else {
                order.encode(value, execution.runtime, &mut bytes)?
            }
        }
        for field in fields {
            let typed = |type_oid: u32| [&bytes[..field.offset], &type_oid.to_le_bytes()].concat();
            for other in self.field_types.iter().filter(|other| **other != field.type_oid) {
                if self.typed_prefixes.contains(&typed(*other))? {
                    return Err(eval::dissimilar_fields(*other, field).into());
                }
            }
            self.field_types.insert(field.type_oid);
            self.typed_prefixes.insert(&typed(field.type_oid))?;
        }
        Ok(())
    }
}
