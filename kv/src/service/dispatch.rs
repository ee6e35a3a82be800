//! Admits a request, and hands it to the code for its kind.

use std::{sync::Arc, time::Duration};

use proto::{
    Epoch, LogIndex, PD_REGION, RegionId,
    wire::{
        GatewayRequest, GetRequest, KvRequest, KvResponse, RegionError, RequestHeader, ScanSpansRequest, key_error,
        kv_request::Body, kv_response,
    },
};
use raftstore::Target;

use super::{
    request::{BUSY_BACKOFF_MS, RequestContext},
    state::SharedServiceState,
};
use crate::{Reply, Service, waits::WaitEvent};

/// The timeout of a request that specifies no deadline.
pub(super) const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The upper limit on a request's timeout.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

impl Service {
    /// Answers one request. The future may be dropped at any time; a write may then have been executed or not.
    pub async fn call(&self, request: KvRequest) -> Reply {
        let header = request.header.unwrap_or_default();
        let answer = match self.inner.throttle.admit() {
            Some(_permit) => match request.body {
                Some(body) => self.inner.handle_request(&header, body).await,
                None => Err(RegionError { kind: None, message: "a request without a body".into() }),
            },
            None => Err(RegionError::server_busy("the kv service's queue", BUSY_BACKOFF_MS)),
        };
        answer.unwrap_or_else(|error| Reply {
            response: KvResponse { region_error: Some(error), ..KvResponse::default() },
            chunk: None,
        })
    }
}

impl SharedServiceState {
    /// Builds the request's context, runs the handler of its kind, and adds the store's counters to the reply.
    async fn handle_request(self: &Arc<Self>, header: &RequestHeader, body: Body) -> Result<Reply, RegionError> {
        let timeout = match header.deadline_ms {
            0 => DEFAULT_REQUEST_TIMEOUT,
            ms => Duration::from_millis(ms).min(MAX_REQUEST_TIMEOUT),
        };
        let target = Target {
            region: RegionId(header.region_id),
            epoch: header.epoch.map(Epoch::from).unwrap_or_default(),
            term: None,
        };
        // PD's region holds PD's own state, which no client may read or write.
        if target.region == PD_REGION {
            return Err(RegionError::region_not_found(PD_REGION));
        }

        let started_at = self.clock.now();
        let caller_store = header.caller_store.into();
        let call = RequestContext {
            inner: self,
            addressed_region: target,
            deadline: started_at + timeout,
            allows_follower_read: header.any_replica,
            read_index: (header.read_index > 0).then_some(LogIndex(header.read_index)),
            committed_txns: &header.committed_txns,
            caller: header.into(),
            share: header.into(),
        };

        let reports_time =
            matches!(body, Body::LockRows(_) | Body::RowLocks(_) | Body::Prewrite(_) | Body::Speculation(_));
        let is_short_prewrite = matches!(&body, Body::Prewrite(request) if request.try_one_pc || request.async_commit);

        // Box all futures except that of `Get`, so that this function's future is no larger than a point read needs.
        let mut reply = match body {
            Body::Get(GetRequest { leader_read: Some(_), .. })
            | Body::ScanSpans(ScanSpansRequest { leader_read: Some(_), .. }) => {
                Box::pin(call.read_for_speculation(caller_store, body)).await
            }
            Body::Get(request) if request.lookup.is_some() => Box::pin(call.get_with_rows(request)).await,
            Body::Get(request) => call.get(request).await,
            Body::Scan(request) => Box::pin(call.scan(request)).await,
            Body::ScanSpans(request) if request.lookup.is_some() => Box::pin(call.scan_spans_with_rows(request)).await,
            Body::ScanSpans(request) => Box::pin(call.scan_spans(request)).await,
            Body::ReadBarrier(request) => Box::pin(call.read_indexes_for_follower(caller_store, request)).await,
            Body::Speculation(request) => Box::pin(call.validate_speculation(caller_store, request)).await,
            Body::Prewrite(request) => Box::pin(call.prewrite(request)).await,
            Body::Commit(request) => Box::pin(call.commit(request)).await,
            Body::Rollback(request) => Box::pin(call.rollback(request)).await,
            Body::CheckTxn(request) => Box::pin(call.check_txn_status(request)).await,
            Body::CheckSecondaries(request) => Box::pin(call.check_secondary_locks(request)).await,
            Body::Resolve(request) => Box::pin(call.resolve_locks(request)).await,
            Body::HeartbeatTxn(request) => Box::pin(call.txn_heartbeat(request)).await,
            Body::UnsafeDeleteRange(request) => Box::pin(call.unsafe_delete_range(request)).await,
            Body::FindLocks(request) => Box::pin(call.find_locks(request)).await,
            Body::Sleepers(request) => Box::pin(call.list_lock_free_hibernated_regions(request)).await,
            Body::LockRows(request) => Box::pin(call.lock_rows(request)).await,
            Body::RowLocks(request) => Box::pin(call.manage_held_row_locks(request)).await,
            Body::Validate(request) => Box::pin(call.validate_serializable_reads(request)).await,
            Body::DropGenerations(request) => Box::pin(call.roll_back_spilled_writes(request)).await,
            Body::Outlive(_) => Box::pin(call.handle_node_restart()).await,
            Body::Load(request) => Box::pin(call.bulk_load(request)).await,
            Body::Sequence(request) => Box::pin(call.handle_sequence_request(self, request)).await,
            Body::FlushSequences(request) => Box::pin(call.flush_sequences(request)).await,
            Body::Reorder(request) => Ok(call.handle_serial_reorder_request(request)),
            Body::Size(request) => Box::pin(call.approximate_range_size(request)).await,
            Body::Feed(request) => Box::pin(call.serve_change_feed(request)).await,
            Body::Gateway(request) => Box::pin(call.forward_to_sql_layer(request)).await,
        }?;

        // If the disk has failed a read and another replica can take over, the client retries instead of failing.
        let is_unreadable = reply.response.body.as_ref().is_some_and(is_engine_read_error);
        if is_unreadable && self.store.read_failed(call.addressed_region.region) {
            let message = "the replica cannot be read, and another is to lead".into();
            return Err(RegionError { message, ..RegionError::server_busy("", BUSY_BACKOFF_MS) });
        }

        // Add what later requests of the client rely on: the count of reads without a timestamp, which its commit must
        // follow; the log index that its replica was told to apply; and this store's clock, for lock leases.
        reply.response.newest_reads = self.concurrency.newest_read_tracker().process_id_and_read_count();
        reply.response.pushed_index =
            if is_short_prewrite { call.send_commit_index_to_caller(caller_store, started_at) } else { 0 };
        reply.response.store_time = if reports_time { self.monotonic_store_time() } else { None };
        Ok(reply)
    }
}

