//! Sorts and groups by rows with a field that cannot be compared: it has no order, such as `json`, or has different types in two rows.
//!
//! PostgreSQL fails only when a comparison reaches that field, that is, when two keys are equal up to it. Our operators compare bytes,
//! so they look for such a pair separately.

use std::collections::BTreeSet;

use catalog::error::SqlResult;
use pg::{
    Value,
    eval::{self, RowShapes, SortOrder},
};
use planner::plan::SortKey;

use crate::{execution::Execution, hash_table::KeySet};

/// Keys that are kept while all rows have the same field types, which is the rule. A row with other types is compared with these and
/// with all later keys.
const MAX_SIMILAR_KEYS: usize = 1024;

type Key<'a> = (&'a SortOrder, &'a Value);
type OwnedKey = Vec<(SortOrder, Value)>;

/// What an operator remembers of its keys with rows.
#[derive(Default)]
pub(crate) struct IncomparableKeys(Option<Box<RowKeys>>);

struct RowKeys {
    /// The keys that have a field without an order, each up to that field.
    unordered: KeySet,
    shapes: RowShapes,
    /// The first keys, each with the number of its sort. `None` once two rows have had different types.
    similar: Option<Vec<(usize, OwnedKey)>>,
    /// From then on: each key up to each of its fields, followed by that field's type.
    typed_prefixes: KeySet,
    field_types: BTreeSet<u32>,
}

impl IncomparableKeys {
    /// Adds the key of the current row; see [`IncomparableKeys::check`].
    #[inline]
    pub fn check_current(&mut self, keys: &[SortKey], execution: &Execution) -> SqlResult<()> {
        self.check(0, keys.iter().map(|key| (&key.order, execution.get(key.column))), execution)
    }

    /// Adds a key of the sort with the number `sort`. 42883 or 42804 if only such a field could tell it from an earlier key.
    #[inline]
    pub fn check<'a>(
        &mut self,
        sort: usize,
        key: impl Iterator<Item = Key<'a>> + Clone,
        execution: &Execution,
    ) -> SqlResult<()> {
        if !key.clone().any(|(order, value)| order.has_anonymous_rows || matches!(value, Value::Record(_))) {
            return Ok(());
        }
        let known = self.0.get_or_insert_with(|| RowKeys::new(execution));
        let key = Vec::from_iter(key);
        known.check_types(sort, &key, execution)?;
        known.check_order(sort, &key, execution)
    }
}

impl RowKeys {
    fn new(execution: &Execution) -> Box<Self> {
        Box::new(RowKeys {
            unordered: KeySet::new(&execution.state.spill),
            shapes: RowShapes::default(),
            similar: Some(Vec::new()),
            typed_prefixes: KeySet::new(&execution.state.spill),
            field_types: BTreeSet::new(),
        })
    }

    fn check_order(&mut self, sort: usize, key: &[Key], execution: &Execution) -> SqlResult<()> {
        let mut parts = key.iter().enumerate();
        let found = parts.find_map(|(at, (order, value))| Some((at, order, eval::incomparable_field(value)?)));
        let Some((at, order, (type_oid, start))) = found else { return Ok(()) };
        let mut prefix = sort.to_le_bytes().to_vec();
        key[..at].iter().try_for_each(|(order, value)| order.encode(value, execution.runtime, &mut prefix))?;
        order.encode(&start, execution.runtime, &mut prefix)?;
        if self.unordered.insert(&prefix)? { Ok(()) } else { Err(eval::no_comparison(type_oid).into()) }
    }

    fn check_types(&mut self, sort: usize, key: &[Key], execution: &Execution) -> SqlResult<()> {
        let Some(last) = key.iter().rposition(|(order, _)| order.has_anonymous_rows) else { return Ok(()) };
        let key = &key[..=last];
        let mut rows = (0..).zip(key).filter(|(_, (order, _))| order.has_anonymous_rows);
        if let Some(similar) = &mut self.similar
            && rows.all(|(place, (_, value))| self.shapes.agrees(place, value))
        {
            if similar.len() < MAX_SIMILAR_KEYS {
                similar.push((sort, key.iter().map(|&(order, value)| (order.clone(), value.clone())).collect()));
            }
            return Ok(());
        }
        for (sort, key) in self.similar.take().unwrap_or_default() {
            self.add_prefixes(sort, &Vec::from_iter(key.iter().map(|(order, value)| (order, value))), execution)?;
        }
        self.add_prefixes(sort, key, execution)
    }

    fn add_prefixes(&mut self, sort: usize, key: &[Key], execution: &Execution) -> SqlResult<()> {
        let (mut bytes, mut fields) = (sort.to_le_bytes().to_vec(), Vec::new());
        execution.runtime.activate();
        for (order, value) in key {
            match order.has_anonymous_rows {
                true => eval::row_fields(value, &mut bytes, &mut fields)?,
                false => order.encode(value, execution.runtime, &mut bytes)?,
            }
        }
        for field in fields {
            let typed = |of: u32| [&bytes[..field.offset], &of.to_le_bytes()].concat();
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
