//! Cuts segments where they meet.

use std::collections::BTreeSet;

use geo::{Coord, Line, LineIntersection, line_intersection::line_intersection};

use super::graph::Graph;
use crate::{
    Bounds, Position, Result,
    box_tree::BoxIndex,
    check_position_count,
    interrupt::{self, CountedOrder},
    invalid,
    overlay::edge_key,
    planar::{count_crossings, nearest_fraction, position, segment, segment_bounds},
};

/// The error of a computed crossing, relative to the greatest coordinate.
const CROSSING_ERROR: f64 = 16.0 * f64::EPSILON;
/// The memory that a piece takes in a [`Graph`], in positions.
const PIECE_COST: f64 = 10.0;
/// The greatest number of crossings that [`check_crossing_count`] accepts.
const MAX_CROSSINGS: usize = 1_000_000;

/// Fails if more than a million pairs of segments meet. It goes before algorithms that keep each crossing in memory.
pub(crate) fn check_crossing_count(segments: &[Line]) -> Result<()> {
    if segments.len().saturating_pow(2) / 2 <= MAX_CROSSINGS {
        return Ok(());
    }

    if count_crossings(segments, MAX_CROSSINGS) > MAX_CROSSINGS {
        return Err(invalid(format!("the geometry has more than {MAX_CROSSINGS} crossings")));
    }
    Ok(())
}

/// Returns whether two segments cross at an inner point of both, or have a stretch in common.
pub(super) fn has_crossing_or_overlap(segments: &[Line]) -> bool {
    let index = BoxIndex::new(segments.iter().copied().map(segment_bounds).enumerate());
    for (at, line) in segments.iter().copied().enumerate() {
        interrupt::step();
        let later = index.overlapping(segment_bounds(line)).filter(|other| *other > at);
        let is_conflict = |meeting: LineIntersection<f64>| match meeting {
            LineIntersection::SinglePoint { is_proper, .. } => is_proper,
            LineIntersection::Collinear { intersection } => intersection.start != intersection.end,
        };
        if later.filter_map(|other| line_intersection(line, segments[other])).any(is_conflict) {
            return true;
        }
    }
    false
}

/// Distinct segments that meet only at their ends.
pub(super) struct NodedSegments {
    pub segments: Vec<Line>,
    /// Whether the paths had a stretch more than once.
    pub has_overlaps: bool,
}

impl NodedSegments {
    /// Cuts the segments of paths. Fails if they cross half a million times.
    pub fn new(paths: &[Vec<Position>]) -> Result<Self> {
        let all = paths.iter().flat_map(|path| path.windows(2)).map(|ends| segment(ends[0], ends[1]));
        let segments = Vec::from_iter(all.filter(|line| line.start != line.end));
        let index = BoxIndex::new(segments.iter().copied().map(segment_bounds).enumerate());

        let mut nodes = NodeIndex::new(&segments);
        let mut pieces = Vec::new();
        for (at, line) in segments.iter().copied().enumerate() {
            interrupt::step();

            let mut cuts = Vec::new();
            for other in index.overlapping(segment_bounds(line)).filter(|other| *other != at) {
                // Both segments of a pair must get the same point, so they are always passed in the same order.
                match line_intersection(segments[at.min(other)], segments[at.max(other)]) {
                    Some(LineIntersection::SinglePoint { intersection, is_proper: true }) => {
                        cuts.push(nodes.unify(intersection));
                    }
                    Some(LineIntersection::SinglePoint { intersection, .. }) => cuts.push(intersection),
                    Some(LineIntersection::Collinear { intersection }) => {
                        cuts.extend([intersection.start, intersection.end]);
                    }
                    None => {}
                }
            }

            cuts.retain(|cut| *cut != line.start && *cut != line.end);
            cuts.sort_by(|one, other| nearest_fraction(line, *one).counted_cmp(&nearest_fraction(line, *other)));
            cuts.dedup();

            let vertices = [&[line.start][..], &cuts, &[line.end]].concat();
            for ends in vertices.windows(2) {
                interrupt::push(&mut pieces, Line::new(ends[0], ends[1]));
            }
            check_position_count("noding", (pieces.len() - at) as f64 * PIECE_COST)?;
        }

        let count = pieces.len();
        let mut distinct = BTreeSet::new();
        pieces.retain(|piece| distinct.insert(edge_key(*piece).0));
        Ok(NodedSegments { has_overlaps: pieces.len() < count, segments: pieces })
    }

    pub fn graph(&self) -> Graph {
        interrupt::allocate(self.segments.len() * PIECE_COST as usize * size_of::<Position>());
        Graph::new(self.segments.iter().map(|piece| vec![position(piece.start), position(piece.end)]))
    }
}

/// The points at which segments end or cross. Where three cross, each pair computes a slightly different point.
struct NodeIndex {
    points: Vec<Coord>,
    index: BoxIndex,
    /// The distance on each axis within which two points are the same.
    tolerance: f64,
}

impl NodeIndex {
    fn new(segments: &[Line]) -> Self {
        let points = Vec::from_iter(segments.iter().flat_map(|line| [line.start, line.end]));
        let index = BoxIndex::new(points.iter().copied().map(point_bounds).enumerate());
        let magnitude = points.iter().map(|point| point.x.abs().max(point.y.abs())).fold(0.0, f64::max);
        NodeIndex { points, index, tolerance: CROSSING_ERROR * magnitude }
    }

    /// Returns the first known point near `point`. Without one, `point` becomes known.
    fn unify(&mut self, point: Coord) -> Coord {
        if let Some(at) = self.index.overlapping(point_bounds(point).expanded([self.tolerance; 3])).min() {
            return self.points[at];
        }

        self.index.insert(self.points.len(), point_bounds(point));
        self.points.push(point);
        point
    }
}

fn point_bounds(point: Coord) -> Bounds {
    Bounds::at([point.x, point.y, 0.0])
}
