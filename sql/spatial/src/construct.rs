//! Builds geometries from others, takes them apart, and edits their positions.

use geo::{Area, Kernel, LineString, Orientation, Polygon, kernels::RobustKernel};

use crate::{
    Axes, Geometry, Kind, Position, Result, Shape,
    buffer::MAX_QUARTER_SEGMENTS,
    interrupt::{self, CountedOrder},
    invalid,
    planar::coord,
    shape, unsupported,
};

/// Implements `ST_Collect`. Returns `None` for no members. Fails for mixed SRIDs or axes.
pub fn collect(members: Vec<Geometry>) -> Result<Option<Geometry>> {
    let Some(first) = members.first() else { return Ok(None) };
    for member in &members {
        first.check_same_srid(member)?;
    }
    if members.iter().any(|member| member.axes != first.axes) {
        return Err(invalid("Cannot ST_Collect geometries with differing dimensionality."));
    }

    let srid = first.srid;
    let axes = first.axes;
    let shape = Shape::collection(members.into_iter().map(|member| member.shape).collect());
    Ok(Some(Geometry { srid, axes, shape }))
}

/// Implements `ST_MakeLine`: joins points and lines, and ignores other shapes. Returns `None` if there are none.
pub fn make_line(mut members: Vec<Geometry>) -> Result<Option<Geometry>> {
    members.retain(|member| matches!(member.shape.kind(), Kind::Point | Kind::MultiPoint | Kind::LineString));
    let Some(first) = members.first() else { return Ok(None) };

    let mut line = Vec::new();
    let mut axes = Axes::XY;
    for member in &members {
        first.check_same_srid(member)?;
        axes = Axes { has_z: axes.has_z || member.axes.has_z, has_m: axes.has_m || member.axes.has_m };
        let is_joined = matches!(&member.shape, Shape::Line(next) if next.first() == line.last());
        line.extend(member.shape.positions().skip(usize::from(is_joined)));
    }
    Ok(Some(Geometry { srid: first.srid, axes, shape: Shape::Line(line) }))
}

/// Implements `ST_MakePolygon`. Fails unless all arguments are closed lines of at least four positions.
pub fn make_polygon(shell: &Geometry, holes: &[Geometry]) -> Result<Geometry> {
    let ring = |line: &Geometry| match &line.shape {
        Shape::Line(ring) if line.axes == shell.axes => shell.check_same_srid(line).map(|()| ring.clone()),
        _ => Err(invalid("the rings of a polygon must be lines with the same dimensions")),
    };
    let polygon = Shape::Polygon(std::iter::once(shell).chain(holes).map(ring).collect::<Result<_>>()?);
    polygon.check_paths().map(|()| shell.with(polygon))
}

/// Implements `ST_Multi`.
pub fn multi(shape: Shape) -> Shape {
    match shape {
        Shape::Multi(..) => shape,
        _ if shape.is_empty() => Shape::empty(shape.kind().multi()),
        part => Shape::collection(vec![part]),
    }
}

/// Implements `ST_CollectionExtract`: the parts of the kind with this code, or with 0 those of the greatest dimension.
pub fn extract(shape: Shape, code: i32) -> Result<Shape> {
    let kind = match code {
        0 => match shape.parts().into_iter().map(Shape::dimension).max() {
            Some(dimension) => Kind::from_code(dimension + 1),
            None => return Ok(Shape::empty(Kind::GeometryCollection)),
        },
        1..=3 => Kind::from_code(code.unsigned_abs()),
        _ => None,
    };
    let kind =
        kind.ok_or_else(|| invalid("ST_CollectionExtract: only point, linestring and polygon may be extracted"))?;

    let is_wanted = |part: &&Shape| part.kind() == kind && !part.is_empty();
    Ok(match &shape {
        Shape::Multi(..) => Shape::Multi(kind.multi(), shape.parts().into_iter().filter(is_wanted).cloned().collect()),
        part if part.kind() == kind => shape,
        _ => Shape::empty(kind),
    })
}

