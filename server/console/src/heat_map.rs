//! The web console's heat map, which shows the load on key ranges (rows) over time (columns).
//!
//! The load is recorded by key range and not by region, so that old columns stay valid after splits and merges.

use std::{borrow::Cow, collections::VecDeque};

use serde::Serialize;

use crate::{
    COLUMN_MS, RETENTION_MS,
    cluster::{RegionView, Snapshot},
};

/// The maximum number of columns (points in time) that the heat map keeps.
const COLUMNS_MAX: usize = (RETENTION_MS / COLUMN_MS) as usize;
/// The maximum number of key ranges in a column. Neighbouring regions are summed to stay below it.
const ROWS_MAX: usize = 128;
/// The heat map truncates region boundaries to this many bytes, which bounds its memory.
const KEY_BYTES_MAX: usize = 128;

/// The read and write load of one key range, which reaches from `start` to the start of the next bucket.
#[derive(Debug)]
struct Bucket {
    start: Vec<u8>,
    reads: u64,
    writes: u64,
}

/// The load of the last hour, oldest first. Each entry (a column of the map) has a time and the load of each key range.
#[derive(Debug, Default)]
pub struct HeatMap(VecDeque<(u64, Vec<Bucket>)>);

/// A row of the heat map ([`Grid`]). It stands for one region, or for several adjacent ones.
#[derive(Debug, Serialize)]
pub struct Row<'a> {
    /// The display name of the row's regions. If their names differ, it has the first and the last.
    pub label: Cow<'a, str>,
    /// The id of the row's first region.
    pub region: u64,
    /// The number of regions that the row covers.
    pub regions: usize,
}

/// A column of the heat map ([`Grid`]): the load of all rows at one time.
#[derive(Debug, Serialize)]
pub struct Column {
    /// When the load was measured, in milliseconds since 1970.
    pub at_ms: u64,
    /// The read requests per second for each row of the heat map.
    pub reads: Vec<u64>,
    /// The write requests per second for each row of the heat map.
    pub writes: Vec<u64>,
}

/// The heat map as it is displayed: the recorded load over time, mapped onto the current regions.
#[derive(Debug, Serialize)]
pub struct Grid<'a> {
    /// The rows of the heat map (regions or groups of regions), in key order.
    pub rows: Vec<Row<'a>>,
    /// The columns of the heat map (points in time), oldest first.
    pub columns: Vec<Column>,
}

fn region_groups(snapshot: &Snapshot) -> impl Iterator<Item = &[RegionView]> {
    snapshot.regions.chunks(snapshot.regions.len().div_ceil(ROWS_MAX).max(1))
}

fn start_of(group: &[RegionView]) -> &[u8] {
    let key = &group[0].range.start;
    &key[..key.len().min(KEY_BYTES_MAX)]
}

fn label_of<'a>(group: &[RegionView], snapshot: &'a Snapshot) -> Cow<'a, str> {
    let first: &str = &snapshot.labels[group[0].label];
    if group.iter().all(|region| region.label == group[0].label) {
        return Cow::Borrowed(first);
    }
    let last: &str = &snapshot.labels[group[group.len() - 1].label];
    Cow::Owned(format!("{} regions: {first} to {last}", group.len()))
}

impl HeatMap {
    /// Records the load in `snapshot` as a new column. Records nothing if there already is a column for the current
    /// period of [`COLUMN_MS`].
    pub fn record(&mut self, snapshot: &Snapshot) {
        let now_ms = snapshot.at_ms;
        // Drop expired columns, and also those with a future time, which exist after the clock was set back.
        self.0.retain(|(at_ms, _)| (now_ms.saturating_sub(RETENTION_MS)..=now_ms).contains(at_ms));
        if self.0.back().is_some_and(|(at_ms, _)| at_ms / COLUMN_MS == now_ms / COLUMN_MS) {
            return;
        }

        if self.0.len() == COLUMNS_MAX {
            self.0.pop_front();
        }

        let bucket = |group: &[RegionView]| Bucket {
            start: start_of(group).to_vec(),
            reads: group.iter().map(|region| region.reads).fold(0, u64::saturating_add),
            writes: group.iter().map(|region| region.writes).fold(0, u64::saturating_add),
        };
        self.0.push_back((now_ms, region_groups(snapshot).map(bucket).collect()));
    }

    /// Maps the recorded load onto the current regions in `snapshot`. If a key range was split after its load was
    /// recorded, its parts share that load evenly.
    pub fn grid<'a>(&self, snapshot: &'a Snapshot) -> Grid<'a> {
        let starts: Vec<_> = region_groups(snapshot).map(start_of).collect();
        let row =
            |group: &[RegionView]| Row { label: label_of(group, snapshot), region: group[0].id, regions: group.len() };
        let columns = self.0.iter().map(|(at_ms, buckets)| project_to_column(*at_ms, buckets, &starts)).collect();
        Grid { rows: region_groups(snapshot).map(row).collect(), columns }
    }
}

fn project_to_column(at_ms: u64, buckets: &[Bucket], starts: &[&[u8]]) -> Column {
    let mut column = Column { at_ms, reads: vec![0; starts.len()], writes: vec![0; starts.len()] };
    for (at, bucket) in buckets.iter().enumerate() {
        let first = starts.partition_point(|start| **start <= *bucket.start).saturating_sub(1);
        let end =
            buckets.get(at + 1).map_or(starts.len(), |next| starts.partition_point(|start| **start < *next.start));
        let rows = first..end.max(first + 1).min(starts.len());

        let parts = rows.len() as u64;
        for row in rows {
            column.reads[row] = column.reads[row].saturating_add(bucket.reads.div_ceil(parts));
            column.writes[row] = column.writes[row].saturating_add(bucket.writes.div_ceil(parts));
        }
    }
    column
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::test_snapshot;

    #[test]
    fn old_columns_follow_splits_and_merges() {
        let mut map = HeatMap::default();
        let mut split = test_snapshot(COLUMN_MS, &[1; 3]);
        let mut merged = test_snapshot(0, &[1; 3]);
        merged.regions.remove(1);
        merged.regions[0].reads = 10;
        merged.regions[1].reads = 1;
        split.regions[0].reads = 8;
        split.regions[1].reads = 4;

        map.record(&merged);
        map.record(&split);

        let reads = |snapshot| Vec::from_iter(map.grid(snapshot).columns.into_iter().map(|column| column.reads));
        assert_eq!(reads(&split), [[5, 5, 1], [8, 4, 0]]);
        assert_eq!(reads(&merged), [[10, 1], [12, 0]]);
        assert!(map.grid(&Snapshot::default()).rows.is_empty());
    }

    #[test]
    fn a_row_of_several_tables_is_not_named_for_the_first() {
        let mut snapshot = test_snapshot(0, &[1; 2 * ROWS_MAX]);
        snapshot.labels.push("u".into());
        snapshot.regions[3..].iter_mut().for_each(|region| region.label = 1);
        let rows = HeatMap::default().grid(&snapshot).rows;
        assert_eq!([0_usize, 1, 2].map(|at| rows[at].label.to_string()), ["t", "2 regions: t to u", "u"]);
    }

    #[test]
    fn rows_and_columns_are_bounded() {
        let mut map = HeatMap::default();
        let mut snapshot = test_snapshot(0, &[1; 1_000]);
        for second in (0..2 * RETENTION_MS / 1_000).step_by(5) {
            snapshot.at_ms = second * 1_000;
            map.record(&snapshot);
        }
        let grid = map.grid(&snapshot);
        assert_eq!((grid.rows.len(), grid.columns.len()), (125, COLUMNS_MAX));
    }
}
