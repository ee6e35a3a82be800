//! Decodes stored rows or index entries into the scan's registers (value slots), and applies the scan's filter.

use bytes::{Bytes, BytesMut};
use catalog::error::SqlResult;
use pg::{Value, eval::as_column, tree::ExprKind};
use planner::plan::{Access, ColumnId, Scalar, Scan, ScanColumn};
use table::codec::{
    IncludedDecoder, IndexCodec, KeyDecoder, Pointers, RowDecoder, TableCodec,
    locator::{self, Locator},
};

use super::long_values::is_deferred;
use crate::{execution::Execution, hash_table::KeySet};

/// The interval, in rows, at which a scan tunes its decoder. After the first interval, columns that the filter does not
/// read are decoded only for matching rows. After every interval, the current row's enum labels are cached. The number
/// is prime so that periodic data does not always yield the same labels.
const DECODER_TUNING_INTERVAL_ROWS: u64 = 61;

pub(super) struct ScanProjection {
    /// Decodes the columns that are loaded before the filter is tested.
    pre_filter_decoder: RowDecoder,
    /// Decodes the columns that the filter does not read. It runs only for rows that pass the filter.
    post_filter_decoder: Option<Box<RowDecoder>>,
    /// For an index-only scan: the decoder of the index's columns, and a buffer for the current row's key.
    index_only_decoder: Option<(KeyDecoder, BytesMut)>,
    /// For an index-only scan that reads INCLUDE columns: their decoder.
    included_decoder: Option<Box<IncludedDecoder>>,
    has_system_columns: bool,
    /// Whether the system columns are set only for rows that pass the filter.
    defers_system_columns: bool,
    ctid_state: Option<Box<CtidState>>,
    decoded_row_count: u64,
}

/// The state for computing the `ctid` of each scanned row, which is derived from the row's key and value.
struct CtidState {
    codec: TableCodec,
    current_ctid: Locator,
    /// The hashed `ctid`s that this run of the scan has returned, to detect collisions.
    returned_ctids: Option<KeySet>,
}

/// Returns the table columns that the scan outputs, as pairs of column position and register (value slot) index.
pub(super) fn stored_columns(node: &Scan) -> impl Iterator<Item = (usize, usize)> {
    node.columns.iter().filter_map(|(register, column)| match column {
        ScanColumn::Column(position) => Some((*position, register.index())),
        _ => None,
    })
}

/// Returns all registers (value slots), for writing those of the scan.
#[inline]
pub(super) fn registers_for_writing<'a>(node: &Scan, execution: &'a mut Execution) -> &'a mut [Value] {
    execution.state.registers.for_writing(node.columns.iter().map(|(register, _)| register.index()))
}

/// Returns the index that an index-only scan reads.
fn covering_index(node: &Scan) -> Option<&IndexCodec> {
    let Access::Index(scan) = &node.access else { return None };
    scan.bounds.index.as_deref().filter(|_| scan.is_index_only)
}

impl ScanProjection {
    /// Creates the decoder of a scan. `needs_rows` forces it to decode full rows even if the plan is index-only.
    pub(super) fn new(node: &Scan, needs_rows: bool) -> Self {
        let index = covering_index(node).filter(|_| !needs_rows);
        let mut included_decoder = None;
        let (early, entry) = match index {
            Some(index) => {
                let mut columns = stored_columns(node).collect();
                // The included columns come first, because they are exact even where the same column in a key is not.
                included_decoder = IncludedDecoder::new(&node.table, index, &mut columns).map(Box::new);
                let entry = KeyDecoder::of_index(&node.table, index, &mut columns);
                (RowDecoder::new(&node.table, columns), Some((entry, BytesMut::new())))
            }
            None => (RowDecoder::new(&node.table, stored_columns(node)), None),
        };

        let has_system_columns = stored_columns(node).count() < node.columns.len();
        ScanProjection {
            pre_filter_decoder: early,
            post_filter_decoder: None,
            index_only_decoder: entry,
            included_decoder,
            has_system_columns,
            defers_system_columns: false,
            ctid_state: None,
            decoded_row_count: 0,
        }
    }

    /// Returns whether the input is index entries rather than rows.
    pub(super) fn is_index_only(&self) -> bool {
        self.index_only_decoder.is_some()
    }

