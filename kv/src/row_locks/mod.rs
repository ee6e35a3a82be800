//! Row locks: who holds which rows of the regions led here, and who waits for them. PURE: events with the time in,
//! grants out.
//!
//! ```text
//!                 KEY SHARE   SHARE   NO KEY UPDATE   UPDATE        a request is granted when it conflicts with
//! KEY SHARE           –         –           –           ×           no holder, and with nobody who came before it
//! SHARE               –         –           ×           ×           and still waits; who holds a weaker lock of
//! NO KEY UPDATE       –         ×           ×           ×           the row already goes before those
//! UPDATE              ×         ×           ×           ×
//!
//!   row a   [T1 UPDATE]  T2 NO KEY UPDATE  T3 SHARE      T2 waits for T1, T3 for T2 (and so for T1)
//! ```
//!
//! Two modes are FlareDB's own. KEY WRITE is UPDATE by a transaction that inserts, deletes or changes the key. PROBE is no lock:
//! it waits for NO KEY UPDATE and KEY WRITE, as PostgreSQL's check of a unique key waits for writers and not for lockers.
//!
//! They live in the leader's memory only. That is enough, because nobody trusts them alone: a prewrite checks that
//! nothing was committed under its key since the lock's owner saw it, and a lock that no write follows is
//! asked for once more while its transaction commits ([`RowLocks::holds`]). What is lost with a leader costs its
//! owners a 40001 and nothing else. So an entry belongs to a [`Place`], a region and a term: of another term of that
//! region nothing counts any more. A split keeps the entries, and their proofs where this store is the new region's first leader. Who waits goes on
//! waiting in the next term of the same leader, and may be granted there what another leader had granted it before: an
//! owner names the term in which it was told that it holds a row.
//!
//! An owner that is not heard of (requests, [`RowLocks::keep`]) loses everything at the time it was told. Nothing here
//! has a timer: whoever comes or asks again finds what has run out.

mod packs;
mod wait_edges;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet, hash_map::Entry};
use proto::{KeyRange, RegionId, Term, Timestamp, wire::RowLockMode};
use raftstore::Instant;
use smallvec::SmallVec;

pub use wait_edges::Wait;

/// Rows locked and waited for on one store at most: some 200 bytes each.
pub const MAX_ROWS: usize = 1_000_000;
/// Between two searches for owners that are not heard of any more and whom nobody waits for.
const SWEEP: std::time::Duration = std::time::Duration::from_secs(10);

/// A row with more holders and waiters than this is not searched for dead owners at every claim,
const CROWD: usize = 32;
/// but once in this time: each of n waiters asks again and again.
const CROWD_REFRESH: std::time::Duration = std::time::Duration::from_millis(100);

/// Splits that are remembered. A lock from before them cannot be proven.
const MAX_SPLITS: usize = 4096;

/// Where a lock is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The region that held the row.
    pub region: RegionId,
    /// Of its leader.
    pub term: Term,
}

impl From<proto::wire::RowLockPlace> for Place {
    fn from(place: proto::wire::RowLockPlace) -> Self {
        Place { region: RegionId(place.region_id), term: Term(place.term) }
    }
}

impl From<Place> for proto::wire::RowLockPlace {
    fn from(place: Place) -> Self {
        Self { region_id: place.region.0, term: place.term.0 }
    }
}

/// What a transaction wants.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The transaction, by its start timestamp.
    pub owner: Timestamp,
    /// How.
    pub mode: RowLockMode,
    /// Until when it counts as alive if nothing more is heard of it.
    pub until: Instant,
    /// For people who look at who waits for whom: the statement.
    pub label: Bytes,
    /// Another transaction of the same client, which does not go on while this one waits; zero: none.
    pub twin: Timestamp,
    /// How many downgrades the transaction has begun ([`RowLocks::downgrade`]).
    pub downgrades: u64,
}

/// Of one that waits for others behind what it holds: as in [`Claim`].
#[derive(Clone, Debug, Default)]
pub struct Waiter {
    /// The statement.
    pub label: Bytes,
    /// Another transaction of the same client.
    pub twin: Timestamp,
}

/// What became of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claimed {
    /// The row is the owner's, in the mode asked for or a stronger one.
    Held,
    /// It waits in the row's queue.
    Waits,
    /// [`MAX_ROWS`].
    Full,
}

/// A waiting claim has been granted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// To this transaction.
    pub owner: Timestamp,
    /// This row.
    pub key: Bytes,
}

