//! Tracks the timestamps that this client's transactions use. The oldest holds back garbage collection.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use proto::Timestamp;

/// The timestamps in use, with a reference count for each.
#[derive(Default)]
pub(crate) struct ActiveTimestamps(Mutex<BTreeMap<Timestamp, usize>>);

/// Marks a timestamp as in use, which holds back garbage collection, until the guard is dropped.
pub(crate) struct TimestampGuard {
    registry: Arc<ActiveTimestamps>,
    ts: Timestamp,
}

impl ActiveTimestamps {
    /// Marks `ts` as in use until the result is dropped.
    pub(crate) fn register(self: &Arc<Self>, ts: Timestamp) -> TimestampGuard {
        *self.0.lock().entry(ts).or_default() += 1;
        TimestampGuard { registry: self.clone(), ts }
    }

    /// Returns the oldest timestamp in use.
    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.0.lock().first_key_value().map(|(ts, _)| *ts)
    }
}

impl Drop for TimestampGuard {
    fn drop(&mut self) {
        let mut counts = self.registry.0.lock();
        if let Some(count) = counts.get_mut(&self.ts) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.ts);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_holds_until_its_last_use_ends() {
        let timestamps = Arc::new(ActiveTimestamps::default());
        let a = timestamps.register(Timestamp(5));
        let b = timestamps.register(Timestamp(5));
        let c = timestamps.register(Timestamp(7));

        drop(a);
        assert_eq!(timestamps.oldest(), Some(Timestamp(5)));
        drop(b);
        assert_eq!(timestamps.oldest(), Some(Timestamp(7)));
        drop(c);
        assert_eq!(timestamps.oldest(), None);
    }
}
