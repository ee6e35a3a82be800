//! Reads keys through a transaction: its own writes first, and then its snapshot.

use bytes::Bytes;
use proto::Timestamp;

use super::point::PointReadOptions;
use crate::{Error, Txn, client::write::buffer::BufferLookup, concurrency::read_set::prefix_range};

impl Txn {
    /// Looks `key` up in the transaction's in-memory writes. Returns `Some(None)` for a delete, and `None` if there is
    /// no write. Unlike `get`, it does not see the writes that a large transaction has already moved to the stores.
    pub fn own(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.inner.state.lock().lookup_own_write(key, self.visible_write_generation()) {
            BufferLookup::Value(value) => Some(Some(value)),
            BufferLookup::Gone => Some(None),
            BufferLookup::Unknown => None,
        }
    }

    /// Returns the value of `key` at this handle's snapshot, or the transaction's own uncommitted write of it.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let own_write = {
            let mut state = self.inner.state.lock();
            let own_write = state.lookup_own_write(key, self.visible_write_generation());
            // A serializable transaction validates only the reads that its own writes do not answer.
            if own_write == BufferLookup::Unknown && state.tracked_reads.is_some() {
                self.track_range(&mut state, &prefix_range(key))?;
            }
            own_write
        };

        match own_write {
            BufferLookup::Value(value) => Ok(Some(value)),
            BufferLookup::Gone => Ok(None),
            BufferLookup::Unknown => {
                self.record_read_under_locks();
                let read_ts = self.read_ts().await?;
                self.round_trip_counting_client()
                    .read_at(Bytes::copy_from_slice(key), self.point_read_options(read_ts))
                    .await
            }
        }
    }

    /// Like `get`, for the only read that will use this snapshot. If the snapshot's timestamp has not been fetched from
    /// PD yet, this skips that request and reads the newest version.
    pub async fn get_alone(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.own(key) {
            Some(value) => Ok(value),
            None if self.read_ts_taken().is_none() && !self.has_spilled() => {
                self.record_read_under_locks();
                self.round_trip_counting_client().read_latest(key, self.usable_index_lookup()).await
            }
            None => self.get(key).await,
        }
    }

    /// The values of several keys, in the order asked; regions are asked in parallel.
    pub async fn get_many(&self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        let own_writes: Vec<BufferLookup> = {
            let state = self.inner.state.lock();
            keys.iter().map(|key| state.lookup_own_write(key, self.visible_write_generation())).collect()
        };

        // The stores are asked for the keys without an own write, in key order and once each.
        let mut requested_keys: Vec<Bytes> = keys
            .iter()
            .zip(&own_writes)
            .filter(|(_, own_write)| **own_write == BufferLookup::Unknown)
            .map(|(key, _)| key.clone())
            .collect();
        requested_keys.sort_unstable();
        requested_keys.dedup();

        self.track_reads(&requested_keys)?;

        let pairs = if requested_keys.is_empty() {
            Vec::new()
        } else {
            self.record_read_under_locks();
            self.round_trip_counting_client()
                .read_many(requested_keys, self.point_read_options(self.read_ts().await?))
                .await?
        };

        // If the keys were sorted and all exist, the answer already has the caller's order.
        if pairs.len() == keys.len() && pairs.iter().zip(keys).all(|(pair, key)| pair.key == *key) {
            return Ok(pairs.into_iter().map(|pair| Some(pair.value)).collect());
        }

        let stored_value =
            |key: &Bytes| pairs.binary_search_by(|pair| pair.key.cmp(key)).ok().map(|index| pairs[index].value.clone());
        let value = |(key, own_write)| match own_write {
            BufferLookup::Value(value) => Some(value),
            BufferLookup::Gone => None,
            BufferLookup::Unknown => stored_value(key),
        };
        Ok(keys.iter().zip(own_writes).map(value).collect())
    }

    /// Returns the options for a read at `ts` through this handle.
    pub(crate) fn point_read_options(&self, ts: Timestamp) -> PointReadOptions<'_> {
        // A read barrier lets this node's followers answer, but only at the snapshot for which it was obtained.
        let barrier = self.follower_read_barrier(&self.inner.state.lock()).filter(|_| self.read_ts_taken() == Some(ts));
        PointReadOptions {
            ts,
            source: self.inner.replica_read_mode,
            barrier,
            own_spilled_writes: self.spilled_writes_filter(),
            speculating_txn: self.is_speculating().then_some(self),
            index_lookup: self.usable_index_lookup(),
            is_claimed: false,
        }
    }
}
