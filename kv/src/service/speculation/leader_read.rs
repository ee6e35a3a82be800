//! Serves the reads of a speculative statement whose gateway has no replica (`client/speculation/leader_read.rs`).
//!
//! ```text
//!   the leader? ─► note the applied index ─► read, as the gateway's own replica would ─► validate, if asked to
//! ```
//!
//! The index is taken before the read, so a validation finds every write that the read may have missed.

use std::sync::atomic::Ordering;

use proto::{
    LogIndex, StoreId,
    wire::{
        FollowerProgress, IndexLookup, LeaderReadResponse, RegionError, RegionReads, SpeculationRequest,
        kv_request::Body,
    },
};

use crate::{
    Reply,
    client::{span_of_key, spans_read},
    service::{MAX_ROW_REGIONS, RequestContext},
};

/// A read index that every replica has applied.
const FIRST_INDEX: LogIndex = LogIndex(1);

impl RequestContext<'_> {
    /// Serves a get or a scan of spans that has a `leader_read`. Fails if this store does not lead the region, or if
    /// the read begins at a lock.
    pub(in crate::service) async fn read_for_speculation(
        &self,
        caller: StoreId,
        mut body: Body,
    ) -> Result<Reply, RegionError> {
        let refusal = || RegionError::server_busy("a speculative read", 0);
        let (options, lookup) = match &mut body {
            Body::Get(request) => (request.leader_read.take(), request.lookup.as_deref()),
            Body::ScanSpans(request) => (request.leader_read.take(), request.lookup.as_deref()),
            _ => return Err(refusal()),
        };
        let options = *options.ok_or_else(refusal)?;

        // This redirects a caller whose route is outdated, and wakes the region for the validation.
        if self.inner.store.leased(&self.addressed_region).is_none() {
            self.snapshot().await?;
        }
        let replica = self.replica_progress().ok_or_else(refusal)?;
        let row_replicas = lookup.map(|lookup| self.row_replica_progress(lookup)).unwrap_or_default();

        let replica_read = RequestContext {
            allows_follower_read: true,
            read_index: Some(FIRST_INDEX),
            committed_txns: &options.committed_txns,
            ..*self
        };
        let mut reply = match body.clone() {
            Body::Get(request) => replica_read.get_with_rows(request).await?,
            Body::ScanSpans(request) => replica_read.scan_spans_with_rows(request).await?,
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

        // This is taken after the read, so that it is at least the commit timestamp of each version read.
        let max_commit_ts = self.inner.caches.max_written_commit_ts.load(Ordering::SeqCst);
        let mut are_reads_current = false;
        if let Some(mut validation) = options.validation {
            validation.reads.extend(reads.iter().cloned());
            let max_commit_ts = validation.max_commit_ts.max(max_commit_ts);
            let request = SpeculationRequest { locks: Vec::new(), max_commit_ts, ..validation };
            let response = self.lock_and_validate(caller, request).await;
            are_reads_current = response.is_some_and(|response| response.are_reads_current);
        }

        reply.response.of_the_past = false;
        reply.response.leader_read = Some(Box::new(LeaderReadResponse { reads, max_commit_ts, are_reads_current }));
        Ok(reply)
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