/// One row with its owners and its queue; never empty.
#[derive(Debug, Default)]
struct Row {
    holders: SmallVec<[Part; 1]>,
    /// First come first served.
    queue: Vec<Part>,
    /// When it was last searched for dead owners.
    refreshed: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Part {
    owner: Timestamp,
    mode: RowLockMode,
    /// Where it was asked for first.
    place: Place,
}

#[derive(Debug)]
struct Owner {
    until: Instant,
    label: Bytes,
    /// Waits while the owner waits.
    twin: Timestamp,
    /// The greatest [`Claim::downgrades`].
    downgrades: u64,
    /// Held or waited for.
    keys: HashSet<Bytes>,
    /// Behind a row that it holds, whoever else has to end before it goes on.
    behind: Option<(Bytes, Vec<Timestamp>)>,
}

impl Owner {
    /// Of no row yet.
    fn until(until: Instant) -> Self {
        Owner { until, label: Bytes::new(), twin: Timestamp::ZERO, downgrades: 0, keys: HashSet::new(), behind: None }
    }
}

/// The row locks of one store.
#[derive(Debug, Default)]
pub struct RowLocks {
    /// The order of this map and of [`Owner::keys`] differs between runs, so whatever lists their keys sorts them.
    rows: HashMap<Bytes, Row>,
    owners: BTreeMap<Timestamp, Owner>,
    packs: Vec<packs::Pack>,
    swept: Instant,
    /// The places before and after each of the latest splits, oldest first.
    splits: VecDeque<(Place, Place)>,
}

/// Whether a lock in mode `held` keeps another transaction from mode `wanted` (PostgreSQL manual, table 13.3).
pub fn conflicts(held: RowLockMode, wanted: RowLockMode) -> bool {
    use RowLockMode::{KeyShare, KeyWrite, NoKeyWrite, Probe, Share, Update};
    let (weak, strong) = (held.min(wanted), held.max(wanted));
    match weak {
        Probe => matches!(held, NoKeyWrite | KeyWrite),
        KeyShare => strong >= Update,
        Share => strong > Share,
        _ => true,
    }
}

/// Whether a claim in mode `wanted` waits for an earlier claim that still waits. A probe does not: a waiter has written nothing.
fn queues_behind(earlier: RowLockMode, wanted: RowLockMode) -> bool {
    wanted != RowLockMode::Probe && conflicts(earlier, wanted)
}

impl RowLocks {
    /// Asks for a row, or for the result of an earlier claim. Whoever it frees the way for besides is in `grants`.
    pub fn claim(&mut self, key: &Bytes, place: Place, claim: Claim, now: Instant, grants: &mut Vec<Grant>) -> Claimed {
        self.sweep(now);
        self.bury(claim.owner, now, grants);
        let Claim { owner, mode, until, label, twin, downgrades } = claim;
        let (part, is_full) = (Part { owner, mode, place }, self.rows.len() >= MAX_ROWS);
        let claimed = match self.rows.entry(key.clone()) {
            Entry::Vacant(_) if is_full => return Claimed::Full,
            Entry::Vacant(free) => free.insert(Row::default()).claim(part),
            Entry::Occupied(_) => {
                self.refresh(key, Some(place), now, grants);
                self.rows.entry(key.clone()).or_default().claim(part)
            }
        };
        let entry = self.owners.entry(owner).or_insert_with(|| Owner::until(until));
        entry.until = entry.until.max(until);
        (entry.label, entry.twin) = (label, twin);
        entry.downgrades = entry.downgrades.max(downgrades);
        entry.keys.insert(key.clone());
        claimed
    }

    /// The transactions that hold a row of `range`, or wait for one.
    pub fn owners_in(&self, range: &KeyRange) -> BTreeSet<Timestamp> {
        let rows = self.rows.iter().filter(|(key, _)| range.contains(key));
        rows.flat_map(|(_, row)| row.holders.iter().chain(&row.queue))
            .map(|part| part.owner)
            .chain(self.pack_owners(range))
            .collect()
    }

    /// A written lock of `holder` stands on a row that `claimant` was given: the holder goes before it, until then if nothing is
    /// heard of it. So others wait for it here, and circles are found.
    pub fn yield_to(&mut self, holder: Timestamp, key: &Bytes, claimant: Timestamp, until: Instant) {
        let Some(row) = self.rows.get_mut(key) else { return };
        if row.holders.iter().any(|part| part.owner == holder) {
            return;
        }
        let Some(at) = row.holders.iter().position(|part| part.owner == claimant) else { return };
        let part = row.holders.swap_remove(at);
        row.queue.retain(|waiting| waiting.owner != claimant);
        row.queue.insert(0, part);
        row.holders.push(Part { owner: holder, mode: RowLockMode::KeyWrite, place: part.place });
        let entry = self.owners.entry(holder).or_insert_with(|| Owner::until(until));
        entry.until = entry.until.max(until);
        entry.keys.insert(key.clone());
    }

