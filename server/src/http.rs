//! The HTTP port: probes (`/healthz`, `/readyz`), numbers for Prometheus (`/metrics`), a page for people (`/`).
//!
//! The probes answer every client. With `--certs-dir` the other paths need HTTPS and a certificate: an admin's, a node's, or that of a role with `pg_monitor`.

use std::{io, sync::Arc};

use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{StatusCode, header},
    middleware::{
        Next, {self},
    },
    response::{Html, IntoResponse, Response},
    routing::get,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use platform::{
    channels::Socket,
    tls::{
        certificate::{CertificateRole, Subject},
        {self},
    },
};
use proto::wire::{ClusterStatusResponse, RegionStatus, StoreStatus};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::{
    lobby::{
        Guest, Lobby, {self},
    },
    metrics,
    process::Server,
};

/// Connections of browsers, probes and scrapers. They never leave the lobby.
const CONNECTIONS: usize = 256;
/// Bytes of a request's head at most.
const HEAD_BYTES: usize = 32 << 10;

/// Serves as long as the process lives, so that the probes answer while the node drains.
pub async fn serve(server: Arc<Server>, listener: TcpListener) {
    let router = Router::new()
        .route("/metrics", get(numbers))
        .route("/", get(page))
        .route_layer(middleware::from_fn_with_state(server.clone(), authorize))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .with_state(server.clone());
    let mut lobby = Lobby::new(listener, CONNECTIONS);
    loop {
        let ((stream, guest), tls, router) = (lobby.accept().await, server.tls.clone(), router.clone());
        server.tasks.run("HTTP connection", async move {
            if let Err(error) = guest.unless_evicted(talk(stream, &guest, tls, router)).await {
                tracing::debug!(%error, "an HTTP connection ended");
            }
        });
    }
}

async fn talk(stream: TcpStream, guest: &Guest, tls: Option<Arc<tls::Tls>>, router: Router) -> io::Result<()> {
    let first = timeout(lobby::DEADLINE, guest.first_byte(&stream)).await??;
    let (socket, subject): (Box<dyn Socket>, _) = match tls.filter(|_| first == tls::HANDSHAKE) {
        Some(tls) => {
            let accepted = timeout(lobby::DEADLINE, tls.accept(stream, b"http/1.1")).await??;
            (Box::new(accepted.stream), accepted.subject)
        }
        None => (Box::new(stream), None),
    };
    let service = TowerToHyperService::new(router.layer(Extension(subject)));
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(socket), service)
        .await
        .map_err(io::Error::other)
}

async fn authorize(
    State(server): State<Arc<Server>>,
    Extension(subject): Extension<Option<Subject>>,
    request: Request,
    next: Next,
) -> Response {
    let may_monitor = |name: &str| server.door.gateway.get().is_some_and(|gateway| gateway.may_monitor(name));
    if server.tls.is_none()
        || subject.is_some_and(|subject| subject.role >= CertificateRole::Admin || may_monitor(&subject.name))
    {
        return next.run(request).await;
    }
    let refusal = "permission denied (42501): use HTTPS with an admin certificate, or with the certificate of a role that has pg_monitor\n";
    (StatusCode::FORBIDDEN, refusal).into_response()
}

async fn ready(State(server): State<Arc<Server>>) -> impl IntoResponse {
    server.readiness().map(|()| "ok\n").map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")))
}

async fn numbers(State(server): State<Arc<Server>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], metrics::exposition(&server))
}

async fn page(State(server): State<Arc<Server>>) -> Html<String> {
    let cluster = server.cluster_status().await;
    Html(render(cluster.as_ref().map_err(String::clone), &server.node.replicas()))
}

fn render(cluster: Result<&ClusterStatusResponse, String>, regions: &[RegionStatus]) -> String {
    let mut out = String::from(
        "<!doctype html><meta charset=utf-8><title>FlareDB</title>\
         <style>body{font:14px sans-serif;margin:2em}td,th{padding:2px 12px 2px 0;text-align:left}</style><h1>FlareDB</h1>",
    );
    match cluster {
        Err(reason) => out += &format!("<p>The cluster cannot be asked right now: {}</p>", escape(&reason)),
        Ok(status) => {
            out += &format!(
                "<p>Cluster {:016x}: {} regions, {} without a leader. PD: store {}, term {}.</p>",
                status.cluster_id,
                status.regions,
                status.regions_without_leader,
                status.pd_leader.unwrap_or_default().store_id,
                status.pd_term
            );
            out += &stores_table(&status.stores);
        }
    }
    out += "<h2>Replicas on this node</h2><table><tr><th>region<th>leader's store<th>term<th>applied<th>committed";
    for r in regions {
        let (id, leader) = (r.region.as_ref().map_or(0, |r| r.id), r.leader.unwrap_or_default().store_id);
        out += &format!("<tr><td>{id}<td>{leader}<td>{}<td>{}<td>{}", r.term, r.applied_index, r.committed_index);
    }
    out + "</table>"
}

fn stores_table(stores: &[StoreStatus]) -> String {
    let rows = stores.iter().map(|status| {
        let store = status.store.clone().unwrap_or_default();
        let (address, sql) = (escape(&store.address), escape(&store.sql_address));
        let silent = status.silent_ms;
        format!("<tr><td>{}<td>{address}<td>{sql}<td>{}<td>{}<td>{silent} ms", store.id, status.regions, status.leaders)
    });
    let head = "<h2>Stores</h2><table><tr><th>id<th>address<th>SQL<th>replicas<th>leaders<th>silent for";
    format!("{head}{}</table>", rows.collect::<String>())
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::wire::Store;

    #[test]
    fn the_page_shows_what_there_is_and_escapes_it() {
        let store = Store { id: 1, address: "<b>".into(), ..Default::default() };
        let stores = vec![StoreStatus { store: Some(store), silent_ms: 5, ..Default::default() }];
        let status = ClusterStatusResponse { stores, regions: 4, ..Default::default() };
        let page = render(Ok(&status), &[RegionStatus { term: 3, ..Default::default() }]);
        assert!(page.contains("&lt;b&gt;") && page.contains("4 regions") && page.contains("<td>3<td>"), "{page}");
        assert!(render(Err("no PD".into()), &[]).contains("no PD"));
    }
}
