//! Which gateways may still believe that they hold a lease: what their sessions hold beyond transactions (advisory locks) is
//! somebody else's only when they do not. PURE.
//!
//! A gateway measures its lease by its own monotonic clock, and so does PD here. PD's timestamps are no measure: they
//! may step forward when another node, whose wall clock is ahead, becomes PD. An older PD may have granted a
//! lease until the moment when this one took office.
//!
//! A gateway whose process is gone need not be waited for, once that is certain:
//!
//! ```text
//!   process 6 of store 2, gateway 41 ✝       its data directory was locked: process 7 runs, so 6 has ended
//!   process 7, gateway 57: "I have outlived"  every store refuses what 6 has sent, and has done with what it had begun
//! ```
//!
//! The proof comes with each request for a lease, since every PD hears it anew. When the gateways of all stores have a lease of this
//! PD, and have said so, none of an older PD's time is left that this one does not know.

use std::collections::{BTreeMap, BTreeSet};

use proto::StoreId;

use crate::catalog_lease::{LEASE_MS, MAX_GATEWAYS};

/// A lease, the second for which its grant may be on the way to a gateway that waits for news, and clocks that drift.
const BELIEF_MS: u64 = LEASE_MS + 2_000;

/// One start of a store's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// Of this store; 0: of none.
    pub store: StoreId,
    /// Grows with every start.
    pub boot_id: u64,
}

#[derive(Clone, Copy, Debug)]
struct Heard {
    at_ms: u64,
    process: Process,
    /// Its process has ended, and nothing that it has sent can be written.
    over: bool,
}

/// When each was heard of last.
#[derive(Clone, Debug, Default)]
pub struct Gateways {
    since_ms: u64,
    heard: BTreeMap<u64, Heard>,
    /// Stores whose gateway has a lease of this PD, and whose earlier processes are over.
    known: BTreeSet<StoreId>,
    /// No gateway of an older PD's time is left that was not heard of.
    knows_all: bool,
}

impl Gateways {
    /// PD takes office.
    pub fn new(now_ms: u64) -> Self {
        Gateways { since_ms: now_ms, ..Gateways::default() }
    }

    /// A gateway of this process asks for its lease. `false`: it is over, and the request comes late.
    pub fn hear(&mut self, gateway: u64, process: Process, now_ms: u64) -> bool {
        if self.heard.len() >= MAX_GATEWAYS {
            self.heard.retain(|_, heard| now_ms.saturating_sub(heard.at_ms) < BELIEF_MS);
        }
        let over = self.heard.get(&gateway).is_some_and(|heard| heard.over);
        if !over {
            self.heard.insert(gateway, Heard { at_ms: now_ms, process, over });
        }
        !over
    }

    /// Nothing that earlier processes of the store have sent can be written any more: their gateways, which are over from now on.
    pub fn outlived(&mut self, by: Process) -> Vec<u64> {
        let earlier = |heard: &Heard| heard.process.store == by.store && heard.process.boot_id < by.boot_id;
        let ended = self.heard.iter_mut().filter(|(_, heard)| earlier(heard) && !heard.over);
        let over = |(gateway, heard): (&u64, &mut Heard)| {
            heard.over = true;
            *gateway
        };
        ended.map(over).collect()
    }

    /// The gateway of a store that has outlived its earlier processes has got a lease of this PD. Whether that was the last of `stores`,
    /// which are all there are.
    pub fn knows(&mut self, store: StoreId, stores: impl IntoIterator<Item = StoreId>) -> bool {
        self.known.insert(store);
        let knows_all = stores.into_iter().all(|store| self.known.contains(&store));
        knows_all && !std::mem::replace(&mut self.knows_all, true)
    }

    /// The store of a gateway's node.
    pub fn store_of(&self, gateway: u64) -> Option<StoreId> {
        self.heard.get(&gateway).map(|heard| heard.process.store)
    }

    /// Whether it may believe that it holds one. "No" is for good: it has noticed, or is over.
    pub fn is_alive(&self, gateway: u64, now_ms: u64) -> bool {
        let heard = self.heard.get(&gateway);
        let since = if self.knows_all { None } else { Some(self.since_ms) };
        let last = heard.map(|heard| heard.at_ms).max(since);
        !heard.is_some_and(|heard| heard.over) && last.is_some_and(|last| now_ms.saturating_sub(last) < BELIEF_MS)
    }

    /// Those that may; 0 stands for those that an older PD may have heard of.
    pub fn alive(&self, now_ms: u64) -> Vec<u64> {
        let older = (!self.knows_all && now_ms.saturating_sub(self.since_ms) < BELIEF_MS).then_some(0);
        let believes = |heard: &Heard| !heard.over && now_ms.saturating_sub(heard.at_ms) < BELIEF_MS;
        let heard = self.heard.iter().filter(|(_, heard)| believes(heard));
        older.into_iter().chain(heard.map(|(gateway, _)| *gateway)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(store: u64, boot_id: u64) -> Process {
        Process { store: StoreId(store), boot_id }
    }

    #[test]
    fn a_gateway_is_alive_as_long_as_any_lease_of_it_may_run() {
        let mut gateways = Gateways::new(1_000);
        assert!(gateways.is_alive(7, 1_000 + BELIEF_MS - 1), "an older PD may have granted one");
        assert!(!gateways.is_alive(7, 1_000 + BELIEF_MS));
        gateways.hear(7, process(1, 1), 5_000);
        assert!(gateways.is_alive(7, 5_000 + BELIEF_MS - 1) && !gateways.is_alive(8, 5_000 + BELIEF_MS - 1));
        assert!(!gateways.is_alive(7, 5_000 + BELIEF_MS));
        assert_eq!(gateways.alive(5_000), [0, 7], "an older PD may have granted one to somebody else");
        assert_eq!(gateways.alive(1_000 + BELIEF_MS), [7]);
        assert_eq!(gateways.alive(5_000 + BELIEF_MS), Vec::<u64>::new());
    }

    #[test]
    fn one_that_was_outlived_is_over_at_once() {
        let mut gateways = Gateways::new(1_000);
        gateways.hear(7, process(1, 1), 2_000);
        gateways.hear(8, process(2, 1), 2_000);
        gateways.hear(9, process(1, 2), 2_500);
        assert!(gateways.is_alive(7, 2_500), "a later process runs, but what this one sent may still be written");
        assert_eq!(gateways.outlived(process(1, 2)), [7]);
        assert_eq!(gateways.outlived(process(1, 2)), Vec::<u64>::new(), "that is no news");
        assert!(!gateways.hear(7, process(1, 1), 2_600) && !gateways.is_alive(7, 2_600), "a late request");
        assert_eq!(gateways.alive(2_600), [0, 8, 9]);
    }

    #[test]
    fn when_all_stores_are_known_nobody_else_can_hold_an_older_lease() {
        let mut gateways = Gateways::new(1_000);
        let stores = [1, 2].map(StoreId);
        gateways.hear(7, process(1, 1), 1_100);
        assert!(!gateways.knows(StoreId(1), stores) && gateways.is_alive(8, 1_100));
        gateways.hear(9, process(2, 4), 1_200);
        assert!(gateways.knows(StoreId(2), stores) && !gateways.knows(StoreId(2), stores));
        assert!(!gateways.is_alive(8, 1_200) && gateways.is_alive(9, 1_200));
        assert_eq!(gateways.alive(1_200), [7, 9]);
    }
}
