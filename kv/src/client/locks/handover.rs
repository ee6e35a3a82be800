//! Sends the messages with which a store hands row locks to the next leader (`service/locks/handover.rs`).

use proto::{
    StoreId,
    wire::{LockHandover, LockSuccessor, RowLocksAction, RowLocksRequest, kv_request::Body, kv_response},
};

use crate::{Client, client::routing::Deadline, concurrency::row_locks::MAX_HANDOVER_WAIT};

impl Client {
    /// Tells `store` that a handover for `successor` will follow. Returns whether it has agreed.
    pub(crate) async fn announce_handover(&self, store: StoreId, successor: LockSuccessor) -> bool {
        let action = RowLocksAction::Keep as i32;
        let request = RowLocksRequest { action, announcement: Some(successor), ..Default::default() };
        self.send_row_locks_request(store, request).await.is_some_and(|answer| answer.held)
    }

    /// Tells `store` that the handover for `successor` will not come after all.
    pub(crate) async fn withdraw_handover(&self, store: StoreId, successor: LockSuccessor) {
        let action = RowLocksAction::Keep as i32;
        let request = RowLocksRequest { action, withdrawal: Some(successor), ..Default::default() };
        self.send_row_locks_request(store, request).await;
    }

    /// Sends `handover` to the leader of its keys, for as long as that one would wait for it.
    pub(crate) async fn deliver_handover(&self, handover: LockHandover) {
        let key = handover.range.clone().unwrap_or_default().start_key;
        let region = handover.successor.unwrap_or_default().region_id;
        let transactions = handover.owners.len();
        let action = RowLocksAction::Keep as i32;
        let request = RowLocksRequest { action, handover: Some(Box::new(handover)), ..Default::default() };

        let deadline = Deadline(self.inner.clock.now() + MAX_HANDOVER_WAIT);
        let reason = match self.call(&key, deadline, || Body::RowLocks(request.clone())).await {
            Ok((_, reply)) => match reply.response.body {
                Some(kv_response::Body::RowLocks(answer)) if answer.held => return,
                _ => "the new leader has refused them, or has them from an earlier attempt".to_owned(),
            },
            Err(error) => error.to_string(),
        };
        if transactions > 0 {
            tracing::warn!(region, transactions, reason, "row locks may have been lost in the move of a leader");
        }
    }
}
