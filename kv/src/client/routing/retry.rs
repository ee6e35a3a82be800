//! Backoff for retrying a whole transaction, until it succeeds or its deadline passes.

use std::time::Duration;

use super::{backoff::Backoff, route::Deadline};
use crate::{Client, Error};

/// The backoff and the deadline for retrying a whole transaction, for example after a conflict.
pub(crate) struct TxnRetryState {
    client: Client,
    backoff: Backoff,
    deadline: Deadline,
}

impl Client {
    /// Returns the retry state for a transaction that begins now.
    pub(crate) fn new_retry_state(&self) -> TxnRetryState {
        TxnRetryState { client: self.clone(), backoff: Backoff::LOCK, deadline: self.new_operation_deadline() }
    }
}

impl TxnRetryState {
    /// Pauses before the transaction's next attempt. Returns `error` if no time is left for one.
    pub(crate) async fn back_off(&mut self, error: Error) -> Result<(), Error> {
        let paused = self.client.back_off(&mut self.backoff, Duration::ZERO, self.deadline, "").await;
        paused.map_err(|_| error)
    }
}