    /// Returns whether a row's key has everything that the scan outputs or tests.
    pub(super) fn reads_only_key(&self) -> bool {
        !self.has_system_columns
            && self
                .post_filter_decoder
                .as_deref()
                .into_iter()
                .chain([&self.pre_filter_decoder])
                .all(RowDecoder::reads_only_key)
    }

    /// Resets the state for a new run of the scan.
    pub(super) fn restart(&mut self) {
        if let Some(ctid_state) = &mut self.ctid_state {
            ctid_state.returned_ctids = None;
        }
    }

    /// Decodes a row into the registers (value slots), and returns whether it passes the filter. Fails with 54000 if
    /// its `ctid` collides with that of an earlier row.
    #[inline]
    pub(super) fn decode_and_filter(
        &mut self,
        node: &Scan,
        key: &[u8],
        value: &[u8],
        skips_last_condition: bool,
        execution: &mut Execution,
    ) -> SqlResult<bool> {
        self.decoded_row_count += 1;
        if self.decoded_row_count.is_multiple_of(DECODER_TUNING_INTERVAL_ROWS) && self.index_only_decoder.is_none() {
            self.optimize_decoders_for_long_scan(node, value)?;
        }

        // An index entry has its columns in its own key, the included ones in its value, and those of the primary key
        // in the row key.
        let (key, value) = match &mut self.index_only_decoder {
            Some((decoder, row_key)) if let Some(index) = covering_index(node) => {
                decoder.decode(key, registers_for_writing(node, execution))?;
                if let Some(included_decoder) = &self.included_decoder {
                    included_decoder.decode(value, registers_for_writing(node, execution))?;
                }
                row_key.clear();
                index.append_row_key(key, value, row_key)?;
                (&row_key[..], &[][..])
            }
            _ => (key, value),
        };

        self.pre_filter_decoder.decode(key, value, registers_for_writing(node, execution))?;
        if self.has_system_columns && !self.defers_system_columns {
            assign_system_columns(node, key, value, &mut self.ctid_state, registers_for_writing(node, execution))?;
        }

        let conditions = &node.filter[..node.filter.len() - usize::from(skips_last_condition)];
        if !execution.passes(conditions)? {
            return Ok(false);
        }

        if let Some(late_decoder) = &self.post_filter_decoder {
            late_decoder.decode(key, value, registers_for_writing(node, execution))?;
        }
        if self.defers_system_columns {
            assign_system_columns(node, key, value, &mut self.ctid_state, registers_for_writing(node, execution))?;
        }

        record_ctid(self.ctid_state.as_deref_mut(), node, key, execution).map(|()| true)
    }

    /// Like [`Self::decode_and_filter`], for a row with long values that the scan needs. `fetch` returns the row with
    /// them. It is called only if the conditions pass that come before the first one on such a value. The long
    /// values of deferred columns are left NULL.
    pub(super) fn decode_and_filter_long_row(
        &mut self,
        node: &Scan,
        (key, value): (&[u8], &[u8]),
        skips_last_condition: bool,
        execution: &mut Execution,
        fetch: impl FnOnce(&Execution) -> SqlResult<Bytes>,
    ) -> SqlResult<bool> {
        let pointers = Pointers::of_row(value)?;
        let (mut long_columns, short_columns): (Vec<_>, Vec<_>) =
            stored_columns(node).partition(|(position, _)| pointers.get(node.table.columns[*position].id).is_some());
        RowDecoder::new(&node.table, short_columns).decode(key, value, registers_for_writing(node, execution))?;
        assign_system_columns(node, key, value, &mut self.ctid_state, registers_for_writing(node, execution))?;
        for (_, register) in long_columns.extract_if(.., |(position, _)| is_deferred(node, *position)) {
            registers_for_writing(node, execution)[register] = Value::Null;
        }

        let conditions = &node.filter[..node.filter.len() - usize::from(skips_last_condition)];
        let is_early = |condition: &&Scalar| !long_columns.iter().any(|(_, register)| may_read(condition, *register));
        let (early_conditions, late_conditions) = conditions.split_at(conditions.iter().take_while(is_early).count());
        if !execution.passes(early_conditions)? {
            return Ok(false);
        }

        if !long_columns.is_empty() {
            let row = fetch(execution)?;
            RowDecoder::new(&node.table, long_columns).decode(key, &row, registers_for_writing(node, execution))?;
        }
        if !execution.passes(late_conditions)? {
            return Ok(false);
        }
        record_ctid(self.ctid_state.as_deref_mut(), node, key, execution).map(|()| true)
    }

