//! The row locks of one transaction, as far as its client knows. PURE.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::HashMap;
use proto::{KeyRange, StoreId, Timestamp, wire::RowLockMode};

use crate::row_locks::Place;

/// Rows locked, or asked for.
#[derive(Debug, Default)]
pub(crate) struct HeldRows {
    /// The order of this map differs between runs, so whatever lists its keys sorts them.
    rows: HashMap<Bytes, HeldRow>,
    /// In the order in which they were asked for first.
    order: BTreeMap<usize, Bytes>,
    asked: usize,
    /// For a row and a mode that it has had: the place at which a stronger mode was last asked for.
    upgrades: BTreeMap<(Bytes, RowLockMode), usize>,
    /// How many downgrades were begun.
    downgrades: u64,
    /// The anchors among `rows`, each with the range of its pack.
    packs: BTreeMap<Bytes, KeyRange>,
}

/// Locks that their stores have to weaken.
#[derive(Debug, Default)]
pub(crate) struct Downgrade {
    /// Counts the transaction's downgrades, from 1.
    pub(crate) number: u64,
    /// By store and new mode.
    pub(crate) rows: BTreeMap<(StoreId, RowLockMode), Vec<Bytes>>,
}

/// A row that must have been locked without a gap, and where it was locked; nowhere: it was not.
#[derive(Clone, Debug)]
pub(crate) struct Proof {
    pub(crate) key: Bytes,
    pub(crate) place: Option<Place>,
    /// Of an anchor: the range of its pack.
    pub(crate) pack: Option<Box<KeyRange>>,
}

#[derive(Debug)]
struct HeldRow {
    mode: RowLockMode,
    /// The row's newest version when it was locked; `None`: it may be locked, nobody has said so.
    seen: Option<Timestamp>,
    /// Where it was locked first. A later lock elsewhere does not say that nobody had the row in between.
    place: Option<Place>,
    /// Whose leader was asked.
    store: StoreId,
    /// When, among the others.
    at: usize,
}

impl HeldRows {
    /// These are asked for at `store`.
    pub(crate) fn ask(&mut self, keys: &[Bytes], mode: RowLockMode, store: StoreId) {
        for key in keys {
            match self.rows.get_mut(key) {
                Some(row) => {
                    row.store = store;
                    if row.seen.is_some() && mode > row.mode {
                        self.upgrades.insert((key.clone(), row.mode), self.asked);
                        self.asked += 1;
                    }
                }
                None => {
                    let at = self.asked;
                    self.asked += 1;
                    self.rows.insert(key.clone(), HeldRow { mode, seen: None, place: None, store, at });
                    self.order.insert(at, key.clone());
                }
            }
        }
    }

    /// A row is locked, and its newest version is `seen`. `false`: it was locked before, and has changed since. Under a KEY SHARE
    /// others may have changed it: who has asked for more now has read what they made of it.
    pub(crate) fn granted(&mut self, key: &Bytes, mode: RowLockMode, seen: Timestamp, place: Place) -> bool {
        let Some(row) = self.rows.get_mut(key) else { return true };
        row.place.get_or_insert(place);
        if row.mode == RowLockMode::KeyShare {
            (row.mode, row.seen) = (mode.max(row.mode), Some(seen));
            return true;
        }
        row.mode = row.mode.max(mode);
        *row.seen.get_or_insert(seen) == seen
    }

