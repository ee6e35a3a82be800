//! Measures and predicates of geographies, whose X and Y are degrees of longitude and latitude.
//!
//! An edge is the shorter arc of a great circle, and a ring encloses the smaller of its two sides. The topology is
//! decided with vectors on the unit sphere, so the poles and the date line are no special cases. Lengths and areas are
//! then measured on the ellipsoid (Karney, "Algorithms for geodesics", 2013).

use std::f64::consts::{PI, TAU};

use geographiclib_rs::{DirectGeodesic, Geodesic, InverseGeodesic, PolygonArea, Winding};

use crate::{Bounds, Geometry, Position, Result, Shape, box_tree, interrupt, invalid, planar, reference, unsupported};

/// The angle, in radians, below which two points count as one. It is 0.06 µm on the Earth.
const TOLERANCE: f64 = 1e-14;
/// The distance, in metres, below which two geographies intersect.
pub const TOUCHING_METRES: f64 = 1e-5;

type Vector = [f64; 3];

fn dot(one: Vector, other: Vector) -> f64 {
    one[0] * other[0] + one[1] * other[1] + one[2] * other[2]
}

fn cross([a, b, c]: Vector, [x, y, z]: Vector) -> Vector {
    interrupt::step();
    [b * z - c * y, c * x - a * z, a * y - b * x]
}

fn minus(one: Vector, other: Vector) -> Vector {
    std::array::from_fn(|axis| one[axis] - other[axis])
}

/// Scales a vector to length 1. Returns `None` if it is too short to have a direction.
fn unit(vector: Vector) -> Option<Vector> {
    let length = dot(vector, vector).sqrt();
    (length > TOLERANCE).then(|| vector.map(|part| part / length))
}

/// Returns the angle between two unit vectors, in radians.
fn angle(one: Vector, other: Vector) -> f64 {
    let normal = cross(one, minus(other, one));
    dot(normal, normal).sqrt().atan2(dot(one, other))
}

/// Returns the unit vector of a position. Index cells depend on its bits, so the sines are not the platform's.
fn vector_of(position: Position) -> Vector {
    interrupt::step();
    let (east, front) = libm::sincos(position.x.to_radians());
    let (up, level) = libm::sincos(position.y.to_radians());
    [level * front, level * east, up]
}

pub(crate) fn position_of([x, y, z]: Vector) -> Position {
    Position::xy(y.atan2(x).to_degrees(), z.atan2(x.hypot(y)).to_degrees())
}

/// Returns the direction of the sum of positions with weights; `None` if they cancel each other.
fn weighted_mean(positions: impl Iterator<Item = (Position, f64)>) -> Option<Position> {
    let add = |sum: Vector, (at, weight): (Position, f64)| {
        let vector = vector_of(at);
        std::array::from_fn(|axis| sum[axis] + vector[axis] * weight)
    };
    unit(positions.fold([0.0; 3], add)).map(position_of)
}

/// Makes a geography of a geometry: gives it a geographic SRID, and brings its coordinates into their ranges. Fails
/// for an edge between antipodes, which has no shorter arc. As in PostGIS, a line of only that edge is accepted.
pub fn to_geography(mut geometry: Geometry, users: reference::UserSystems) -> Result<Geometry> {
    geometry.srid = reference::geography_srid(geometry.srid, users)?;
    wrap_degrees(&mut geometry.shape);
    let has_antipodal_edge =
        |path: &[Position]| path.len() > 2 && path.windows(2).any(|ends| are_antipodes(ends[0], ends[1]));
    if geometry.shape.paths().into_iter().any(has_antipodal_edge) {
        return Err(invalid("Antipodal (180 degrees long) edge detected!"));
    }
    Ok(geometry)
}

/// Returns whether two positions, whose coordinates are in their ranges, lie opposite each other.
fn are_antipodes(one: Position, other: Position) -> bool {
    let is_zero = |degrees: f64| degrees.abs() <= TOLERANCE.to_degrees();
    is_zero(one.y + other.y) && (is_zero(one.y.abs() - 90.0) || is_zero((one.x - other.x).abs() - 180.0))
}