/// Implements `ST_Dump`, or with `to_points` `ST_DumpPoints`: each part, with the numbers from 1 that lead to it.
pub fn dump(shape: &Shape, to_points: bool) -> Vec<(Vec<i32>, Shape)> {
    let numbered = |members: &[Shape]| {
        let below = |(number, member): (i32, &Shape)| {
            dump(member, to_points).into_iter().map(move |(path, part)| ([&[number][..], &path].concat(), part))
        };
        (1..).zip(members).flat_map(below).collect()
    };
    let points =
        |path: &[Position]| (1..).zip(path).map(|(number, at)| (vec![number], Shape::Point(Some(*at)))).collect();

    match shape {
        _ if shape.is_empty() => Vec::new(),
        Shape::Multi(_, members) => numbered(members),
        _ if !to_points => vec![(Vec::new(), shape.clone())],
        Shape::Point(point) => points(point.as_slice()),
        Shape::Line(line) => points(line),
        Shape::Polygon(rings) => numbered(&Vec::from_iter(rings.iter().cloned().map(Shape::Line))),
    }
}

/// Implements `ST_Boundary`: the rings of polygons, and the points at which an odd number of lines end.
pub fn boundary(shape: &Shape) -> Result<Shape> {
    let rings = || shape.paths().into_iter().map(|ring| Shape::Line(ring.to_vec())).collect();
    Ok(match shape.kind() {
        Kind::GeometryCollection => return Err(unsupported("ST_Boundary of a GeometryCollection")),
        kind @ (Kind::Point | Kind::MultiPoint) => Shape::empty(kind),
        Kind::Polygon => Shape::simplest(rings(), Kind::MultiLineString),
        Kind::MultiPolygon => Shape::simplest(rings(), Kind::GeometryCollection),
        Kind::LineString | Kind::MultiLineString => {
            let mut ends = Vec::new();
            for end in shape.paths().into_iter().flat_map(|line| [line[0], line[line.len() - 1]]) {
                interrupt::steps(ends.len());
                match ends.iter().position(|other| *other == end) {
                    Some(at) => _ = ends.remove(at),
                    None => ends.push(end),
                }
            }
            Shape::Multi(Kind::MultiPoint, ends.into_iter().map(|end| Shape::Point(Some(end))).collect())
        }
    })
}

/// Implements `ST_IsClosed`: each line and ring ends at the X, Y and Z of its start, and no member is empty.
pub fn is_closed(shape: &Shape) -> bool {
    match shape {
        _ if shape.is_empty() => false,
        Shape::Multi(_, members) => members.iter().all(is_closed),
        _ => shape.paths().into_iter().all(|path| shape::is_closed(path) && path[0].z == path[path.len() - 1].z),
    }
}

/// Implements `ST_StartPoint`. Returns `None` if the shape, or the first member of a collection, is empty.
pub fn start_point(shape: &Shape) -> Option<Shape> {
    match shape {
        Shape::Multi(_, members) => start_point(members.first()?),
        part => part.positions().next().map(|at| Shape::Point(Some(at))),
    }
}

/// Returns the area of a ring. It is negative if the ring runs clockwise.
pub(crate) fn signed_area(ring: &[Position]) -> f64 {
    Polygon::new(LineString::from_iter(ring.iter().map(coord)), Vec::new()).signed_area()
}

/// Returns whether the outer rings run in a direction, and no hole does. A ring without an area has no direction.
pub fn is_oriented(shape: &Shape, is_clockwise: bool) -> bool {
    let sign = if is_clockwise { -1.0 } else { 1.0 };
    let is_right = |(at, ring): (usize, &Vec<Position>)| (sign * signed_area(ring) > 0.0) == (at == 0);
    shape.parts().into_iter().all(|part| match part {
        Shape::Polygon(rings) => rings.iter().enumerate().all(is_right),
        _ => true,
    })
}

