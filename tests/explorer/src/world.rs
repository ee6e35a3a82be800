//! What lies between the actors: messages in flight, timers, the regions' logs, and a hash of each actor's inputs.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{channel::oneshot, future::BoxFuture};
use proto::{
    Batch, Epoch, KeyRange, LogIndex, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term, Timestamp,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix},
    wire::KvRequest,
};
use raftstore::{Instant, ProposeError};

/// The stores. At first each leads the region with the same index.
pub const STORES: [StoreId; 2] = [StoreId(1), StoreId(2)];
/// The rows. The first two lie in the first region.
pub const ROWS: [Row; 4] = [1, 2, 3, 4];
/// The clients of a scenario, the one that writes the first rows and reads the last ones, and [`OLD_LEADER`].
pub const MAX_CLIENTS: usize = 5;
/// The client through which a store hands its row locks over.
pub const OLD_LEADER: ClientId = MAX_CLIENTS - 1;

/// The number of a row, which holds a list.
pub type Row = u8;
/// The index of a client.
pub type ClientId = usize;

/// Returns the key of `row`, in a user's table.
pub fn key_of(row: Row) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, FIRST_USER_TABLE, 0)[..], &[row]].concat().into()
}

/// Returns the index of `store` in [`STORES`].
pub fn index_of(store: StoreId) -> usize {
    store.0 as usize - 1
}

/// A party with a state of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Actor {
    Client(ClientId),
    Store(StoreId),
}

/// A message in flight, and the client on whose behalf it was sent.
pub struct Message {
    pub client: ClientId,
    pub content: Content,
}

impl Message {
    /// Returns whether this is a request for whose reply nobody waits any more.
    pub fn is_abandoned(&self) -> bool {
        matches!(&self.content, Content::Request { reply, .. } if reply.as_ref().is_none_or(oneshot::Sender::is_canceled))
    }

    /// Returns whether the client has sent it, and not a store on its behalf.
    pub fn is_from_client(&self) -> bool {
        matches!(self.content, Content::Request { .. } | Content::Timestamp { sender: Actor::Client(_), .. })
    }
}

pub enum Content {
    /// A request for a timestamp.
    Timestamp { sender: Actor, reply: oneshot::Sender<Timestamp> },
    /// A client's request. It stays in flight without `reply` once the client has been told that the reply is lost.
    Request { store: StoreId, request: Box<KvRequest>, reply: Option<oneshot::Sender<kv::Reply>> },
    /// A log entry on its way to a quorum. `region` is an index.
    Proposal { region: usize, batch: Batch, reply: oneshot::Sender<Result<(), ProposeError>> },
}

pub struct Timer {
    pub owner: Actor,
    /// `None` for a client that waits for another transaction's lock.
    pub due: Option<Instant>,
    pub wake: oneshot::Sender<()>,
}

/// What a region's replicas agree on.
pub struct RaftGroup {
    pub region: Arc<Region>,
    pub leader: StoreId,
    pub term: Term,
    pub applied: LogIndex,
    /// `None` for the first leader.
    pub elected_at: Option<Instant>,
}

impl RaftGroup {
    fn new(index: usize, range: KeyRange) -> Self {
        // Region 1 is PD's.
        let id = RegionId(index as u64 + 2);
        let peers = STORES.map(|store| Peer { id: PeerId(id.0 * 10 + store.0), store, role: PeerRole::Voter });
        let region = Region { id, range, epoch: Epoch { conf_ver: 1, version: 1 }, peers: peers.to_vec() };
        RaftGroup {
            region: Arc::new(region),
            leader: STORES[index],
            term: Term(1),
            applied: LogIndex(1),
            elected_at: None,
        }
    }

    pub fn peer_on(&self, store: StoreId) -> Peer {
        self.region.peers[index_of(store)]
    }
}

pub struct World {
    pub now: Instant,
    pub groups: [RaftGroup; 2],
    /// In the order of their sending.
    pub messages: Vec<Message>,
    pub timers: Vec<Timer>,
    /// Tasks that have not been polled yet.
    pub new_tasks: Vec<BoxFuture<'static, ()>>,
    /// The client whose request a store is working on.
    pub served_client: ClientId,
    /// The clients that send and receive nothing any more.
    pub is_dead: [bool; MAX_CLIENTS],
    /// The clients whose last reply told the status of another transaction.
    pub is_polling: [bool; MAX_CLIENTS],
    last_ts: Timestamp,
    input_hashes: [u64; MAX_CLIENTS + STORES.len()],
}

impl World {
    pub fn new() -> Self {
        let border = key_of(ROWS[2]);
        let ranges = [KeyRange::new(Bytes::new(), border.clone()), KeyRange::new(border, Bytes::new())];
        World {
            // Leases look back from now, so the clock does not start at zero.
            now: Instant(Duration::from_secs(3600)),
            groups: std::array::from_fn(|index| RaftGroup::new(index, ranges[index].clone())),
            messages: Vec::new(),
            timers: Vec::new(),
            new_tasks: Vec::new(),
            served_client: 0,
            is_dead: Default::default(),
            is_polling: Default::default(),
            last_ts: Timestamp::ZERO,
            input_hashes: Default::default(),
        }
    }

    pub fn group(&self, id: RegionId) -> Option<&RaftGroup> {
        self.groups.iter().find(|group| group.region.id == id)
    }

    pub fn issue_timestamp(&mut self) -> Timestamp {
        self.last_ts = self.last_ts.next().max(Timestamp::new(self.now.0.as_millis() as u64, 0));
        self.last_ts
    }

    /// Notes that `actor` has learnt `input`. Whatever can change an actor's behaviour must pass through here.
    pub fn record_input(&mut self, actor: Actor, input: impl Hash) {
        let slot = Self::slot_of(actor);
        self.input_hashes[slot] = hash((self.input_hashes[slot], input));
    }

    /// Notes that all actors have learnt `input`.
    pub fn record_input_of_all(&mut self, input: impl Hash + Copy) {
        self.input_hashes = self.input_hashes.map(|earlier| hash((earlier, input)));
    }

    /// Notes that two actors have used a state that they share, so that each depends on the other's past.
    pub fn record_shared_state(&mut self, actors: [Actor; 2]) {
        let pasts = actors.map(|actor| self.input_hashes[Self::slot_of(actor)]);
        for actor in actors {
            self.record_input(actor, pasts);
        }
    }

    /// Returns a hash that is the same for schedules which have given each actor the same inputs.
    pub fn fingerprint(&self) -> u64 {
        // What counts as a reordering depends on the order in which the stores have sent each client's messages.
        let mut senders = Vec::from_iter(self.messages.iter().filter_map(|message| match message.content {
            Content::Timestamp { sender: Actor::Store(store), .. } => Some((message.client, store)),
            Content::Proposal { region, .. } => Some((message.client, self.groups[region].leader)),
            _ => None,
        }));
        senders.sort_by_key(|(client, _)| *client);
        hash((self.input_hashes, self.last_ts.0, senders))
    }

    fn slot_of(actor: Actor) -> usize {
        match actor {
            Actor::Client(client) => client,
            Actor::Store(store) => MAX_CLIENTS + index_of(store),
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
