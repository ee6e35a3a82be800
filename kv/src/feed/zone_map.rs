//! For each part of the key space, an upper bound of the commit timestamps that the version log does not list. A
//! catch-up scan skips the zones whose bound is not above its `since`.
//!
//! ```text
//!   zones    ├─ table 7: 120 ─┼─ table 8, first regions: 40 ─┼─ last region: 950 ─┼─ received as a snapshot: unknown
//! ```
//!
//! The bound is unknown for data that the store has not seen being written: after its start, and after a Raft snapshot.
//! A timestamp that PD issues afterwards is a bound, because no commit is more than one above what PD has issued.

use bytes::Bytes;
use proto::{KeyRange, Timestamp, keyspace};

use super::range_set::RangeSet;
use crate::storage::codec;

/// Maximum number of zones. Beyond it neighbours are joined, which keeps an insertion into the list cheap.
const MAX_ZONES: usize = 8192;

/// The engine keys from `start_key` up to the next zone.
#[derive(Clone, Debug, Default)]
struct Zone {
    start_key: Bytes,
    /// No unlisted version that the store has written here is newer.
    max_commit_ts: Timestamp,
    /// Whether `max_commit_ts` also holds for the versions that the store has not written itself.
    is_max_ts_known: bool,
    /// Whether the zone was cut to the boundaries of one table index.
    covers_one_index: bool,
}

/// The zones of a store, in key order. The first starts at the empty key.
#[derive(Debug)]
pub(super) struct ZoneMap {
    zones: Vec<Zone>,
    /// The position of the zone that was raised last. Consecutive keys mostly share it.
    last_updated_zone_index: usize,
    /// How often a bound has become unknown.
    reset_count: u64,
    has_unknown_max_ts: bool,
}

impl Default for ZoneMap {
    fn default() -> Self {
        ZoneMap { zones: vec![Zone::default()], last_updated_zone_index: 0, reset_count: 0, has_unknown_max_ts: true }
    }
}

impl ZoneMap {
    /// Records that the version with the engine key `version_key` is not listed in the version log.
    pub(super) fn record_unlogged_version(&mut self, version_key: &[u8]) {
        let Some((key, commit_ts)) = codec::split_versioned(version_key) else { return };
        // Consecutive keys mostly lie in one zone, so search only if the key is outside the last one.
        let starts_above =
            |position: usize| self.zones.get(position).is_none_or(|zone| version_key < &zone.start_key[..]);
        if starts_above(self.last_updated_zone_index) || !starts_above(self.last_updated_zone_index + 1) {
            self.last_updated_zone_index = self.zone_index_of(version_key);
        }

        // Give the key's index a zone of its own, so that its writes do not raise the bounds of its neighbours.
        if !self.zones[self.last_updated_zone_index].covers_one_index
            && let Some((keyspace, table, index, _)) = keyspace::split_prefix(key)
        {
            self.split_zones_at_range_bounds(&keyspace::index_range(keyspace, table, index));
            self.last_updated_zone_index = self.zone_index_of(version_key);
            self.zones[self.last_updated_zone_index].covers_one_index = true;
        }

        let zone = &mut self.zones[self.last_updated_zone_index];
        zone.max_commit_ts = zone.max_commit_ts.max(commit_ts);
    }

    /// Gives a region its own zones while there is room, so that its writes leave the bounds of its neighbours alone.
    pub(super) fn split_at_region_if_room(&mut self, region: &KeyRange) {
        if self.zones.len() < MAX_ZONES / 2 {
            self.split_zones_at_range_bounds(region);
        }
    }

    /// Makes the bounds of `range` unknown.
    pub(super) fn mark_max_ts_unknown(&mut self, range: &KeyRange) {
        self.split_zones_at_range_bounds(range);
        for zone in self.zones.iter_mut().filter(|zone| range.contains(&zone.start_key)) {
            zone.is_max_ts_known = false;
        }
        self.reset_count += 1;
        self.has_unknown_max_ts = true;
    }

    /// If some bounds are unknown, returns the token for [`ZoneMap::finish_max_ts_sync`].
    pub(super) fn begin_max_ts_sync(&self) -> Option<u64> {
        self.has_unknown_max_ts.then_some(self.reset_count)
    }

    /// Sets the unknown bounds to `fresh`, which PD must have issued after `token` was taken. Does nothing if more
    /// bounds have become unknown since.
    pub(super) fn finish_max_ts_sync(&mut self, token: u64, fresh: Timestamp) {
        if token != self.reset_count {
            return;
        }
        for zone in self.zones.iter_mut().filter(|zone| !zone.is_max_ts_known) {
            zone.max_commit_ts = zone.max_commit_ts.max(fresh);
            zone.is_max_ts_known = true;
        }
        self.has_unknown_max_ts = false;
    }