    /// The owner gives these rows up, held or waited for.
    pub fn release<'k>(&mut self, owner: Timestamp, keys: impl IntoIterator<Item = &'k Bytes>) -> Vec<Grant> {
        let mut grants = Vec::new();
        for key in keys {
            let Some(entry) = self.owners.get_mut(&owner) else { break };
            if entry.keys.remove(key) {
                if entry.keys.is_empty() {
                    self.owners.remove(&owner);
                }
                self.drop_parts(key, |part| part.owner == owner, &mut grants);
            }
        }
        self.drop_packs(owner);
        grants
    }

    /// Weakens the owner's locks of these rows to `mode`, and ends its waits for them. `number` counts the owner's downgrades
    /// from 1. A downgrade that a later claim has overtaken is ignored, because the owner may rely on the stronger mode again.
    pub fn downgrade(&mut self, owner: Timestamp, keys: &[Bytes], mode: RowLockMode, number: u64) -> Vec<Grant> {
        let mut grants = Vec::new();
        if self.owners.get(&owner).is_none_or(|entry| entry.downgrades >= number) {
            return grants;
        }
        for key in keys {
            let holders = self.rows.get_mut(key).into_iter().flat_map(|row| &mut row.holders);
            holders.filter(|part| part.owner == owner).for_each(|part| part.mode = part.mode.min(mode));
            grants.extend(self.give_up(owner, key));
        }
        grants
    }

    /// Grants a waiting claim out of turn, if it conflicts with no holder.
    pub fn jump_queue(&mut self, owner: Timestamp, key: &Bytes) -> Option<Grant> {
        let row = self.rows.get_mut(key)?;
        let claim = *row.queue.iter().find(|part| part.owner == owner && !row.is_blocked_by_holder(part))?;
        row.admit(claim);
        Some(Grant { owner, key: key.clone() })
    }

    /// Whether the owner waits for other transactions behind this row ([`RowLocks::wait_behind`]).
    pub fn is_behind(&self, owner: Timestamp, key: &Bytes) -> bool {
        self.owners.get(&owner).and_then(|entry| entry.behind.as_ref()).is_some_and(|(at, _)| at == key)
    }

    /// The owner stops waiting for a row; what it held of it before stays.
    pub fn give_up(&mut self, owner: Timestamp, key: &Bytes) -> Vec<Grant> {
        let mut grants = Vec::new();
        let Some(row) = self.rows.get_mut(key) else { return grants };
        row.queue.retain(|part| part.owner != owner);
        let holds = row.holders.iter().any(|part| part.owner == owner);
        if !holds {
            self.forget(owner, key);
        }
        self.settle(key, &mut grants);
        grants
    }

    /// The owner holds a row, and waits for other transactions all the same, of which nothing is known here. `false`: it does not
    /// hold it.
    pub fn wait_behind(&mut self, owner: Timestamp, key: &Bytes, others: Vec<Timestamp>, who: Waiter) -> bool {
        let holds = |row: &Row| row.holders.iter().any(|part| part.owner == owner);
        if !self.rows.get(key).is_some_and(holds) {
            return false;
        }
        let Some(entry) = self.owners.get_mut(&owner) else { return false };
        entry.behind = Some((key.clone(), others));
        (entry.label, entry.twin) = (who.label, who.twin);
        true
    }

