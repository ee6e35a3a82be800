//! Reads from the row cache of this node's own store. They need no request and never wait, so they cost a fraction of
//! an ordinary read. A caller tries them first, and makes the ordinary read if they return `None`.
//!
//! A follower answers in this way once the statement's read barrier has a read index for its region (`barrier.rs`).

use bytes::Bytes;
use parking_lot::MutexGuard;
use proto::KeyRange;
use raftstore::Target;

use crate::{
    CachedRead, Shortcut, SpanOptions, SpanPage, Txn,
    client::{txn::state::MutableTxnState, write::buffer::BufferLookup},
};

impl Txn {
    /// Returns the result of [`Txn::get_many`], if the row cache of this node's store has it, or the statement has got
    /// the rows with their locks.
    pub fn get_cached(&self, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        self.get_from_row_cache(keys).or_else(|| self.get_locked(keys))
    }

    fn get_from_row_cache(&self, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        let (read, state) = self.prepare_local_store_read(keys.first()?, |key| keys.contains(key))?;
        let client = &self.inner.client;
        if client.may_lack_fills_of_keys(keys, read.ts) {
            return None;
        }
        let mut values =
            client.shortcuts().record_outcome(Shortcut::CachedRead, client.inner.rpc.get_cached(read, keys))?;

        // The transaction's own writes replace the committed values.
        for (key, value) in keys.iter().zip(&mut values) {
            match state.lookup_own_write(key, self.visible_write_generation()) {
                BufferLookup::Value(own_value) => *value = Some(own_value),
                BufferLookup::Gone => *value = None,
                BufferLookup::Unknown => self.record_read_under_locks(),
            }
        }
        Some(values)
    }

    /// Returns the result of [`Txn::scan_spans`] for one span, if the row cache of this node's store has it.
    pub fn scan_cached(&self, span: &KeyRange, options: SpanOptions) -> Option<SpanPage> {
        if span.is_empty() {
            return None;
        }

        let (read, mut state) = self.prepare_local_store_read(&span.start, |key| span.contains(key))?;
        let client = &self.inner.client;
        if client.may_lack_fills_in(span, read.ts) {
            return None;
        }
        let cached_page = client.inner.rpc.scan_cached(read, span, options.limit, options.reverse);
        let (rows, rest) = client.shortcuts().record_outcome(Shortcut::CachedRead, cached_page)?;

        self.record_read_under_locks();
        let mut page = SpanPage { rows, rest };
        self.merge_writes_and_record_read(&mut state, span, options, &mut page).ok()?;
        Some(page)
    }

    /// Describes a read of the region of `key` in this node's store, and locks the transaction's state. Returns `None`
    /// if another store must answer, if the snapshot is not taken yet, or if the transaction counts its requests,
    /// tracks its reads or has spilled writes. `is_read` accepts all keys of the read.
    fn prepare_local_store_read(
        &self,
        key: &[u8],
        is_read: impl Fn(&Bytes) -> bool,
    ) -> Option<(CachedRead, MutexGuard<'_, MutableTxnState>)> {
        let client = &self.inner.client;
        if !client.shortcuts().is_enabled(Shortcut::CachedRead) {
            return None;
        }

        let ts = self.read_ts_taken().filter(|_| self.round_trips.is_none() && !self.is_speculating())?;
        let route = client.inner.region_map.read().locate(key)?;
        let target = Target { region: route.region.id, epoch: route.region.epoch, term: None };

        let state = self.inner.state.lock();
        let read_index = if client.inner.rpc.local_store()? == route.store {
            None
        } else {
            // A follower may answer only at a read index from the leader.
            Some(self.follower_read_barrier(&state)?.known_read_index(ts, &route, is_read)?)
        };

        if state.tracked_reads.is_some() || state.spill_state.is_some() {
            return None;
        }
        Some((CachedRead { target, ts, read_index }, state))
    }
}