/// Makes the outer rings run clockwise or counter-clockwise, and the holes the other way.
pub fn orient(shape: &mut Shape, is_clockwise: bool) {
    shape.each_part(&mut |part| {
        let Shape::Polygon(rings) = part else { return };
        for (at, ring) in rings.iter_mut().enumerate() {
            if (signed_area(ring) < 0.0) != (is_clockwise == (at == 0)) {
                ring.reverse();
            }
        }
    });
}

/// Removes the lines of fewer than two positions and the rings of fewer than four, with their polygon if they are its
/// outer ring.
pub(crate) fn drop_collapsed(shape: &mut Shape) {
    match shape {
        Shape::Line(line) if line.len() < 2 => line.clear(),
        Shape::Polygon(rings) if rings.first().is_some_and(|shell| shell.len() < 4) => rings.clear(),
        Shape::Polygon(rings) => rings.retain(|ring| ring.len() >= 4),
        Shape::Multi(_, members) => {
            for member in members.iter_mut() {
                drop_collapsed(member);
            }
            members.retain(|member| !member.is_empty());
        }
        _ => {}
    }
}

/// Removes all members of each collection that has no position, at any depth, unless it has the kind `exempt`.
pub(crate) fn clear_empty_collections(shape: &mut Shape, exempt: Option<Kind>) {
    let Shape::Multi(kind, members) = shape else { return };
    if exempt != Some(*kind) && members.iter().all(Shape::is_empty) {
        members.clear();
    }
    for member in members {
        clear_empty_collections(member, exempt);
    }
}

/// Implements `ST_Force2D` and its siblings; see [`Geometry::with_axes`]. If the axes change, a collection without a
/// position loses its members.
pub fn force_axes(mut geometry: Geometry, axes: Axes, fill: Position) -> Geometry {
    if geometry.axes != axes {
        clear_empty_collections(&mut geometry.shape, None);
    }
    geometry.with_axes(axes, fill)
}

/// Removes the empty members of collections, at any depth. A collection of one kind with one member becomes that member.
pub(crate) fn prune(shape: Shape) -> Shape {
    let Shape::Multi(kind, members) = shape else { return shape };
    let members = members.into_iter().filter(|member| !member.is_empty()).map(prune).collect();
    if kind == Kind::GeometryCollection { Shape::Multi(kind, members) } else { Shape::simplest(members, kind) }
}

/// Implements `ST_SnapToGrid` for the first of X, Y, Z and M. A size of 0 leaves its axis alone.
pub fn snap_to_grid<const AXES: usize>(shape: &mut Shape, origin: [f64; AXES], size: [f64; AXES]) {
    if shape.is_empty() {
        return;
    }

    let snap = |coordinate: f64, axis: usize| {
        if axis < AXES && size[axis] > 0.0 {
            ((coordinate - origin[axis]) / size[axis]).round_ties_even() * size[axis] + origin[axis]
        } else {
            coordinate
        }
    };

    shape.each_position(|position| {
        position.x = snap(position.x, 0);
        position.y = snap(position.y, 1);
        position.z = snap(position.z, 2);
        position.m = snap(position.m, 3);
    });
    shape.each_line(Vec::dedup);
    drop_collapsed(shape);
}

/// Applies an affine transform. Each row has the factors of X, Y and Z, and an offset.
pub fn affine(mut geometry: Geometry, rows: [[f64; 4]; 3]) -> Geometry {
    let has_z = geometry.axes.has_z;
    geometry.shape.each_position(|at| {
        let [x, y, z] = rows.map(|[a, b, c, offset]| a * at.x + b * at.y + c * at.z + offset);
        *at = Position { x, y, z: if has_z { z } else { 0.0 }, m: at.m };
    });
    geometry
}

/// Returns the corners of the convex hull, clockwise from the lowest (Andrew's monotone chain, 1979).
pub(crate) fn hull_corners(shape: &Shape) -> Vec<Position> {
    let mut sorted = Vec::from_iter(shape.positions());
    sorted.sort_by(|one, other| (one.y + 0.0).counted_cmp(&(other.y + 0.0)).then(one.x.counted_cmp(&other.x)));
    sorted.dedup_by_key(|at| (at.x, at.y));

    let chain = |vertices: &mut dyn Iterator<Item = &Position>| {
        let mut chain = Vec::<Position>::new();
        for next in vertices {
            while let [.., from, over] = &chain[..]
                && RobustKernel::orient2d(coord(from), coord(over), coord(next)) != Orientation::Clockwise
            {
                chain.pop();
            }
            chain.push(*next);
        }
        chain.pop();
        chain
    };

    if sorted.len() < 2 { sorted } else { [chain(&mut sorted.iter()), chain(&mut sorted.iter().rev())].concat() }
}