    /// The owner does not wait behind what it holds any more.
    pub fn go_on(&mut self, owner: Timestamp) {
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.behind = None;
        }
    }

    /// The owner is alive until then. One whose time is over has lost its locks.
    pub fn keep(&mut self, owner: Timestamp, until: Instant, now: Instant) -> Vec<Grant> {
        let mut grants = Vec::new();
        self.bury(owner, now, &mut grants);
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.until = entry.until.max(until);
        }
        grants
    }

    /// What an owner had whose time is over is gone, even if it is heard of again: others may have written there.
    fn bury(&mut self, owner: Timestamp, now: Instant, grants: &mut Vec<Grant>) {
        let dead = self.owners.get(&owner).filter(|entry| entry.until <= now);
        if let Some(keys) = dead.map(|entry| BTreeSet::from_iter(entry.keys.iter().cloned())) {
            grants.extend(self.release(owner, &keys));
        }
    }

    /// Somebody else's lock that excludes `mode` on a row.
    pub fn blocker(
        &self,
        key: &[u8],
        owner: Timestamp,
        mode: RowLockMode,
        place: Place,
        now: Instant,
    ) -> Option<Timestamp> {
        if let Some((packer, _)) = self.blocking_pack(key, owner, mode, place, now) {
            return Some(packer);
        }
        let others = self.rows.get(key)?.holders.iter().filter(|part| part.owner != owner);
        let mut others = others.filter(|part| conflicts(part.mode, mode) && !part.is_stale(place));
        others.find(|part| self.is_alive(part.owner, now)).map(|part| part.owner)
    }

    /// The owner's lock of a row keeps others off now, though perhaps not since it was granted.
    pub fn excludes(&self, key: &[u8], owner: Timestamp, place: Place, now: Instant) -> bool {
        let held = |part: &Part| part.owner == owner && !part.is_stale(place);
        self.rows.get(key).is_some_and(|row| row.holders.iter().any(held)) && self.is_alive(owner, now)
    }

    /// The owner has had the row since it was granted there, without a gap.
    pub fn holds(&self, key: &[u8], owner: Timestamp, place: Place, now: Instant) -> bool {
        let held = |part: &Part| part.owner == owner && part.place == place;
        self.rows.get(key).is_some_and(|row| row.holders.iter().any(held)) && self.is_alive(owner, now)
    }

    /// This store has split a region as the leader of `parent`. `child` is a new region in the first term that can have a leader.
    pub fn split(&mut self, parent: Place, child: Place) {
        if self.splits.len() == MAX_SPLITS {
            self.splits.pop_front();
        }
        self.splits.push_back((parent, child));
    }

    /// Whether no other leader has had the rows of `present`, which this store leads, since it led them as `granted`.
    pub fn continues(&self, granted: Place, mut present: Place) -> bool {
        let mut splits = self.splits.iter().rev();
        while present != granted {
            let Some((parent, _)) = splits.find(|(_, child)| *child == present) else { return false };
            present = *parent;
        }
        true
    }

    /// Rows held or waited for.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Nobody holds or waits.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn is_alive(&self, owner: Timestamp, now: Instant) -> bool {
        self.owners.get(&owner).is_some_and(|entry| entry.until > now)
    }

    /// Takes out of a row what has run out, and holders of another term. Those who wait go on waiting in the new one.
    fn refresh(&mut self, key: &Bytes, place: Option<Place>, now: Instant, grants: &mut Vec<Grant>) {
        let Some(row) = self.rows.get_mut(key) else { return };
        let stale = |part: &&Part| place.is_some_and(|place| part.is_stale(place));
        let is_crowded = row.holders.len() + row.queue.len() > CROWD;
        if is_crowded && now.since(row.refreshed) < CROWD_REFRESH && !row.holders.iter().any(|part| stale(&part)) {
            return;
        }
        row.refreshed = now;
        let dead = |part: &&Part| self.owners.get(&part.owner).is_none_or(|entry| entry.until <= now);
        let holders: Vec<Timestamp> = row.holders.iter().filter(|p| dead(p) || stale(p)).map(|p| p.owner).collect();
        let waiting: Vec<Timestamp> = row.queue.iter().filter(dead).map(|part| part.owner).collect();
        if holders.is_empty() && waiting.is_empty() {
            return;
        }
        row.holders.retain(|part| !holders.contains(&part.owner));
        row.queue.retain(|part| !waiting.contains(&part.owner));
        for part in &mut row.queue {
            part.place = place.unwrap_or(part.place);
        }
        let stays = |owner: &Timestamp| row.holders.iter().chain(&row.queue).any(|part| part.owner == *owner);
        let gone: Vec<Timestamp> = holders.into_iter().chain(waiting).filter(|owner| !stays(owner)).collect();
        gone.into_iter().for_each(|owner| self.forget(owner, key));
        self.settle(key, grants);
    }

    fn forget(&mut self, owner: Timestamp, key: &Bytes) {
        if let Some(entry) = self.owners.get_mut(&owner) {
            entry.keys.remove(key);
            if entry.keys.is_empty() {
                self.owners.remove(&owner);
            }
        }
        self.drop_packs(owner);
    }

    fn drop_parts(&mut self, key: &Bytes, gone: impl Fn(&Part) -> bool, grants: &mut Vec<Grant>) {
        let Entry::Occupied(mut entry) = self.rows.entry(key.clone()) else { return };
        let row = entry.get_mut();
        row.holders.retain(|part| !gone(part));
        row.queue.retain(|part| !gone(part));
        if !row.queue.is_empty() {
            self.settle(key, grants);
        } else if row.holders.is_empty() {
            entry.remove();
        }
    }

    /// Grants what can be granted; a row that nobody wants goes.
    fn settle(&mut self, key: &Bytes, grants: &mut Vec<Grant>) {
        let Some(row) = self.rows.get_mut(key) else { return };
        grants.extend(row.grant().into_iter().map(|owner| Grant { owner, key: key.clone() }));
        if row.holders.is_empty() && row.queue.is_empty() {
            self.rows.remove(key);
        }
    }

    /// Forgets owners that are not heard of, now and then: rows that nobody asks for would stay for ever, on a store that leads
    /// their region no more for instance.
    pub fn sweep(&mut self, now: Instant) {
        if now.since(self.swept) < SWEEP {
            return;
        }
        self.swept = now;
        let dead = |entry: &&Owner| entry.until <= now;
        let keys: BTreeSet<Bytes> = self.owners.values().filter(dead).flat_map(|entry| entry.keys.clone()).collect();
        // A row where somebody waits who is heard of is refreshed by that one, which must hear of its grant.
        let waited_for = |key: &Bytes| {
            self.rows.get(key).is_some_and(|row| row.queue.iter().any(|part| self.is_alive(part.owner, now)))
        };
        let keys: Vec<Bytes> = keys.into_iter().filter(|key| !waited_for(key)).collect();
        keys.iter().for_each(|key| self.refresh(key, None, now, &mut Vec::new()));
        self.rows.shrink_to(2 * self.rows.len());
    }
}

