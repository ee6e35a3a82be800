//! Runs a session on another node than the one to which its client has connected, and moves it between nodes.
//!
//! The *entry* has the client's connection, and copies its bytes. The *host* runs the session. An entry is either a
//! [proxy](crate::proxy), or a node that relays the session to the leader of its database (`flaredb.session_relay`).
//!
//! ```text
//!   client ── TLS ──► entry ── gRPC port, nodes' TLS: a request ──► host
//!                           ◄── a response ────────────────────────
//!          ◄══ the client's protocol; the host adds signals for the entry ══► the session
//! ```
//!
//! **Only a node can vouch for a login.** An entry node does the whole login, and even opens the session. If no host
//! accepts in time, that session simply goes on. A proxy only reports what it sees of the connection, and the host
//! does the login.
//!
//! # A move
//!
//! The host knows where a transaction ends, so it begins a move: when it stops, when another node leads the data, or
//! when another has far fewer sessions (`balance`).
//!
//! ```text
//!        entry                      old host                      new host
//!   1                                  ── Transfer, the state ──►     opens a copy of the session
//!                                      ◄── a ticket ─────────────
//!   2   stops reading ◄── Signal::Move ──
//!   3      ── Redeem: the ticket, the number of bytes sent ─────►
//!                                      ◄── that number ──────────
//!   4                 reads up to it   ── the unread bytes ─────►
//!                                      ◄── received ─────────────
//!   5         ◄── Signal::Switch ───── ends its session
//!   6      ── go on ────────────────────────────────────────────►     runs the unread bytes
//! ```
//!
//! **The old host alone decides**, in step 5. After any earlier failure it sends `Signal::Stay`, and goes on with the
//! bytes that it has. The copy runs nothing before step 6, which only follows `Signal::Switch`. So no message runs
//! twice, whichever process dies. The state, which says as whom the session acts, never passes through the entry.
//!
//! The number of bytes marks the end of the client's input without a frame around each of its packets. So statements
//! pay nothing for the ability to move, and a client that pipelines moves like any other.
//!
//! # Failures
//!
//! An entry pings each of its hosts, and ends the sessions of one that is silent ([`hosts`]). Each side also watches
//! the socket through which it hears the client (`keepalive`). The end of one socket closes the other.
//!
//! An entry that stops cannot keep its clients. It ends their input, so that the host answers all that it has got.

mod arrival;
mod balance;
pub(crate) mod departure;
pub(crate) mod entry;
mod forwarder;
mod handover;
mod host;
pub mod hosts;
pub(crate) mod messages;

use std::{
    collections::HashMap,
    io,
    sync::{Arc, OnceLock, atomic::AtomicU64},
};

use futures::{channel::oneshot, future::BoxFuture};
use parking_lot::Mutex;
use platform::{channels::Channels, clock::Tasks, descriptors::Descriptors};
use tokio::sync::{Semaphore, watch};

use self::{arrival::Redeemer, balance::BalancePlan, hosts::Hosts, messages::Ticket};

/// The most idle sessions that leave a stopping node at once, and the most busy ones. Where CPU time is short, more would
/// be no faster, and each would come closer to its timeout.
const DEPARTURES_MAX: usize = 16;
/// The same for balance, which is in no hurry, and must not slow the other sessions down.
const BALANCE_DEPARTURES_MAX: usize = 2;

/// What a node knows of the other nodes of its cluster.
pub trait Peers: Send + Sync {
    /// Returns the gRPC address of the node that leads the data of the database with this oid. Returns `None` if that
    /// is this node, or if no single node does. Fails if PD does not answer.
    fn find_leader(&self, database: u32) -> BoxFuture<'_, io::Result<Option<String>>>;

    /// Returns the id of the cluster, or 0 until the node has joined one.
    fn cluster(&self) -> u64;

    /// Returns the gRPC addresses of all nodes of the cluster.
    fn members(&self) -> Vec<String>;

    /// Returns the same without that of this node.
    fn other_members(&self) -> Vec<String>;
}

/// The other nodes, and the connections to them.
struct Network {
    peers: Box<dyn Peers>,
    hosts: Arc<Hosts>,
}

/// The turns of sessions to leave the node.
struct DepartureTurns {
    idle: Semaphore,
    /// For sessions whose transaction has just ended. They never wait long enough to get one of the others.
    busy: Semaphore,
}

impl DepartureTurns {
    fn new(count: usize) -> DepartureTurns {
        DepartureTurns { idle: Semaphore::new(count), busy: Semaphore::new(count) }
    }
}

/// A node's state as an entry and as a host.
pub struct SessionRelay {
    /// No session is relayed or moved until this is set.
    network: OnceLock<Network>,
    /// The number of sessions that this node has relayed since it started.
    pub relayed_total: AtomicU64,
    /// The number of sessions that have stayed on this node because no host was found or accepted them in time.
    pub fallbacks_total: AtomicU64,
    /// The number of sessions that have moved from this node to another.
    pub moves_total: AtomicU64,
    /// The number of moves after which the session went on here.
    pub failed_moves_total: AtomicU64,
    stop_turns: DepartureTurns,
    balance_turns: DepartureTurns,
    /// The latest plan for this node's surplus of sessions. Each session that can move has a receiver.
    plans: watch::Sender<Option<BalancePlan>>,
    /// The copies of sessions that wait for their entries.
    tickets: Mutex<HashMap<Ticket, oneshot::Sender<Redeemer>>>,
}

impl Default for SessionRelay {
    fn default() -> Self {
        // The handshakes of moves must not crowd the other nodes' ports, which probably have this node's limits.
        let departures = (Descriptors::of_process().grpc_handshakes() / 4).clamp(1, DEPARTURES_MAX);
        SessionRelay {
            network: OnceLock::new(),
            relayed_total: AtomicU64::new(0),
            fallbacks_total: AtomicU64::new(0),
            moves_total: AtomicU64::new(0),
            failed_moves_total: AtomicU64::new(0),
            stop_turns: DepartureTurns::new(departures),
            balance_turns: DepartureTurns::new(BALANCE_DEPARTURES_MAX.min(departures)),
            plans: watch::Sender::new(None),
            tickets: Mutex::default(),
        }
    }
}

impl SessionRelay {
    /// Lets sessions go to the other nodes. Their pings run among `node_tasks`. Only the first call counts.
    pub fn join(&self, peers: Box<dyn Peers>, channels: Arc<Channels>, node_tasks: Tasks) {
        self.network.get_or_init(|| Network { peers, hosts: Hosts::new(channels, node_tasks) });
    }

    /// Returns the number of this node's clients whose sessions are relayed.
    pub fn open_sessions(&self) -> usize {
        self.network.get().map_or(0, |network| network.hosts.open_sessions())
    }

    /// Returns whether the cluster has other nodes, to which a client could turn.
    pub(crate) fn has_peers(&self) -> bool {
        self.network.get().is_some_and(|network| !network.peers.other_members().is_empty())
    }
}
