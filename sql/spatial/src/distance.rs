//! Distances other than the least one in the plane: the greatest, those in space, and the measures of similarity.

use std::collections::BTreeSet;

use crate::{
    Bounds, Position, Result, Shape, box_tree, check_position_count, construct, invalid,
    overlay::key,
    planar::{PlanarComponents, coord, distance_from},
    unsupported,
};

/// Returns the first vertex of each shape that is farthest from the other in X and Y; `None` if one is empty.
pub fn farthest_positions(one: &Shape, other: &Shape) -> Option<[Position; 2]> {
    let corners = |shape: &Shape| {
        let mut hull = BTreeSet::from_iter(construct::hull_corners(shape).iter().map(|at| key(coord(at))));
        Vec::from_iter(shape.positions().filter(|at| hull.remove(&key(coord(at)))))
    };
    farthest_pair(&corners(one), &corners(other), Position::distance)
}

/// Returns the greatest distance between two shapes in X, Y and Z; `None` if one is empty.
pub fn greatest_in_space(one: &Shape, other: &Shape) -> Option<f64> {
    let [one, other] = [one, other].map(|shape| Vec::from_iter(shape.positions()));
    let ends = farthest_pair(&one, &other, Position::distance_in_space);
    ends.map(|[from, to]| from.distance_in_space(to))
}

fn farthest_pair(
    one: &[Position],
    other: &[Position],
    distance: fn(Position, Position) -> f64,
) -> Option<[Position; 2]> {
    let mut best = None;
    let mut greatest = f64::NEG_INFINITY;
    for from in one {
        for to in other {
            if distance(*from, *to) > greatest {
                greatest = distance(*from, *to);
                best = Some([*from, *to]);
            }
        }
    }
    best
}

/// Returns the least distance between points and lines in X, Y and Z; `None` if a shape is empty. Fails for polygons.
pub fn least_in_space(one: &Shape, other: &Shape) -> Result<Option<f64>> {
    if one.dimension() == 2 || other.dimension() == 2 {
        return Err(unsupported("the distance of a polygon in three dimensions"));
    }

    let segments_of = |path: &[Position]| match path {
        [point] => vec![[*point; 2]],
        line => line.windows(2).map(|ends| [ends[0], ends[1]]).collect(),
    };
    let [one, other] = [one, other].map(|shape| Vec::from_iter(shape.paths().into_iter().flat_map(segments_of)));
    let bounds =
        |[from, to]: &[Position; 2]| Bounds::at([from.x, from.y, from.z]).union(Bounds::at([to.x, to.y, to.z]));
    let boxes = [&one, &other].map(|segments| Vec::from_iter(segments.iter().map(bounds)));

    let distance = |at: usize, place: usize| segment_distance(one[at], other[place]);
    Ok(box_tree::closest_pair(boxes, &distance).map(|[at, place]| distance(at, place)))
}

/// Returns the distance of two segments in space. It is that of an end, or that of the two whole lines.
fn segment_distance(one: [Position; 2], other: [Position; 2]) -> f64 {
    let dot = |[a, b]: [Position; 2], [c, d]: [Position; 2]| {
        (b.x - a.x) * (d.x - c.x) + (b.y - a.y) * (d.y - c.y) + (b.z - a.z) * (d.z - c.z)
    };
    let to_segment = |point: Position, ends: [Position; 2]| {
        let fraction = dot([ends[0], point], ends) / dot(ends, ends);
        let fraction = if fraction.is_nan() { 0.0 } else { fraction.clamp(0.0, 1.0) };
        ends[0].towards(ends[1], fraction).distance_in_space(point)
    };

    let offset = [other[0], one[0]];
    let determinant = dot(one, one) * dot(other, other) - dot(one, other).powi(2);
    let fraction = (dot(one, other) * dot(other, offset) - dot(other, other) * dot(one, offset)) / determinant;
    let inner = (0.0..=1.0).contains(&fraction).then(|| one[0].towards(one[1], fraction));

    let from_one = one.into_iter().chain(inner).map(|point| to_segment(point, other));
    from_one.chain(other.map(|point| to_segment(point, one))).fold(f64::INFINITY, f64::min)
}

/// Implements `ST_HausdorffDistance`: the greatest distance of a vertex from the other shape's points, lines and rings.
/// With a `fraction`, vertices are added at its multiples on each segment. Returns `None` if a shape is empty.
pub fn hausdorff(one: &Shape, other: &Shape, fraction: Option<f64>) -> Result<Option<f64>> {
    if one.is_empty() || other.is_empty() {
        return Ok(None);
    }
    let fraction = fraction.unwrap_or(1.0);
    if !(fraction > 0.0 && fraction <= 1.0) {
        return Err(invalid("Fraction is not in range (0.0 - 1.0]"));
    }
    let steps = (1.0 / fraction).round();
    check_position_count("ST_HausdorffDistance", steps)?;

    let mut greatest = 0.0_f64;
    for (from, to) in [(one, other), (other, one)] {
        let segments = PlanarComponents::of(to).segments();
        let between = |ends: &[Position]| {
            let [start, end] = [ends[0], ends[1]];
            (1..steps as u32).map(move |step| start.towards(end, f64::from(step) / steps))
        };
        let added = from.paths().into_iter().flat_map(|path| path.windows(2)).flat_map(between);

        for vertex in from.positions().chain(added) {
            let gaps = segments.iter().map(|segment| distance_from(*segment, vertex));
            greatest = greatest.max(gaps.fold(f64::INFINITY, f64::min));
        }
    }
    Ok(Some(greatest))
}

/// Returns the discrete Fréchet distance of the vertices (Eiter and Mannila, 1994); `None` if a shape is empty.
pub fn frechet(one: &Shape, other: &Shape) -> Option<f64> {
    let others = Vec::from_iter(other.positions());

    // The shortest leash for the vertices so far and each prefix of `others`.
    let mut leashes = vec![f64::INFINITY; others.len()];
    for (row, from) in one.positions().enumerate() {
        let mut diagonal = if row == 0 { 0.0 } else { f64::INFINITY };
        let mut left = f64::INFINITY;
        for (leash, to) in leashes.iter_mut().zip(&others) {
            left = left.min(diagonal).min(*leash).max(from.distance(*to));
            diagonal = std::mem::replace(leash, left);
        }
    }
    leashes.pop().filter(|leash| leash.is_finite())
}