impl Part {
    /// Of another term of the same region. A row that changed its region has come there by a split or a merge.
    fn is_stale(&self, place: Place) -> bool {
        self.place.region == place.region && self.place.term != place.term
    }
}

impl Row {
    fn claim(&mut self, claim: Part) -> Claimed {
        let Part { owner, mode, .. } = claim;
        if let Some(held) = self.holders.iter().find(|part| part.owner == owner)
            && held.mode >= mode
        {
            return Claimed::Held;
        }
        let is_blocked = self.is_blocked_by_holder(&claim);
        if !is_blocked && self.queue.is_empty() {
            self.admit(claim);
            return Claimed::Held;
        }
        match self.queue.iter_mut().find(|part| part.owner == owner) {
            Some(waiting) => waiting.mode = waiting.mode.max(mode),
            None => self.queue.push(claim),
        }
        // Nobody else can be granted by a claim that joins the queue.
        if !is_blocked && self.grant().contains(&owner) { Claimed::Held } else { Claimed::Waits }
    }

    fn is_upgrade(&self, waiting: &Part) -> bool {
        self.holders.iter().any(|part| part.owner == waiting.owner)
    }

    /// Moves whoever may from the queue to the holders.
    fn grant(&mut self) -> Vec<Timestamp> {
        let mut granted = Vec::new();
        let mut passed: Vec<Part> = Vec::new();
        let mut order: Vec<Part> = self.queue.clone();
        // Stable: those who hold the row already come first.
        order.sort_by_cached_key(|part| !self.is_upgrade(part));
        for claim in order {
            let is_behind_waiter = || passed.iter().any(|part| queues_behind(part.mode, claim.mode));
            if self.is_blocked_by_holder(&claim) || is_behind_waiter() {
                passed.push(claim);
                continue;
            }
            self.admit(claim);
            granted.push(claim.owner);
        }
        granted
    }

    /// Moves a claim from the queue to the holders.
    fn admit(&mut self, mut claim: Part) {
        self.queue.retain(|part| part.owner != claim.owner);
        // A stronger lock is as old as the weaker one was.
        if let Some(at) = self.holders.iter().position(|part| part.owner == claim.owner) {
            claim.place = self.holders.swap_remove(at).place;
        }
        self.holders.push(claim);
    }

    fn is_blocked_by_holder(&self, claim: &Part) -> bool {
        self.holders.iter().any(|part| part.owner != claim.owner && conflicts(part.mode, claim.mode))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_continues_through_splits_but_through_no_election() {
        let place = |region, term| Place { region: RegionId(region), term: Term(term) };
        let mut locks = RowLocks::default();
        locks.split(place(2, 9), place(3, 6));
        locks.split(place(3, 6), place(4, 6));
        locks.split(place(3, 8), place(5, 6));
        let present = [place(2, 9), place(3, 6), place(4, 6), place(2, 10), place(3, 8), place(5, 6)];
        assert_eq!(
            present.map(|present| locks.continues(place(2, 9), present)),
            [true, true, true, false, false, false]
        );
    }
}
