//! Cuts segments where they meet.

use std::collections::BTreeSet;

use geo::{Coord, Line, LineIntersection, line_intersection::line_intersection};

use super::graph::Graph;
use crate::{
    Interrupt, Position, Result,
    box_tree::BoxIndex,
    check_position_count,
    overlay::edge_key,
    planar::{nearest_fraction, position, segment, segment_bounds},
};

/// The memory that a piece takes in a [`Graph`], in positions.
const PIECE_COST: f64 = 10.0;

/// Distinct segments that meet only at their ends.
pub(super) struct Pieces {
    pub segments: Vec<Line>,
    /// Whether the paths had a stretch more than once.
    pub has_overlaps: bool,
}

impl Pieces {
    /// Cuts the segments of paths. Fails if they cross half a million times.
    pub fn new(paths: &[Vec<Position>], interrupt: Interrupt) -> Result<Self> {
        let all = paths.iter().flat_map(|path| path.windows(2)).map(|ends| segment(ends[0], ends[1]));
        let segments = Vec::from_iter(all.filter(|line| line.start != line.end));
        let index = BoxIndex::new(segments.iter().copied().map(segment_bounds).enumerate());

        let mut pieces = Vec::new();
        for (at, line) in segments.iter().copied().enumerate() {
            interrupt()?;

            // Both segments of a pair must get the same point, so they are always passed in the same order.
            let others = index.overlapping(segment_bounds(line)).filter(|other| *other != at);
            let mut cuts = Vec::from_iter(others.flat_map(|other| {
                common_points(segments[at.min(other)], segments[at.max(other)]).into_iter().flatten()
            }));
            cuts.retain(|cut| *cut != line.start && *cut != line.end);
            cuts.sort_by(|one, other| nearest_fraction(line, *one).total_cmp(&nearest_fraction(line, *other)));
            cuts.dedup();

            let vertices = [&[line.start][..], &cuts, &[line.end]].concat();
            pieces.extend(vertices.windows(2).map(|ends| Line::new(ends[0], ends[1])));
            check_position_count("noding", (pieces.len() - at) as f64 * PIECE_COST)?;
        }

        let count = pieces.len();
        let mut distinct = BTreeSet::new();
        pieces.retain(|piece| distinct.insert(edge_key(*piece).0));
        Ok(Pieces { has_overlaps: pieces.len() < count, segments: pieces })
    }

    pub fn graph(&self) -> Graph {
        Graph::new(self.segments.iter().map(|piece| vec![position(piece.start), position(piece.end)]))
    }
}

/// Returns the ends of what two segments have in common.
fn common_points(one: Line, other: Line) -> Option<[Coord; 2]> {
    Some(match line_intersection(one, other)? {
        LineIntersection::SinglePoint { intersection, .. } => [intersection; 2],
        LineIntersection::Collinear { intersection } => [intersection.start, intersection.end],
    })
}
