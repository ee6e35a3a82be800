//! Cuts shapes at the sides of a box, in linear time and without noding. The shapes need not be valid.

use crate::{Bounds, Position, Shape};

/// A side of a box, with the half of the plane in which the box lies.
#[derive(Clone, Copy)]
struct Side {
    /// 0 for a vertical side, and 1 for a horizontal one.
    axis: usize,
    limit: f64,
    is_upper: bool,
}

impl Side {
    fn all(bounds: Bounds) -> [Side; 4] {
        let lower = |axis: usize| Side { axis, limit: bounds.min[axis], is_upper: false };
        let upper = |axis: usize| Side { axis, limit: bounds.max[axis], is_upper: true };
        [lower(1), upper(0), upper(1), lower(0)]
    }

    /// Returns the distance of a position from the side. It is positive towards the box.
    fn depth(self, at: Position) -> f64 {
        let offset = [at.x, at.y][self.axis] - self.limit;
        if self.is_upper { -offset } else { offset }
    }

    /// Returns the position at which a segment reaches the side.
    fn crossing(self, from: Position, to: Position) -> Position {
        if self.axis == 0 {
            Position::xy(self.limit, from.y + (to.y - from.y) * (self.limit - from.x) / (to.x - from.x))
        } else {
            Position::xy(from.x + (to.x - from.x) * (self.limit - from.y) / (to.y - from.y), self.limit)
        }
    }
}

/// Returns the part of a segment inside a box; `None` if it only touches the box, or runs along a side.
fn clip_segment(mut from: Position, mut to: Position, bounds: Bounds) -> Option<[Position; 2]> {
    for side in Side::all(bounds) {
        if side.depth(from) <= 0.0 && side.depth(to) <= 0.0 {
            return None;
        }
        if side.depth(from) < 0.0 {
            from = side.crossing(from, to);
        } else if side.depth(to) < 0.0 {
            to = side.crossing(to, from);
        }
    }
    Some([from, to])
}

fn clip_line(line: &[Position], bounds: Bounds) -> Vec<Shape> {
    let mut pieces = Vec::<Vec<Position>>::new();
    let mut is_connected = false;
    for ends in line.windows(2) {
        let Some([from, to]) = clip_segment(ends[0], ends[1], bounds) else {
            is_connected = false;
            continue;
        };

        match pieces.last_mut() {
            Some(piece) if is_connected => piece.push(to),
            _ => pieces.push(vec![from, to]),
        }
        is_connected = to == ends[1];
    }
    pieces.into_iter().map(Shape::Line).collect()
}

/// Returns what lies inside a box, and not on its sides, of the points and lines of a shape.
pub(crate) fn points_and_lines(shape: &Shape, bounds: Bounds) -> Vec<Shape> {
    let is_inside = |at: Position| Side::all(bounds).iter().all(|side| side.depth(at) > 0.0);
    let clip = |part: &Shape| match part {
        Shape::Point(Some(at)) if is_inside(*at) => vec![part.clone()],
        Shape::Line(line) => clip_line(line, bounds),
        _ => Vec::new(),
    };
    shape.parts().into_iter().flat_map(clip).collect()
}

/// Clips a ring of whole coordinates, and rounds the new ones (Sutherland and Hodgman, 1974). The result lacks its last
/// position, and may run forth and back along the sides.
pub(crate) fn integer_ring(ring: &[Position], bounds: Bounds) -> Vec<Position> {
    let mut ring = ring.to_vec();
    for side in Side::all(bounds) {
        let Some(mut from) = ring.last().copied() else { break };
        for to in std::mem::take(&mut ring) {
            let is_inside = side.depth(to) > 0.0;
            if is_inside != (side.depth(from) > 0.0) {
                let crossing = side.crossing(from, to);
                ring.push(Position::xy(crossing.x.round(), crossing.y.round()));
            }
            if is_inside {
                ring.push(to);
            }
            from = to;
        }
    }
    ring
}
