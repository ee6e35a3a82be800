//! Handles the requests of transactions too large for their gateway's memory: stores batches of their writes as locks
//! (spilling), rolls those back to a savepoint, and finds them by range.

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{
        DropGenerationsRequest, DropGenerationsResponse, Mutation, PrewriteRequest, PrewriteResponse, RegionError,
        kv_response::Body,
    },
};

use crate::{
    Reply,
    mvcc::{MvccError, Reader},
    txn,
};

use super::{
    RequestContext,
    locking::lock_scope_of,
    read::reply,
    write::{LatchedSnapshot, row_lock_of},
};

/// Maximum number of locks changed in one proposal, so that its log entry does not delay later entries for long.
const MAX_LOCKS: usize = 1024;
/// Maximum number of records examined for one request. Bounds the search in a range where other transactions have many
/// locks.
const MAX_VISITED: usize = 16_384;

impl RequestContext<'_> {
    /// Stores a batch of a large transaction's uncommitted writes as locks. The caller has latched `keys` in `stage`.
    pub(super) async fn spill(
        &self,
        request: PrewriteRequest,
        keys: &[Bytes],
        stage: LatchedSnapshot,
    ) -> Result<PrewriteResponse, RegionError> {
        let (owner, place) = (Timestamp(request.start_ts), lock_scope_of(&stage.snapshot));
        let blocker = |m: &Mutation| self.inner.row_locks.blocker(&m.key, owner, row_lock_of(m.kind()), place);
        let evaluated = txn::spill(&self.latched_reader(&stage.snapshot, keys), &request, &blocker);
        match evaluated {
            Ok((batch, response)) => self.propose_and_release(stage, batch, None, None).await.map(|()| response),
            Err(fault) => Ok(txn::prewrite_failed(fault.into())),
        }
    }

    pub(super) async fn drop_generations(&self, request: DropGenerationsRequest) -> Result<Reply, RegionError> {
        let answer = |response| Ok(reply(Body::DropGenerations(response)));
        let refuse = |error| DropGenerationsResponse { error: Some(error), ..Default::default() };
        let range = request.range.clone().unwrap_or_default().into();
        let (keys, resume_key) = match self.scan_txn_locks(Timestamp(request.start_ts), range).await? {
            Ok(found) => found,
            Err(fault) => return answer(refuse(fault.into())),
        };
        let evaluate = |reader: &Reader<'_>| {
            let (batch, rest) = txn::drop_generations(reader, &request, &keys)?;
            Ok((batch, DropGenerationsResponse { error: None, resume_key: rest.unwrap_or_else(|| resume_key.clone()) }))
        };
        answer(self.run_write_command(&keys, None, evaluate, refuse).await?)
    }

    /// Returns a batch of the keys that a transaction has locked in `range`, and the key to resume at (empty at the
    /// end). The search takes no latches, so the caller must read the locks again under latches.
    pub(super) async fn scan_txn_locks(
        &self,
        start_ts: Timestamp,
        range: KeyRange,
    ) -> Result<Result<(Vec<Bytes>, Bytes), MvccError>, RegionError> {
        let snapshot = self.snapshot().await?;
        if !snapshot.region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        let found = self.reader(&snapshot).own_locks(start_ts, &range, MAX_LOCKS, MAX_VISITED);
        Ok(found.map(|(keys, resume)| (keys, resume.unwrap_or_default())))
    }
}
