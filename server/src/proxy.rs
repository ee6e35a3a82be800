//! The process of `flaredb proxy`: its flags, its two ports and its stop. [`sql_port::proxy`] serves the clients.

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, ensure};
use axum::{
    Extension, Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use clap::Args;
use console_api::Peer;
use kv::{Clock, Supervise};
use platform::{
    DEFAULT_LISTEN,
    channels::Channels,
    clock::{SystemClock, Tasks},
    proxy_protocol::{self, Balancers, IpNet},
    tls::{
        Tls, TlsFiles,
        certificate::CertificateRole,
        expiry::{self, Certificates},
    },
};
use sql_port::{
    Phase,
    proxy::{Proxy, ProxyConfig},
};
use tokio::{net::TcpListener, time::timeout};
use tools::units::{DAY, duration_or_seconds};

use crate::{
    config::{check_address, resolve},
    http, metrics,
};

/// How long a stop waits for the clients to get their last error.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two looks at whether a node is ready.
const READY_PAUSE: Duration = Duration::from_millis(20);

/// Flags of `flaredb proxy`.
#[derive(Args, Debug)]
pub struct ProxyOptions {
    /// The address for PostgreSQL clients. In both addresses, port 0 chooses a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5443")]
    listen: String,
    /// The gRPC addresses of some nodes. The proxy learns the others from them, and follows changes of the cluster.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', default_value = DEFAULT_LISTEN)]
    join: Vec<String>,
    /// The HTTP address for /healthz, /readyz and /metrics.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8090")]
    http_listen: String,
    /// TLS for clients and to the nodes: the directory with ca.crt, proxy.crt and proxy.key. The files are read again when they change.
    #[arg(long, value_name = "DIR")]
    certs_dir: Option<PathBuf>,
    /// Listens anywhere without TLS. Any client that reaches the port gets what the nodes' login rules allow.
    #[arg(long, conflicts_with = "certs_dir")]
    insecure: bool,
    /// A PEM certificate chain for clients, instead of proxy.crt. It is reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "sql_tls_key")]
    sql_tls_cert: Option<PathBuf>,
    /// The PEM private key of --sql-tls-cert. It is reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "sql_tls_cert")]
    sql_tls_key: Option<PathBuf>,
    /// Refuses clients that do not use TLS [default: true with --certs-dir]
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    sql_tls_required: Option<bool>,
    /// The maximum number of clients; more are refused with SQLSTATE 57P03.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: u32,
    /// The load balancers whose connections begin with a header of the PROXY protocol [default: none]
    #[arg(long, value_name = "CIDR,…", value_delimiter = ',', value_parser = proxy_protocol::parse_network)]
    proxy_protocol_from: Vec<IpNet>,
    /// How long a stopping proxy still takes new clients while /readyz fails, so that a load balancer can notice.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration_or_seconds(Duration::ZERO..=DAY))]
    stop_unready_time: Duration,
    /// How long it then waits for its clients to leave.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration_or_seconds(Duration::ZERO..=DAY))]
    stop_session_timeout: Duration,
    /// How long it then waits for open transactions. The other sessions end with SQLSTATE 57P01.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_or_seconds(Duration::ZERO..=DAY))]
    stop_transaction_timeout: Duration,
}

impl ProxyOptions {
    /// Loads the proxy's own certificate, if it has one.
    fn own_tls(&self) -> anyhow::Result<Option<Arc<Tls>>> {
        let Some(dir) = &self.certs_dir else { return Ok(None) };
        let tls = Tls::open(TlsFiles::in_dir(dir, "proxy")).context("--certs-dir (see flaredb cert create-proxy)")?;
        let is_of_proxy = tls.subject().is_some_and(|subject| subject.role == CertificateRole::Proxy);
        ensure!(is_of_proxy, "--certs-dir: the subject of proxy.crt lacks OU=proxy (see flaredb cert create-proxy)");
        Ok(Some(tls))
    }

    /// Loads the certificate that clients see.
    fn client_tls(&self, own_tls: Option<&Arc<Tls>>) -> anyhow::Result<Option<Arc<Tls>>> {
        let Some((certificate, key)) = self.sql_tls_cert.clone().zip(self.sql_tls_key.clone()) else {
            return Ok(own_tls.cloned());
        };
        let ca = self.certs_dir.as_ref().map(|dir| dir.join("ca.crt"));
        Ok(Some(Tls::open(TlsFiles { certificate, key, ca }).context("TLS for --listen")?))
    }

    /// Opens a port. Fails if other machines could reach it without TLS.
    async fn bind(&self, flag: &str, address: &str, has_tls: bool) -> anyhow::Result<TcpListener> {
        let address = resolve(flag, address)?;
        ensure!(
            has_tls || self.insecure || address.ip().is_loopback(),
            "{flag} {address} is reachable from other machines without TLS: name certificates with --certs-dir (see flaredb cert), or say --insecure"
        );
        TcpListener::bind(address).await.with_context(|| format!("{flag} {address} cannot be opened"))
    }
}

/// A running proxy.
pub struct ProxyServer {
    /// The address for PostgreSQL clients.
    pub sql_address: SocketAddr,
    /// The address of the HTTP port.
    pub http_address: SocketAddr,
    /// The certificates that it presents to clients and nodes.
    pub certificates: Certificates,
    options: ProxyOptions,
    proxy: Arc<Proxy>,
    own_tls: Option<Arc<Tls>>,
    is_stopping: AtomicBool,
    tasks: Tasks,
}

impl ProxyServer {
    /// Opens the ports, and begins to look for the nodes. Must be called on a tokio runtime.
    pub async fn open(options: ProxyOptions) -> anyhow::Result<Arc<ProxyServer>> {
        options.join.iter().try_for_each(|address| check_address("--join", address, 1))?;
        let own_tls = options.own_tls()?;
        let client_tls = options.client_tls(own_tls.as_ref())?;
        let tls_required = options.sql_tls_required.unwrap_or(own_tls.is_some());
        ensure!(
            !tls_required || client_tls.is_some(),
            "--sql-tls-required needs --certs-dir, or --sql-tls-cert and --sql-tls-key"
        );

        // Nodes without certificates may trust everybody, because they listen only on loopback.
        let sql_port = options.bind("--listen", &options.listen, tls_required && own_tls.is_some()).await?;
        let http_port = options.bind("--http-listen", &options.http_listen, own_tls.is_some()).await?;

        let tasks = Tasks::default();
        let config = ProxyConfig {
            join: options.join.clone(),
            max_connections: options.max_connections as usize,
            tls: client_tls.clone(),
            tls_required,
            balancers: Balancers::new(options.proxy_protocol_from.iter().copied()),
        };
        let server = Arc::new(ProxyServer {
            sql_address: sql_port.local_addr()?,
            http_address: http_port.local_addr()?,
            proxy: Proxy::new(config, Arc::new(Channels::new(own_tls.clone())), tasks.clone()),
            certificates: Certificates::of_proxy(own_tls.clone(), client_tls),
            options,
            own_tls,
            is_stopping: AtomicBool::new(false),
            tasks,
        });

        server.tasks.spawn_vital("SQL port", Arc::clone(&server.proxy).serve(sql_port));
        server.tasks.spawn_vital("HTTP port", Arc::clone(&server).serve_http(http_port));
        server.tasks.spawn_vital("search for nodes", Arc::clone(&server.proxy).follow_cluster());
        let certificates = server.certificates.clone();
        server.tasks.spawn_restartable(expiry::TASK_NAME, move || certificates.clone().watch());
        Ok(server)
    }

    async fn serve_http(self: Arc<Self>, listener: TcpListener) {
        let router = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(get_readiness))
            .route("/metrics", get(get_metrics))
            .with_state(Arc::clone(&self));
        http::accept(listener, router, self.own_tls.clone(), &self.tasks).await;
    }

    /// Completes once a client can get a session.
    pub async fn wait_until_ready(&self) {
        while self.proxy.readiness().is_err() {
            SystemClock.sleep(READY_PAUSE).await;
        }
    }

    /// Lets the clients leave, and ends the sessions of the others. Once `hurry` completes, it waits only for open
    /// transactions.
    pub async fn stop(&self, hurry: impl Future<Output = ()>) {
        tracing::info!(clients = self.proxy.hosts.open_sessions(), "the proxy stops");
        self.tasks.standing().stop();
        self.is_stopping.store(true, Ordering::Relaxed);

        let leaving = async {
            SystemClock.sleep(self.options.stop_unready_time).await;
            let _ = timeout(self.options.stop_session_timeout, self.proxy.end_sessions(Phase::Moving)).await;
        };
        tokio::select! {
            () = leaving => {}
            () = hurry => {}
        }

        let _ = timeout(self.options.stop_transaction_timeout, self.proxy.end_sessions(Phase::Draining)).await;
        let _ = timeout(CLOSING_TIMEOUT, self.proxy.end_sessions(Phase::Closing)).await;
    }
}

async fn get_readiness(State(server): State<Arc<ProxyServer>>) -> (StatusCode, String) {
    if server.is_stopping.load(Ordering::Relaxed) {
        return (StatusCode::SERVICE_UNAVAILABLE, "draining: this proxy is about to stop\n".to_owned());
    }
    match server.proxy.readiness() {
        Ok(()) => (StatusCode::OK, format!("ok\n{}", server.certificates.readiness_notes())),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn get_metrics(State(server): State<Arc<ProxyServer>>, Extension(peer): Extension<Peer>) -> Response {
    // A proxy knows no roles, so it cannot ask for pg_monitor.
    if server.own_tls.is_some() && peer.subject.is_none() {
        let refusal = "permission denied (42501): use HTTPS with a certificate of the cluster\n";
        return (StatusCode::FORBIDDEN, refusal).into_response();
    }
    let text = metrics::proxy_exposition(&server.proxy, &server.certificates.expiries());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
