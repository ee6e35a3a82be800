//! Finds the peer group and the window frame of the current row. Positions count from the partition's first row.

use std::ops::Range;

use catalog::error::SqlResult;
use pg::{tree::FrameExclusion, window::FrameEdge};

use super::partition::PartitionReader;

/// The row positions of a window frame, as up to three ascending ranges. A frame is one range unless EXCLUDE cuts it.
pub(super) type FrameRows = [Range<usize>; 3];

#[derive(Default)]
pub(super) struct Frame {
    /// The definitions of the frame's start and end.
    pub edges: [FrameEdge; 2],
    pub current: usize,
    /// The number of the current row's peer group, from 0.
    pub group: i64,
    pub first_peer: usize,
    /// The position at which the last search found the end of the peer group. That end only moves forward, so the next
    /// search starts here.
    peers_end: usize,
    /// The frame's start and end as last located. Both only move forward, so the next search starts there.
    start_and_end: [usize; 2],
}

impl Frame {
    /// Moves to the next row, or to the first row of a partition.
    pub fn move_to(&mut self, row: usize, rows: &mut PartitionReader) -> SqlResult<()> {
        if row == 0 {
            *self = Frame { edges: std::mem::take(&mut self.edges), ..Frame::default() };
        }

        self.current = row;
        if rows.group_of(row)? != Some(self.group) {
            self.group += 1;
            self.first_peer = row;
        }
        Ok(())
    }

    /// Returns the positions of the current row's peer group.
    pub fn peers(&mut self, rows: &mut PartitionReader) -> SqlResult<Range<usize>> {
        self.peers_end = rows.find_group(self.group + 1, self.peers_end)?;
        Ok(self.first_peer..self.peers_end)
    }

    /// Returns the positions of the rows in the current row's frame.
    pub fn rows(&mut self, rows: &mut PartitionReader) -> SqlResult<FrameRows> {
        let is_end = true;
        self.start_and_end = [self.locate_edge(!is_end, rows)?, self.locate_edge(is_end, rows)?];
        let [start, end] = self.start_and_end;

        // EXCLUDE cuts a gap into the frame. EXCLUDE TIES retains the current row within that gap.
        let current = self.current..self.current + 1;
        let (excluded, retained) = match rows.node.frame.frame().exclusion {
            FrameExclusion::NoOthers => return Ok([start..end.max(start), 0..0, 0..0]),
            FrameExclusion::CurrentRow => (current, 0..0),
            FrameExclusion::Group => (self.peers(rows)?, 0..0),
            FrameExclusion::Ties => (self.peers(rows)?, current),
        };

        let clamp_to_frame = |position: usize| position.min(end).max(start);
        let parts = [start..excluded.start, retained, excluded.end..end];
        Ok(parts.map(|part| clamp_to_frame(part.start)..clamp_to_frame(part.end)))
    }

    /// Returns the position of the frame's row number `skipped` (from 0), or of its last row if `skipped` is `None`.
    ///
    /// This reproduces a quirk of PostgreSQL 15 (`WinGetFuncArgInFrame`). Under EXCLUDE TIES the current row is counted
    /// in place of its peers, even if it is outside the frame. Selecting it then gives `None`.
    pub fn select(&mut self, skipped: Option<usize>, rows: &mut PartitionReader) -> SqlResult<Option<usize>> {
        let mut parts = self.rows(rows)?;
        if rows.node.frame.frame().exclusion == FrameExclusion::Ties && parts[0].end < parts[2].start {
            parts[1] = self.current..self.current + 1;
        }

        let mut frame_rows = parts.into_iter().flatten();
        let row = if let Some(skipped) = skipped { frame_rows.nth(skipped) } else { frame_rows.next_back() };
        Ok(row.filter(|row| (self.start_and_end[0]..self.start_and_end[1]).contains(row)))
    }

    /// Returns the position of the frame's first row, or with `is_end` the position just after its last row.
    fn locate_edge(&self, is_end: bool, rows: &mut PartitionReader) -> SqlResult<usize> {
        let mut position = self.start_and_end[usize::from(is_end)];
        match &self.edges[usize::from(is_end)] {
            FrameEdge::Unbounded if is_end => rows.count(),
            FrameEdge::Unbounded => Ok(0),
            FrameEdge::Rows(offset) => {
                rows.read_up_to((self.current + usize::from(is_end)).saturating_add_signed(*offset as isize))
            }
            FrameEdge::Groups(offset) => {
                rows.find_group((self.group + i64::from(is_end)).saturating_add(*offset), position)
            }
            FrameEdge::Range(edge) => {
                let current = rows.sort_key(self.current)?.clone();
                let runtime = rows.execution.runtime;
                while rows.has(position)? && edge.follows(rows.sort_key(position)?, &current, runtime)? {
                    position += 1;
                }
                Ok(position)
            }
        }
    }
}
