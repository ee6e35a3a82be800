//! The server side of the gRPC services and of the frame protocol, which pass their calls to the node.

use std::{io, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
};
use futures::{
    FutureExt,
    channel::oneshot,
    future::{Either, select},
};
use gateway::{Gateway, login::Verifier};
use kv::{
    Pd as _, PdError,
    resource_group::{self, Share},
};
use node::Node;
use platform::stubs::{
    admin_server::Admin, founding_server::Founding, integrity_server::Integrity, kv_server::Kv, pd_server::Pd,
    raft_server::Raft,
};
use prost::Message as _;
use proto::{
    KeyRange,
    wire::{
        AcceptRequest, AcceptResponse, CancelOperatorRequest, CancelOperatorResponse, CheckTablesRequest,
        CheckTablesResponse, ClusterStatusRequest, ClusterStatusResponse, ClusterVersion, ConfirmTimeRequest,
        ConfirmTimeResponse, DescribeKeysRequest, DescribeKeysResponse, DiagnoseRequest, DiagnoseResponse, Done,
        FinalizeUpgradeRequest, FindRegionRequest, FindRegionResponse, FindTableRequest, FindTableResponse,
        GetStoresRequest, GetStoresResponse, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse,
        OperatorsRequest, OperatorsResponse, PdRequest, PdResponse, PlanRequest, PlanResponse, ProbeRequest,
        ProbeResponse, RaftFrame, RegionError, ResetLoginRulesRequest, ScanRegionsRequest, ScanRegionsResponse,
        SchedulersRequest, SchedulersResponse, SetPasswordRequest, SnapshotChunk, SnapshotReceived, StoreChangeRequest,
        StoreChangeResponse, VerifyRegionRequest, VerifyRegionResponse, VerifyRequest, VerifyResponse,
    },
};
use sql_port::SqlListener;
use tonic::{Request, Response, Status, Streaming, async_trait};
use tracing::Instrument;

use super::{
    call_streams::{ResponseStream, answers},
    frames::{Frame, FrameKind, serve::ResponseFuture},
    key_text, links, snapshots,
    status::too_long_response,
};

/// The maximum number of regions in one response. A caller gets more by continuing from the last one.
const REGIONS_PAGE: u32 = 1000;

/// All services of a node.
#[derive(Clone)]
pub struct Services {
    /// The node that handles the calls.
    pub node: Arc<Node>,
    /// The SQL port's listener. The gRPC services use it to reach the node's SQL layer, once that has started.
    pub sql_listener: Arc<SqlListener>,
    /// The web console, which holds the metric samples for its charts.
    pub console: Arc<console_api::Console>,
    /// The set of tasks on which incoming KV requests run.
    pub tasks: platform::clock::Tasks,
    /// The whole server, for diagnostics.
    pub server: std::sync::Weak<crate::process::Server>,
}

pub(super) type RpcResult<T> = Result<Response<T>, Status>;

/// Serves a kv request from another node. If the caller traces the request, this node's work joins the same trace.
fn serve_kv(node: &Node, request: KvRequest) -> impl Future<Output = KvResponse> {
    let span = platform::telemetry::serving_span(&request);
    node.kv(request).instrument(span)
}

/// Passes a frame from another node to this one. Fails if it is malformed, or has Raft messages that the node refuses.
pub(super) fn handle_frame(node: &Arc<Node>, frame: Frame) -> io::Result<Option<ResponseFuture>> {
    let response: ResponseFuture = match frame.kind {
        FrameKind::Kv => {
            let node = node.clone();
            let request = KvRequest::decode(frame.payload)?;
            Box::pin(async move {
                let response = serve_kv(&node, request).await.encode_to_vec();
                let length = response.len();
                if length > platform::MESSAGE_BYTES_MAX { too_long_response(length).encode_to_vec() } else { response }
            })
        }
        FrameKind::Pd => {
            let node = node.clone();
            let request = PdRequest::decode(frame.payload)?;
            Box::pin(async move { node.pd(request).await.encode_to_vec() })
        }
        FrameKind::Ping => Box::pin(std::future::ready(links::answer_ping(node, frame.payload)?)),
        FrameKind::Raft => {
            return node.raft(RaftFrame::decode(frame.payload)?).map(|()| None).map_err(io::Error::other);
        }
        kind => return Err(io::Error::other(format!("a frame of kind {kind:?} is no request"))),
    };
    Ok(Some(response))
}

