//! Inserts that need no row lock, because their key can exist only under a parent row that is itself new.
//!
//! The lock of the parent keeps other writers of the key out. No data depends on that: the prewrite checks the key like
//! that of any insert without a lock. It refuses a row, a row lock, and a version from after the transaction's start.
//! So the conditions here only see to it that the commit does not fail where a lock would have helped.
//!
//! A child is deleted no later than its parent, so the parent's version bounds the tombstones that a lagging replica
//! lacks. The replica shows the orphans, which were written without regard to their parent.

use bytes::Bytes;
use proto::Timestamp;

use super::row_locks::LockedRow;
use crate::{Error, Txn, planted::Planted};

impl Txn {
    /// Returns whether the caller may insert `key` without locking it, given that it cannot exist without the row
    /// `parent`. Sends no request to another node, and returns `false` if this node leads the key.
    pub async fn try_omit_insert_lock(&self, key: &Bytes, parent: &Bytes) -> bool {
        let client = self.client();
        let route = client.inner.region_map.read().locate(key);
        let Some(route) =
            route.filter(|route| client.local_follower_store(route).is_some() && self.is_own_fresh_insert(parent))
        else {
            return false;
        };

        // A row, or a delete after the transaction's start, would fail the commit of an insert without a lock.
        let response = client.read_local_replica(&route, key).await;
        let is_free = response.is_some_and(|row| row.is_absent && Timestamp(row.commit_ts) <= self.start_ts());
        self.inner.state.lock().has_unlocked_inserts |= is_free;
        is_free
    }

    /// Returns whether the transaction has inserted `key`, and its lock shows that no row was there since it began.
    pub(crate) fn is_own_fresh_insert(&self, key: &Bytes) -> bool {
        let state = self.inner.state.lock();
        state.spill_state.is_none()
            && state.newest_write_of_key(key).is_some_and(|(_, value)| value.is_some())
            && state.locks.has_committed_row(key) == Some(false)
            && state.locks.commit_ts_at_lock(key).is_some_and(|version| version <= self.start_ts())
    }

    /// Fails with [`Error::AlreadyExists`] if the leader's `rows` show a committed row under a key that was inserted
    /// without a lock. A delete would take the insert and its check back, but remove that row's index entries.
    pub(super) fn check_unlocked_inserts(&self, keys: &[Bytes], rows: &[LockedRow]) -> Result<(), Error> {
        let state = self.inner.state.lock();
        // The first spill checks all these keys.
        if !state.has_unlocked_inserts
            || state.spill_state.is_some()
            || self.client().has_planted_bug(Planted::TrustUnlockedInsert)
        {
            return Ok(());
        }

        let duplicate = keys.iter().zip(rows).find(|(key, row)| row.value.is_some() && state.buffer.is_inserted(key));
        match duplicate {
            Some((key, _)) => Err(Error::AlreadyExists { key: key.clone() }),
            None => Ok(()),
        }
    }
}
