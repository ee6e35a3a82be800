//! The HTTP port: probes (`/healthz`, `/readyz`, `/may-stop`), numbers for Prometheus (`/metrics`), and the web console ([`console_api`]).
//!
//! The probes answer every client. With `--certs-dir`, `/metrics` needs HTTPS and a certificate: an admin's, a node's, or that of a role with `pg_monitor`.
//! With a secret, it needs that or the token for the metrics. The console has the logins of SQL.

use std::{io, sync::Arc};

use axum::{
    Extension, Router,
    body::{self, Body, Bytes, HttpBody},
    extract::{Request, State},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use console_api::Peer;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use kv::Pd;
use memory::MemoryCharge;
use node::Node;
use platform::{
    clock::Tasks,
    descriptors::Descriptors,
    preauth_limit::{self, PreauthListener, PreauthPermit},
    socket::Socket,
    tls::{self, certificate::CertificateRole},
};
use proto::wire::StopAction;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::timeout,
};

use crate::{metrics, process::Server, rpc::protection::Protection};

/// The maximum number of open HTTP connections. At the limit, a new connection evicts an existing one, even one whose
/// user has logged in.
const CONNECTIONS: usize = 256;
/// The maximum size of a request's line and headers, in bytes.
const HEAD_BYTES: usize = 32 << 10;
/// An answer of at most this many bytes is sent however full the node is, because the connections are few.
const UNCOUNTED_ANSWER_BYTES: usize = 128 << 10;

/// The requests for `/may-stop` that may wait for PD at once. They need no login, and each makes PD look at all regions.
static MAY_STOP_QUESTIONS: Semaphore = Semaphore::const_new(4);

/// Serves the HTTP port until the process exits, so that `/healthz` and `/readyz` still answer while the node drains.
pub async fn serve(server: Arc<Server>, listener: TcpListener) {
    let router = Router::new()
        .route("/metrics", get(get_metrics))
        .route_layer(middleware::from_fn_with_state(server.clone(), authorize))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(get_readiness))
        .route("/may-stop", get(get_may_stop))
        .with_state(server.clone())
        .merge(console_api::router(server.console.clone()))
        .layer(middleware::map_response(charge_answer));
    accept(listener, router, server.tls.clone(), &server.tasks).await;
}

/// The body of an answer, which counts for the node's memory until it has been sent.
struct ChargedAnswer {
    body: Bytes,
    _charge: MemoryCharge,
}

impl AsRef<[u8]> for ChargedAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Charges a long answer, or replaces it by 503 if the node has no room to keep it for a client that does not read.
async fn charge_answer(response: Response) -> Response {
    let length = response.body().size_hint().lower() as usize;
    if length <= UNCOUNTED_ANSWER_BYTES {
        return response;
    }

    let (head, body) = response.into_parts();
    let mut charge = MemoryCharge::default();
    match (charge.try_resize(length), body::to_bytes(body, usize::MAX).await) {
        (Ok(()), Ok(body)) => {
            (head, Body::from(Bytes::from_owner(ChargedAnswer { body, _charge: charge }))).into_response()
        }
        _ => (StatusCode::SERVICE_UNAVAILABLE, "out of memory (53200)\n").into_response(),
    }
}

/// Serves `router` to each client of `listener`. Requests carry the client's [`Peer`] as an extension.
pub async fn accept(listener: TcpListener, router: Router, tls: Option<Arc<tls::Tls>>, tasks: &Tasks) {
    let mut preauth = PreauthListener::new(listener, CONNECTIONS.min(Descriptors::of_process().http_clients()));
    loop {
        let (stream, permit) = preauth.accept().await;
        let tls = tls.clone();
        let router = router.clone();
        tasks.run("HTTP connection", async move {
            if let Err(error) = permit.unless_evicted(serve_connection(stream, &permit, tls, router)).await {
                tracing::debug!(%error, "an HTTP connection ended");
            }
        });
    }
}

async fn serve_connection(
    stream: TcpStream,
    permit: &PreauthPermit,
    tls: Option<Arc<tls::Tls>>,
    router: Router,
) -> io::Result<()> {
    let first = timeout(preauth_limit::DEADLINE, permit.first_byte(&stream)).await??;
    let tls = tls.filter(|_| first == tls::HANDSHAKE);
    let (socket, subject): (Box<dyn Socket>, _) = match &tls {
        Some(tls) => {
            let accepted = timeout(preauth_limit::DEADLINE, tls.accept(stream, b"http/1.1")).await??;
            (Box::new(accepted.stream), accepted.subject)
        }
        None => (Box::new(stream), None),
    };

    let peer = Peer { address: permit.address, local_address: permit.local_address, tls: tls.is_some(), subject };
    let service = TowerToHyperService::new(router.layer(Extension(peer)));
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(socket), service)
        .await
        .map_err(io::Error::other)
}

