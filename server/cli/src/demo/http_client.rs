//! HTTP requests to the demo's nodes.

use std::{net::SocketAddr, time::Duration};

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    response::Response,
};
use bytes::Bytes;
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

/// How long a node may take to answer. The node's own timeouts are shorter.
const NODE_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a node's response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Sends a request to a node on a new connection, and reads the whole response.
pub(super) async fn send(node: SocketAddr, request: Request) -> anyhow::Result<Response<Bytes>> {
    let exchange = async {
        let stream = TokioIo::new(TcpStream::connect(node).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let response = async move {
            let (head, body) = sender.send_request(request).await?.into_parts();
            anyhow::Ok(Response::from_parts(head, to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await?))
        };
        // The connection ends when `sender` is dropped. Its errors also fail the response.
        tokio::join!(response, connection).0
    };
    timeout(NODE_TIMEOUT, exchange).await?
}
