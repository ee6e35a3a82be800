//! Changes the order and the structure of a shape's vertices.

use std::cmp::Ordering;

use geo::{Kernel, Orientation, kernels::RobustKernel};

use crate::{
    Bounds, Geometry, Kind, Position, Result, Shape, check_room_for_positions, construct, interrupt::CountedOrder,
    invalid, planar::coord, shape::is_closed,
};

/// Implements `ST_Scroll`: starts a closed line at one of its vertices. Fails for an open line, and for another point.
pub fn scroll(line: &[Position], start: Position) -> Result<Vec<Position>> {
    if !is_closed(line) {
        return Err(invalid("ST_Scroll: the line is not closed"));
    }

    let place = line.iter().position(|at| *at == start);
    let place = place.ok_or_else(|| invalid("ST_Scroll: the line does not contain the given point"))?;
    Ok([&line[place..], &line[1..=place]].concat())
}

/// Implements `ST_SwapOrdinates`. `names` has two of the letters x, y, z and m. Fails for an axis that the geometry lacks.
pub fn swap_axes(mut geometry: Geometry, names: &str) -> Result<Geometry> {
    let axis = |name: u8| match name.to_ascii_lowercase() {
        b'x' => Ok(0),
        b'y' => Ok(1),
        b'z' if geometry.axes.has_z => Ok(2),
        b'm' if geometry.axes.has_m => Ok(3),
        _ => Err(invalid(format!("Geometry does not have the ordinates \"{names}\""))),
    };
    let [one, other] = match *names.as_bytes() {
        [one, other] => [axis(one)?, axis(other)?],
        _ => return Err(invalid("Invalid ordinate specification. Need two letters from the set (x,y,z,m).")),
    };

    geometry.shape.each_position(|at| {
        let mut coordinates = [at.x, at.y, at.z, at.m];
        coordinates.swap(one, other);
        [at.x, at.y, at.z, at.m] = coordinates;
    });
    Ok(geometry)
}

/// Implements `ST_ShiftLongitude`: converts between the ranges from -180 to 180 and from 0 to 360.
pub fn shift_longitude(shape: &mut Shape) {
    shape.each_position(|at| {
        if at.x < 0.0 {
            at.x += 360.0;
        } else if at.x > 180.0 {
            at.x -= 360.0;
        }
    });
}

/// Implements `ST_CollectionHomogenize`: the simplest shape with the same points, lines and polygons.
pub fn homogenize(shape: &Shape) -> Shape {
    if shape.is_empty() {
        return Shape::empty(shape.kind());
    }

    let all_parts = parts_of_nonempty_collections(shape);
    let mut groups = Vec::new();
    for kind in [Kind::Point, Kind::LineString, Kind::Polygon] {
        let parts = Vec::from_iter(all_parts.iter().copied().filter(|part| part.kind() == kind).cloned());
        if !parts.is_empty() {
            groups.push(Shape::simplest(parts, kind));
        }
    }
    Shape::simplest(groups, Kind::GeometryCollection)
}

/// Like [`Shape::parts`], but leaves out the members of each collection that has no position.
fn parts_of_nonempty_collections(shape: &Shape) -> Vec<&Shape> {
    match shape {
        Shape::Multi(..) if shape.is_empty() => Vec::new(),
        Shape::Multi(_, members) => members.iter().flat_map(parts_of_nonempty_collections).collect(),
        part => vec![part],
    }
}

/// Implements `ST_Normalize`: a ring starts at its least vertex and an outer one runs clockwise, a line starts at its
/// lesser end, and holes and members descend.
pub fn normalize(shape: &mut Shape) {
    match shape {
        Shape::Point(_) => {}
        Shape::Line(line) if line.len() >= 4 && is_closed(line) => normalize_ring(line, true),
        Shape::Line(line) => {
            let mut orders = line.iter().zip(line.iter().rev()).map(|(one, other)| one.order(other));
            if orders.find(|order| order.is_ne()) == Some(Ordering::Greater) {
                line.reverse();
            }
        }
        Shape::Polygon(rings) => {
            let Some((shell, holes)) = rings.split_first_mut() else { return };
            normalize_ring(shell, true);
            holes.iter_mut().for_each(|hole| normalize_ring(hole, false));
            holes.sort_by(|one, other| compare_paths(other, one));
        }
        Shape::Multi(_, members) => {
            members.iter_mut().for_each(normalize);
            members.sort_by(|one, other| compare_shapes(other, one));
        }
    }
}

fn normalize_ring(ring: &mut Vec<Position>, is_clockwise: bool) {
    ring.pop();
    let least = (0..ring.len()).min_by(|one, other| ring[*one].order(&ring[*other]));
    ring.rotate_left(least.unwrap_or(0));
    ring.extend(ring.first().copied());

    if turns_left_at_top(ring) == is_clockwise {
        ring.reverse();
    }
}

