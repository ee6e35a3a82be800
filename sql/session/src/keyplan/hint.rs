//! Finds one row in one round trip, where a snapshot, an index entry and the row would take three.
//!
//! This node's own replicas give a *hint*: the row that probably matches. One request then reads or locks the newest
//! version of that row at its leader. If it matches too, it is the answer at that instant, because no other row can
//! have the same unique key. Otherwise the statement runs at a snapshot. So a stale hint costs time, but changes no
//! result.

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use kv::{OnLocked, RowLockMode, RowStatus, Txn};

use table::read::bounds::Spans;

use super::{
    Access, by_index,
    execution_state::ExecutionState,
    long_values::{DecodedRow, RowSelector},
    run::{passes_filter, point_lookup_keys},
};

/// A statement's search for one row by its primary key or a unique index.
pub(super) struct HintedLookup<'a> {
    selector: RowSelector<'a>,
    execution_state: &'a ExecutionState<'a>,
    txn: &'a Txn,
}

impl<'a> HintedLookup<'a> {
    /// Returns `None` unless the statement may read at any instant of its run, and searches for one key.
    pub(super) fn new(selector: RowSelector<'a>, state: &'a ExecutionState<'a>) -> Option<Self> {
        let txn = state.reader.main();
        // A hint is a row from this node's own, possibly stale, replicas. It is of no use for a table that is not
        // committed yet, or to a transaction that has moved writes out of its buffer or already runs on unverified
        // reads.
        let applies = state.may_read_newest
            && matches!(&selector.selection.access, Access::Points(points) if points.len() == 1)
            && !state.reader.is_unpublished(selector.target.table.storage_id)
            && !txn.has_spilled()
            && !txn.is_speculating();
        applies.then_some(HintedLookup { selector, execution_state: state, txn })
    }

    /// Returns the row that probably matches. Returns `None` if this node's replicas have no
    /// such row, or if the statement needs no other node anyway.
    async fn guess_row_from_local_replicas(&self) -> Option<DecodedRow> {
        let env = self.execution_state.env(&[]);
        let Access::Points(points) = &self.selector.selection.access else { return None };
        let client = self.txn.client();
        // A hint pays only if the timestamp or the key would have to come from another node.
        let saves_requests = |key: &Bytes| client.pd().is_remote() || client.is_remote(key);

        let key = match self.selector.selection.index.map(|place| &self.selector.target.indexes[place]) {
            None => point_lookup_keys(points, &self.selector.target.codec, &env).ok()?.pop().filter(saves_requests)?,
            Some(index) => {
                let Ok(Spans::Points(mut entries)) =
                    by_index::spans(&self.selector.selection.access, index.form(), &env)
                else {
                    return None;
                };
                let are_rows_remote = client.is_remote(&self.selector.target.table.rows().start);
                let entry = entries.pop().filter(|entry| are_rows_remote || saves_requests(entry))?;
                index.row_key(&entry, &self.txn.get_hint(&entry).await?).ok()?
            }
        };

        let value = self.txn.get_hint(&key).await?;
        self.decode_row_if_matches_filter(key, &value)
    }

    /// Returns the newest version of the hinted row, if it matches.
    pub(super) async fn read_row_guessed_from_replica(&self) -> SqlResult<Option<Vec<Datum>>> {
        let Some(DecodedRow { key, .. }) = self.guess_row_from_local_replicas().await else { return Ok(None) };
        let Some(value) = self.txn.get_alone(&key).await? else { return Ok(None) };
        Ok(self.decode_row_if_matches_filter(key, &value).map(|row| row.datums))
    }

    /// Locks the hinted row in the mode that `mode_of` gives for it, and returns its newest version. Returns
    /// `None`, and leaves no new lock, if that version is busy, does not match or needs another mode.
    pub(super) async fn lock_row_guessed_from_replica(
        &self,
        mode_of: impl Fn(&DecodedRow) -> Option<RowLockMode>,
    ) -> SqlResult<Option<DecodedRow>> {
        let Some(hint) = self.guess_row_from_local_replicas().await else { return Ok(None) };
        let mode = mode_of(&hint);
        let key = hint.key;
        let (Some(locking), Some(mode)) = (&self.execution_state.locking, mode) else { return Ok(None) };

        // Skip a busy row rather than wait for it: the hint may be stale, and the row not wanted at all.
        let place = self.txn.lock_place();
        let request = locking.request(mode, OnLocked::Skip);
        let locked_row = self.txn.lock_rows(std::slice::from_ref(&key), &request).await?.pop();

        // The hint has decided nothing yet: the locked version itself must match, and need the same mode.
        let value = locked_row.filter(|row| !row.skipped && row.fate == RowStatus::Same).and_then(|row| row.value);
        let row = value.and_then(|value| self.decode_row_if_matches_filter(key, &value));
        let Some(row) = row.filter(|row| mode_of(row) == Some(mode)) else {
            self.txn.restore_locks(place).await;
            return Ok(None);
        };
        Ok(Some(row))
    }

    /// Decodes a row that passes the WHERE clause. An error is left for the run at a snapshot to raise. So is a row
    /// with a long value that the statement reads, because only a snapshot is sure to have its chunks.
    fn decode_row_if_matches_filter(&self, key: Bytes, value: &Bytes) -> Option<DecodedRow> {
        if self.selector.needs_detoast(value).ok()? {
            return None;
        }
        let row = self.selector.decode(key, value).ok()?;
        passes_filter(self.selector.selection, &self.execution_state.env(&row.datums)).ok()?.then_some(row)
    }
}
