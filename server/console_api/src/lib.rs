//! The web console's HTTP API, and the background tasks that record its history. The static pages and the security
//! rules are in the crate `web_console`.
//!
//! ```text
//!   request ── guard ── login ─┬─ views, charts   what PD and the nodes report; needs pg_monitor
//!                              ├─ queries         SQL views and plans, in a session of the role (sql)
//!                              ├─ insights        the findings and the history of waits (crate `diagnosis`)
//!                              └─ actions         cancel by SQL; drain, split and move by the admin API, for superusers
//!   snapshots, sampler         record the heat map, the events and the charts, also while no console is open
//! ```
//!
//! The crate `server` owns the HTTP port. It passes the node's parts in as a [`Host`], and mounts [`router`].

mod actions;
pub mod guard;
mod insights;
mod login;
mod queries;
pub mod replication_status;
pub mod reply;
mod sampler;
mod snapshots;
mod sql;
mod table_names;
mod views;

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use axum::{
    Router, middleware,
    routing::{get, post},
};
use kv::{Clock, Pd, Supervise};
use node::Node;
use parking_lot::Mutex;
use platform::{
    channels::Channels,
    clock::{SystemClock, Tasks},
    tls::{certificate::Subject, expiry::Certificates},
};
use sql_port::SqlListener;
use tokio::sync::Semaphore;
use web_console::{history::History, logins::Logins, wire::Sample};

use self::{guard::Site, login::Login, snapshots::ClusterSnapshotState, table_names::TableNameCache};

/// The maximum number of SQL sessions that the console opens at once. They do not count towards `--max-connections`.
const SQL_SESSIONS_MAX: usize = 8;
/// The maximum number of passwords that are hashed at once, so that console logins cannot occupy all cores.
const PASSWORD_CHECKS_MAX: usize = 2;

/// The client of an HTTP connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The client's address.
    pub address: SocketAddr,
    /// The address to which the client has connected.
    pub local_address: SocketAddr,
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// The client's verified certificate.
    pub subject: Option<Subject>,
}

/// The parts of a node's process that the console reads and steers.
pub struct Host {
    /// The database node.
    pub node: Arc<Node>,
    /// The SQL port, whose sessions and login rules the console shares.
    pub sql_listener: Arc<SqlListener>,
    /// Carries out the changes of stores and regions.
    pub admin: admin::AdminService,
    /// Spawns the console's background tasks.
    pub tasks: Tasks,
    /// The address under which other nodes reach this one, as `HOST:PORT`.
    pub advertise: String,
    /// Whether the node has a certificate. The console then requires HTTPS.
    pub has_tls: bool,
    /// The certificates about whose end the console warns.
    pub certificates: Certificates,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The memory limit of the process, in bytes.
    pub memory_limit_bytes: usize,
    /// The CPU cores that the node counts as its own; above 0.
    pub cpus: f64,
}

/// The console's state on one node.
pub struct Console {
    host: Host,
    logins: Mutex<Logins<Arc<Login>>>,
    history: Mutex<History>,
    /// The time up to which the other nodes' metric samples have been fetched, in milliseconds since 1970. The mutex is
    /// held during a fetch, so that only one runs at a time.
    collected_ms: tokio::sync::Mutex<u64>,
    snapshots: tokio::sync::Mutex<ClusterSnapshotState>,
    table_names: TableNameCache,
    channels: Arc<Channels>,
    sql_sessions: Arc<Semaphore>,
    password_checks: Arc<Semaphore>,
}

impl Console {
    /// Returns cluster time in ms since 1970, so that the samples of a node with a wrong clock fit the others.
    fn now_ms(&self) -> u64 {
        let wall_us = SystemClock.wall_us();
        self.host.node.try_pd_client().map_or(wall_us, |pd| pd.cluster_time_us(wall_us)) / 1000
    }

    /// Creates the console's state, with no logins and no history yet. `channels` are the connections to other nodes.
    pub fn new(host: Host, channels: Arc<Channels>) -> Console {
        Console {
            host,
            logins: Mutex::default(),
            history: Mutex::default(),
            collected_ms: Default::default(),
            snapshots: Default::default(),
            table_names: TableNameCache::default(),
            channels,
            sql_sessions: Arc::new(Semaphore::new(SQL_SESSIONS_MAX)),
            password_checks: Arc::new(Semaphore::new(PASSWORD_CHECKS_MAX)),
        }
    }

    /// The samples of a store that are newer than `after_ms`, in milliseconds since 1970.
    pub fn samples_after(&self, store: u64, after_ms: u64) -> Vec<Sample> {
        self.history.lock().after(store, after_ms)
    }
}

/// Starts the tasks that record the console's history while the node serves.
pub fn start_recording(console: &Arc<Console>) {
    let tasks = &console.host.tasks;

    let sampled = console.clone();
    tasks.spawn_restartable("console samples", move || sampler::run_local_sampler(sampled.clone()));

    let collecting = console.clone();
    tasks.spawn_restartable("console collector", move || sampler::run_remote_collector(collecting.clone()));

    let recorded = console.clone();
    tasks.spawn_restartable("history of waits", move || insights::record_waits(recorded.clone()));

    let refreshed = console.clone();
    tasks.spawn_restartable("console snapshots", move || snapshots::run_refresh_loop(refreshed.clone()));
}

/// The console's pages and API. The router answers every path that no other route of the port takes.
pub fn router(console: Arc<Console>) -> Router {
    let site = Site { advertised: console.host.advertise.as_str().into(), requires_tls: console.host.has_tls };
    Router::new()
        .route("/api/login", post(login::log_in))
        .route("/api/logout", post(login::log_out))
        .route("/api/session", get(login::get_session))
        .route("/api/cluster", get(views::get_cluster))
        .route("/api/region", get(views::get_region))
        .route("/api/find-region", get(views::find_region))
        .route("/api/heat_map", get(views::get_heat_map))
        .route("/api/charts", get(views::get_charts))
        .route("/api/attention", get(views::get_problems))
        .route("/api/tables", get(queries::get_tables))
        .route("/api/sizes", get(queries::get_sizes))
        .route("/api/sessions", get(queries::get_sessions))
        .route("/api/statements", get(queries::get_statements))
        .route("/api/findings", get(insights::get_findings))
        .route("/api/waits", get(insights::get_waits))
        .route("/api/usage", get(queries::get_usage))
        .route("/api/jobs", get(queries::get_jobs))
        .route("/api/replication", get(views::get_replication))
        .route("/api/plan", post(queries::explain_statement))
        .route("/api/recent-plans", post(queries::get_recent_plans))
        .route("/api/action", post(actions::run))
        .fallback(guard::asset)
        .layer(middleware::from_fn_with_state(site, guard::protect))
        .with_state(console)
}
