//! Relays a new session to the node that leads its database's data (`flaredb.session_relay`).
//!
//! ```text
//!   client ── TLS, login ──► entry node ── gRPC port, nodes' TLS: Login ──► host
//!                                       ◄── HostResponse ──────────────────
//!          ◄═══ the entry node copies bytes, and reads none of them ═══════► the session
//! ```
//!
//! **The entry node does the whole login**, and even opens the session. So login rules, channel binding, client
//! certificates and all errors are those of a direct session, and the setting has its usual sources. If the host does
//! not accept in time, that session simply goes on. Otherwise it is discarded before the client has heard of it.
//!
//! The host believes the client's identity and address because the caller has a node's certificate. No byte of the
//! client reaches it before the `Login`. It never relays the session further, so there are no loops.
//!
//! The process id and the cancel key are the host's, and any node passes a CancelRequest on. The entry node cannot see
//! where a transaction ends. When it shuts down, it tells each host on a connection of its own, and the host ends the
//! sessions as in its own shutdown.
//!
//! Each node watches the socket through which it hears the client (`keepalive`), and the entry node also
//! watches that to the host. The end of one socket closes the other.

mod entry;
mod host;
mod messages;

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::AtomicU64},
};

use parking_lot::Mutex;

pub use self::entry::Peers;
use self::host::HostedSession;
pub(crate) use self::messages::Login;

/// A node's state as an entry node and as a host.
#[derive(Default)]
pub struct SessionRelay {
    /// The other nodes. No session is relayed until they are set.
    pub peers: OnceLock<Arc<dyn Peers>>,
    /// The number of sessions that this node has relayed since it started.
    pub relayed_total: AtomicU64,
    /// The number of sessions that have stayed on this node because no host was found or accepted them in time.
    pub fallbacks_total: AtomicU64,
    /// The number of this node's clients on each host, by its gRPC address. Includes those that wait for an answer.
    clients_by_host: Mutex<BTreeMap<String, usize>>,
    /// The sessions that run here for the clients of other nodes, by process id.
    hosted_sessions: Mutex<BTreeMap<u32, HostedSession>>,
}

impl SessionRelay {
    /// Returns the number of this node's clients whose sessions run on other nodes.
    pub fn open_sessions(&self) -> usize {
        self.clients_by_host.lock().values().sum()
    }
}
