//! Implements `node`'s `NodeRpc` trait: short calls are plain frames, and all others use gRPC.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use node::{CallError, NodeRpc};
use platform::{
    MESSAGE_BYTES_MAX,
    channels::Channels,
    clock::Tasks,
    stubs::{founding_client::FoundingClient, kv_client::KvClient, pd_client::PdClient, raft_client::RaftClient},
};
use prost::Message;
use proto::wire::{
    AcceptRequest, AcceptResponse, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse, PdRequest, PdResponse,
    ProbeRequest, ProbeResponse, RequestHeader, VerifyRequest, VerifyResponse, kv_request::Body, pd_request,
};
use tonic::{Response, Status, transport::Channel};

use super::{
    call_streams::CallStreams,
    frames::{FrameKind, calls::FrameCalls},
    status::{call_error, probe_error},
};

/// The timeout of a call whose header has no deadline. It is longer than an election, which a call may have to wait
/// for.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the client keeps waiting after a call's deadline. That lets the server's own timeout error arrive, which is
/// more informative than the client's.
const ANSWER_GRACE: Duration = Duration::from_millis(200);

/// The maximum size of a kv request that is sent as a frame, in bytes. A larger one gets its own gRPC stream.
const SHORT_REQUEST_BYTES: usize = 16 << 10;

/// Returns whether a request is small and quick enough to share a connection with others, without delaying them much.
fn is_short(request: &KvRequest) -> bool {
    let is_bulk = match &request.body {
        Some(Body::Scan(scan)) => scan.is_bulk || !scan.pushdown.is_empty() || scan.changed_after != 0,
        Some(Body::ScanSpans(scan)) => scan.limit > kv::SHORT_SCAN_ROWS,
        Some(Body::Resolve(resolve)) => resolve.range.is_some() || resolve.neighbours > 0,
        Some(Body::Feed(_)) => true,
        Some(Body::Load(_) | Body::FindLocks(_) | Body::Size(_) | Body::Sleepers(_) | Body::DropGenerations(_)) => true,
        _ => false,
    };
    !is_bulk && request.encoded_len() <= SHORT_REQUEST_BYTES
}

/// Makes a node's kv and PD calls to other nodes, using the connections of [`Channels`].
pub struct GrpcRpc {
    channels: Arc<Channels>,
    short_calls: FrameCalls,
    /// Separate connections for large kv calls, so that they do not delay urgent calls such as timestamp and lease
    /// requests.
    bulk_channels: Channels,
    bulk_kv: CallStreams<KvRequest, KvResponse>,
    pd: CallStreams<PdRequest, PdResponse>,
    heartbeats: CallStreams<HeartbeatRequest, HeartbeatResponse>,
}

impl GrpcRpc {
    /// Creates the client. Streams are opened on first use.
    pub fn new(channels: Arc<Channels>, tasks: Tasks) -> Self {
        let short_calls = FrameCalls::new(channels.clone(), tasks);
        let bulk_channels = channels.separate();
        let (bulk_kv, pd, heartbeats) = Default::default();
        GrpcRpc { channels, short_calls, bulk_channels, bulk_kv, pd, heartbeats }
    }