#[async_trait]
impl Kv for Services {
    type CallStream = ResponseStream<KvResponse>;

    async fn call(&self, requests: Request<Streaming<KvRequest>>) -> RpcResult<Self::CallStream> {
        Ok(answers(&Arc::new(self.clone()), requests.into_inner(), |services, request| {
            let share = request.header.as_ref().map(Share::from).unwrap_or_default();
            let account = services.sql_listener.gateway().and_then(|gateway| gateway.account_for_request(share));
            let is_scan = matches!(request.body, Some(proto::wire::kv_request::Body::Scan(_)));

            let node = services.node.clone();
            let (mut done, response) = oneshot::channel();
            let work = async move {
                let answer = select(done.cancellation(), Box::pin(serve_kv(&node, request))).await;
                if let Either::Right((answer, _)) = answer {
                    let _ = done.send(answer);
                }
            };

            // Others may wait for the locks of a write, so that is charged but takes no turns with its group's scans.
            let task = if is_scan {
                resource_group::bulk_task(account, work.boxed())
            } else {
                resource_group::scope(account, work.boxed()).map(drop).boxed()
            };
            kv::Spawn::spawn_bulk(&services.tasks, task);

            response.map(|response| {
                let stopped = || RegionError::outcome_unknown("the node has stopped working on the request".to_owned());
                response.unwrap_or_else(|_| KvResponse { region_error: Some(stopped()), ..KvResponse::default() })
            })
        }))
    }
}

#[async_trait]
impl Pd for Services {
    type CallStream = ResponseStream<PdResponse>;
    type HeartbeatStream = ResponseStream<HeartbeatResponse>;

    async fn call(&self, requests: Request<Streaming<PdRequest>>) -> RpcResult<Self::CallStream> {
        Ok(answers(&self.node, requests.into_inner(), |node, request| async move { node.pd(request).await }))
    }

    async fn heartbeat(&self, reports: Request<Streaming<HeartbeatRequest>>) -> RpcResult<Self::HeartbeatStream> {
        Ok(answers(&self.node, reports.into_inner(), |node, report| async move { node.heartbeat(report).await }))
    }
}

#[async_trait]
impl Raft for Services {
    async fn verify(&self, request: Request<VerifyRequest>) -> RpcResult<VerifyResponse> {
        Ok(Response::new(self.node.verify(request.into_inner()).await))
    }

    async fn snapshot(&self, chunks: Request<Streaming<SnapshotChunk>>) -> RpcResult<SnapshotReceived> {
        let received = snapshots::receive(chunks.into_inner(), |head| self.node.receive_snapshot(head)).await;
        Ok(Response::new(SnapshotReceived { refusal: received.err().unwrap_or_default() }))
    }
}

#[async_trait]
impl Founding for Services {
    async fn probe(&self, request: Request<ProbeRequest>) -> RpcResult<ProbeResponse> {
        Ok(Response::new(self.node.probe(&request.into_inner())))
    }
    async fn accept(&self, request: Request<AcceptRequest>) -> RpcResult<AcceptResponse> {
        Ok(Response::new(self.node.accept(request.into_inner())))
    }
}

impl Services {
    pub(super) fn gateway(&self) -> Result<&Arc<Gateway>, Status> {
        self.sql_node().map(|node| node.gateway())
    }

    pub(super) fn sql_node(&self) -> Result<&Arc<session::SqlNode>, Status> {
        self.sql_listener.sql_node.get().ok_or_else(|| Status::unavailable("this node does not serve SQL yet"))
    }

    fn pd(&self) -> Result<node::PdClient, Status> {
        match self.node.store() {
            Some(_) => Ok(self.node.pd_client()),
            None => Err(Status::unavailable("this node has not found its cluster yet; its log says what it waits for")),
        }
    }
}

