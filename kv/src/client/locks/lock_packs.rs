//! Merges a transaction's shared row locks into *packs* at the stores when the client has too many in memory. The
//! client then tracks only one lock for each pack, called its anchor.

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{PackPart, RowLockMode, RowLocksAction, RowLocksRequest, kv_request::Body},
};

use super::held_locks::LockToVerify;
use crate::{
    Client, Error, Txn,
    client::routing::{Deadline, ReadSource, response_of},
    concurrency::row_locks::LockScope,
};

/// Maximum bytes of the keys whose shared row locks are merged into one lock (a pack). They are sent in one message.
const MAX_PACK_KEY_BYTES: usize = 1 << 20;

impl Txn {
    /// Merges the transaction's shared row locks into compact groups (packs), to save the client's memory. A group
    /// stays unmerged if its store has lost one of the locks, or has no memory for another pack.
    pub(in crate::client) async fn pack_shared_locks(&self) -> Result<(), Error> {
        let client = self.client();
        let groups = self.state()?.locks.mergeable_shared_lock_groups();
        for (mode, scope, keys) in groups {
            // The client forgets the single keys, so a serializable transaction records them as reads first.
            if let (RowLockMode::Share, Some(reads)) = (mode, &self.state()?.tracked_reads) {
                reads.add_locked_rows(keys.iter());
            }

            let keys_per_pack = MAX_PACK_KEY_BYTES.div_ceil(1 + keys.iter().map(Bytes::len).max().unwrap_or(0));
            let mut rest = &keys[..];
            while !rest.is_empty() {
                // A pack lies in one region, and the rows' region may have split since they were locked.
                let route = client.locate(&rest[0], client.new_operation_deadline()).await?;
                let count = rest.partition_point(|key| route.region.range.contains(key)).clamp(1, keys_per_pack);
                if count == 1 || self.pack_in_region(&rest[..count], mode, scope).await? {
                    rest = &rest[count..];
                }
            }
        }
        Ok(())
    }

    /// Asks for one pack of the sorted `keys`. Returns `false` if they turn out to lie in several regions.
    async fn pack_in_region(&self, keys: &[Bytes], mode: RowLockMode, scope: LockScope) -> Result<bool, Error> {
        // The anchor is a synthetic key, whose one lock stands for the whole pack.
        let anchor = self.state()?.locks.request_pack_anchor(&keys[0], self.start_ts());
        let request = || {
            Body::RowLocks(RowLocksRequest {
                start_ts: self.start_ts().0,
                action: RowLocksAction::Pack as i32,
                keys: std::iter::once(&anchor).chain(keys).cloned().collect(),
                mode: mode as i32,
                granted: Some(scope.into()),
                ..RowLocksRequest::default()
            })
        };

        let client = self.client();
        let (route, reply) = client.call(&keys[0], client.new_operation_deadline(), request).await?;
        if response_of!(reply, RowLocks)?.held {
            self.state()?.locks.replace_with_pack(anchor, keys, scope);
            return Ok(true);
        }
        self.state()?.locks.cancel_request(&anchor);
        Ok(keys.iter().all(|key| route.region.range.contains(key)))
    }
}

impl Client {
    /// Checks that a pack (many shared row locks held as one) is still valid in every region that its key range spans.
    /// Fails with [`Error::Conflict`] if one of those regions has lost its part.
    pub(in crate::client) async fn verify_packed_shared_locks(
        &self,
        start_ts: Timestamp,
        anchor: &LockToVerify,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let Some(mut rest) = anchor.pack_range.as_deref().cloned() else { return Ok(()) };
        let request = |part: KeyRange| {
            let action = RowLocksAction::Check as i32;
            let granted = anchor.grant_region_and_term.map(Into::into);
            let pack = Some(Box::new(PackPart { id: anchor.key.clone(), range: Some((&part).into()) }));
            Body::RowLocks(RowLocksRequest {
                start_ts: start_ts.0,
                action,
                granted,
                pack,
                ..RowLocksRequest::default()
            })
        };

        let reverse = false;
        loop {
            let (part, reply) =
                self.call_first_region_of_range(&rest, reverse, ReadSource::Leader, deadline, request).await?;
            if !response_of!(reply, RowLocks)?.held {
                return Err(Error::Conflict { key: part.start });
            }
            if part.end == rest.end {
                return Ok(());
            }
            rest.start = part.end;
        }
    }
}