    /// Returns the engine keys that may have unlisted versions above `since`.
    pub(super) fn ranges_newer_than(&self, since: Timestamp) -> RangeSet {
        let end = |position: usize| self.zones.get(position + 1).map(|next| next.start_key.clone()).unwrap_or_default();
        let newer_zones =
            self.zones.iter().enumerate().filter(|(_, zone)| !zone.is_max_ts_known || zone.max_commit_ts > since);
        newer_zones.map(|(position, zone)| KeyRange::new(zone.start_key.clone(), end(position))).collect()
    }

    fn zone_index_of(&self, key: &[u8]) -> usize {
        self.zones.partition_point(|zone| &zone.start_key[..] <= key) - 1
    }

    /// Makes zones start at both boundaries of `range`.
    fn split_zones_at_range_bounds(&mut self, range: &KeyRange) {
        // Make room by joining neighbours. That only loosens their bounds.
        if self.zones.len() + 2 > MAX_ZONES {
            let join = |pair: &[Zone]| Zone {
                start_key: pair[0].start_key.clone(),
                max_commit_ts: pair.iter().map(|zone| zone.max_commit_ts).max().unwrap_or_default(),
                is_max_ts_known: pair.iter().all(|zone| zone.is_max_ts_known),
                covers_one_index: false,
            };
            self.zones = self.zones.chunks(2).map(join).collect();
        }

        for boundary in [&range.start, &range.end] {
            let position = self.zone_index_of(boundary);
            if self.zones[position].start_key != *boundary {
                let zone = Zone { start_key: Bytes::copy_from_slice(boundary), ..self.zones[position].clone() };
                self.zones.insert(position + 1, zone);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::keyspace::{index_prefix, index_range};

    use super::*;

    fn row(table: u64, n: u8) -> Bytes {
        [&index_prefix(1, table, 0)[..], &[n]].concat().into()
    }

    fn bounded_at(ts: u64) -> ZoneMap {
        let mut zones = ZoneMap::default();
        zones.finish_max_ts_sync(zones.begin_max_ts_sync().unwrap(), Timestamp(ts));
        zones
    }

    fn newer(zones: &ZoneMap, since: u64) -> Vec<KeyRange> {
        zones.ranges_newer_than(Timestamp(since)).iter().collect()
    }

    #[test]
    fn a_write_raises_only_its_index_in_its_region() {
        let mut zones = bounded_at(10);
        let last_region = KeyRange::new(row(8, 100), index_range(1, 8, 0).end);
        zones.split_at_region_if_room(&last_region);
        zones.record_unlogged_version(&codec::versioned(&row(5, 1), Timestamp(20)));
        zones.record_unlogged_version(&codec::versioned(&row(8, 200), Timestamp(30)));

        assert_eq!(newer(&zones, 9), [KeyRange::default()]);
        assert_eq!(newer(&zones, 10), [index_range(1, 5, 0), last_region.clone()]);
        assert_eq!(newer(&zones, 20), [last_region]);
        assert!(newer(&zones, 30).is_empty());
    }

    #[test]
    fn a_timestamp_from_before_a_snapshot_is_no_bound_for_it() {
        let mut zones = bounded_at(10);
        let first = KeyRange::new("a", "b");
        let second = KeyRange::new("x", "");

        zones.mark_max_ts_unknown(&first);
        let token = zones.begin_max_ts_sync().unwrap();
        zones.mark_max_ts_unknown(&second);
        zones.finish_max_ts_sync(token, Timestamp(20));
        assert_eq!(newer(&zones, 99), [first.clone(), second.clone()]);

        zones.finish_max_ts_sync(zones.begin_max_ts_sync().unwrap(), Timestamp(30));
        assert_eq!((newer(&zones, 29), newer(&zones, 30)), (vec![first, second], vec![]));
        assert_eq!(zones.begin_max_ts_sync(), None);
    }

    #[test]
    fn joined_zones_keep_their_bounds() {
        let mut zones = bounded_at(1);
        let tables = 1..=MAX_ZONES as u64;
        let version = |table: u64| codec::versioned(&row(table, 0), Timestamp(table));
        for table in tables.clone() {
            zones.record_unlogged_version(&version(table));
        }

        assert!(zones.zones.len() <= MAX_ZONES);
        let newer = zones.ranges_newer_than(Timestamp(1000));
        assert!(tables.skip(1000).all(|table| newer.contains(&version(table))));
        assert!(!newer.contains(&version(900)));
    }
}