    fn pd_client(&self, address: &str) -> Result<PdClient<Channel>, Status> {
        let client = PdClient::new(stream_channel(&self.channels, address)?);
        Ok(client.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn kv_client(&self, address: &str) -> Result<KvClient<Channel>, Status> {
        let client = KvClient::new(stream_channel(&self.bulk_channels, address)?);
        Ok(client.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Returns a connection for one call to whoever is at `address` now. A kept one could lead to a former holder of
    /// the name.
    fn channel_to_any_node(&self, address: &str) -> Result<Channel, CallError> {
        self.channels.open_to_any_node(address).map_err(|e| CallError::Unreachable(format!("{address}: {e}")))
    }

    fn channel(&self, address: &str) -> Result<Channel, CallError> {
        self.channels.to(&address.into()).map_err(|e| CallError::Unreachable(format!("{address}: {e}")))
    }
}

/// Returns the connection to `address`. An error is wrapped as a `ConnectError`, so that [`call_error`] tells the
/// caller that its request was not sent.
fn stream_channel(channels: &Channels, address: &str) -> Result<Channel, Status> {
    channels.to(&address.into()).map_err(|error| Status::from_error(Box::new(tonic::ConnectError(error.into()))))
}

async fn with_timeout<T>(
    address: &str,
    limit: Duration,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let answer = tokio::time::timeout(limit, call).await;
    answer.unwrap_or_else(|_| Err(CallError::Lost(format!("{address}: nothing within {limit:?}"))))
}

async fn call_with_timeout<T>(
    address: &str,
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, CallError> {
    with_timeout(address, limit, async { call.await.map_err(|status| call_error(address, &status)) }).await
}

fn call_timeout(header: &Option<RequestHeader>) -> Duration {
    match header.as_ref().map_or(0, |h| h.deadline_ms) {
        0 => CALL_TIMEOUT,
        ms => Duration::from_millis(ms) + ANSWER_GRACE,
    }
}

#[async_trait]
impl NodeRpc for GrpcRpc {
    async fn probe(&self, address: &str, request: ProbeRequest) -> Result<ProbeResponse, CallError> {
        let mut client = FoundingClient::new(self.channel_to_any_node(address)?);
        let call = async { client.probe(request).await.map_err(|status| probe_error(address, &status)) };
        with_timeout(address, CALL_TIMEOUT, call).await.map(Response::into_inner)
    }
    async fn accept(&self, address: &str, request: AcceptRequest) -> Result<AcceptResponse, CallError> {
        let mut client = FoundingClient::new(self.channel_to_any_node(address)?);
        call_with_timeout(address, CALL_TIMEOUT, client.accept(request)).await.map(Response::into_inner)
    }
    async fn pd(&self, address: &str, request: PdRequest) -> Result<PdResponse, CallError> {
        let limit = call_timeout(&request.header);
        if matches!(request.body, Some(pd_request::Body::Timestamp(_))) {
            return self.short_calls.call(address, FrameKind::Pd, &request, limit).await;
        }
        let open = |sent| async move { self.pd_client(address)?.call(sent).await };
        Box::pin(call_with_timeout(address, limit, self.pd.call(address, request, open))).await
    }
    async fn heartbeat(&self, address: &str, request: HeartbeatRequest) -> Result<HeartbeatResponse, CallError> {
        let limit = CALL_TIMEOUT + Duration::from_millis(request.listen_ms);
        let open = |sent| async move { self.pd_client(address)?.heartbeat(sent).await };
        call_with_timeout(address, limit, self.heartbeats.call(address, request, open)).await
    }
    async fn kv(&self, address: &str, mut request: KvRequest) -> Result<KvResponse, CallError> {
        platform::telemetry::inject(&mut request);
        let limit = call_timeout(&request.header);
        if is_short(&request) {
            return self.short_calls.call(address, FrameKind::Kv, &request, limit).await;
        }
        let open = |sent| async move { self.kv_client(address)?.call(sent).await };
        Box::pin(call_with_timeout(address, limit, self.bulk_kv.call(address, request, open))).await
    }
    async fn verify(&self, address: &str, request: VerifyRequest) -> Result<VerifyResponse, CallError> {
        let mut client = RaftClient::new(self.channel(address)?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        call_with_timeout(address, CALL_TIMEOUT, client.verify(request)).await.map(Response::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_node_does_not_hold_a_call() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let header = Some(RequestHeader { deadline_ms: 10, ..Default::default() });
        let rpc = GrpcRpc::new(Arc::default(), Tasks::default());
        let answer = rpc.pd(&address, PdRequest { header, body: None }).await;
        assert!(matches!(answer, Err(CallError::Lost(_))), "{answer:?}");
    }

    #[tokio::test]
    async fn a_probe_tells_a_closed_port() {
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let answer = GrpcRpc::new(Arc::default(), Tasks::default()).probe(&address, ProbeRequest::default()).await;
        assert!(matches!(answer, Err(CallError::ConnectionRefused(_))), "{answer:?}");
    }

    #[tokio::test]
    async fn an_address_that_is_none_is_unreachable() {
        let rpc = GrpcRpc::new(Arc::default(), Tasks::default());
        let answer = rpc.probe("no address", ProbeRequest::default()).await;
        assert!(matches!(answer, Err(CallError::Unreachable(_))), "{answer:?}");
        let answer = rpc.kv("no address", KvRequest::default()).await;
        assert!(matches!(answer, Err(CallError::Unreachable(_))), "{answer:?}");
    }
}
