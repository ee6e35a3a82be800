//! The newest versions that a graph has taken in, so that it can also serve snapshots from before them.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::MAX_KEYS_READ_OUTSIDE_GRAPH;

/// The keys of the last [`MAX_KEYS_READ_OUTSIDE_GRAPH`] versions in a graph, by commit timestamp.
#[derive(Default)]
pub(crate) struct RecentVersions {
    versions: BTreeSet<(Timestamp, Bytes)>,
    /// No version that is missing from `versions` is newer than this.
    complete_after_ts: Timestamp,
}

impl RecentVersions {
    /// Records that the graph has taken in versions up to `ts`, without listing their keys.
    pub fn raise_floor(&mut self, ts: Timestamp) {
        self.complete_after_ts = self.complete_after_ts.max(ts);
    }

    /// Records that the graph has taken in the version of `key` that was committed at `commit_ts`.
    pub fn add(&mut self, key: Bytes, commit_ts: Timestamp) {
        self.versions.insert((commit_ts, key));
        if self.versions.len() > MAX_KEYS_READ_OUTSIDE_GRAPH
            && let Some((oldest, _)) = self.versions.pop_first()
        {
            self.raise_floor(oldest);
        }
    }

    /// Returns the keys in `range` whose version in the graph a read at `ts` does not see. `None` if they are no longer
    /// all known.
    pub fn newer_than(&self, ts: Timestamp, range: &KeyRange) -> Option<Vec<Bytes>> {
        if ts < self.complete_after_ts {
            return None;
        }
        let newer_versions = self.versions.iter().rev().take_while(|(commit_ts, _)| *commit_ts > ts);
        Some(newer_versions.map(|(_, key)| key).filter(|key| range.contains(key)).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_before_a_forgotten_version_is_refused() {
        let mut recent = RecentVersions::default();
        let all = KeyRange::default();
        let last = MAX_KEYS_READ_OUTSIDE_GRAPH as u64 + 5;
        for ts in 1..=last {
            recent.add(Bytes::from(ts.to_string()), Timestamp(ts));
        }

        assert_eq!(recent.newer_than(Timestamp(last - 1), &all), Some(vec![Bytes::from(last.to_string())]));
        assert_eq!(recent.newer_than(Timestamp(5), &all).map(|keys| keys.len()), Some(MAX_KEYS_READ_OUTSIDE_GRAPH));
        assert_eq!(recent.newer_than(Timestamp(4), &all), None);
    }
}
