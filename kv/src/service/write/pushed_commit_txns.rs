//! Keeps readers from starving the commit of a large transaction.
//!
//! A reader pushes a large transaction above its snapshot, and a commit below that is refused and tried again. The
//! change feed pushes many times a second, so a commit that is slow to validate its reads or row locks would never get
//! through. After the first refusal, readers therefore wait for that transaction. The same holds for any two-phase
//! commit that was pushed while flow control delayed writes.

use std::collections::VecDeque;

/// The number of transactions that are remembered. Far fewer large transactions commit on one store at once.
const MAX_PUSHED_TRANSACTIONS: usize = 64;

/// The start timestamps of the last transactions whose commit was refused because a reader had pushed it.
#[derive(Default)]
pub(crate) struct PushedCommitTxns(VecDeque<u64>);

impl PushedCommitTxns {
    pub(crate) fn insert(&mut self, start_ts: u64) {
        self.0.truncate(MAX_PUSHED_TRANSACTIONS - 1);
        self.0.push_front(start_ts);
    }

    pub(crate) fn contains(&self, start_ts: u64) -> bool {
        self.0.contains(&start_ts)
    }
}
