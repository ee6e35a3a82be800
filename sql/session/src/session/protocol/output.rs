//! Collects the executor's rows in batches for the client, and gives them up if it does not take them.

use pg::{Value, eval::value_bytes};

use super::request::ClientRequestInProgress;
use crate::{plan::PlanKind, session::Session};

/// Approximate size in bytes of a batch of result rows. A statement can be retried until its first batch is sent.
const RESULT_BATCH_BYTES: usize = 512 << 10;

/// Collects the rows of one batch.
#[derive(Default)]
pub(crate) struct RowBuffer {
    /// The column values of all buffered rows, in row-major order.
    pub values: Vec<Value>,
    pub count: usize,
    size_bytes: usize,
    discards_rows: bool,
}

impl RowBuffer {
    /// Creates a buffer that only counts rows, for MOVE.
    pub fn discarding() -> Self {
        RowBuffer { discards_rows: true, ..RowBuffer::default() }
    }

    /// Creates an empty buffer in the memory of `values`.
    pub fn reusing(mut values: Vec<Value>) -> Self {
        values.clear();
        RowBuffer { values, ..RowBuffer::default() }
    }

    /// Adds a row. Returns whether the buffer can take another one.
    pub fn push(&mut self, row: impl Iterator<Item = Value>) -> bool {
        self.count += 1;
        if !self.discards_rows {
            self.values.reserve(row.size_hint().0);
            for value in row {
                self.size_bytes += size_of::<Value>() + value_bytes(&value);
                self.values.push(value);
            }
        }
        self.size_bytes + self.count < RESULT_BATCH_BYTES
    }
}

impl Session {
    /// Returns whether the statement whose rows are being sent may have committed writes, and so can no longer fail.
    pub fn may_have_committed(&mut self) -> bool {
        if self.state.transaction.as_open_mut().is_some() {
            return false;
        }
        let portal = self.request_in_progress.running_portal(&mut self.state.portals);
        // Any other plan may write through a function, or through the statement that it runs.
        !portal.is_some_and(|portal| matches!(portal.plan.kind, PlanKind::Key(..)) && !portal.plan.writes)
    }

    /// Drops the responses that [`Session::next`] has not returned yet, with the statement that computes them. The
    /// caller must then fail the message.
    pub fn abandon_results(&mut self) {
        let request = std::mem::replace(&mut self.request_in_progress, ClientRequestInProgress::Nothing);
        if let ClientRequestInProgress::Portal(name, _) = request {
            self.close_portal(&name);
        }
    }
}
