//! The demo's web console port. It serves the pages itself, and forwards API requests to a running node. So the console
//! keeps working no matter which node is stopped.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, header},
    middleware,
    response::Response,
    routing::{any, get, post},
};
use bytes::Bytes;
use console_api::{
    guard::{self, Site},
    reply::{ApiError, Reply, json, read_body, read_json},
};
use serde::Deserialize;
use serde_json::json;

use super::{http_client::send, nodes::Nodes};

/// Returns the HTTP routes of the demo's web console, which listens on `address`.
pub(super) fn router(nodes: Arc<Nodes>, address: SocketAddr) -> Router {
    let site = Site { advertised: address.to_string().into(), requires_tls: false };
    Router::new()
        .route("/api/demo", get(list_nodes))
        .route("/api/demo/start", post(start_node))
        .route("/api/demo/stop", post(stop_node))
        .route("/api/{*path}", any(forward))
        .fallback(guard::asset)
        .layer(middleware::from_fn_with_state(site, guard::protect))
        .with_state(nodes)
}

async fn send_to_oldest_node(nodes: &Nodes, request: Request) -> Result<Response<Bytes>, ApiError> {
    let node = nodes.oldest().ok_or_else(|| ApiError::unavailable("all nodes are stopped"))?;
    send(node.http, request).await.map_err(|error| ApiError::unavailable(format!("the node does not answer: {error}")))
}

async fn forward(State(nodes): State<Arc<Nodes>>, request: Request) -> Reply {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, Body::from(read_body(body).await?));
    Ok(send_to_oldest_node(&nodes, request).await?.map(Body::from))
}

/// `GET /api/demo`: lists the demo's nodes, and whether each is running. It needs no login, because nobody can log in
/// while most nodes are stopped.
async fn list_nodes(State(nodes): State<Arc<Nodes>>) -> Reply {
    let node = |(index, ports): (usize, &super::Ports)| json!({ "node": index + 1, "address": ports.grpc, "running": nodes.running_since(index).is_some() });
    json(&Vec::from_iter(nodes.ports().iter().enumerate().map(node)))
}

#[derive(Deserialize)]
struct NodeSelector {
    /// The number of the node to start or stop, counted from 1.
    node: usize,
}

async fn parse_node_index(nodes: &Nodes, body: Body) -> Result<usize, ApiError> {
    let NodeSelector { node } = read_json(body).await?;
    let index = node.checked_sub(1).filter(|index| *index < nodes.ports().len());
    index.ok_or_else(|| ApiError::bad_request(format!("the demo has no node {node}")))
}

/// `POST /api/demo/start`: starts a stopped node. It needs no login, because nobody can log in while most nodes are
/// stopped.
async fn start_node(State(nodes): State<Arc<Nodes>>, body: Body) -> Reply {
    nodes.start(parse_node_index(&nodes, body).await?).map_err(|error| ApiError::unavailable(format!("{error:#}")))?;
    json(&json!({}))
}

/// `POST /api/demo/stop`: kills a node. A running node must first confirm that the client is logged in as a superuser.
async fn stop_node(State(nodes): State<Arc<Nodes>>, mut headers: HeaderMap, body: Body) -> Reply {
    let index = parse_node_index(&nodes, body).await?;

    let mut request = Request::get("/api/session").body(Body::empty()).map_err(ApiError::bad_request)?;
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::TRANSFER_ENCODING);
    *request.headers_mut() = headers;

    let session = send_to_oldest_node(&nodes, request).await?;
    if !session.status().is_success() {
        return Ok(session.map(Body::from));
    }
    if !serde_json::from_slice::<serde_json::Value>(session.body()).is_ok_and(|session| session["admin"] == true) {
        return Err(ApiError::forbidden("only a superuser may stop a node, and only while the cluster has a quorum"));
    }

    nodes.stop(index);
    json(&json!({}))
}