/// Converts a SQL error to a status. It is UNAVAILABLE if a retry may succeed: lost connections, conflicts, restarts.
/// It is UNKNOWN, and names the SQLSTATE, if a commit may have happened.
pub(super) fn sql_status(error: SqlError) -> Status {
    let with_details =
        |summary: String| error.detail.iter().chain(&error.hint).fold(summary, |text, more| format!("{text}\n{more}"));
    if error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN {
        return Status::unknown(with_details(format!("{} (SQLSTATE {})", error.message, error.sqlstate.0)));
    }

    let passes = ["08", "40", "57", "58"].iter().any(|class| error.sqlstate.0.starts_with(class))
        || error.sqlstate == SqlState::LOCK_NOT_AVAILABLE;
    let message = with_details(error.message.clone());
    if passes { Status::unavailable(message) } else { Status::failed_precondition(message) }
}

pub(super) fn done_response(result: SqlResult<()>) -> RpcResult<Done> {
    result.map(|()| Response::new(Done {})).map_err(sql_status)
}

fn pd_error_status(error: PdError) -> Status {
    match error {
        PdError::Unavailable(_) => Status::unavailable(error.to_string()),
        PdError::Refused(_) => Status::failed_precondition(error.to_string()),
    }
}

#[async_trait]
impl Admin for Services {
    async fn cluster_status(&self, _: Request<ClusterStatusRequest>) -> RpcResult<ClusterStatusResponse> {
        let pd_status = self.pd()?.cluster_status().await.map_err(pd_error_status)?;
        Ok(Response::new(ClusterStatusResponse { serves_sql: self.gateway().is_ok(), ..pd_status }))
    }
    async fn list_stores(&self, _: Request<GetStoresRequest>) -> RpcResult<GetStoresResponse> {
        Ok(Response::new(GetStoresResponse { stores: self.pd()?.stores().await.map_err(pd_error_status)? }))
    }
    async fn list_regions(&self, request: Request<ScanRegionsRequest>) -> RpcResult<ScanRegionsResponse> {
        let ScanRegionsRequest { range, limit } = request.into_inner();
        let range = range.map(KeyRange::from).unwrap_or_default();
        let limit = if limit == 0 { REGIONS_PAGE } else { limit.min(REGIONS_PAGE) };
        let regions = self.pd()?.regions(&range, limit).await.map_err(pd_error_status)?;
        Ok(Response::new(ScanRegionsResponse { regions }))
    }
    async fn find_region(&self, request: Request<FindRegionRequest>) -> RpcResult<FindRegionResponse> {
        Ok(Response::new(self.pd()?.find_region(request.into_inner()).await.map_err(pd_error_status)?))
    }
    async fn plan(&self, request: Request<PlanRequest>) -> RpcResult<PlanResponse> {
        let request = request.into_inner();
        // An unchecked border could part a row from its versions.
        if matches!(&request.kind, Some(proto::wire::plan_request::Kind::Split(split)) if split.are_keys_checked) {
            return Err(Status::invalid_argument("are_keys_checked is only for the nodes: leave it out"));
        }
        Ok(Response::new(self.pd()?.plan(request).await.map_err(pd_error_status)?))
    }
    async fn list_operators(&self, request: Request<OperatorsRequest>) -> RpcResult<OperatorsResponse> {
        Ok(Response::new(self.pd()?.operators(request.into_inner()).await.map_err(pd_error_status)?))
    }
    async fn cancel_operator(&self, request: Request<CancelOperatorRequest>) -> RpcResult<CancelOperatorResponse> {
        Ok(Response::new(self.pd()?.cancel_operator(request.into_inner().id).await.map_err(pd_error_status)?))
    }
    async fn change_store(&self, request: Request<StoreChangeRequest>) -> RpcResult<StoreChangeResponse> {
        Ok(Response::new(self.pd()?.change_store(request.into_inner()).await.map_err(pd_error_status)?))
    }
    async fn find_table(&self, request: Request<FindTableRequest>) -> RpcResult<FindTableResponse> {
        let found = self.gateway()?.table_range(&request.into_inner().name).await;
        let range = found.map_err(|error| Status::not_found(error.message.clone()))?;
        Ok(Response::new(FindTableResponse { range: Some((&range).into()) }))
    }
    async fn describe_keys(&self, request: Request<DescribeKeysRequest>) -> RpcResult<DescribeKeysResponse> {
        let texts = key_text::describe_keys(self.gateway()?, &request.get_ref().keys).await;
        Ok(Response::new(DescribeKeysResponse { texts }))
    }
    async fn verify_region(&self, request: Request<VerifyRegionRequest>) -> RpcResult<VerifyRegionResponse> {
        self.pd()?;
        Ok(Response::new(self.node.verifier().verify(&request.into_inner()).await.map_err(pd_error_status)?))
    }
    async fn set_password(&self, request: Request<SetPasswordRequest>) -> RpcResult<Done> {
        let SetPasswordRequest { role, verifier } = request.into_inner();
        // Validate the SCRAM verifier first. A valid one contains no quote, so it is safe to embed in the SQL
        // statement.
        verifier.parse::<Verifier>().map_err(Status::invalid_argument)?;
        let statement = format!("ALTER ROLE {} LOGIN VALID UNTIL 'infinity' PASSWORD '{verifier}'", quoted(&role));
        done_response(
            self.sql_node()?.administer(&statement).await.inspect(|()| tracing::info!(role, "ctl has set a password")),
        )
    }
    async fn reset_login_rules(&self, _: Request<ResetLoginRulesRequest>) -> RpcResult<Done> {
        done_response(
            self.sql_node()?
                .administer("ALTER SYSTEM RESET hba")
                .await
                .inspect(|()| tracing::info!("ctl has reset the login rules")),
        )
    }
    async fn finalize_upgrade(&self, _: Request<FinalizeUpgradeRequest>) -> RpcResult<ClusterVersion> {
        Ok(Response::new(self.pd()?.finalize_upgrade().await.map_err(pd_error_status)?))
    }
    async fn confirm_time(&self, _: Request<ConfirmTimeRequest>) -> RpcResult<ConfirmTimeResponse> {
        Ok(Response::new(self.pd()?.confirm_time().await.map_err(pd_error_status)?))
    }
    async fn purge(&self, request: Request<proto::wire::PurgeRequest>) -> RpcResult<proto::wire::PurgeResponse> {
        let gateway = self.gateway()?;
        let until = match request.into_inner().until {
            0 => gateway.client().timestamp().await.map_err(|error| sql_status(error.into()))?,
            until => proto::Timestamp(until),
        };

        let gateway::past::PurgeProgress { remaining, services } = gateway.purge(until).await.map_err(sql_status)?;
        Ok(Response::new(proto::wire::PurgeResponse { until: until.0, remaining: remaining as u64, services }))
    }
    async fn diagnose(&self, _: Request<DiagnoseRequest>) -> RpcResult<DiagnoseResponse> {
        let server = self.server.upgrade().ok_or_else(|| Status::unavailable("this node has stopped"))?;
        Ok(Response::new(DiagnoseResponse { files: crate::diagnostics::files(&server) }))
    }
    async fn schedulers(&self, request: Request<SchedulersRequest>) -> RpcResult<SchedulersResponse> {
        Ok(Response::new(self.pd()?.schedulers(request.into_inner()).await.map_err(pd_error_status)?))
    }
}

#[async_trait]
impl Integrity for Services {
    async fn check_tables(&self, request: Request<CheckTablesRequest>) -> RpcResult<CheckTablesResponse> {
        self.sql_node()?.check_tables(request.get_ref()).await.map(Response::new).map_err(sql_status)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn an_unknown_outcome_does_not_look_retryable() {
        let unknown = sql_status(kv::Error::CommitUnknown("no answer".to_owned()).into());
        assert_eq!(unknown.code(), Code::Unknown);
        assert!(unknown.message().contains("(SQLSTATE 08007)\nno answer"), "{unknown}");

        let unavailable = sql_status(kv::Error::Unavailable("no leader".to_owned()).into());
        assert_eq!(unavailable.code(), Code::Unavailable);
    }
}
