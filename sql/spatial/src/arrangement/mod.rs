//! The overlay of large areas, in steps that can be stopped. It computes with whole coordinates, and is exact.
//!
//! ```text
//!   rounding   cuts the sides of all rings where they meet, and moves the cuts to whole coordinates
//!   sweep      finds how often the rings wind around the places beside each edge, and keeps the border of the result
//!   rings      joins the border into shells and holes
//! ```
//!
//! The result is valid by OGC Simple Features, and has the order and the direction that `i_overlay` gives it.

mod rings;
mod rounding;
mod segment_tree;
mod sweep;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use crate::{Result, interrupt};

/// The greatest magnitude of a coordinate. Doubles have all whole numbers up to it.
pub(crate) const MAX_COORDINATE: i64 = 1 << 53;

/// A place on the grid. Places are ordered by X, and then by Y.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    pub x: i64,
    pub y: i64,
}

impl Ord for Point {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        interrupt::step();
        if self.x == other.x { self.y.cmp(&other.y) } else { self.x.cmp(&other.x) }
    }
}

impl PartialOrd for Point {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A ring without its last position.
pub(crate) type Ring = Vec<Point>;

/// How often the rings of each operand wind counter-clockwise around a place.
pub(crate) type Windings = [i32; 2];

/// Returns twice the area of a triangle. It is positive if `point` lies to the left of the line from `start` to `end`.
#[inline]
fn turn(start: Point, end: Point, point: Point) -> i128 {
    interrupt::step();
    (end.x - start.x) as i128 * (point.y - start.y) as i128 - (end.y - start.y) as i128 * (point.x - start.x) as i128
}

/// A segment from its lesser end to its greater one. What lies to its left counts as above it.
#[derive(Clone, Copy, Debug)]
struct Edge {
    start: Point,
    end: Point,
    /// By how much the windings above it exceed those below it.
    weights: Windings,
}

impl Edge {
    /// `weights` are those for the direction from `from` to `to`.
    fn new(from: Point, to: Point, weights: Windings) -> Self {
        if from < to {
            Edge { start: from, end: to, weights }
        } else {
            Edge { start: to, end: from, weights: [-weights[0], -weights[1]] }
        }
    }
}

/// Makes one of the edges with the same ends, and removes those that part nothing. Sorts the others by their ends.
fn merge(edges: &mut Vec<Edge>) {
    edges.sort_unstable_by(|one, other| one.start.cmp(&other.start).then_with(|| one.end.cmp(&other.end)));
    edges.dedup_by(|next, kept| {
        let is_same = next.start == kept.start && next.end == kept.end;
        if is_same {
            kept.weights = [kept.weights[0] + next.weights[0], kept.weights[1] + next.weights[1]];
        }
        is_same
    });
    edges.retain(|edge| edge.weights != [0; 2] && edge.start != edge.end);
}

/// Returns the polygons of the places whose windings pass `is_inside`, each as its shell and its holes. A shell runs
/// clockwise. Fails for millions of crossings.
pub(crate) fn overlay(
    operands: [&[Ring]; 2],
    is_inside: &dyn Fn(Windings) -> bool,
    keeps_collinear: bool,
) -> Result<Vec<Vec<Ring>>> {
    let mut edges = Vec::new();
    for (rings, weights) in operands.into_iter().zip([[1, 0], [0, 1]]) {
        for (from, to) in rings.iter().flat_map(|ring| ring.iter().zip(ring.iter().cycle().skip(1))) {
            interrupt::push(&mut edges, Edge::new(*from, *to, weights));
        }
    }
    merge(&mut edges);

    let mut edges = rounding::snap_round(edges)?;
    merge(&mut edges);
    Ok(rings::polygons(&sweep::border(edges, is_inside), keeps_collinear))
}
