//! The server side of the gRPC services and of the frame protocol, which pass their calls to the node.

use std::{io, sync::Arc};

use admin::{AdminService, pd_status, retry_status};
use catalog::error::SqlResult;
use futures::{
    FutureExt,
    channel::oneshot,
    future::{Either, select},
};
use kv::{
    Pd as _,
    resource_group::{self, Share},
};
use node::Node;
use platform::stubs::{
    admin_server::Admin, founding_server::Founding, kv_server::Kv, pd_server::Pd, raft_server::Raft,
};
use prost::Message as _;
use proto::{
    KeyRange,
    wire::{
        AcceptRequest, AcceptResponse, ClusterStatusRequest, ClusterStatusResponse, DiagnoseRequest, DiagnoseResponse,
        Done, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse, PdRequest, PdResponse, ProbeRequest,
        ProbeResponse, RaftFrame, RegionError, ScanRegionsRequest, ScanRegionsResponse, SnapshotChunk,
        SnapshotReceived, VerifyRequest, VerifyResponse,
    },
};
use sql_port::SqlListener;
use tonic::{Request, Response, Status, Streaming, async_trait};
use tracing::Instrument;

use super::{
    call_streams::{ResponseStream, answers},
    frames::{Frame, FrameKind, serve::ResponseFuture},
    links, snapshots,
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
    /// The public admin API.
    pub admin: AdminService,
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

pub(super) fn done_response(result: SqlResult<()>) -> RpcResult<Done> {
    result.map(|()| Response::new(Done {})).map_err(retry_status)
}

#[async_trait]
impl Admin for Services {
    async fn cluster_status(&self, _: Request<ClusterStatusRequest>) -> RpcResult<ClusterStatusResponse> {
        let status = self.admin.pd()?.cluster_status().await.map_err(pd_status)?;
        Ok(Response::new(ClusterStatusResponse { serves_sql: self.admin.gateway().is_ok(), ..status }))
    }
    async fn list_regions(&self, request: Request<ScanRegionsRequest>) -> RpcResult<ScanRegionsResponse> {
        let ScanRegionsRequest { range, limit } = request.into_inner();
        let range = range.map(KeyRange::from).unwrap_or_default();
        let limit = if limit == 0 { REGIONS_PAGE } else { limit.min(REGIONS_PAGE) };
        let regions = self.admin.pd()?.regions(&range, limit).await.map_err(pd_status)?;
        Ok(Response::new(ScanRegionsResponse { regions }))
    }
    async fn diagnose(&self, _: Request<DiagnoseRequest>) -> RpcResult<DiagnoseResponse> {
        let server = self.server.upgrade().ok_or_else(|| Status::unavailable("this node has stopped"))?;
        Ok(Response::new(DiagnoseResponse { files: crate::diagnostics::files(&server) }))
    }
}
