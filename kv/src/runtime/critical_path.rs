//! Counts the *sequential round trips* of a task: the longest chain of exchanges with other nodes that it has awaited.
//!
//! The count is a Lamport clock. An exchange notes the task's count when it begins, and raises the count to one more
//! when it ends. So exchanges that begin together count once. An exchange is a request to another node's store or PD,
//! or a Raft round. A store's response carries the count of the task that has served it, which lengthens the chain.
//!
//! The count lies in a thread-local variable while its task is polled, so the code between a session and the transport
//! does not pass it on. A spawned task is not counted. That leaves out the cleanup after a commit, for which nobody
//! waits, but also the pages that a large scan reads ahead.

use std::{cell::Cell, future::poll_fn};

use futures::FutureExt;

thread_local! {
    static ROUND_TRIPS: Cell<u64> = const { Cell::new(0) };
}

/// Runs `future` with a count of its own, which begins at `count`. Returns its output and the final count.
pub fn measure<F: Future + Unpin>(mut count: u64, mut future: F) -> impl Future<Output = (F::Output, u64)> {
    poll_fn(move |context| {
        let outer_count = ROUND_TRIPS.replace(count);
        let polled = future.poll_unpin(context);
        count = ROUND_TRIPS.replace(outer_count);
        polled.map(|output| (output, count))
    })
}

/// The current task's count at one moment. It has a meaning only within [`measure`].
#[derive(Clone, Copy, Debug)]
pub struct PathMark(u64);

impl PathMark {
    /// Notes the current count.
    pub fn now() -> Self {
        PathMark(ROUND_TRIPS.get())
    }

    /// Records the end of an exchange that began at this mark, and took `round_trips`.
    pub fn record(self, round_trips: u64) {
        ROUND_TRIPS.set(ROUND_TRIPS.get().max(self.0.saturating_add(round_trips)));
    }

    /// Returns the sequential round trips since this mark.
    pub fn round_trips(self) -> u64 {
        ROUND_TRIPS.get().saturating_sub(self.0)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join;

    use super::*;

    async fn chain(requests: u64) {
        for _ in 0..requests {
            let mark = PathMark::now();
            tokio::task::yield_now().await;
            mark.record(1);
        }
    }

    #[tokio::test]
    async fn parallel_requests_count_once_and_tasks_count_apart() {
        let statement = async {
            join(chain(2), chain(3)).await;
            chain(1).await;
        };
        let counts = join(measure(0, statement.boxed()), measure(10, chain(2).boxed())).await;
        assert_eq!(counts, (((), 4), ((), 12)));
    }
}
