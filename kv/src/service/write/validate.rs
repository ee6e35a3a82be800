//! Validates that the reads of a serializable transaction are unchanged.

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{
        Mutation, PrewriteRequest, PrewriteResponse, RegionError, ReorderRequest, ReorderResponse, ValidateRequest,
        ValidateResponse, kv_response::Body,
    },
};

use super::commands::LatchedSnapshot;
use crate::{
    Reply,
    concurrency::memory_locks::{ConcurrencyManager, InFlight},
    planted::Planted,
    service::{
        read::spans::check_spans,
        request::{RequestContext, reply_with_body},
    },
    storage::{
        mvcc::MvccError,
        txn::{self, PrewriteMode, Validity},
    },
    waits::WaitEvent,
};

/// Maximum number of spans in one request.
const MAX_SPANS: usize = 4096;

impl RequestContext<'_> {
    /// Checks that a serializable transaction's reads are unchanged at `request.at_ts`. Like a read, this makes later
    /// commits on the store choose a timestamp that is not lower.
    pub(crate) async fn validate_serializable_reads(&self, request: ValidateRequest) -> Result<Reply, RegionError> {
        let answer = |response| reply_with_body(Body::Validate(response));
        let refuse = |error| answer(ValidateResponse { error: Some(error), ..Default::default() });
        let spans = match decode_and_check_spans(&request.spans) {
            Ok(spans) => spans,
            Err(fault) => return Ok(refuse(fault.into())),
        };

        // Wait for other transactions' writes in flight that may commit at or below `at_ts`.
        if !self.inner.planted_bug.has(Planted::ValidateWithoutMaxTs) {
            let own_start_ts = Timestamp(request.start_ts);
            let in_flight =
                |concurrency: &ConcurrencyManager, ts| first_in_flight_write(concurrency, own_start_ts, &spans, ts);
            if let Err(refusal) = self.prepare_read(Timestamp(request.at_ts), in_flight).await? {
                return Ok(refuse(refusal));
            }
        }

        let mut snapshot = self.snapshot().await?;
        self.inner.planted_bug.hide_locks_if_bug_injected(Planted::ValidationSkipsRuns, &mut snapshot.engine);
        check_spans(&snapshot.region, &spans)?;

        // Refuse a transaction that started below the GC safe point. A delete that conflicts with its reads may already
        // be garbage-collected, and would go unnoticed.
        if let Err(refusal) = self.check_safe_point(Timestamp(request.start_ts)).await? {
            return Ok(refuse(refusal));
        }

        Ok(match txn::validate(&self.mvcc_reader(&snapshot), &request) {
            Ok(response) => answer(response),
            Err(fault) => refuse(fault.into()),
        })
    }

    /// Handles a transaction's request to come earlier in the serial order than its commit timestamp. The request is
    /// refused if the transaction's writes conflict with reads on this node (`client/serializable/reorder.rs`).
    pub(crate) fn handle_serial_reorder_request(&self, request: ReorderRequest) -> Reply {
        let accepted =
            self.inner.serializable_conflicts.get().is_some_and(|conflicts| conflicts.handle_reorder_request(request));
        reply_with_body(Body::Reorder(ReorderResponse { accepted }))
    }

    /// Runs the 1PC of a serializable transaction whose reads and writes all lie in this region. Locks the written keys
    /// in memory, chooses the commit timestamp, and commits only if the reads are unchanged at that timestamp.
    pub(super) async fn validate_and_commit_1pc(
        &self,
        request: PrewriteRequest,
        keys: Vec<Bytes>,
        latched: LatchedSnapshot,
    ) -> Result<PrewriteResponse, RegionError> {
        let refuse = |fault: MvccError| Ok(PrewriteResponse { errors: vec![fault.into()], ..Default::default() });
        let spans = match decode_and_check_spans(&request.reads) {
            Ok(spans) => spans,
            Err(fault) => return refuse(fault),
        };

        // As in any 1PC, the locks are published before the timestamp is chosen, so that no read misses the write.
        self.sync_max_ts(&latched.snapshot).await?;
        let owner = Timestamp(request.start_ts);
        let floor = owner.max(Timestamp(request.min_commit_ts));
        let concurrency = &self.inner.concurrency;
        let memory_locks = concurrency.publish(keys.clone(), owner);
        let floor = self.min_commit_ts_above_reads(&memory_locks, floor, request.newest_reads).await?;
        let choice = memory_locks.choose_as_reader(floor);
        let commit_ts = choice.commit_ts;
        let are_rows_locked = self.are_lock_leases_valid(&request);
        if self.inner.planted_bug.has(Planted::MaxTsAboveTso) {
            concurrency.raise(Timestamp::new(commit_ts.physical_ms() + 10, 0));
        }

        // Writes that chose their timestamps earlier may change what was read. Later ones commit after this one.
        while let Some(write) = spans.iter().find_map(|span| concurrency.in_flight_before(choice, span)) {
            self.await_with_deadline(WaitEvent::WriteInFlight, "waiting for a write in flight", write.done()).await?;
        }

        // Take a new snapshot, which includes the writes just waited for. Its term needs no check: if the leader has
        // changed since the first snapshot, the proposal is refused.
        let snapshot = self.snapshot().await?;
        if let Err(refusal) = self.check_safe_point(owner).await? {
            return Ok(match txn::prewrite_too_old(&self.mvcc_reader(&snapshot), &request, refusal) {
                Ok(response) => response,
                Err(fault) => txn::prewrite_failed(fault.into()),
            });
        }
        check_spans(&snapshot.region, &spans)?;

        let tenure = self.tenure_of(&latched.snapshot);
        let blocker = |mutation: &Mutation| self.txn_blocking_mutation(mutation, owner, &tenure);
        let evaluate = || {
            let reader = self.mvcc_reader(&snapshot);
            let (batch, response) = txn::prewrite(&reader, &request, PrewriteMode::OnePc(commit_ts), &blocker)?;
            // The prewrite has failed, or an earlier attempt has done it, so there is nothing to validate for.
            if batch.is_empty() {
                return Ok((batch, response));
            }
            match txn::reads_hold(&reader, &spans, (owner, Timestamp(request.snapshot_ts)), commit_ts, &[])? {
                Validity::Holds if are_rows_locked => Ok((batch, response)),
                // The lock leases have ended, or the reads are too many for one request. Fall back to two-phase commit.
                Validity::Holds | Validity::HoldsUpTo(_) => {
                    txn::prewrite(&reader, &request, PrewriteMode::Locks, &blocker)
                }
                Validity::Refused(error) => {
                    Ok((Default::default(), PrewriteResponse { errors: vec![error], ..Default::default() }))
                }
            }
        };
        let (batch, response) = match evaluate() {
            Ok(evaluation) => evaluation,
            Err(fault) => return refuse(fault),
        };

        // A 1PC ends the transaction, so its row locks on these keys end with the write.
        let is_committed = response.one_pc_commit_ts != 0;
        let row_lock_release = if is_committed { self.inner.row_locks.release_on_apply(owner, &keys) } else { None };
        self.propose_and_release_locks(latched, batch, Some(memory_locks), row_lock_release).await?;
        Ok(response)
    }
}

/// Converts a request's spans, and checks that they are sorted, disjoint, non-empty and not too many.
fn decode_and_check_spans(spans: &[proto::wire::KeyRange]) -> Result<Vec<KeyRange>, MvccError> {
    let spans: Vec<KeyRange> = spans.iter().cloned().map(KeyRange::from).collect();
    let are_disjoint = |pair: &[KeyRange]| !pair[0].end.is_empty() && pair[0].end <= pair[1].start;
    if spans.len() > MAX_SPANS || spans.iter().any(KeyRange::is_empty) || !spans.windows(2).all(are_disjoint) {
        return Err(MvccError::corrupt(b"", "the spans of a validation are too many, empty, not sorted, or not apart"));
    }
    Ok(spans)
}

fn first_in_flight_write(
    concurrency: &ConcurrencyManager,
    own_start_ts: Timestamp,
    spans: &[KeyRange],
    ts: Timestamp,
) -> Option<InFlight> {
    spans.iter().find_map(|span| concurrency.in_flight_beside(own_start_ts, span, ts))
}