/// Brings longitudes into ±180° and latitudes into ±90°. As in PostGIS, a latitude beyond a pole keeps its longitude.
pub fn wrap_degrees(shape: &mut Shape) {
    let wrap =
        |degrees: f64| if degrees.abs() <= 180.0 { degrees } else { 180.0 - (180.0 - degrees).rem_euclid(360.0) };
    shape.each_position(|at| {
        let latitude = wrap(at.y);
        at.x = wrap(at.x);
        at.y = if latitude.abs() > 90.0 { 180_f64.copysign(latitude) - latitude } else { latitude };
    });
}

/// A position with its unit vector.
#[derive(Clone, Copy)]
struct Vertex {
    position: Position,
    vector: Vector,
}

impl Vertex {
    fn new(position: Position) -> Self {
        Vertex { position, vector: vector_of(position) }
    }

    /// Returns the middle of the edge to `end`; `None` if they lie opposite each other, or too close to tell apart.
    fn halfway_to(self, end: Vertex) -> Option<Vertex> {
        unit(minus(self.vector, end.vector))?;
        let vector = unit(std::array::from_fn(|axis| self.vector[axis] + end.vector[axis]))?;
        let Position { x, y, .. } = position_of(vector);
        Some(Vertex { position: Position { x, y, ..self.position.towards(end.position, 0.5) }, vector })
    }
}

/// Returns the length of the straight line between two points of the unit sphere.
fn chord([from, to]: [Vertex; 2]) -> f64 {
    let offset = minus(from.vector, to.vector);
    dot(offset, offset).sqrt()
}

/// An edge, or a point as an edge of length 0.
#[derive(Clone, Copy)]
struct Edge {
    ends: [Vertex; 2],
    /// The pole of the great circle; `None` if the ends are equal or opposite.
    normal: Option<Vector>,
}

impl Edge {
    fn all(shape: &Shape) -> Vec<Edge> {
        let of_path = |path: &[Position]| {
            let vertices = Vec::from_iter(path.iter().copied().map(Vertex::new));
            let edge = |at: usize| {
                let ends = [vertices[at], vertices[(at + 1).min(path.len() - 1)]];
                Edge { ends, normal: unit(cross(ends[0].vector, minus(ends[1].vector, ends[0].vector))) }
            };
            Vec::from_iter((0..path.len().max(2) - 1).map(edge))
        };
        shape.paths().into_iter().flat_map(of_path).collect()
    }

    /// Returns the point of the great circle that is nearest to `target`, if it lies between the ends.
    fn foot(&self, target: Vector) -> Option<Vector> {
        let normal = self.normal?;
        let [start, end] = self.ends.map(|end| end.vector);
        let foot = unit(minus(target, normal.map(|part| part * dot(normal, target))))?;
        (dot(cross(start, foot), normal) > 0.0 && dot(cross(foot, end), normal) > 0.0).then_some(foot)
    }

    /// Returns the points of the edge among which one is nearest to `target`.
    fn candidates(&self, target: Vertex) -> impl Iterator<Item = Vertex> + use<> {
        let foot = self.foot(target.vector).map(|vector| Vertex { position: position_of(vector), vector });
        self.ends.into_iter().chain(foot)
    }

    /// Returns a box around the arc, which rises above its chord by at most a quarter of the chord's square.
    fn bounds(&self) -> Bounds {
        let [start, end] = self.ends.map(|end| end.vector);
        Bounds::at(start).union(Bounds::at(end)).expanded([chord(self.ends).powi(2) / 4.0 + TOLERANCE; 3])
    }

    /// Returns the point of each edge that is nearest to the other. For edges that cross, it returns one point twice.
    fn nearest_vertices(&self, other: &Edge) -> [Vertex; 2] {
        if self.crosses(other) {
            return [self.ends[0]; 2];
        }
        let from_own = self.ends.into_iter().flat_map(|end| other.candidates(end).map(move |near| [end, near]));
        let from_other = other.ends.into_iter().flat_map(|end| self.candidates(end).map(move |near| [near, end]));
        let nearer = |best: [Vertex; 2], pair: [Vertex; 2]| if chord(pair) < chord(best) { pair } else { best };
        from_own.chain(from_other).fold([self.ends[0], other.ends[0]], nearer)
    }

