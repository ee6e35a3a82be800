//! The stored reference to a session, in the records of advisory locks, replication slots and origins.

use prost::Message;

/// A session on any node. It may have ended since it was recorded; `gateway::liveness` finds that out.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SessionRef {
    /// The id of the session's gateway, which is new at each start of the node.
    #[prost(uint64, tag = "1")]
    pub gateway: u64,
    /// The session's process id, as `pg_backend_pid()` returns it.
    #[prost(uint32, tag = "2")]
    pub pid: u32,
    /// The id of the store on the session's node; 0 if it has none.
    #[prost(uint64, tag = "3")]
    pub store: u64,
}
