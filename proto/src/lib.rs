//! FlareDB's shared types: ids, keys, regions, timestamps, messages. No behaviour, and no workspace dependencies.
//!
//! # Glossary
//!
//! | term | meaning |
//! | --- | --- |
//! | **Cluster** | all nodes that share a founding record; [`ClusterId`] |
//! | **Node** | one process |
//! | **Store** | all replicas of one node, and its engines; [`StoreId`] |
//! | **Region** | a range of keys + an [`Epoch`] + [`Peer`]s; [`Region`] |
//! | **Epoch** | the versions of a region's membership and key range; every request carries its sender's epoch |
//! | **Peer** | a membership record: peer id, store id, role |
//! | **Replica** | the live object of one region on one store |
//! | **Driver** | the code that does I/O for a core, which is a pure state machine |
//! | **Entry** | one record of a region's Raft log |
//! | **Proposal** | one caller's write to be replicated; an entry can carry several |
//! | **Batch** | the mutations of a proposal; [`Batch`] |
//! | **Term, index** | as in Raft; [`Term`], [`LogIndex`] |
//! | **Lease** | the time in which a leader may serve reads locally; also a gateway's right to use a catalog version |
//! | **PD** | the placement driver: a role of region 1's leader |
//! | **TSO** | PD's timestamp oracle; [`Timestamp`] |
//! | **Cluster time, confirmed time** | Unix time by the majority of the clocks; the time that may expire data; see [`clock_history`] |
//! | **Gateway** | the SQL side of a node: sessions and the catalog cache |
//! | **Operator, step** | a change to a region that PD is executing, and one stage of it |
//! | **Placement policy, rule** | the number of replicas, the allowed stores and the preferred leaders; a policy with its key ranges |
//! | **Affinity** | the gateway that uses a region most, or that several share it; places the region's leader |
//! | **Placement group, home, copyset** | tables that are used together; the store that should lead them; the stores of their replicas |
//! | **Merge: source, target** | one region taken over by its neighbour; the target keeps its id |
//! | **Mark** | an entry at which every replica hashes its state, so that replicas can be compared |
//! | **Quarantine** | a store's key ranges that differ from other replicas, and answer no read; also the files of a damaged store, set aside |
//! | **Handover** | what a leader that resigns tells its successor, so that this need not wait: PD's last timestamp, or the end of a region's lock leases |
//! | **Founder, founding record** | the nodes that made the cluster, and what they agreed on |
//! | **Prewrite, commit, primary, lock** | as in Percolator; see `kv` |
//! | **Spill** | a large transaction stores its writes as locks before its commit |
//! | **Run lock, run** | one record that locks many sorted keys of a transaction; see `raftstore::engine::run` |
//! | **Sorted run** | rows in key order in one buffer, as loads and external sorts pass them on; `kv::SortedRun` |
//! | **Unpack, dissolve** | turn a run lock into versions; into single locks |
//! | **Row lock** | keeps other transactions off a row until its owner ends; in the leader's memory. (Prewrite's *lock* is stored.) |
//! | **Wait, deadlock** | a transaction blocked on a row lock; a cycle of waits, whose youngest transaction aborts |
//! | **Validation** | a serializable transaction's check that the spans it read are unchanged at its commit timestamp |
//! | **Async commit** | a multi-region commit that takes effect once all keys (primary and secondaries) are locked |
//! | **Safe point** | the timestamp below which snapshots are refused; versions that only they can see are deleted |
//! | **Change feed, step** | the committed writes of key ranges; its part between two timestamps; see `kv::feed` |
//! | **Resolved timestamp** | a timestamp at or below which nothing can commit any more in a key range |
//! | **Service safe point** | a durable claim, such as that of a replication slot, that holds the safe point back |
//! | **Namespace** | a named part of the key space for the public KV service, strong or eventual; see `kv::space` |
//! | **Spare follower** | a follower that the leader's next quorum does not need; it gets its appends in batches |
//! | **Segment** | a key range in the row cache, with the newest version of each key |
//! | **Cluster version** | the number that says which formats nodes may write; see [`version`] |
//! | **Master key** | the key that the operator gives a node; it only seals the data keys |
//! | **Data key** | a random key of one store, from which the keys of its files and log entries are derived |
//! | **Resource group** | a database or role with its own share of the CPU and its quotas; see `gateway::resources` |
//! | **Key plan** | a statement compiled to key accesses; see `sql` |
//!
//! The messages are generated from `proto/proto/flaredb/v1/*.proto` into [`wire`]; types with rules of their
//! own ([`Region`], [`Epoch`], …) are written by hand and convert to and from them.

pub mod batch;
pub mod clock_history;
pub mod error;
pub mod id;
pub mod keyspace;
pub mod placement;
pub mod region;
pub mod settings;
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
