//! Serves the reads of a speculative statement whose gateway has no replica (`client/speculation/leader_read.rs`).
//!
//! ```text
//!   the leader? ─► note the applied index ─► read, as a replica would ─► prefetch ─► lock and validate
//! ```
//!
//! The index is taken before the read, so a validation finds every write that the read may have missed.

use std::sync::atomic::Ordering;

use proto::{
    LogIndex, StoreId,
    wire::{
        EarlyLocks, FollowerProgress, IndexLookup, LeaderRead, LeaderReadResponse, LockRowsRequest, RegionError,
        RegionReads, SpeculationRequest, kv_request::Body,
    },
};

use super::{prefetch::ReadLockRules, validate::fetched_rows};
use crate::{
    Reply,
    protocol::{MAX_ROW_REGIONS, span_of_key, spans_read},
    service::request::RequestContext,
};

/// A read index that every replica has applied.
const FIRST_INDEX: LogIndex = LogIndex(1);

fn refusal() -> RegionError {
    RegionError::server_busy("a speculative read", 0)
}

impl RequestContext<'_> {
    /// Serves a get or a scan of spans that has a `leader_read`. Fails if this store does not lead the region, or if
    /// the read begins at a lock.
    pub(in crate::service) async fn read_for_speculation(
        &self,
        caller: StoreId,
        mut body: Body,
    ) -> Result<Reply, RegionError> {
        let options = match &mut body {
            Body::Get(request) => request.leader_read.take(),
            Body::ScanSpans(request) => request.leader_read.take(),
            _ => None,
        };
        let LeaderRead {
            committed_txns,
            validation,
            child_scans,
            lock_rules,
            lock_filter,
            filtered_lock_rules,
            entry_lock_rules,
        } = *options.ok_or_else(refusal)?;
        let lock_rules = match lock_filter {
            Some(filter) => self.decode_lock_filter(filter, filtered_lock_rules).unwrap_or_default(),
            None => ReadLockRules { rules: lock_rules, filter: None },
        };

        // This redirects a caller whose route is outdated, and wakes the region for the validation.
        if self.inner.store.leased(&self.addressed_region).is_none() {
            self.snapshot().await?;
        }
        let replica_read = RequestContext {
            allows_follower_read: true,
            read_index: Some(FIRST_INDEX),
            committed_txns: &committed_txns,
            ..*self
        };
        let (mut reply, reads) = replica_read.read_as_replica(body).await?;

        let has_plan = !child_scans.is_empty() || !lock_rules.rules.is_empty();
        let requested = if has_plan { fetched_rows(&reply, &reads) } else { Vec::new() };
        let (prefetched, child_locks) = replica_read.prefetch_children(&child_scans, &lock_rules, &requested).await;

        // This is taken after the reads, so that it is at least the commit timestamp of each version read.
        let max_commit_ts = self.inner.caches.max_written_commit_ts.load(Ordering::SeqCst);
        let mut response = LeaderReadResponse { reads, max_commit_ts, prefetched, ..LeaderReadResponse::default() };
        if let Some(validation) = validation {
            let fetched = Vec::from_iter(requested.iter().chain(&response.prefetched));
            let mut locks = lock_rules.locks_in(fetched.iter().copied());
            locks.extend(child_locks);
            let locks = self.add_entry_locks(locks, &entry_lock_rules, &fetched);
            self.validate_with_read(caller, SpeculationRequest { locks, ..validation }, &mut response).await;
        }

        reply.response.of_the_past = false;
        reply.response.leader_read = Some(Box::new(response));
        Ok(reply)
    }

    /// Takes the locks of `request`, and validates its reads and those of `response`, to which it adds the outcome.
    async fn validate_with_read(
        &self,
        caller: StoreId,
        mut request: SpeculationRequest,
        response: &mut LeaderReadResponse,
    ) {
        request.reads.extend(response.reads.iter().cloned());
        request.reads.extend(response.prefetched.iter().filter_map(|rows| rows.reads.clone()));
        request.max_commit_ts = request.max_commit_ts.max(response.max_commit_ts);
        let lock_requests = Vec::from_iter(request.locks.iter().filter_map(|locks| locks.request.clone()));

        let Some(outcome) = self.lock_and_validate(caller, request).await else { return };
        response.are_reads_current = outcome.are_reads_current;
        for (LockRowsRequest { keys, mode, absent, .. }, grant) in lock_requests.into_iter().zip(outcome.locks) {
            response.early_locks.push(EarlyLocks { keys, mode, grant: Some(grant), absent });
        }
    }

    /// Serves a get or a scan of spans in the context of a replica's read. Returns the reply, and what it depends on:
    /// first in the addressed region, and then in each region of its looked-up rows.
    pub(super) async fn read_as_replica(&self, body: Body) -> Result<(Reply, Vec<RegionReads>), RegionError> {
        let lookup = match &body {
            Body::Get(request) => request.lookup.as_deref(),
            Body::ScanSpans(request) => request.lookup.as_deref(),
            _ => None,
        };
        let replica = self.replica_progress().ok_or_else(refusal)?;
        let row_replicas = lookup.map(|lookup| self.row_replica_progress(lookup)).unwrap_or_default();

        let reply = match body.clone() {
            Body::Get(request) => self.get_with_rows(request).await?,
            Body::ScanSpans(request) => self.scan_spans_with_rows(request).await?,
            _ => return Err(refusal()),
        };

        let response = reply.response.body.as_ref();
        let (spans, _) = response.and_then(|response| spans_read(body, response)).ok_or_else(refusal)?;
        let mut reads = vec![RegionReads { replica: Some(replica), spans }];
        for rows in &reply.response.looked_up_rows {
            let replica =
                row_replicas.iter().find(|replica| replica.region_id == rows.region_id).ok_or_else(refusal)?;
            let spans = rows.pairs.iter().map(|pair| span_of_key(&pair.key)).collect();
            reads.push(RegionReads { replica: Some(*replica), spans });
        }
        Ok((reply, reads))
    }

    /// Returns the term and the applied index of the addressed replica, if it is readable.
    fn replica_progress(&self) -> Option<FollowerProgress> {
        let (view, applied) = self.inner.store.applied(&self.addressed_region)?;
        Some(FollowerProgress {
            region_id: self.addressed_region.region.0,
            epoch: Some(self.addressed_region.epoch.into()),
            term: view.term.0,
            applied_index: applied.0,
            ..FollowerProgress::default()
        })
    }

    /// Returns the progress of the readable replicas in which `lookup` may find rows.
    fn row_replica_progress(&self, lookup: &IndexLookup) -> Vec<FollowerProgress> {
        let regions = lookup.row_regions.iter().take(MAX_ROW_REGIONS);
        regions
            .filter_map(|region| self.context_for_region(region.region_id, region.epoch)?.replica_progress())
            .collect()
    }
}
