//! Finds one row in one round trip, where a snapshot, an index entry and the row would take three.
//!
//! This node's own replicas give a *hint*: the row that probably matches. One request then reads or locks the newest
//! version of that row at its leader. If it matches too, it is the answer at that instant, because no other row can
//! have the same unique key. Otherwise the statement runs at a snapshot. So a stale hint costs time, but changes no
//! result.
//!
//! On a node without those replicas, the hint of a read is the newest index entry, and the same request brings the
//! newest version of its row. If there is no entry, no row had the key at that instant. So the answer always rests on
//! the newest version of one key, which has every commit acknowledged before the statement, and cannot show half of one.

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use kv::{Client, OnLocked, RowLockMode, RowStatus, Shortcut, Txn};
use scalar::Env;

use table::{codec::IndexCodec, read::bounds::Spans};

use super::{
    Access, ReadPlan, by_index,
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
            && !txn.is_speculating()
            && txn.client().shortcuts().is_enabled(Shortcut::Hint);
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

    /// Returns the statement's result, which is one row or none. Returns `None` if that needs a snapshot.
    pub(super) async fn read_newest_rows(&self) -> SqlResult<Option<Vec<Vec<Datum>>>> {
        let Some((index, entry_key)) = self.entry_without_local_replicas() else {
            let Some(DecodedRow { key, .. }) = self.guess_row_from_local_replicas().await else { return Ok(None) };
            return self.read_row_if_matches_filter(self.txn, key).await;
        };

        let txn = self.txn.with_index_lookup(&entry_key, || index.layout());
        let entry = match txn.get_hint(&entry_key).await {
            None => txn.get_alone(&entry_key).await?,
            hint => hint,
        };
        let Some(entry) = entry else { return Ok(Some(Vec::new())) };
        self.read_row_if_matches_filter(&txn, index.row_key(&entry_key, &entry)?).await
    }

    /// Returns the index and the key of the wanted entry, if this node lacks a replica of it or of the first rows.
    fn entry_without_local_replicas(&self) -> Option<(&IndexCodec, Bytes)> {
        let RowSelector { selection, target, .. } = &self.selector;
        let index = &target.indexes[selection.index?];
        let spans = by_index::spans(&selection.access, index.form(), &self.execution_state.env(&[]));
        let Ok(Spans::Points(mut entry_keys)) = spans else { return None };

        let entry_key = entry_keys.pop()?;
        let client = self.txn.client();
        let lacks_replica = client.lacks_replica(&entry_key) || client.lacks_replica(&target.table.rows().start);
        lacks_replica.then_some((index, entry_key))
    }

    /// Returns the newest version of the row under `key` as the only row, or `None` if it is absent or does not match.
    async fn read_row_if_matches_filter(&self, txn: &Txn, key: Bytes) -> SqlResult<Option<Vec<Vec<Datum>>>> {
        let row = txn.get_alone(&key).await?.and_then(|value| self.decode_row_if_matches_filter(key, &value));
        Ok(txn.client().shortcuts().record_outcome(Shortcut::Hint, row).map(|row| vec![row.datums]))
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
        let row = row.filter(|row| mode_of(row) == Some(mode));
        if row.is_none() {
            self.txn.restore_locks(place).await;
        }
        Ok(self.txn.client().shortcuts().record_outcome(Shortcut::Hint, row))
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

/// Returns the key of the row that a SELECT of one value of a unique index finds in this node's replica of that index.
/// Returns `None` for any other plan. The plan's filter tells whether a version of that row matches.
pub async fn guess_row_key(plan: &ReadPlan, env: &Env<'_>, client: &Client) -> Option<Bytes> {
    let index = &plan.target.indexes[plan.selection.index?];
    if plan.is_index_only || plan.limit.is_some() || !client.shortcuts().is_enabled(Shortcut::Hint) {
        return None;
    }

    let Ok(Spans::Points(entry_keys)) = by_index::spans(&plan.selection.access, index.form(), env) else { return None };
    let [entry_key] = &entry_keys[..] else { return None };
    let entry = client.get_hint(entry_key).await?;
    client.shortcuts().record_try(Shortcut::Hint);
    index.row_key(entry_key, &entry).ok()
}
