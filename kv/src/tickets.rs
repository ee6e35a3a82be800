//! Tickets: values of a SQL sequence that a commit has reserved, and that the region's leader hands out from memory.
//! Pure logic, without I/O.
//!
//! A node advances the stored sequence by several values at once, and gives the unused ones to the leader (a deposit).
//! Most `nextval` calls on all nodes then need no commit, and still get their values in order. Tickets may be lost, but
//! are never handed out twice:
//!
//! - They are valid only until the sequence's key is written again.
//! - A deposit names one leader and term, so it reaches only one store's memory. That store ignores duplicates of it.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::Timestamp;

/// Maximum number of keys with tickets (cached sequence values) on one store. Beyond it, all tickets are dropped.
const MAX_KEYS: usize = 10_000;

/// The values of one SQL sequence that the leader can still hand out. The commit at `commit_ts` has reserved them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CachedSequenceValues {
    pub(crate) commit_ts: Timestamp,
    pub(crate) tag: u64,
    pub(crate) remaining: u64,
}

/// The tickets (cached sequence values) of one store, by key.
#[derive(Debug, Default)]
pub(crate) struct SequenceCache {
    stocks: BTreeMap<Bytes, CachedSequenceValues>,
    /// The highest commit timestamp among the evicted entries. Deposits up to this timestamp are ignored, because they
    /// may be duplicates whose sequence values were already handed out.
    max_evicted_ts: Timestamp,
}

impl SequenceCache {
    pub(crate) fn deposit(&mut self, key: &[u8], stock: CachedSequenceValues) {
        if self.stocks.len() >= MAX_KEYS {
            let versions = std::mem::take(&mut self.stocks).into_values().map(|stock| stock.commit_ts);
            self.max_evicted_ts = versions.fold(self.max_evicted_ts, Timestamp::max);
        }
        if stock.commit_ts > self.stocks.get(key).map_or(self.max_evicted_ts, |stock| stock.commit_ts) {
            self.stocks.insert(Bytes::copy_from_slice(key), stock);
        }
    }

    /// Takes up to `count` of the sequence values that the commit at `commit_ts` has reserved. Returns how many there
    /// were before the call.
    pub(crate) fn take(&mut self, key: &[u8], commit_ts: Timestamp, tag: u64, count: u64) -> u64 {
        let Some(stock) = self.stocks.get_mut(key).filter(|stock| (stock.commit_ts, stock.tag) == (commit_ts, tag))
        else {
            return 0;
        };
        let left = stock.remaining;
        stock.remaining = left.saturating_sub(count);
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_ticket_is_given_twice_or_for_another_version() {
        let (mut table, stock) =
            (SequenceCache::default(), CachedSequenceValues { commit_ts: Timestamp(5), tag: 1, remaining: 3 });
        table.deposit(b"k", stock);
        assert_eq!([(6, 1), (5, 2), (5, 1)].map(|(ts, tag)| table.take(b"k", Timestamp(ts), tag, 2)), [0, 0, 3]);
        table.deposit(b"k", stock);
        assert_eq!(table.take(b"k", Timestamp(5), 1, 2), 1);
        (0..MAX_KEYS).for_each(|key| table.deposit(&key.to_be_bytes(), stock));
        table.deposit(b"k", stock);
        assert_eq!(table.take(b"k", Timestamp(5), 1, 2), 0);
    }
}
