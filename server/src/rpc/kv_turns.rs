//! Bounds what the KV service's reads bring before it can be charged: the size of an answer is known only afterwards.
//!
//! A read that can bring much at once takes a turn, for the most that it could bring. Connections take turns with each
//! other. A read keeps its turn while it hangs, for example on a region without a leader. So nobody waits for a turn
//! while many hang, and a caller that gets none must bound its read in another way.

use std::{pin::pin, sync::LazyLock, time::Duration};

use futures::{
    FutureExt,
    future::{Either, select},
};
use kv::{Clock, space::VALUE_BYTES_MAX};
use platform::clock::SystemClock;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit, watch};

/// The most values that one turn is for.
pub(super) const MAX_TURN_VALUES: usize = 32;
/// A read that has had its turn for this long counts as hanging.
const HANGING_AFTER: Duration = Duration::from_millis(500);

/// The turns of the process. They get a quarter of its memory.
pub(super) static TURNS: LazyLock<Turns> = LazyLock::new(|| {
    let limit_bytes = memory::meter().map_or(usize::MAX, |meter| meter.limit_bytes());
    Turns::new(limit_bytes / 4 / VALUE_BYTES_MAX)
});

/// One permit for each value of the greatest size that reads may bring at once.
pub(super) struct Turns {
    permits: Semaphore,
    permit_count: usize,
    hanging_permits: watch::Sender<usize>,
}

/// Lets only one call of a connection wait for a turn at a time.
#[derive(Default)]
pub(super) struct TurnQueue(Mutex<()>);

impl Turns {
    fn new(value_count: usize) -> Self {
        let permit_count = value_count.max(4 * MAX_TURN_VALUES);
        Turns { permits: Semaphore::new(permit_count), permit_count, hanging_permits: watch::Sender::new(0) }
    }

    /// Waits for a turn to read `value_count` values. Returns `None` if none is free while a quarter of them hang.
    pub async fn take(&self, queue: &TurnQueue, value_count: usize) -> Option<Turn<'_>> {
        let acquiring = async {
            let _head = queue.0.lock().await;
            self.permits.acquire_many(value_count as u32).await.ok()
        };
        let mut hanging_permits = self.hanging_permits.subscribe();
        let jam = hanging_permits.wait_for(|count| *count >= self.permit_count / 4).map(drop);

        match select(pin!(acquiring), pin!(jam)).await {
            Either::Left((permit, _)) => Some(Turn { turns: self, permit: permit?, is_hanging: false }),
            Either::Right(_) => None,
        }
    }
}

/// The right to one read.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    permit: SemaphorePermit<'a>,
    is_hanging: bool,
}

impl Turn<'_> {
    /// Runs `read`. The caller must charge or drop the result before it waits for anything.
    pub async fn run<T>(mut self, read: impl Future<Output = T>) -> T {
        let mut read = pin!(read);
        if let Either::Left((result, _)) = select(&mut read, SystemClock.sleep(HANGING_AFTER)).await {
            return result;
        }

        self.is_hanging = true;
        self.turns.hanging_permits.send_modify(|count| *count += self.permit.num_permits());
        read.await
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.is_hanging {
            self.turns.hanging_permits.send_modify(|count| *count -= self.permit.num_permits());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join_all, pending};

    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_the_turns_of_reads_that_hang() {
        let turns = Turns::new(0);
        let queue = TurnQueue::default();
        let hang = async |_| turns.take(&queue, MAX_TURN_VALUES).await.unwrap().run(pending::<()>()).await;
        {
            let hanging_reads = pin!(join_all((0..4).map(hang)));
            let late_read = pin!(turns.take(&queue, 2));
            assert!(matches!(select(hanging_reads, late_read).await, Either::Right((None, _))));
        }

        assert_eq!(*turns.hanging_permits.borrow(), 0);
        assert!(turns.take(&queue, 2).await.is_some());
    }
}