    /// Returns whether the edges cross at a point inside both.
    fn crosses(&self, other: &Edge) -> bool {
        let Some((own, others)) = self.normal.zip(other.normal) else { return false };
        let [[a, b], [c, d]] = [self, other].map(|edge| edge.ends.map(|end| end.vector));
        let sides = [-dot(own, c), dot(own, d), -dot(others, b), dot(others, a)];
        sides.iter().all(|side| *side > TOLERANCE) || sides.iter().all(|side| *side < -TOLERANCE)
    }
}

/// Returns whether a point lies on the smaller side of a ring. The triangles from the point's antipode to the edges add
/// up to the area of the side without the point.
fn encloses(ring: &[Position], point: Vector) -> bool {
    let offsets = Vec::from_iter(ring.iter().chain(ring.first()).map(|vertex| minus(vector_of(*vertex), point)));
    let half_areas = offsets.windows(2).map(|ends| dot(point, cross(ends[0], ends[1])).atan2(dot(ends[0], ends[1])));
    half_areas.sum::<f64>().abs() > PI
}

/// Returns whether a point lies in a polygon of the shape. One on a ring may count or not.
fn is_in_area(shape: &Shape, point: Vector) -> bool {
    shape.parts().into_iter().any(|part| match part {
        Shape::Polygon(rings) if let Some((shell, holes)) = rings.split_first() => {
            encloses(shell, point) && !holes.iter().any(|hole| encloses(hole, point))
        }
        _ => false,
    })
}

/// Returns the box around the unit vectors of all points of a shape; `None` for an empty one.
pub fn bounds(shape: &Shape) -> Option<Bounds> {
    const AXES: [Vector; 6] =
        [[1.0, 0.0, 0.0], [-1.0, 0.0, 0.0], [0.0, 1.0, 0.0], [0.0, -1.0, 0.0], [0.0, 0.0, 1.0], [0.0, 0.0, -1.0]];

    if let Shape::Point(point) = shape {
        return point.map(|point| Bounds::at(vector_of(point)));
    }

    let edges = Edge::all(shape);
    let ends = edges.iter().flat_map(|edge| edge.ends.map(|end| end.vector));
    let bulges = edges.iter().flat_map(|edge| AXES.map(|axis| edge.foot(axis))).flatten();
    ends.chain(bulges)
        .chain(AXES.into_iter().filter(|axis| is_in_area(shape, *axis)))
        .map(Bounds::at)
        .reduce(Bounds::union)
}

/// Returns the point of each shape that is nearest to the other on the sphere; `None` if one is empty. For shapes that
/// meet, it returns one point twice.
fn nearest_vertices(one: &Shape, other: &Shape) -> Option<[Vertex; 2]> {
    if let (Shape::Point(one), Shape::Point(other)) = (one, other) {
        return Some([(*one)?, (*other)?].map(Vertex::new));
    }

    let start_inside = |inner: &Shape, outer: &Shape| {
        inner.paths().into_iter().map(|path| Vertex::new(path[0])).find(|start| is_in_area(outer, start.vector))
    };
    if let Some(inside) = start_inside(one, other).or_else(|| start_inside(other, one)) {
        return Some([inside; 2]);
    }

    let edges = Edge::all(one);
    let others = Edge::all(other);
    let boxes = [&edges, &others].map(|set| Vec::from_iter(set.iter().map(Edge::bounds)));
    let distance = |at: usize, place: usize| chord(edges[at].nearest_vertices(&others[place]));
    box_tree::closest_pair(boxes, &distance).map(|[at, place]| edges[at].nearest_vertices(&others[place]))
}