/// Returns whether a ring runs counter-clockwise where it last climbs to its top. For a ring that crosses itself, the
/// sign of the area may say otherwise.
fn turns_left_at_top(ring: &[Position]) -> bool {
    let climbs = (1..ring.len()).filter(|at| ring[*at].y > ring[at - 1].y);
    let Some(top) = climbs.max_by(|one, other| (ring[*one].y + 0.0).counted_cmp(&(ring[*other].y + 0.0))) else {
        return false;
    };

    let onward = [&ring[top..], &ring[1..top]].concat();
    match onward.windows(2).find(|ends| ends[1].y < ends[0].y) {
        Some([from, to]) if from.coincides(ring[top]) => {
            RobustKernel::orient2d(coord(&ring[top - 1]), coord(from), coord(to)) == Orientation::CounterClockwise
        }
        descent => descent.is_some_and(|ends| ends[0].x < ring[top].x),
    }
}

/// Compares the items of two lists in turn, and then their lengths.
fn compare_lists<T>(one: &[T], other: &[T], compare: impl Fn(&T, &T) -> Ordering) -> Ordering {
    let mut orders = one.iter().zip(other).map(|(one, other)| compare(one, other));
    orders.find(|order| order.is_ne()).unwrap_or(one.len().cmp(&other.len()))
}

fn compare_paths(one: &[Position], other: &[Position]) -> Ordering {
    one.len().cmp(&other.len()).then_with(|| compare_lists(one, other, Position::order))
}

fn compare_shapes(one: &Shape, other: &Shape) -> Ordering {
    let rank = |shape: &Shape| {
        let is_mixed = shape.kind() == Kind::GeometryCollection;
        (is_mixed, if is_mixed { 0 } else { shape.dimension() }, shape.kind() as u32)
    };
    rank(one).cmp(&rank(other)).then_with(|| match (one, other) {
        _ if one.is_empty() || other.is_empty() => other.is_empty().cmp(&one.is_empty()),
        (Shape::Multi(_, one), Shape::Multi(_, other)) => compare_lists(one, other, compare_shapes),
        _ => compare_lists(&one.paths(), &other.paths(), |one, other| compare_paths(one, other)),
    })
}

/// Implements `ST_ChaikinSmoothing`: cuts each corner at a quarter of its segments, `rounds` times (Chaikin, 1974). A
/// line keeps its ends, and a ring its start if `keeps_ring_start`. Fails unless there are 1 to 5 rounds.
pub fn smooth(shape: &mut Shape, rounds: i32, keeps_ring_start: bool) -> Result<()> {
    if !(1..=5).contains(&rounds) {
        return Err(invalid("ST_ChaikinSmoothing: Number of iterations must be between 1 and 5"));
    }
    check_room_for_positions("ST_ChaikinSmoothing", shape.positions().count() as f64 * 2_f64.powi(rounds))?;

    construct::clear_empty_collections(shape, Some(Kind::MultiPoint));
    for _ in 0..rounds {
        shape.each_part(&mut |part| {
            let keeps_ends = keeps_ring_start || part.kind() == Kind::LineString;
            part.each_line(|path| cut_corners(path, keeps_ends));
        });
    }
    Ok(())
}

fn cut_corners(path: &mut Vec<Position>, keeps_ends: bool) {
    let [first, .., last] = path[..] else { return };
    let cuts = |ends: &[Position]| [0.25, 0.75].map(|fraction| ends[0].towards(ends[1], fraction));
    *path = path.windows(2).flat_map(cuts).collect();

    if keeps_ends {
        path[0] = first;
        path.pop();
        path.push(last);
    } else {
        path.push(path[0]);
    }
}

/// Implements `ST_DumpSegments`: each segment, with the numbers from 1 that lead to it.
pub fn dump_segments(shape: &Shape) -> Vec<(Vec<i32>, Shape)> {
    let mut segments = Vec::new();
    for (prefix, part) in construct::dump(shape, false) {
        for (ring_number, path) in (1..).zip(part.paths()) {
            let ring = if part.kind() == Kind::Polygon { vec![ring_number] } else { Vec::new() };
            let row = |(number, ends): (i32, &[Position])| {
                ([&prefix[..], &ring, &[number]].concat(), Shape::Line(ends.to_vec()))
            };
            segments.extend((1..).zip(path.windows(2)).map(row));
        }
    }
    segments
}

/// Implements `ST_BoundingDiagonal`: the line from the least coordinates to the greatest, on all four axes. Unless it
/// `is_exact`, they are rounded outwards to single precision.
pub fn bounding_diagonal(shape: &Shape, is_exact: bool) -> Vec<Position> {
    let measures = shape.positions().map(|at| Bounds::at([at.m; 3])).reduce(Bounds::union);
    let Some(boxes) = shape.bounds().zip(measures) else { return Vec::new() };

    let [space, measures] = <[Bounds; 2]>::from(boxes).map(|bounds| if is_exact { bounds } else { bounds.rounded() });
    let corner = |[x, y, z]: [f64; 3], [m, ..]: [f64; 3]| Position { x, y, z, m };
    vec![corner(space.min, measures.min), corner(space.max, measures.max)]
}
