//! The load on ranges of keys over time.
//!
//! A column records load by key range and not by region, so it stays valid after splits and merges.

use std::collections::VecDeque;

use serde::Serialize;

use crate::{
    RETENTION_MS,
    cluster::{RegionView, Snapshot},
};

/// The shortest time between two columns, in milliseconds.
pub const COLUMN_MS: u64 = 10_000;
/// The maximum number of columns.
const COLUMNS_MAX: usize = (RETENTION_MS / COLUMN_MS) as usize;
/// The maximum number of key ranges in a column. Neighbouring regions are summed to stay below it.
const ROWS_MAX: usize = 128;
/// Keys are cut to so many bytes, which bounds the memory of a column.
const KEY_BYTES_MAX: usize = 128;

/// The load from `start` to the start of the next bucket.
#[derive(Debug)]
struct Bucket {
    start: Vec<u8>,
    reads: u64,
    writes: u64,
}

/// The columns of the last hour, oldest first, with their times.
#[derive(Debug, Default)]
pub struct HeatMap(VecDeque<(u64, Vec<Bucket>)>);

/// A row of a [`Grid`]: one region, or several neighbours.
#[derive(Debug, Serialize)]
pub struct Row<'a> {
    /// The label of the first region.
    pub label: &'a str,
    /// The id of the first region.
    pub region: u64,
    /// The number of regions.
    pub regions: usize,
}

/// A column of a [`Grid`].
#[derive(Debug, Serialize)]
pub struct Column {
    /// When the load was measured, in milliseconds since 1970.
    pub at_ms: u64,
    /// Read requests a second, for each row.
    pub reads: Vec<u64>,
    /// Write requests a second, for each row.
    pub writes: Vec<u64>,
}

/// The heat map with the current regions as its rows.
#[derive(Debug, Serialize)]
pub struct Grid<'a> {
    /// In the order of their keys.
    pub rows: Vec<Row<'a>>,
    /// Oldest first.
    pub columns: Vec<Column>,
}

fn groups(snapshot: &Snapshot) -> impl Iterator<Item = &[RegionView]> {
    snapshot.regions.chunks(snapshot.regions.len().div_ceil(ROWS_MAX).max(1))
}

fn start_of(group: &[RegionView]) -> &[u8] {
    let key = &group[0].range.start;
    &key[..key.len().min(KEY_BYTES_MAX)]
}

impl HeatMap {
    /// Adds a column, unless the newest column belongs to the same period of [`COLUMN_MS`].
    pub fn record(&mut self, snapshot: &Snapshot) {
        let now_ms = snapshot.at_ms;
        // Columns from the future are left over from a clock that was set back.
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
        self.0.push_back((now_ms, groups(snapshot).map(bucket).collect()));
    }

    /// Projects the columns onto the regions of `snapshot`. The load of a range that has been split since is shared evenly by its parts.
    pub fn grid<'a>(&self, snapshot: &'a Snapshot) -> Grid<'a> {
        let starts: Vec<_> = groups(snapshot).map(start_of).collect();
        let row = |group: &[RegionView]| Row {
            label: &snapshot.labels[group[0].label],
            region: group[0].id,
            regions: group.len(),
        };
        let columns = self.0.iter().map(|(at_ms, buckets)| project(*at_ms, buckets, &starts)).collect();
        Grid { rows: groups(snapshot).map(row).collect(), columns }
    }
}

fn project(at_ms: u64, buckets: &[Bucket], starts: &[&[u8]]) -> Column {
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
    use crate::cluster::example;

    #[test]
    fn old_columns_follow_splits_and_merges() {
        let (mut map, mut split) = (HeatMap::default(), example(COLUMN_MS, &[1; 3]));
        let mut merged = example(0, &[1; 3]);
        merged.regions.remove(1);
        (merged.regions[0].reads, merged.regions[1].reads) = (10, 1);
        (split.regions[0].reads, split.regions[1].reads) = (8, 4);
        map.record(&merged);
        map.record(&split);
        let reads = |snapshot| Vec::from_iter(map.grid(snapshot).columns.into_iter().map(|column| column.reads));
        assert_eq!(reads(&split), [[5, 5, 1], [8, 4, 0]]);
        assert_eq!(reads(&merged), [[10, 1], [12, 0]]);
        assert!(map.grid(&Snapshot::default()).rows.is_empty());
    }

    #[test]
    fn rows_and_columns_are_bounded() {
        let (mut map, mut snapshot) = (HeatMap::default(), example(0, &[1; 1_000]));
        for second in (0..2 * RETENTION_MS / 1_000).step_by(5) {
            snapshot.at_ms = second * 1_000;
            map.record(&snapshot);
        }
        let grid = map.grid(&snapshot);
        assert_eq!((grid.rows.len(), grid.columns.len()), (125, COLUMNS_MAX));
    }
}
