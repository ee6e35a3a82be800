//! FlareDB's shared types: ids, keys, regions, timestamps, messages. No behaviour, and no workspace dependencies.
//!
//! The glossary of the whole project is `docs/start/glossary.md`.
//!
//! - [`id`], [`region`], [`store`] and [`placement`] say what a cluster consists of, and where its replicas may lie.
//! - [`keyspace`] divides the keys, and a [`Batch`] changes them.
//! - [`timestamp`] orders transactions, and [`clock_history`] relates timestamps to Unix time.
//! - [`version`] and [`settings`] are what all nodes of a cluster agree on.
//!
//! The messages are generated from `proto/proto/flaredb/v1/*.proto` into [`wire`]; types with rules of their
//! own ([`Region`], [`Epoch`], …) are written by hand and convert to and from them.

pub mod batch;
pub mod clock_history;
pub mod error;
pub mod id;
mod job;
pub mod keyspace;
pub mod placement;
pub mod region;
pub mod settings;
mod stop;
pub mod store;
pub mod timestamp;
pub mod units;
pub mod version;

/// Generated messages, as they go over the wire.
#[allow(missing_docs, clippy::all)]
pub mod wire {
    include!(concat!(env!("OUT_DIR"), "/flaredb.v1.rs"));
}

pub use batch::{Batch, Cf};
pub use id::{ClusterId, LogIndex, PD_REGION, PeerId, RegionId, StoreId, Term};
pub use region::{Epoch, KeyRange, Malformed, Peer, PeerRole, Region};
pub use timestamp::Timestamp;

/// Version of the messages between nodes; a node refuses a peer whose version it does not know.
pub const PROTOCOL_VERSION: u32 = 1;
