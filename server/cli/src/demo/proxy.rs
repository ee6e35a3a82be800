//! The demo's web console port. It serves the pages itself, and forwards API requests to a running node. So the console
//! keeps working no matter which node is stopped.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{Method, Uri, header, request::Parts},
    middleware,
    response::Response,
    routing::{any, get, post},
};
use console_api::{
    guard::{self, Site},
    reply::{ApiError, Reply, json, read_body, read_json},
};
use serde::Deserialize;
use serde_json::json;

use super::nodes::Nodes;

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

/// Sends a request to the node that has run longest, and reads its whole response.
async fn send_to_oldest_node(nodes: &Nodes, head: Parts, body: Bytes) -> Result<Response<Bytes>, ApiError> {
    let node = nodes.oldest().ok_or_else(|| ApiError::unavailable("all nodes are stopped"))?;
    let no_answer = |error: reqwest::Error| ApiError::unavailable(format!("the node does not answer: {error}"));

    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let request = nodes.http.request(head.method, format!("http://{}{path}", node.http));
    let answer = request.headers(head.headers).body(body).send().await.map_err(no_answer)?;

    let mut response = Response::new(Bytes::new());
    *response.status_mut() = answer.status();
    *response.headers_mut() = answer.headers().clone();
    *response.body_mut() = answer.bytes().await.map_err(no_answer)?;
    Ok(response)
}

async fn forward(State(nodes): State<Arc<Nodes>>, head: Parts, body: Body) -> Reply {
    Ok(send_to_oldest_node(&nodes, head, read_body(body).await?).await?.map(Body::from))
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
async fn stop_node(State(nodes): State<Arc<Nodes>>, mut head: Parts, body: Body) -> Reply {
    let index = parse_node_index(&nodes, body).await?;

    head.method = Method::GET;
    head.uri = Uri::from_static("/api/session");
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.remove(header::TRANSFER_ENCODING);

    let session = send_to_oldest_node(&nodes, head, Bytes::new()).await?;
    if !session.status().is_success() {
        return Ok(session.map(Body::from));
    }
    if !serde_json::from_slice::<serde_json::Value>(session.body()).is_ok_and(|session| session["admin"] == true) {
        return Err(ApiError::forbidden("only a superuser may stop a node, and only while the cluster has a quorum"));
    }

    nodes.stop(index);
    json(&json!({}))
}