/// Returns whether all points of `inner` belong to `outer`. Fails unless `inner` consists of points, or `outer` is one
/// polygon whose rings `inner` does not touch.
pub fn covers(outer: &Shape, inner: &Shape) -> Result<bool> {
    let is_on = |shape: &Shape, at: Position| {
        nearest_vertices(shape, &Shape::Point(Some(at)))
            .is_some_and(|[from, to]| angle(from.vector, to.vector) < TOLERANCE)
    };
    if inner.is_empty() || inner.dimension() > outer.dimension() || !inner.positions().all(|at| is_on(outer, at)) {
        return Ok(false);
    }
    if inner.dimension() == 0 || outer == inner {
        return Ok(true);
    }

    let rings = Edge::all(outer);
    let edges = Edge::all(inner);
    if outer.dimension() == 2 && rings.iter().any(|ring| edges.iter().any(|edge| edge.crosses(ring))) {
        return Ok(false);
    }

    let outline =
        |shape: &Shape| Shape::collection(shape.paths().into_iter().map(|path| Shape::Line(path.to_vec())).collect());
    let gap =
        nearest_vertices(&outline(outer), &outline(inner)).map_or(0.0, |[from, to]| angle(from.vector, to.vector));
    if gap < TOLERANCE {
        return Err(unsupported("ST_Covers of geographies whose lines or rings touch"));
    }
    Ok(!outer.paths().into_iter().any(|ring| is_in_area(inner, vector_of(ring[0]))))
}

/// An ellipsoid of revolution, or a sphere.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spheroid {
    /// The semi-major axis, in metres.
    pub radius: f64,
    /// The share by which the semi-minor axis is shorter.
    pub flattening: f64,
}

impl Spheroid {
    /// The ellipsoid of WGS 84.
    pub const WGS84: Spheroid = Spheroid { radius: 6_378_137.0, flattening: 1.0 / 298.257_223_563 };

    /// Returns the ellipsoid of a geographic reference system.
    pub fn of_srid(srid: i32, users: reference::UserSystems) -> Result<Self> {
        match reference::geography_srid(srid, users)? {
            reference::WGS84 => Ok(Spheroid::WGS84),
            other => reference::semi_axes(other, users)
                .map(|(major, minor)| Spheroid { radius: major, flattening: 1.0 - minor / major }),
        }
    }

    /// Reads `SPHEROID["name",radius,inverse flattening]`, also with parentheses. Returns the text between them too.
    pub fn parse(text: &str) -> Result<(Self, &str)> {
        let read = || {
            let inner =
                text.trim_ascii().strip_prefix("SPHEROID")?.strip_prefix(['[', '('])?.strip_suffix([']', ')'])?;
            let mut numbers = inner.rsplitn(3, ',').map(|word| word.trim_ascii().parse::<f64>().ok());
            let inverse = numbers.next()??;
            let radius = numbers.next()??;
            (radius.is_finite() && radius > 0.0 && inverse > 1.0)
                .then_some((Spheroid { radius, flattening: 1.0 / inverse }, inner))
        };
        read().ok_or_else(|| invalid(format!("invalid spheroid: \"{text}\"")))
    }

    /// Returns the sphere with the mean radius.
    pub fn sphere(self) -> Self {
        Spheroid { radius: self.radius * (1.0 - self.flattening / 3.0), flattening: 0.0 }
    }

    /// Implements `ST_Centroid` of a geography: the weighted mean of its points, of the ends of its segments, or of the
    /// triangles between its first vertex and each edge. Fails for a `GeometryCollection`.
    pub fn centroid(self, shape: &Shape) -> Result<Option<Position>> {
        let Some(first) = shape.positions().next() else { return Ok(None) };
        if shape.kind() == crate::Kind::GeometryCollection {
            return Err(invalid("ST_Centroid(geography) unhandled geography type"));
        }

        let edges = || shape.paths().into_iter().flat_map(|path| path.windows(2)).map(|ends| [ends[0], ends[1]]);
        Ok(match shape.dimension() {
            0 => weighted_mean(shape.positions().map(|at| (at, 1.0))),
            1 => weighted_mean(edges().flat_map(|ends| {
                let length = self.between(Vertex::new(ends[0]), Vertex::new(ends[1]));
                ends.map(|end| (end, length))
            })),
            _ => weighted_mean(edges().filter_map(|[from, to]| {
                let centre = weighted_mean([from, to, first].into_iter().map(|at| (at, 1.0)))?;
                Some((centre, self.area(&Shape::Polygon(vec![vec![from, to, first, from]]))))
            })),
        })
    }

