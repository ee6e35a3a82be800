//! Snap rounding (Hobby, 1999): each edge is led through the centre of each cell that it passes and that has a vertex
//! or a crossing. After that, edges meet only at their ends.
//!
//! If no edges cross, none has to move, and each is only cut at the vertices that lie on it.

use super::{
    Edge, Point,
    segment_tree::{Extent, SegmentTree},
    turn,
};
use crate::{Result, check_position_count, interrupt};

/// Returns the pieces of the edges. Fails if there are millions of crossings.
pub(super) fn snap_round(edges: Vec<Edge>) -> Result<Vec<Edge>> {
    let edges = SegmentTree::new(edges, |edge| Extent::of(edge.start, edge.end));
    let mut cells = crossings(&edges)?;
    let is_on_route = if cells.is_empty() { lies_on } else { passes };

    interrupt::allocate((cells.len() + 2 * edges.items.len()) * size_of::<Point>());
    cells.extend(edges.items.iter().flat_map(|edge| [edge.start, edge.end]));
    cells.sort_unstable();
    cells.dedup();
    let cells = SegmentTree::new(cells, |cell| Extent::of(*cell, *cell));

    let mut pieces = Vec::new();
    let mut route = Vec::new();
    for edge in &edges.items {
        route.clear();
        cells.each_near(edge.start, edge.end, 0, &mut |cell| {
            if is_on_route(edge, *cell) {
                route.push(*cell);
            }
        });

        // The cells of a falling edge descend within a column.
        let sign = if edge.end.y < edge.start.y { -1 } else { 1 };
        route.sort_unstable_by_key(|cell| Point { x: cell.x, y: sign * cell.y });
        for ends in route.windows(2) {
            interrupt::push(&mut pieces, Edge::new(ends[0], ends[1], edge.weights));
        }
    }
    Ok(pieces)
}

/// Returns the cell of each crossing.
fn crossings(edges: &SegmentTree<Edge>) -> Result<Vec<Point>> {
    let mut cells = Vec::new();
    for (at, edge) in edges.items.iter().enumerate() {
        edges.each_near(edge.start, edge.end, at + 1, &mut |other| {
            if let Some(cell) = crossing(edge, other) {
                interrupt::push(&mut cells, cell);
            }
        });
        check_position_count("noding", cells.len() as f64)?;
    }
    Ok(cells)
}

/// Returns the cell in which two edges cross, if they do so at an inner point of both.
fn crossing(one: &Edge, other: &Edge) -> Option<Point> {
    let before = turn(other.start, other.end, one.start);
    let after = turn(other.start, other.end, one.end);
    if before.signum() * after.signum() >= 0
        || turn(one.start, one.end, other.start).signum() * turn(one.start, one.end, other.end).signum() >= 0
    {
        return None;
    }

    let share = |length: i64| rounded_share(length, before.abs(), before.abs() + after.abs());
    Some(Point { x: one.start.x + share(one.end.x - one.start.x), y: one.start.y + share(one.end.y - one.start.y) })
}

/// Returns `length * part / whole`, rounded to the nearest integer with ties upwards.
fn rounded_share(length: i64, part: i128, whole: i128) -> i64 {
    // The products need more than 128 bits. But the estimate is off by only a few, so their difference fits.
    let estimate = (length as f64 * (part as f64 / whole as f64)) as i64;
    let remainder = i128::from(length).wrapping_mul(part).wrapping_sub(i128::from(estimate).wrapping_mul(whole));
    estimate + (2 * remainder + whole).div_euclid(2 * whole) as i64
}

fn lies_on(edge: &Edge, vertex: Point) -> bool {
    turn(edge.start, edge.end, vertex) == 0 && (edge.start..=edge.end).contains(&vertex)
}

/// Returns whether an edge passes through a cell, which has its lower and its left side and lacks the other two.
fn passes(edge: &Edge, cell: Point) -> bool {
    let dx = i128::from(edge.end.x - edge.start.x);
    let dy = i128::from(edge.end.y - edge.start.y);
    let twice_offset = 2 * turn(edge.start, edge.end, cell);
    let meets_lower_left_corner = twice_offset == dx - dy;
    (twice_offset.abs() < dx.abs() + dy.abs() || meets_lower_left_corner)
        && Extent::of(edge.start, edge.end).overlaps(&Extent::of(cell, cell))
}
