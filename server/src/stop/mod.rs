//! The phases in which a node stops, so that no client notices.
//!
//! ```text
//!   quorum        serves as before, until PD says that the node may stop     --stop-quorum-timeout
//!   unready       /readyz fails, and new sessions are still taken            --stop-unready-time
//!   sessions      the SQL port is closed; sessions move, or leave            --stop-session-timeout
//!   transactions  the other sessions end outside of a transaction            --stop-transaction-timeout
//!   leaders       leaders move, and the store still votes and answers        --stop-leader-timeout
//! ```
//!
//! A phase ends when its work is done, or else at its time limit. Sessions go before leaders, because their last
//! transactions are quickest on the leaders that they know.
//!
//! The first three phases wait for others: for replicas, balancers and pools. A *prompt* stop skips them, because
//! somebody has asked twice, or because no other node could take the clients. Any stop can turn into a prompt one.
//!
//! Another node may die during the phases. So PD is asked again before each step that cannot be taken back: before the
//! SQL port closes, and before the leaders move.

mod quorum;

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{FutureExt, future::maybe_done};
use kv::{Clock, Instant, MonotonicClock};
use node::Node;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use proto::wire::{SessionState, SessionStatus};
use sql_port::Phase;
use tokio::{select, time::timeout};

use self::quorum::QuorumCheck;
use crate::process::Server;

/// If nobody has asked `/readyz` for this long, no balancer would notice that it fails. The slowest ones ask every five
/// minutes.
const BALANCER_SILENCE_MAX: Duration = Duration::from_secs(330);
/// How long a terminated session may take to undo its work, and its client to read the error.
const CLOSING_TIME: Duration = Duration::from_secs(5);
/// The pause between two looks at the other nodes' transactions, when the whole cluster stops.
const CLUSTER_POLL: Duration = Duration::from_millis(50);
/// How long such a look may take. If it takes longer, the other nodes have exited, and PD with them.
const CLUSTER_ANSWER_TIME: Duration = Duration::from_secs(1);
/// The pause between two looks at whether any other node answers. After a stall of this one, they do within it.
const PEER_POLL: Duration = Duration::from_millis(500);
/// How long the store still answers once its leaders have moved. Its last replies leave in that time, and busy gateways
/// learn of the new leaders from it.
const FORWARDING_TIME: Duration = Duration::from_millis(300);
/// How long a node that is empty waits for PD to remove its store. A change of PD fits into it.
const REMOVAL_TIME: Duration = Duration::from_secs(15);

/// Why a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// It has got SIGTERM or SIGINT.
    Signal,
    /// Its store is empty and about to be removed. No quorum needs it.
    Removal,
    /// The whole cluster stops. The stop is prompt.
    ClusterStop,
    /// It cannot go on, for example because its store is damaged. The stop is prompt.
    Failure,
}

/// The requests for `/readyz`, through which a stop warns the load balancers.
#[derive(Debug, Default)]
pub(crate) struct ReadinessProbes {
    asked_at: Mutex<Option<Instant>>,
    must_fail: AtomicBool,
}

impl ReadinessProbes {
    /// Notes a request for `/readyz`.
    pub fn note_request(&self) {
        *self.asked_at.lock() = Some(SystemClock.now());
    }

    /// Returns whether `/readyz` must fail, because the node is about to stop.
    pub fn must_fail(&self) -> bool {
        self.must_fail.load(Ordering::Relaxed)
    }

    fn have_come_lately(&self) -> bool {
        self.asked_at.lock().is_some_and(|asked_at| SystemClock.now().since(asked_at) <= BALANCER_SILENCE_MAX)
    }
}

/// Stops the node. The stop turns into a prompt one when `second_signal` completes.
pub async fn run(server: &Server, cause: Cause, second_signal: impl Future<Output = ()>) {
    let node = &server.node;
    let address = &server.settings.advertise;
    tracing::info!(address, ?cause, "the node begins to stop");

    let mut prompt = pin!(maybe_done(turns_prompt(server, cause, second_signal)));
    let mut quorum = QuorumCheck::new(node, cause, server.settings.stop.quorum_timeout);
    unless(prompt.as_mut(), quorum.wait()).await;

    let phases = async {
        unless(prompt.as_mut(), async {
            warn_balancers(server).await;
            quorum.wait().await;
            release_sessions(server).await;
        })
        .await;
        end_transactions(server).await;
        unless(prompt.as_mut(), quorum.wait()).await;

        // Nodes that stop promptly may all do so at once. The last one then has nobody to give anything to.
        let is_last = async {
            prompt.as_mut().await;
            all_peers_fall_silent(node).await;
        };
        unless(is_last, hand_over(server, cause)).await;

        // PD removes the store when it has heard that the leaders' phase has begun. That makes the stop prompt.
        let last_wait = if cause == Cause::Removal { REMOVAL_TIME } else { FORWARDING_TIME };
        unless(prompt.as_mut(), SystemClock.sleep(last_wait)).await;
    };
    select! {
        () = phases => {}
        () = quorum::keep_reserved(node), if cause == Cause::Signal && node.has_peers() => {}
    }

    server.stop();
    server.tasks.end_bulk().await;
    tracing::info!(address, "the node has stopped");
}

