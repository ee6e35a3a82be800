//! The steps of a schedule, and their description for a person.

use std::time::Duration;

use bytes::Bytes;
use proto::wire::{KvRequest, PrewriteRequest, kv_request::Body};

use crate::{
    program::Program,
    world::{Actor, ClientId, Content, Message, OLD_LEADER, World},
};

/// Outlasts a lock lease and a new leader's grace period, but no timeout of a request.
pub const LEASE_TIME: Duration = Duration::from_millis(400);
/// Outlasts the timeout of a request. Twice this outlasts a lock whose heartbeats do not arrive.
pub const TIMEOUT: Duration = Duration::from_millis(1100);

/// What can happen next. A `usize` is the index of a message in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The message arrives.
    Deliver(usize),
    /// Time passes, because someone waits for it.
    Wait(Duration),
    /// The leader of the region with this index gives way to the other store, and sends its row locks after it.
    Transfer(usize),
    Fault(Fault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The request arrives, and its reply is lost.
    LoseReply(usize),
    /// The client gives up on a request, which may arrive at any later time.
    Abandon(usize),
    /// The other store takes a region over, with or without the entries in flight. Their proposers never learn which.
    NewLeader { region: usize, keeps_entries: bool },
    /// Time passes while the messages stay in flight.
    Delay(Duration),
    /// The client dies, with the messages that it has in flight. For an old leader, that loses its handover.
    Kill(ClientId),
}

const REGION_NAMES: [&str; 2] = ["A", "B"];

impl Step {
    /// Describes a step that is about to be taken in `world`.
    pub fn describe(self, world: &World, programs: &[Program]) -> String {
        let message = |index: usize| describe_message(&world.messages[index], programs);
        match self {
            Step::Deliver(index) => message(index),
            Step::Wait(time) => format!("{time:?} pass"),
            Step::Transfer(region) => format!("region {} is transferred to the other store", REGION_NAMES[region]),
            Step::Fault(Fault::LoseReply(index)) => format!("FAULT: {}, and the reply is lost", message(index)),
            Step::Fault(Fault::Abandon(index)) => format!("FAULT: {} times out on its way", message(index)),
            Step::Fault(Fault::NewLeader { region, keeps_entries }) => {
                let entries = if keeps_entries { ", which commits the entries in flight" } else { "" };
                format!("FAULT: region {} gets a new leader{entries}", REGION_NAMES[region])
            }
            Step::Fault(Fault::Delay(time)) => format!("FAULT: no message arrives for {time:?}"),
            Step::Fault(Fault::Kill(client)) => format!("FAULT: {} dies", name_of(client, programs)),
        }
    }
}

fn name_of(client: ClientId, programs: &[Program]) -> &'static str {
    if client == OLD_LEADER { "the old leader" } else { programs[client].name }
}

fn describe_message(Message { client, content }: &Message, programs: &[Program]) -> String {
    let name = name_of(*client, programs);
    match content {
        Content::Timestamp { sender: Actor::Client(_), .. } => format!("{name} gets a timestamp"),
        Content::Timestamp { sender: Actor::Store(store), .. } => {
            format!("store {} gets a timestamp for {name}", store.0)
        }
        Content::Request { store, request, .. } => {
            format!("{name} -> store {}: {}", store.0, describe_request(request))
        }
        Content::Proposal { region, .. } => format!("region {} applies the write for {name}", REGION_NAMES[*region]),
    }
}

fn describe_request(request: &KvRequest) -> String {
    let is_for_follower = request.header.as_ref().is_some_and(|header| header.any_replica);
    match request.body.as_ref().expect("a request has a body") {
        Body::Get(get) if is_for_follower => format!("read {} from the replica", rows(&get.keys)),
        Body::Get(get) => format!("read {}", rows(&get.keys)),
        Body::LockRows(lock) => format!("lock {} ({:?})", rows(&lock.keys), lock.mode()),
        Body::RowLocks(locks) if locks.handover.is_some() => "hand the row locks over".to_owned(),
        Body::RowLocks(locks) => format!("row locks: {:?}", locks.action()),
        Body::Prewrite(prewrite) => describe_prewrite(prewrite),
        Body::Commit(commit) => format!("commit {}", rows(&commit.keys)),
        Body::Rollback(rollback) => format!("roll back {}", rows(&rollback.keys)),
        Body::CheckTxn(check) => format!("check the transaction of primary {}", rows([&check.primary])),
        Body::CheckSecondaries(check) => format!("check secondary {}", rows(&check.keys)),
        Body::Resolve(resolve) => format!("resolve {}", rows(&resolve.keys)),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    }
}

fn describe_prewrite(prewrite: &PrewriteRequest) -> String {
    let protocol = if prewrite.try_one_pc {
        "one phase"
    } else if prewrite.async_commit {
        "async commit"
    } else {
        "two phases"
    };
    format!("prewrite {} ({protocol})", rows(prewrite.mutations.iter().map(|write| &write.key)))
}

fn rows<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> String {
    let numbers = Vec::from_iter(keys.into_iter().filter_map(|key| key.last()).map(u8::to_string));
    format!("row {}", numbers.join(" and "))
}
