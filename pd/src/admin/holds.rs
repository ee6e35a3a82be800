//! Holds keep PD from undoing a move by hand.
//!
//! A hold covers keys, not a region, so it passes to the parts of a region that grows and splits. It bars only what is
//! optional ([`yields_to_hold`]): a lost replica is replaced, and a store is drained, whatever is held. So a move that a
//! repair would undo is refused, unless it asks for no hold.

use std::collections::BTreeMap;

use proto::{
    KeyRange, RegionId, StoreId,
    keyspace::{SQL_KEYSPACE, split_table_prefix, table_range},
    wire::{Hold, Refusal, RefusalCode},
};

use super::refusal;
use crate::{
    Cluster,
    checker::held_leader,
    operator::{Kind, Plan},
};

/// The length and the end of a hold without a limit.
pub const PINNED: u64 = u64::MAX;
/// The maximum number of holds. Each planning round looks up the regions of all.
const HOLDS_MAX: usize = 2_000;

/// A hold's number with its new state. `None` removes it.
pub type HoldChange = (u64, Option<Hold>);

/// Returns whether a hold on one of its regions bars `plan`.
pub fn yields_to_hold(plan: &Plan) -> bool {
    let is_optional = plan.kind == Kind::Improve && plan.rule != held_leader::RULE;
    let moves = plan.new_leader().is_some() || plan.promotions().next().is_some() || plan.neighbour().is_some();
    is_optional && moves
}

/// The holds, by the sequence numbers of the operations that have left them. No two overlap.
#[derive(Clone, Debug, Default)]
pub struct Holds(BTreeMap<u64, Hold>);

fn ranges_of(hold: &Hold) -> impl Iterator<Item = KeyRange> {
    hold.ranges.iter().cloned().map(KeyRange::from)
}

fn overlaps(hold: &Hold, range: &KeyRange) -> bool {
    let is_below = |key: &[u8], end: &[u8]| end.is_empty() || key < end;
    hold.ranges.iter().any(|held| is_below(&held.start_key, &range.end) && is_below(&range.start, &held.end_key))
}

/// Returns the parts of `range` that lie outside of `hole`.
fn subtract(range: KeyRange, hole: &KeyRange) -> Vec<KeyRange> {
    range.cut_at([&hole.start, &hole.end]).into_iter().filter(|piece| !hole.covers(piece)).collect()
}

/// Returns the keys that the hold of a region covers. The last region also has the `unused` keys of all future tables,
/// of which it holds at most the table in which it begins.
pub(crate) fn held_keys(region: &KeyRange, unused: Option<&KeyRange>) -> Vec<KeyRange> {
    let used = unused.map_or_else(|| vec![region.clone()], |unused| subtract(region.clone(), unused));
    match split_table_prefix(&region.start) {
        _ if !used.is_empty() => used,
        Some((SQL_KEYSPACE, table, _)) => Vec::from_iter(region.intersect(&table_range(SQL_KEYSPACE, table))),
        _ => vec![region.clone()],
    }
}

impl Holds {
    /// Returns all holds as changes.
    pub fn all(&self) -> Vec<HoldChange> {
        self.0.iter().map(|(number, hold)| (*number, Some(hold.clone()))).collect()
    }

    /// Returns the longest hold on a key of `range`.
    pub fn of(&self, range: &KeyRange) -> Option<&Hold> {
        self.0.values().filter(|hold| overlaps(hold, range)).max_by_key(|hold| hold.expires_ms)
    }

    /// Returns the held regions, each with the store that shall lead it.
    pub fn by_region(&self, cluster: &Cluster) -> BTreeMap<RegionId, Option<StoreId>> {
        let mut held = BTreeMap::new();
        for hold in self.0.values() {
            let leader = (hold.leader_store != 0).then_some(StoreId(hold.leader_store));
            for range in ranges_of(hold) {
                held.extend(cluster.regions(&range, 0).into_iter().map(|view| (view.id(), leader)));
            }
        }
        held
    }

    /// Fails if no hold can be added on `range`.
    pub fn check_room(&self, range: &KeyRange) -> Result<(), Refusal> {
        if self.0.len() >= HOLDS_MAX && self.of(range).is_none() {
            return Err(refusal(RefusalCode::ResourceExhausted, format!("{HOLDS_MAX} regions are held: release some")));
        }
        Ok(())
    }

    /// Returns the changes after which no key of `range` is held.
    pub fn release(&self, range: &KeyRange) -> Vec<HoldChange> {
        let without_range = |hold: &Hold| {
            let ranges =
                Vec::from_iter(ranges_of(hold).flat_map(|held| subtract(held, range)).map(|piece| (&piece).into()));
            (!ranges.is_empty()).then(|| Hold { ranges, ..hold.clone() })
        };
        let affected = self.0.iter().filter(|(_, hold)| overlaps(hold, range));
        affected.map(|(number, hold)| (*number, without_range(hold))).collect()
    }

    /// Returns the changes that remove the holds which have ended by `now_ms`, a physical time.
    pub fn expire(&self, now_ms: u64) -> Vec<HoldChange> {
        self.0.iter().filter(|(_, hold)| hold.expires_ms <= now_ms).map(|(number, _)| (*number, None)).collect()
    }

    pub(crate) fn apply(&mut self, changes: Vec<HoldChange>) {
        for (number, hold) in changes {
            match hold {
                Some(hold) => self.0.insert(number, hold),
                None => self.0.remove(&number),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releasing_one_part_of_a_split_region_keeps_the_others() {
        let mut holds = Holds::default();
        let ranges = vec![(&KeyRange::new("b", "")).into()];
        holds.apply(vec![(1, Some(Hold { ranges, expires_ms: PINNED, leader_store: 2 }))]);

        holds.apply(holds.release(&KeyRange::new("d", "f")));
        holds.apply(holds.release(&KeyRange::new("x", "")));
        let is_held = |start: &'static str, end: &'static str| holds.of(&KeyRange::new(start, end)).is_some();
        let parts = [is_held("a", "b"), is_held("b", "d"), is_held("d", "f"), is_held("f", "x"), is_held("x", "")];
        assert_eq!(parts, [false, true, false, true, false]);

        assert_eq!(holds.release(&KeyRange::default()), [(1, None)]);
    }
}