/// Implements `ST_ConvexHull`. The result has no M.
pub fn convex_hull(geometry: &Geometry) -> Geometry {
    let corners = hull_corners(&geometry.shape);
    let hull = match corners[..] {
        [] => return geometry.clone(),
        [only] => Shape::Point(Some(only)),
        [_, _] => Shape::Line(corners),
        [first, ..] => Shape::Polygon(vec![[&corners[..], &[first]].concat()]),
    };
    geometry.with(hull).without_m()
}

/// Returns the centre and the radius of the smallest circle around the points (Welzl, 1991).
fn smallest_circle(points: &[Position]) -> (Position, f64) {
    let is_outside =
        |point: Position, (centre, radius): (Position, f64)| point.distance(centre) > radius * (1.0 + 1e-13);
    let mut circle = (points[0], 0.0);
    for (outer, a) in points.iter().copied().enumerate() {
        if !is_outside(a, circle) {
            continue;
        }

        circle = (a, 0.0);
        for (inner, b) in points[..outer].iter().copied().enumerate() {
            if !is_outside(b, circle) {
                continue;
            }

            circle = (a.towards(b, 0.5), a.distance(b) / 2.0);
            for c in &points[..inner] {
                if is_outside(*c, circle) {
                    let u = coord(&b) - coord(&a);
                    let v = coord(c) - coord(&a);
                    let uu = u.x * u.x + u.y * u.y;
                    let vv = v.x * v.x + v.y * v.y;
                    let scale = 2.0 * (u.x * v.y - u.y * v.x);
                    let centre = Position::xy(a.x + (v.y * uu - u.y * vv) / scale, a.y + (u.x * vv - v.x * uu) / scale);
                    circle = (centre, centre.distance(a));
                }
            }
        }
    }
    circle
}

/// Returns the centre and the radius of the smallest circle around a shape; `None` for an empty one.
pub fn bounding_radius(shape: &Shape) -> Option<(Position, f64)> {
    // Corners in their order would make the search cubic.
    let mut corners = Vec::from_iter((0_u32..).map(u32::reverse_bits).map(f64::from).zip(hull_corners(shape)));
    corners.sort_by(|one, other| one.0.counted_cmp(&other.0));
    let corners = Vec::from_iter(corners.into_iter().map(|(_, corner)| corner));
    (!corners.is_empty()).then(|| smallest_circle(&corners))
}

/// Implements `ST_MinimumBoundingCircle`: a regular polygon around the smallest circle that contains the geometry.
pub fn bounding_circle(geometry: &Geometry, quarter_segments: i32) -> Result<Geometry> {
    if !(1..=MAX_QUARTER_SEGMENTS).contains(&quarter_segments) {
        return Err(invalid(format!("a quarter circle has 1 to {MAX_QUARTER_SEGMENTS} segments")));
    }

    let (centre, radius) = match bounding_radius(&geometry.shape) {
        Some((centre, radius)) if radius > 0.0 => (centre, radius),
        circle => return Ok(geometry.with_flat(Shape::Point(circle.map(|(centre, _)| centre)))),
    };

    let count = 4 * quarter_segments;
    let step = std::f64::consts::TAU / f64::from(count);
    let radius = radius / (step / 2.0).cos();
    let angles = (0..=count).map(|number| step * f64::from(number % count));
    let ring = angles.map(|angle| Position::xy(centre.x + radius * angle.sin(), centre.y + radius * angle.cos()));
    Ok(geometry.with_flat(Shape::Polygon(vec![ring.collect()])))
}