    /// Tunes the decoders of a long scan; see [`DECODER_TUNING_INTERVAL_ROWS`].
    /// `value` is the current row's stored value.
    #[cold]
    fn optimize_decoders_for_long_scan(&mut self, node: &Scan, value: &[u8]) -> SqlResult<()> {
        // The scan has proved long. From now on, columns that the filter does not read are decoded only for rows that
        // pass.
        if self.decoded_row_count == DECODER_TUNING_INTERVAL_ROWS && !node.filter.is_empty() {
            let (early, late): (Vec<_>, Vec<_>) =
                stored_columns(node).partition(|(_, register)| filter_may_read_column(node, *register));
            self.pre_filter_decoder = RowDecoder::new(&node.table, early);
            self.post_filter_decoder = Some(Box::new(RowDecoder::new(&node.table, late)));
            let mut system_columns = node.columns.iter().filter(|(_, column)| !matches!(column, ScanColumn::Column(_)));
            self.defers_system_columns = self.has_system_columns
                && !system_columns.any(|(register, _)| filter_may_read_column(node, register.index()));
        }

        // Cache this row's enum labels, which saves their lookup in later rows.
        if let Some(late_decoder) = &mut self.post_filter_decoder {
            late_decoder.learn_labels(value)?;
        }
        self.pre_filter_decoder.learn_labels(value)
    }
}

/// Records a hashed `ctid` with its key, so that the transaction can find the row by it. It must be unique.
#[inline]
fn record_ctid(
    ctid_state: Option<&mut CtidState>,
    node: &Scan,
    key: &[u8],
    execution: &mut Execution,
) -> SqlResult<()> {
    if let Some(ctid_state) = ctid_state
        && !ctid_state.current_ctid.is_exact(&node.table)
    {
        execution.backend.locator_keys()?.remember_row_key(ctid_state.current_ctid, key)?;
        let returned_ctids = ctid_state.returned_ctids.get_or_insert_with(|| KeySet::new(&execution.state.spill));
        let is_new = returned_ctids.insert(&ctid_state.current_ctid.to_bytes())?;
        if !is_new {
            return Err(locator::ambiguous());
        }
    }
    Ok(())
}

/// Returns whether the scan's filter may read the column in `register` (a value slot).
fn filter_may_read_column(node: &Scan, register: usize) -> bool {
    node.filter.iter().any(|condition| may_read(condition, register))
}

/// Returns whether `condition` may read the column in `register`. A subquery is assumed to read all columns.
fn may_read(condition: &Scalar, register: usize) -> bool {
    let reader = condition.expr().find(0, &mut |part, _| {
        let reads =
            matches!(part.kind, ExprKind::SubColumn(_)) || as_column(part).map(ColumnId::index) == Some(register);
        reads.then_some(())
    });
    reader.is_some()
}

/// Sets the registers of the scan's system columns, such as `ctid` and `tableoid`, for a stored row.
fn assign_system_columns(
    node: &Scan,
    key: &[u8],
    value: &[u8],
    ctid_state: &mut Option<Box<CtidState>>,
    registers: &mut [Value],
) -> SqlResult<()> {
    for (register, column) in &node.columns {
        match (column, &mut registers[register.index()]) {
            (ScanColumn::Column(_), _) => {}
            // The previous row's buffer is reused, which saves an allocation.
            (ScanColumn::RowKey, Value::Bytea(old)) => key.clone_into(old),
            (ScanColumn::RowValue, Value::Bytea(old)) => value.clone_into(old),
            (ScanColumn::RowKey, out) => *out = Value::Bytea(key.to_vec()),
            (ScanColumn::RowValue, out) => *out = Value::Bytea(value.to_vec()),
            (ScanColumn::TableOid, out) => *out = Value::Oid(node.table.id),
            (ScanColumn::Xmin, out) => *out = table::codec::Xmin::of_row(value)?.value(),
            (ScanColumn::Ctid, out) => {
                let ctid_state = ctid_state.get_or_insert_with(|| {
                    Box::new(CtidState {
                        codec: TableCodec::new(&node.table),
                        current_ctid: Locator::default(),
                        returned_ctids: None,
                    })
                });
                ctid_state.current_ctid = Locator::of(&node.table, &ctid_state.codec, key, value)?;
                *out = ctid_state.current_ctid.value();
            }
        }
    }
    Ok(())
}
