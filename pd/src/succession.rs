//! Decides what becomes of a store when another data directory appears at its address, as after the loss of a disk.
//!
//! ```text
//!             another directory takes its address              no region has a replica on it
//!   member ─────────────────────────────────────► replaced ─────────────────────────────────► retired
//!     ▲                                              │                                           │
//!     └────── it starts again, and in turn replaces the store at that address ◄──────────────────┘
//! ```
//!
//! A *replaced* store counts as down at once, so the ordinary checkers rebuild its replicas. Until then neither the
//! cluster nor the node at that address is ready, because one more stop could cost a quorum. All of this follows from
//! the stores' records, so it outlasts a change of PD, and a node that is wiped again waits for both of its former stores.
//!
//! PD cannot tell a lost disk from one that was not mounted. So nothing here is final. The rebuild consists of Raft's
//! membership changes, which need a quorum: a region that has none keeps its replica on the replaced store, and goes on
//! when that returns. A *retired* store is removed like any other, except that it may return too. Only an
//! administrator's removal, or that of a damaged store, is for good.
//!
//! A member that merely moves to the last address of another replaces nobody, because nodes may swap addresses in a
//! restart.

use proto::{
    StoreId,
    wire::{Store, StoreState},
};

use crate::{ClockReading, Cluster, cluster::DISCONNECTED_AFTER_MS, encryption};

/// Returns the record of `store` after another data directory, which runs at `address`, has taken its place.
pub fn replaced(store: &Store, address: &str) -> Store {
    Store { address: String::new(), replaced_at: address.to_owned(), ..store.clone() }
}

/// Returns whether the heartbeat with the record `reported` shows that the store `known` has started again after it
/// was replaced or retired. A retired store must meet the demands on a new one.
pub fn returns(cluster: &Cluster, known: &Store, reported: &Store) -> bool {
    let may_join = || encryption::check_newcomer(cluster, reported, &others_at(cluster, reported)).is_ok();
    !known.replaced_at.is_empty()
        && reported.boot_id > known.boot_id
        && (known.state() != StoreState::Removed || may_join())
}

/// Returns the new records of the stores whose place `known` takes back with the heartbeat `reported`.
pub fn replaced_by_return(cluster: &Cluster, known: &Store, reported: &Store) -> Vec<Store> {
    if !returns(cluster, known, reported) || reported.address != known.replaced_at {
        return Vec::new();
    }
    others_at(cluster, reported).into_iter().map(|store| replaced(store, &reported.address)).collect()
}

fn others_at<'a>(cluster: &'a Cluster, store: &Store) -> Vec<&'a Store> {
    cluster.members().filter(|other| other.address == store.address && other.id != store.id).collect()
}

/// Returns whether a store was replaced at `address`, and its replicas are not all rebuilt yet.
pub fn awaits_rebuild(cluster: &Cluster, address: &str) -> bool {
    cluster.members().any(|store| store.is_replaced() && store.replaced_at == address)
}

/// Returns the new records of the stores that are due to be retired, or to count as replaced again.
pub fn due_records(cluster: &Cluster, now: ClockReading) -> Vec<Store> {
    let due_record = |store: &Store| {
        let id = StoreId(store.id);
        if !store.is_replaced() {
            // Its last process has reported once more. That was a delayed heartbeat if no further one follows.
            let is_silent = cluster.silent_ms(now, id) > DISCONNECTED_AFTER_MS;
            return is_silent.then(|| replaced(store, &store.replaced_at));
        }

        let is_rebuilt =
            !cluster.views().any(|view| view.is_on(id)) && cluster.has_settled(now) && cluster.is_complete();
        let was_damaged = store.state() == StoreState::Down;
        let replaced_at = if was_damaged { String::new() } else { store.replaced_at.clone() };
        is_rebuilt.then(|| Store { state: StoreState::Removed as i32, replaced_at, ..store.clone() })
    };
    cluster.members().filter(|store| !store.replaced_at.is_empty()).filter_map(due_record).collect()
}