impl RequestContext<'_> {
    /// Forwards a request to this node's SQL gateway.
    async fn forward_to_sql_layer(&self, request: GatewayRequest) -> Result<Reply, RegionError> {
        let answer = match self.inner.sql_gateway.get() {
            Some(gateway) => {
                self.await_with_deadline(WaitEvent::Other, "asking the gateway", gateway.call(request)).await?
            }
            None => Default::default(),
        };
        let body = Some(kv_response::Body::Gateway(answer));
        Ok(Reply { response: KvResponse { body, ..KvResponse::default() }, chunk: None })
    }
}

/// Returns whether a request was refused because the engine has failed a read. Such a request has written nothing.
fn is_engine_read_error(body: &kv_response::Body) -> bool {
    use proto::wire::kv_response::Body;
    let error = match body {
        Body::Get(response) => response.error.as_ref(),
        Body::Scan(response) => response.error.as_ref(),
        Body::ScanSpans(response) => response.error.as_ref(),
        Body::Prewrite(response) => response.errors.first(),
        Body::Validate(response) => response.error.as_ref(),
        Body::Commit(response) => response.error.as_ref(),
        Body::Rollback(response) => response.error.as_ref(),
        Body::CheckTxn(response) => response.error.as_ref(),
        Body::CheckSecondaries(response) => response.error.as_ref(),
        Body::Resolve(response) => response.error.as_ref(),
        Body::DropGenerations(response) => response.error.as_ref(),
        Body::Load(response) => response.error.as_ref(),
        Body::Sequence(response) => response.error.as_ref(),
        Body::FlushSequences(_) | Body::Speculation(_) => None,
        Body::Size(response) => response.error.as_ref(),
        Body::HeartbeatTxn(response) => response.error.as_ref(),
        Body::FindLocks(response) => response.error.as_ref(),
        Body::Sleepers(response) => response.error.as_ref(),
        Body::Feed(response) => response.error.as_ref(),
        Body::LockRows(response) => response.error.as_ref(),
        Body::RowLocks(response) => response.error.as_ref(),
        Body::UnsafeDeleteRange(_) | Body::Outlive(_) | Body::Gateway(_) | Body::Reorder(_) | Body::ReadBarrier(_) => {
            None
        }
    };
    matches!(error.and_then(|error| error.kind.as_ref()), Some(key_error::Kind::Corrupt(corrupt)) if corrupt.unreadable)
}