async fn authorize(
    State(server): State<Arc<Server>>,
    Extension(Peer { subject, .. }): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    match &server.protection {
        Protection::None => {}
        Protection::Certificate(_) => {
            let may_monitor =
                |name: &str| server.sql_listener.gateway().is_some_and(|gateway| gateway.may_monitor(name));
            if !subject.is_some_and(|subject| subject.role >= CertificateRole::Admin || may_monitor(&subject.name)) {
                let refusal = "permission denied (42501): use HTTPS with an admin certificate, or with the certificate of a role that has pg_monitor\n";
                return (StatusCode::FORBIDDEN, refusal).into_response();
            }
        }
        Protection::Secret(secret, _) => {
            let authorization = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
            if !authorization.is_some_and(|value| secret.opens_metrics(value)) {
                let refusal = "permission denied (42501): send the header \"Authorization: Bearer …\" with the text of the file METRICS_TOKEN in the node's data directory\n";
                return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], refusal).into_response();
            }
        }
    }
    next.run(request).await
}

async fn get_readiness(State(server): State<Arc<Server>>) -> impl IntoResponse {
    server.probes.note_request();

    // A node with a failed link still serves, so it stays ready and names the link.
    let note = |link: node::links::LinkStatus| {
        Some(format!("the link to {} is down or slow: {} relays\n", link.peer, link.relay?))
    };
    let body = format!("ok\n{}", String::from_iter(server.node.links().into_iter().filter_map(note)));
    let body = body + &server.node.try_pd_client().map(|pd| clock_notes(&pd)).unwrap_or_default();
    let read_error = server.storage.damage.read_errors().recent();
    let body = body + &read_error.map(|reason| format!("the disk fails reads: {reason}\n")).unwrap_or_default();
    let body = body + &task_notes(&server.tasks) + quorum_note(&server.node);
    let body = body + &server.certificates().readiness_notes();
    server.readiness().map(|()| body).map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")))
}

/// Answers whether this node may stop, and reserves nothing.
async fn get_may_stop(State(server): State<Arc<Server>>) -> (StatusCode, String) {
    let no = |reason: &str| (StatusCode::SERVICE_UNAVAILABLE, format!("no: {reason}\n"));
    let Some((pd, store)) = server.node.try_pd_client().zip(server.node.store()) else {
        return no("this node has not found its cluster yet");
    };
    let Ok(_turn) = MAY_STOP_QUESTIONS.try_acquire() else { return no("too many ask this node at once") };

    match pd.may_stop(store, StopAction::Ask).await {
        Ok(answer) if !answer.may_stop => no(&answer.reason),
        Ok(answer) if answer.reason.is_empty() => (StatusCode::OK, "yes\n".to_owned()),
        Ok(answer) => (StatusCode::OK, format!("yes: {}\n", answer.reason)),
        Err(error) => no(&format!("PD does not answer: {error}")),
    }
}

/// Returns a line if a region has lost its quorum under this node's lead. The other nodes cannot serve it either.
fn quorum_note(node: &Node) -> &'static str {
    let has_lost_quorum =
        node.store().is_some() && node.store_handle().statuses().iter().any(|replica| replica.view.lost_quorum);
    if has_lost_quorum { "a region that this node has led has no quorum: see flaredb.regions\n" } else { "" }
}

/// Returns a line for each failing task. The node stays ready, because the cause may be the same on all nodes. The
/// reason is left out: it may contain data, and the probes need no login.
fn task_notes(tasks: &Tasks) -> String {
    let failing = tasks.standing().statuses().into_iter().filter(|task| task.is_failing());
    failing.map(|task| format!("the task \"{}\" is failing: see flaredb.tasks\n", task.name)).collect()
}

/// Returns a line for each problem with the clocks. None of them keeps a node from serving.
fn clock_notes(pd: &impl Pd) -> String {
    let mut notes = Vec::new();

    let skew_ms = pd.clock_skew_ms();
    if skew_ms != 0 {
        let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
        let seconds = skew_ms.unsigned_abs().div_ceil(1000);
        notes.push(format!("this node's clock is {seconds} s {direction} the cluster's time\n"));
    }

    let seconds = pd.clock_history().suspect_jump_ms().div_ceil(1000);
    if seconds > 0 {
        notes.push(format!("a jump of the clocks by {seconds} s awaits `flaredb ctl cluster confirm-time`\n"));
    }
    notes.concat()
}

async fn get_metrics(State(server): State<Arc<Server>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], metrics::scrape(&server).await)
}