/// Completes when the stop is to wait for nobody else.
async fn turns_prompt(server: &Server, cause: Cause, second_signal: impl Future<Output = ()>) {
    let node = &server.node;
    if matches!(cause, Cause::ClusterStop | Cause::Failure) || !node.has_peers() {
        return;
    }
    select! {
        () = second_signal => tracing::info!("a second signal: the node waits for no quorum, balancer or pool"),
        () = node.asked_to_stop() => tracing::info!("the whole cluster stops"),
        _ = node.must_end() => {}
        _ = server.storage.restart_needed() => {}
    }
}

/// Does `work`, unless `end` is complete, and drops it when `end` completes.
async fn unless(end: impl Future<Output = ()>, work: impl Future<Output = ()>) {
    select! {
        biased;
        () = end => {}
        () = work => {}
    }
}

/// Does the `work` of a phase for at most `limit`, and logs both ends. Returns whether the work is done.
async fn run_phase(phase: &str, limit: Duration, work: impl Future<Output = ()>) -> bool {
    tracing::info!(phase, ?limit, "a phase of the stop begins");
    let began_at = SystemClock.now();
    let is_done = timeout(limit, work).await.is_ok();
    let took_ms = SystemClock.now().since(began_at).as_millis() as u64;
    tracing::info!(phase, took_ms, is_done, "a phase of the stop has ended");
    is_done
}

/// Returns whether sessions can run statements here. Otherwise nothing is gained by waiting for them.
fn serves_sql(server: &Server) -> bool {
    server.sql_listener.gateway().is_some_and(|gateway| gateway.check_connected().is_ok())
}

async fn warn_balancers(server: &Server) {
    server.probes.must_fail.store(true, Ordering::Relaxed);

    let time = server.settings.stop.unready_time;
    if serves_sql(server) && server.probes.have_come_lately() && !time.is_zero() {
        tracing::info!(phase = "unready", limit = ?time, "a phase of the stop begins");
        SystemClock.sleep(time).await;
    }
}

async fn release_sessions(server: &Server) {
    // The task of the SQL port is about to end, which is no failure.
    server.tasks.standing().stop();

    let limit = server.settings.stop.session_timeout;
    if serves_sql(server) && !limit.is_zero() {
        run_phase("sessions", limit, server.sql_listener.end_sessions(Phase::Moving)).await;
    }
}

async fn end_transactions(server: &Server) {
    server.probes.must_fail.store(true, Ordering::Relaxed);
    server.tasks.standing().stop();

    let listener = &server.sql_listener;
    let work = async {
        listener.end_sessions(Phase::Draining).await;
        if is_cluster_stopping(&server.node) {
            wait_for_other_nodes(&server.node).await;
        }
    };
    if !run_phase("transactions", server.settings.stop.transaction_timeout, work).await {
        tracing::info!(sessions = listener.open_sessions(), "the remaining sessions are terminated");
        let _ = timeout(CLOSING_TIME, listener.end_sessions(Phase::Closing)).await;
    }

    if let Some(gateway) = listener.gateway() {
        gateway.retire_as_issuer().await;
    }
}

fn is_cluster_stopping(node: &Node) -> bool {
    node.has_peers() && node.asked_to_stop().now_or_never().is_some()
}

/// Waits until no client of any node is in a transaction, which would need this node for its quorums.
async fn wait_for_other_nodes(node: &Node) {
    let is_at_work =
        |session: &SessionStatus| session.state() != SessionState::Idle && !session.client_address.is_empty();
    while let Ok(Ok(gateways)) = timeout(CLUSTER_ANSWER_TIME, node.client().gateways()).await
        && gateways.iter().flat_map(|(_, gateway)| &gateway.sessions).any(is_at_work)
    {
        SystemClock.sleep(CLUSTER_POLL).await;
    }
}

/// Spares the schema changes of the other nodes the wait for this one's catalog lease.
async fn release_catalog_lease(server: &Server) {
    let do_others_go_on = server.node.has_peers() && !is_cluster_stopping(&server.node);
    if do_others_go_on && let Some(gateway) = server.sql_listener.gateway() {
        gateway.release_catalog_lease().await;
    }
}

/// Completes when no other node has answered at two looks in a row. Never completes on a cluster's only node.
async fn all_peers_fall_silent(node: &Node) {
    let mut was_silent = false;
    loop {
        SystemClock.sleep(PEER_POLL).await;
        let is_silent = node.has_peers() && node.links().iter().all(|link| link.latency.is_none());
        if was_silent && is_silent {
            tracing::info!("no other node answers, so no leader can move");
            return;
        }
        was_silent = is_silent;
    }
}

/// Gives the node's leaders and its catalog lease up.
async fn hand_over(server: &Server, cause: Cause) {
    // PD may move with the leaders, and must hear of the release afterwards. But it shuts a removed store out.
    if cause == Cause::Removal {
        release_catalog_lease(server).await;
    }
    move_leaders(server).await;
    if cause != Cause::Removal {
        release_catalog_lease(server).await;
    }
}

async fn move_leaders(server: &Server) {
    // If all nodes stop, none can take a leader. The drain still stores the sequences' exact values.
    let limit = if is_cluster_stopping(&server.node) { Duration::ZERO } else { server.settings.stop.leader_timeout };
    tracing::info!(phase = "leaders", ?limit, "a phase of the stop begins");
    server.node.drain(limit).await;
}
