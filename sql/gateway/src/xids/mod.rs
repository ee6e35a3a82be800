//! Transaction ids (xids), and which of them a snapshot sees (PostgreSQL manual, 9.27.8).
//!
//! An id is a new timestamp of PD, so ids grow in real time on all nodes. Only a transaction that needs an id gets one.
//! A snapshot is a timestamp too, and counts a transaction as running if that has a lower id and ends at a higher
//! timestamp. When a statement asks for this does not matter.
//!
//! ```text
//!   the issuers at the snapshot ─► each one's log: who runs, and who has ended after the snapshot ─┬─► xmin:xmax:xip
//!   the prepared transactions at the snapshot ─► their primary keys: who has not committed by then ─┘
//! ```
//!
//! **The logs** are in the gateways' memory (`log`), because a stored record would cost each transaction a second
//! commit. A transaction with an id takes a new timestamp for its commit, after it has told the log. So one that has
//! not begun to commit when a request arrives ends above that request's snapshot, and only the others are awaited
//! (`running`). A commit that takes long counts as running, because it may be waiting for the session that asks. One
//! with an unknown outcome ends at the highest timestamp that it could have. Both can only hold `xmin` back.
//!
//! **The issuers** are stored, so that a snapshot knows whose logs it needs (`issuers`). A gateway adds itself before its
//! first id, and is removed when it stops in order or has lost its catalog lease. Its transactions of that time cannot
//! commit any more. A snapshot from before the removal has no exact answer if the gateway is gone, and gets an error
//! (`snapshot`).

mod issuers;
mod log;
mod running;
mod snapshot;

use std::{pin::pin, time::Duration};

use futures::future::{Either, select};
use kv::Clock;
use parking_lot::Mutex;
use proto::{
    Timestamp,
    wire::{XidReport, XidReportRequest, XidStatus},
};
use tokio::sync::Notify;

pub(crate) use self::issuers::remove_lapsed_forever;
use self::log::XidLog;
pub use self::{log::XidSnapshot, running::RunningXid, snapshot::SnapshotRequest};

/// What a session's status shows while its id is being fetched. Nodes of cluster version 8 wait until it is gone.
pub const XID_BEING_ASSIGNED: u64 = u64::MAX;

/// How long a report waits for the timestamps of assignments and commits. The asking node waits twice as long for it.
const REPORT_PATIENCE: Duration = Duration::from_millis(500);

/// The transaction ids of one gateway.
#[derive(Debug, Default)]
pub struct Xids {
    log: Mutex<XidLog>,
    /// Wakes the reports that wait for a step.
    step_finished: Notify,
    /// How many of the gateway's leases had expired when it last added itself to the issuers. `None` if it has not
    /// done so yet, or has retired.
    registered_at_lapse: tokio::sync::Mutex<Option<u64>>,
}

impl Xids {
    /// Answers which of this gateway's transactions a snapshot counts as running.
    pub(crate) async fn report(&self, request: XidReportRequest, clock: &dyn Clock) -> XidReport {
        let first_later = self.log.lock().next_step();
        let mut timeout = clock.sleep(REPORT_PATIENCE);
        loop {
            let step_finished = pin!(self.step_finished.notified());
            let report = self.log.lock().report(Timestamp(request.read_ts), request.xmax, first_later);
            if !report.awaits_id && !report.awaits_end {
                return report;
            }
            if let Either::Right(_) = select(step_finished, &mut timeout).await {
                return report;
            }
        }
    }

    /// Returns what this gateway knows about the present state of a transaction.
    pub(crate) fn status(&self, xid: u64) -> XidStatus {
        self.log.lock().status(xid)
    }

    /// Remembers the outcome of a prepared transaction that a session of this gateway has finished.
    pub fn note_finished(&self, xid: u64, committed: bool) {
        let status = if committed { XidStatus::Committed } else { XidStatus::Aborted };
        self.log.lock().note_status(xid, status);
    }

    fn finish_step(&self, finish: impl FnOnce(&mut XidLog)) {
        finish(&mut self.log.lock());
        self.step_finished.notify_waiters();
    }
}