    /// Implements `ST_Segmentize` on the mean sphere: halves each edge until its parts have at most `metres`.
    pub fn segmentize(self, shape: &mut Shape, metres: f64) -> Result<()> {
        if metres.is_nan() || metres <= 0.0 {
            return Err(invalid("ST_Segmentize: the maximum segment length must be positive"));
        }

        // Each part is longer than half of the limit.
        let sphere = self.sphere();
        let length = sphere.length(shape, false) + sphere.length(shape, true);
        crate::check_room_for_positions("ST_Segmentize", 2.0 * length / metres)?;

        shape.each_line(|line| {
            line.dedup();
            let mut pending = Vec::from_iter(line.drain(..).rev().map(Vertex::new));
            while let Some(from) = pending.pop() {
                line.push(from.position);
                while let Some(to) = pending.last().copied()
                    && sphere.between(from, to) > metres
                    && let Some(middle) = from.halfway_to(to)
                {
                    pending.push(middle);
                }
            }
            if let [only] = line[..] {
                line.push(only);
            }
        });
        Ok(())
    }

    fn geodesic(self) -> Geodesic {
        if self == Spheroid::WGS84 { Geodesic::wgs84() } else { Geodesic::new(self.radius, self.flattening) }
    }

    fn between(self, from: Vertex, to: Vertex) -> f64 {
        match self.flattening {
            0.0 => self.radius * angle(from.vector, to.vector),
            _ => self.geodesic().inverse(from.position.y, from.position.x, to.position.y, to.position.x),
        }
    }

    /// Returns the least distance between two shapes, in metres; `None` if one is empty.
    pub fn distance(self, one: &Shape, other: &Shape) -> Option<f64> {
        let [from, to] = nearest_vertices(one, other)?;
        Some(if angle(from.vector, to.vector) < TOLERANCE { 0.0 } else { self.between(from, to) })
    }

    /// Returns the length of all lines, or with `of_rings` the perimeter of all polygons, in metres. Z counts.
    pub fn length(self, shape: &Shape, of_rings: bool) -> f64 {
        planar::length_by(shape, of_rings, |from, to| {
            self.between(Vertex::new(from), Vertex::new(to)).hypot(to.z - from.z)
        })
    }

    /// Returns the area of all polygons, in square metres.
    pub fn area(self, shape: &Shape) -> f64 {
        let geodesic = self.geodesic();
        let of_ring = |(at, ring): (usize, &[Position])| {
            let mut sum = PolygonArea::new(&geodesic, Winding::CounterClockwise);
            for vertex in ring {
                interrupt::steps(4);
                sum.add_point(vertex.y, vertex.x);
            }
            sum.compute(true).1.abs() * if at == 0 { 1.0 } else { -1.0 }
        };

        let polygons = shape.parts().into_iter().filter(|part| matches!(part, Shape::Polygon(_)));
        polygons
            .flat_map(|polygon| polygon.paths().into_iter().enumerate())
            .map(of_ring)
            .fold(0.0, |sum, area| sum + area)
    }

    /// Returns the direction of the geodesic at its start, in radians clockwise from north; `None` for equal positions.
    pub fn azimuth(self, from: Position, to: Position) -> Option<f64> {
        let (start, _, _): (f64, f64, f64) = self.geodesic().inverse(from.y, from.x, to.y, to.x);
        ((from.x, from.y) != (to.x, to.y)).then(|| start.to_radians().rem_euclid(TAU))
    }

    /// Returns the end of the geodesic that leaves `from` in the direction `azimuth`, in radians.
    pub fn project(self, from: Position, metres: f64, azimuth: f64) -> Position {
        let (y, x) = self.geodesic().direct(from.y, from.x, azimuth.to_degrees(), metres);
        Position { x, y, ..from }
    }
}