    /// A row is not locked after all.
    pub(crate) fn forget(&mut self, key: &Bytes) {
        if self.rows.get(key).is_some_and(|row| row.seen.is_none()) {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: &Bytes) -> Option<StoreId> {
        let row = self.rows.remove(key)?;
        self.order.remove(&row.at);
        self.packs.remove(key);
        if !self.upgrades.is_empty() {
            let modes = (key.clone(), RowLockMode::Probe)..=(key.clone(), RowLockMode::KeyWrite);
            for upgrade in Vec::from_iter(self.upgrades.range(modes).map(|(upgrade, _)| upgrade.clone())) {
                self.upgrades.remove(&upgrade);
            }
        }
        Some(row.store)
    }

    /// The row's version when it was locked, if it is locked at least so strongly.
    pub(crate) fn seen(&self, key: &Bytes, mode: RowLockMode) -> Option<Timestamp> {
        self.rows.get(key).filter(|row| row.mode >= mode)?.seen
    }

    /// The mode in which a row is locked or asked for.
    pub(crate) fn mode(&self, key: &Bytes) -> Option<RowLockMode> {
        self.rows.get(key).map(|row| row.mode)
    }

    /// The row's version when it was locked, however.
    pub(crate) fn version(&self, key: &Bytes) -> Option<Timestamp> {
        self.rows.get(key)?.seen
    }

    /// The newest version of any of them.
    pub(crate) fn newest(&self) -> Timestamp {
        self.rows.values().filter_map(|row| row.seen).max().unwrap_or(Timestamp::ZERO)
    }

    /// How many were asked for so far: a place for [`HeldRows::take_since`].
    pub(crate) fn count(&self) -> usize {
        self.asked
    }

    /// Those that were asked for since `place` are forgotten here; their stores keep them until they are told.
    pub(crate) fn take_since(&mut self, place: usize) -> BTreeMap<StoreId, Vec<Bytes>> {
        let keys: Vec<Bytes> = self.order.range(place..).map(|(_, key)| key.clone()).collect();
        self.take_all(&keys)
    }

    /// Gives rows the modes back that they had at `place`.
    pub(crate) fn downgrade_since(&mut self, place: usize) -> Downgrade {
        let later = self.upgrades.iter().filter(|(_, at)| **at >= place);
        let mut earlier_modes = Vec::from_iter(later.map(|(upgrade, _)| upgrade.clone()));
        earlier_modes.dedup_by(|stronger, weakest| stronger.0 == weakest.0);
        self.upgrades.retain(|_, at| *at < place);
        self.downgrade(earlier_modes)
    }

    /// Weakens the locks of rows to these modes; their stores keep the stronger ones until they are told.
    pub(crate) fn downgrade(&mut self, rows: impl IntoIterator<Item = (Bytes, RowLockMode)>) -> Downgrade {
        self.downgrades += 1;
        let mut downgrade = Downgrade { number: self.downgrades, rows: BTreeMap::new() };
        for (key, mode) in rows {
            let Some(row) = self.rows.get_mut(&key) else { continue };
            row.mode = row.mode.min(mode);
            downgrade.rows.entry((row.store, row.mode)).or_default().push(key);
        }
        downgrade
    }

    /// How many downgrades were begun.
    pub(crate) fn downgrades(&self) -> u64 {
        self.downgrades
    }

    /// Those of `keys` that were asked for since `place`.
    pub(crate) fn take_some(&mut self, keys: &[Bytes], place: usize) -> BTreeMap<StoreId, Vec<Bytes>> {
        let since = |key: &&Bytes| self.rows.get(*key).is_some_and(|row| row.at >= place);
        let keys: Vec<Bytes> = keys.iter().filter(since).cloned().collect();
        self.take_all(&keys)
    }

    /// Those of `keys` that were asked for.
    pub(crate) fn take_all<'k>(&mut self, keys: impl IntoIterator<Item = &'k Bytes>) -> BTreeMap<StoreId, Vec<Bytes>> {
        let mut taken: BTreeMap<StoreId, Vec<Bytes>> = BTreeMap::new();
        for key in keys {
            if let Some(store) = self.remove(key) {
                taken.entry(store).or_default().push(key.clone());
            }
        }
        taken
    }

    /// How many rows are locked or asked for, outside of packs.
    pub(crate) fn len(&self) -> usize {
        self.rows.len() - self.packs.len()
    }

    /// Rows that nobody else may lock at all.
    pub(crate) fn exclusive(&self) -> impl Iterator<Item = &Bytes> {
        self.granted_rows().filter(|(_, row)| row.mode >= RowLockMode::NoKeyUpdate).map(|(key, _)| key)
    }

    /// The rows that are locked, in key order.
    fn granted_rows(&self) -> impl Iterator<Item = (&Bytes, &HeldRow)> {
        let mut rows = Vec::from_iter(self.rows.iter().filter(|(_, row)| row.seen.is_some()));
        rows.sort_unstable_by_key(|(key, _)| *key);
        rows.into_iter()
    }

    /// The shared locks of stored rows outside of packs, by mode and place. The keys ascend.
    pub(crate) fn shared(&self) -> Vec<(RowLockMode, Place, Vec<Bytes>)> {
        let mut groups = BTreeMap::new();
        for (key, row) in self.granted_rows().filter(|(key, _)| !self.is_anchor(key)) {
            if let Some(place) =
                row.place.filter(|_| row.mode <= RowLockMode::Share && row.seen > Some(Timestamp::ZERO))
            {
                let group = groups.entry((row.mode, place.region, place.term)).or_insert((row.mode, place, Vec::new()));
                group.2.push(key.clone());
            }
        }
        groups.into_values().collect()
    }

    pub(crate) fn is_anchor(&self, key: &Bytes) -> bool {
        self.packs.contains_key(key)
    }

    /// Asks for the anchor of a pack that begins with `first`. `owner` makes the key unique.
    pub(crate) fn ask_anchor(&mut self, first: &Bytes, owner: Timestamp) -> Bytes {
        let anchor = Bytes::from([first, &[0][..], &owner.0.to_be_bytes(), &self.asked.to_be_bytes()].concat());
        if let Some(&HeldRow { mode, store, .. }) = self.rows.get(first) {
            self.ask(std::slice::from_ref(&anchor), mode, store);
        }
        anchor
    }

