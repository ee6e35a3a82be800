//! The traits through which a node calls other nodes. `server` implements them over gRPC, and the simulator over its
//! network.

use async_trait::async_trait;
use proto::wire::{
    AcceptRequest, AcceptResponse, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse, PdRequest, PdResponse,
    ProbeRequest, ProbeResponse, RaftFrame, SnapshotHead, VerifyRequest, VerifyResponse,
};
use raftstore::snapshot::OutgoingSnapshot;

/// The failure of a call that got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was never sent.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// Nothing listens at the address. Only [`NodeRpc::probe`] has to tell this from `Unreachable`.
    #[error("unreachable: {0}")]
    ConnectionRefused(String),
    /// The request was sent but the response was lost. It may have been executed.
    #[error("no answer: {0}")]
    Lost(String),
}

/// Calls another node at its gRPC address. Each method is handled by the method of the same name of [`crate::Node`].
/// Every call ends: an implementation gives up by the request's deadline, or by its own timeout.
#[async_trait]
pub trait NodeRpc: Send + Sync + 'static {
    /// Asks a node for its identity.
    async fn probe(&self, address: &str, request: ProbeRequest) -> Result<ProbeResponse, CallError>;
    /// Asks a node to store a founding record (a new cluster's id and initial members), during cluster bootstrap.
    async fn accept(&self, address: &str, request: AcceptRequest) -> Result<AcceptResponse, CallError>;
    /// Sends a PD request to a node.
    async fn pd(&self, address: &str, request: PdRequest) -> Result<PdResponse, CallError>;
    /// Sends a store heartbeat to PD's node. Heartbeats to one address stay in order, and an implementation may send
    /// them all on one stream.
    async fn heartbeat(&self, address: &str, request: HeartbeatRequest) -> Result<HeartbeatResponse, CallError>;
    /// Calls a node's kv service.
    async fn kv(&self, address: &str, request: KvRequest) -> Result<KvResponse, CallError>;
    /// Asks a node to start a replica consistency check of a region, or to return its replica's hash for such a check.
    async fn verify(&self, address: &str, request: VerifyRequest) -> Result<VerifyResponse, CallError>;
}

/// Sends Raft traffic. Lossy: it drops rather than waits, and never blocks.
pub trait FrameSender: Send + Sync + 'static {
    /// Sends a batch of Raft messages to the node at `address`, after the batches sent to it before.
    fn send(&self, address: &str, frame: RaftFrame);
    /// Sends a snapshot to the node at `address`, on a separate stream. The head and blocks go to that node's
    /// [`crate::Node::receive_snapshot`], and the result to [`OutgoingSnapshot::finish`].
    fn send_snapshot(&self, address: &str, head: SnapshotHead, snapshot: OutgoingSnapshot);
}
