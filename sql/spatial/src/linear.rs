//! Positions along a line, by their share of its length in X and Y.

use geo::Line;

use crate::{
    Position, Result, Shape, invalid,
    planar::{coord, nearest_fraction, nearest_on},
};

/// The greatest number of positions that [`segmentize`] returns.
const MAX_POSITIONS: f64 = 1e7;

/// Returns the distance of each vertex from the start of a line, along it.
fn stations(line: &[Position]) -> Vec<f64> {
    let steps = std::iter::once(0.0).chain(line.windows(2).map(|ends| ends[0].distance(ends[1])));
    let add = |sum: &mut f64, step: f64| {
        *sum += step;
        Some(*sum)
    };
    steps.scan(0.0, add).collect()
}

/// Returns the position at a share of a line; `None` for an empty line. Fails unless the share is from 0 to 1.
pub fn interpolate(line: &[Position], fraction: f64) -> Result<Option<Position>> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err(invalid("a fraction of a line must be between 0 and 1"));
    }

    let stations = stations(line);
    let distance = fraction * stations[stations.len() - 1];
    Ok(match stations.partition_point(|station| *station < distance) {
        _ if fraction == 1.0 => line.last().copied(),
        0 => line.first().copied(),
        at => Some(line[at - 1].towards(line[at], (distance - stations[at - 1]) / (stations[at] - stations[at - 1]))),
    })
}

/// Returns the share of a line at which it is nearest to a point; `None` for a line without a segment.
pub fn locate(line: &[Position], point: Position) -> Option<f64> {
    let stations = stations(line);
    let segment = |at: usize| Line::new(coord(&line[at - 1]), coord(&line[at]));
    let gap = |at: &usize| nearest_on(segment(*at), coord(&point)).distance(point);
    let at = (1..line.len()).min_by(|one, other| gap(one).total_cmp(&gap(other)))?;
    let along = stations[at - 1] + nearest_fraction(segment(at), coord(&point)) * (stations[at] - stations[at - 1]);
    Some(if along > 0.0 { (along / stations[line.len() - 1]).min(1.0) } else { 0.0 })
}

/// Returns the part of a line between two shares, which is a point if they are equal. Fails unless they ascend.
pub fn substring(line: &[Position], from: f64, to: f64) -> Result<Shape> {
    let start = interpolate(line, from)?;
    let end = interpolate(line, to)?;
    if from > to {
        return Err(invalid("2nd arg must be smaller then 3rd arg"));
    }

    let stations = stations(line);
    let length = stations[stations.len() - 1];
    let inner = line.iter().zip(&stations).filter(|(_, station)| from * length < **station && **station < to * length);
    let mut part = Vec::from_iter(start.into_iter().chain(inner.map(|(vertex, _)| *vertex)).chain(end));
    part.dedup();
    Ok(if part.len() == 1 { Shape::Point(start) } else { Shape::Line(part) })
}

/// Cuts each segment into equal parts of at most `longest`. Fails if that is not positive, or makes millions of them.
pub fn segmentize(shape: &mut Shape, longest: f64) -> Result<()> {
    let length = crate::planar::length(shape, false, false) + crate::planar::length(shape, true, false);
    if longest.is_nan() || longest <= 0.0 || length / longest > MAX_POSITIONS {
        return Err(invalid(format!("ST_Segmentize: invalid max_distance {longest}")));
    }

    shape.each_line(|line| {
        let cut = |ends: &[Position]| {
            let from = ends[0];
            let to = ends[1];
            let count = (from.distance(to) / longest).ceil().max(1.0) as u32;
            (1..=count).map(move |number| from.towards(to, f64::from(number) / f64::from(count)))
        };
        *line = line.first().copied().into_iter().chain(line.windows(2).flat_map(cut)).collect();
    });
    Ok(())
}

/// Removes the vertices that lie within `tolerance` of the rest (Douglas and Peucker, 1973). The ends stay.
pub(crate) fn simplify(line: &mut Vec<Position>, tolerance: f64) {
    let Some(last) = line.len().checked_sub(1) else { return };

    let mut is_kept = vec![false; line.len()];
    let mut pending_spans = vec![(0, last)];
    while let Some((from, to)) = pending_spans.pop() {
        is_kept[from] = true;
        is_kept[to] = true;

        let chord = Line::new(coord(&line[from]), coord(&line[to]));
        let gaps = (from + 1..to).map(|at| (nearest_on(chord, coord(&line[at])).distance(line[at]), at));
        let farthest = gaps.reduce(|best, next| if next.0 > best.0 { next } else { best });
        if let Some((_, at)) = farthest.filter(|(gap, _)| *gap > tolerance) {
            pending_spans.extend([(from, at), (at, to)]);
        }
    }

    let mut is_kept = is_kept.into_iter();
    line.retain(|_| is_kept.next() == Some(true));
}
