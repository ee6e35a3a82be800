//! Removes vertices from shapes.

use crate::{Interrupt, Kind, Position, Result, Shape};

/// Removes the vertices that lie exactly on the segment between their neighbours.
pub(crate) fn remove_collinear(line: &mut Vec<Position>) {
    let mut kept = Vec::<Position>::with_capacity(line.len());
    for next in line.drain(..) {
        if let [.., from, over] = kept[..] {
            let across = (over.x - from.x) * (next.y - from.y) - (over.y - from.y) * (next.x - from.x);
            let along = (over.x - from.x) * (next.x - over.x) + (over.y - from.y) * (next.y - over.y);
            if across == 0.0 && along >= 0.0 {
                kept.pop();
            }
        }
        kept.push(next);
    }
    *line = kept;
}

/// Implements `ST_RemoveRepeatedPoints`. A line keeps its ends and a ring four positions. A `MultiPoint` that loses a
/// point is sorted, and a collection loses its empty members.
pub fn remove_repeated(shape: &mut Shape, tolerance: f64, interrupt: Interrupt) -> Result<()> {
    match shape {
        Shape::Point(_) => {}
        Shape::Line(line) => remove_repeated_vertices(line, tolerance, 2),
        Shape::Polygon(rings) => rings.iter_mut().for_each(|ring| remove_repeated_vertices(ring, tolerance, 4)),
        Shape::Multi(Kind::MultiPoint, members) => {
            let points = distant_points(members.iter().flat_map(Shape::positions).collect(), tolerance, interrupt)?;
            if points.len() < members.len() {
                *members = points.into_iter().map(|at| Shape::Point(Some(at))).collect();
            }
        }
        Shape::Multi(_, members) => {
            members.retain(|member| !member.is_empty());
            for member in members {
                remove_repeated(member, tolerance, interrupt)?;
            }
        }
    }
    Ok(())
}

fn remove_repeated_vertices(path: &mut Vec<Position>, tolerance: f64, least: usize) {
    let mut kept = Vec::<Position>::new();
    for (at, vertex) in path.iter().copied().enumerate() {
        let remaining = path.len() - at;
        let repeats = |last: &Position| {
            if tolerance > 0.0 { last.squared_distance(vertex) <= tolerance * tolerance } else { *last == vertex }
        };

        if kept.len() + remaining > least && kept.last().is_some_and(repeats) {
            if remaining > 1 {
                continue;
            }
            // The end stays, in place of the vertex before it.
            kept.pop();
        }
        kept.push(vertex);
    }
    *path = kept;
}

/// Goes through points from the south, and keeps each that is beyond `tolerance` from all that it has kept. Returns
/// them from the west.
fn distant_points(mut points: Vec<Position>, tolerance: f64, interrupt: Interrupt) -> Result<Vec<Position>> {
    points.sort_by(|one, other| one.y.total_cmp(&other.y));

    let mut kept = Vec::<Position>::new();
    for point in points {
        interrupt()?;
        let mut candidates = kept.iter().rev().take_while(|other| point.y - other.y <= tolerance);
        if !candidates.any(|other| other.squared_distance(point) <= tolerance * tolerance) {
            kept.push(point);
        }
    }

    kept.sort_by(|one, other| one.x.total_cmp(&other.x));
    Ok(kept)
}