    /// `anchor` stands for `keys` from now on. It is as old as the oldest of them, so going back releases none too early.
    pub(crate) fn packed(&mut self, anchor: Bytes, keys: &[Bytes], place: Place) {
        let rows = || keys.iter().filter_map(|key| self.rows.get(key));
        let (oldest, seen) = (rows().map(|row| row.at).min(), rows().filter_map(|row| row.seen).max());
        let (Some(at), [first, .., last], Some(row)) = (oldest, keys, self.rows.get_mut(&anchor)) else { return };
        self.order.remove(&row.at);
        (row.at, row.seen, row.place) = (at, seen, Some(place));
        keys.iter().for_each(|key| _ = self.remove(key));
        self.order.insert(at, anchor.clone());
        self.packs.insert(anchor, KeyRange::new(first.to_vec(), [last, &[0][..]].concat()));
    }

    /// What proves at the end that a row has been locked all the time.
    pub(crate) fn proof(&self, key: &Bytes) -> Proof {
        Proof {
            key: key.clone(),
            place: self.rows.get(key).and_then(|row| row.place),
            pack: self.packs.get(key).cloned().map(Box::new),
        }
    }

    /// All but these (sorted) are somebody else's business from now on.
    pub(crate) fn retain(&mut self, proofs: &[Proof]) {
        let stays = |key: &Bytes| proofs.binary_search_by(|proof| proof.key.cmp(key)).is_ok();
        self.rows.retain(|key, _| stays(key));
        self.order.retain(|_, key| stays(key));
        self.packs.retain(|key, _| stays(key));
    }

    /// Stores that keep locks of it.
    pub(crate) fn stores(&self) -> BTreeSet<StoreId> {
        self.rows.values().map(|row| row.store).collect()
    }

    /// Whose leader was asked for a row.
    pub(crate) fn store_of(&self, key: &Bytes) -> Option<StoreId> {
        self.rows.get(key).map(|row| row.store)
    }

    /// All that are locked, in key order.
    pub(crate) fn locked(&self) -> impl Iterator<Item = &Bytes> {
        self.granted_rows().map(|(key, _)| key)
    }

    /// None was asked for.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proto::{RegionId, Term};

    use super::*;

    const STORE: StoreId = StoreId(7);
    const PLACE: Place = Place { region: RegionId(2), term: Term(5) };

    fn key(k: &'static str) -> Bytes {
        Bytes::from_static(k.as_bytes())
    }

    #[test]
    fn going_back_gives_up_what_was_locked_since() {
        let mut held = HeldRows::default();
        held.ask(&[key("a"), key("b")], RowLockMode::Share, STORE);
        assert!(held.granted(&key("a"), RowLockMode::Share, Timestamp(5), PLACE));
        held.forget(&key("b"));
        let place = held.count();
        held.ask(&[key("a"), key("c")], RowLockMode::Update, STORE);
        assert!(held.granted(&key("a"), RowLockMode::Update, Timestamp(5), PLACE));
        assert_eq!(held.take_since(place), BTreeMap::from([(STORE, vec![key("c")])]));
        assert_eq!((held.seen(&key("a"), RowLockMode::Update), held.version(&key("b"))), (Some(Timestamp(5)), None));
        assert_eq!(held.take_since(0), BTreeMap::from([(STORE, vec![key("a")])]));
        assert!(held.is_empty());
    }

    #[test]
    fn what_is_retained_is_given_up_alone() {
        let mut held = HeldRows::default();
        held.ask(&[key("a"), key("b")], RowLockMode::Share, STORE);
        held.retain(&[held.proof(&key("b"))]);
        assert_eq!(held.take_since(0), BTreeMap::from([(STORE, vec![key("b")])]));
    }

    #[test]
    fn a_row_whose_key_alone_is_shared_may_change() {
        let mut held = HeldRows::default();
        held.ask(&[key("a")], RowLockMode::KeyShare, STORE);
        assert!(held.granted(&key("a"), RowLockMode::KeyShare, Timestamp(5), PLACE));
        assert!(held.granted(&key("a"), RowLockMode::KeyShare, Timestamp(6), PLACE));
        assert!(held.granted(&key("a"), RowLockMode::NoKeyUpdate, Timestamp(7), PLACE));
        assert_eq!(held.version(&key("a")), Some(Timestamp(7)));
        assert!(!held.granted(&key("a"), RowLockMode::NoKeyUpdate, Timestamp(8), PLACE));
    }

    #[test]
    fn a_lock_that_was_lost_in_between_is_noticed() {
        let mut held = HeldRows::default();
        held.ask(&[key("a")], RowLockMode::Update, STORE);
        assert!(held.granted(&key("a"), RowLockMode::Update, Timestamp(5), PLACE));
        assert!(!held.granted(&key("a"), RowLockMode::Update, Timestamp(6), PLACE));
    }

    #[test]
    fn a_lock_of_a_later_leader_proves_nothing_about_the_time_before() {
        let mut held = HeldRows::default();
        held.ask(&[key("a")], RowLockMode::KeyShare, STORE);
        assert_eq!(held.proof(&key("a")).place, None);
        assert!(held.granted(&key("a"), RowLockMode::KeyShare, Timestamp(5), PLACE));
        let later = Place { term: Term(6), ..PLACE };
        assert!(held.granted(&key("a"), RowLockMode::Update, Timestamp(5), later));
        assert_eq!(held.proof(&key("a")).place, Some(PLACE));
    }
}
