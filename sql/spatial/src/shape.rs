//! Shapes, and their bounding boxes.

use std::cmp::Ordering;

use crate::{
    Result,
    interrupt::{self, CountedOrder},
    invalid, unsupported,
};

/// The greatest magnitude of X and Y. The exact predicates multiply coordinates, and must not overflow.
const MAX_COORDINATE: f64 = 1e100;
/// The greatest SRID.
pub(crate) const MAX_SRID: i32 = 999_999;
/// The greatest depth of nested collections. It bounds the recursion of all functions.
pub(crate) const MAX_DEPTH: usize = 32;

/// A vertex. An axis that its geometry lacks is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Position {
    /// The easting, or the longitude in degrees.
    pub x: f64,
    /// The northing, or the latitude in degrees.
    pub y: f64,
    /// The height.
    pub z: f64,
    /// The measure.
    pub m: f64,
}

impl Position {
    /// Returns a position without Z and M.
    pub fn xy(x: f64, y: f64) -> Self {
        Position { x, y, z: 0.0, m: 0.0 }
    }

    /// Returns the distance in the plane of X and Y.
    pub fn distance(self, other: Self) -> f64 {
        self.squared_distance(other).sqrt()
    }

    /// Returns the square of [`Position::distance`].
    pub(crate) fn squared_distance(self, other: Self) -> f64 {
        interrupt::step();
        (self.x - other.x).powi(2) + (self.y - other.y).powi(2)
    }

    /// Returns the distance in X, Y and Z.
    pub(crate) fn distance_in_space(self, other: Self) -> f64 {
        (self.squared_distance(other) + (self.z - other.z).powi(2)).sqrt()
    }

    /// Compares by X, and then by Y.
    pub(crate) fn order(&self, other: &Self) -> Ordering {
        (self.x + 0.0).counted_cmp(&(other.x + 0.0)).then((self.y + 0.0).counted_cmp(&(other.y + 0.0)))
    }

    /// Returns whether X and Y are equal.
    pub(crate) fn coincides(self, other: Self) -> bool {
        self.x == other.x && self.y == other.y
    }

    /// Returns the position at the share `fraction` of the way to `end`.
    pub(crate) fn towards(self, end: Self, fraction: f64) -> Self {
        interrupt::step();
        let mix = |from: f64, to: f64| if fraction == 1.0 { to } else { from + (to - from) * fraction };
        Position { x: mix(self.x, end.x), y: mix(self.y, end.y), z: mix(self.z, end.z), m: mix(self.m, end.m) }
    }

    /// Returns the coordinates on these axes, in the order of all formats.
    pub(crate) fn coordinates(self, axes: Axes) -> impl Iterator<Item = f64> {
        interrupt::step();
        [Some(self.x), Some(self.y), axes.has_z.then_some(self.z), axes.has_m.then_some(self.m)].into_iter().flatten()
    }
}

/// The axes that a geometry has besides X and Y.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Axes {
    /// Whether positions have a height.
    pub has_z: bool,
    /// Whether positions have a measure.
    pub has_m: bool,
}

impl Axes {
    /// Only X and Y.
    pub const XY: Axes = Axes { has_z: false, has_m: false };
    /// X, Y and Z.
    pub const XYZ: Axes = Axes { has_z: true, has_m: false };
    /// X, Y and M.
    pub const XYM: Axes = Axes { has_z: false, has_m: true };
    /// All four axes.
    pub const XYZM: Axes = Axes { has_z: true, has_m: true };

    /// Returns the number of coordinates of a position, from 2 to 4.
    pub fn count(self) -> usize {
        2 + usize::from(self.has_z) + usize::from(self.has_m)
    }

    /// Returns the letters that follow the name of a kind.
    pub(crate) fn suffix(self) -> &'static str {
        ["", "M", "Z", "ZM"][2 * usize::from(self.has_z) + usize::from(self.has_m)]
    }
}

/// The kind of a shape. The discriminants are the codes of WKB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One position.
    Point = 1,
    /// A sequence of segments.
    LineString = 2,
    /// An outer ring with holes.
    Polygon = 3,
    /// A collection of points.
    MultiPoint = 4,
    /// A collection of lines.
    MultiLineString = 5,
    /// A collection of polygons.
    MultiPolygon = 6,
    /// A collection of any shapes.
    GeometryCollection = 7,
}

impl Kind {
    const ALL: [(Kind, &str); 7] = [
        (Kind::Point, "Point"),
        (Kind::LineString, "LineString"),
        (Kind::Polygon, "Polygon"),
        (Kind::MultiPoint, "MultiPoint"),
        (Kind::MultiLineString, "MultiLineString"),
        (Kind::MultiPolygon, "MultiPolygon"),
        (Kind::GeometryCollection, "GeometryCollection"),
    ];
    /// The kinds of PostGIS that this crate lacks, in the order of their codes, which begin at 8.
    pub(crate) const UNSUPPORTED: [&str; 8] = [
        "CircularString",
        "CompoundCurve",
        "CurvePolygon",
        "MultiCurve",
        "MultiSurface",
        "PolyhedralSurface",
        "Triangle",
        "Tin",
    ];

    /// Returns the kind with this code of WKB.
    pub fn from_code(code: u32) -> Option<Self> {
        Kind::ALL.get((code as usize).checked_sub(1)?).map(|(kind, _)| *kind)
    }

    /// Returns the kind with this name, in any case. Fails for a kind of PostGIS that this crate lacks.
    pub(crate) fn named(name: &str) -> Result<Option<Self>> {
        match Kind::UNSUPPORTED.iter().find(|other| other.eq_ignore_ascii_case(name)) {
            Some(other) => Err(unsupported(format!("the geometry type {other}"))),
            None => Ok(Kind::ALL.iter().find(|(_, other)| other.eq_ignore_ascii_case(name)).map(|(kind, _)| *kind)),
        }
    }

    /// Returns the name, such as `LineString`.
    pub fn name(self) -> &'static str {
        Kind::ALL[self as usize - 1].1
    }

    /// Returns the kind of a collection of shapes of this kind.
    pub fn multi(self) -> Self {
        Kind::from_code(self as u32 + 3).unwrap_or(Kind::GeometryCollection)
    }

    /// Returns the kind of all members, if this is a collection of one kind.
    pub(crate) fn member(self) -> Option<Self> {
        Kind::from_code((self as u32).checked_sub(3)?).filter(|_| self != Kind::GeometryCollection)
    }
}

/// The positions of a geometry.
#[derive(Clone, Debug, PartialEq)]
pub enum Shape {
    /// A point, which may be empty.
    Point(Option<Position>),
    /// A line.
    Line(Vec<Position>),
    /// A polygon: its outer ring, and then its holes. A ring ends with its first position.
    Polygon(Vec<Vec<Position>>),
    /// A collection of this kind.
    Multi(Kind, Vec<Shape>),
}

impl Shape {
    /// Returns the shape of this kind without positions.
    pub fn empty(kind: Kind) -> Self {
        match kind {
            Kind::Point => Shape::Point(None),
            Kind::LineString => Shape::Line(Vec::new()),
            Kind::Polygon => Shape::Polygon(Vec::new()),
            _ => Shape::Multi(kind, Vec::new()),
        }
    }

    /// Returns the narrowest collection of these members.
    pub fn collection(members: Vec<Shape>) -> Self {
        let kind = members.first().map(Shape::kind).filter(|first| members.iter().all(|other| other.kind() == *first));
        Shape::Multi(kind.map_or(Kind::GeometryCollection, Kind::multi), members)
    }

    /// Returns the only member, a collection of several, or the empty shape of the kind `empty`.
    pub(crate) fn simplest(mut members: Vec<Shape>, empty: Kind) -> Self {
        if members.len() > 1 { Shape::collection(members) } else { members.pop().unwrap_or(Shape::empty(empty)) }
    }

    /// Returns the kind.
    pub fn kind(&self) -> Kind {
        match self {
            Shape::Point(_) => Kind::Point,
            Shape::Line(_) => Kind::LineString,
            Shape::Polygon(_) => Kind::Polygon,
            Shape::Multi(kind, _) => *kind,
        }
    }

    /// Returns the points, lines and polygons, at any depth.
    pub fn parts(&self) -> Vec<&Shape> {
        interrupt::step();
        match self {
            Shape::Multi(_, members) => members.iter().flat_map(Shape::parts).collect(),
            part => vec![part],
        }
    }

    /// Returns the positions of each point, line and ring. None of these paths is empty.
    pub fn paths(&self) -> Vec<&[Position]> {
        interrupt::step();
        let mut paths = match self {
            Shape::Point(position) => vec![position.as_slice()],
            Shape::Line(line) => vec![&line[..]],
            Shape::Polygon(rings) => rings.iter().map(Vec::as_slice).collect(),
            Shape::Multi(_, members) => members.iter().flat_map(Shape::paths).collect(),
        };
        paths.retain(|path| !path.is_empty());
        paths
    }

    /// Returns all positions.
    pub fn positions(&self) -> impl Iterator<Item = Position> {
        self.paths().into_iter().flatten().copied().inspect(|_| interrupt::step())
    }

    /// Returns whether the shape has no position.
    pub fn is_empty(&self) -> bool {
        interrupt::step();
        match self {
            Shape::Point(position) => position.is_none(),
            Shape::Line(line) => line.is_empty(),
            Shape::Polygon(rings) => rings.first().is_none_or(Vec::is_empty),
            Shape::Multi(_, members) => members.iter().all(Shape::is_empty),
        }
    }

    /// Returns 0 for points, 1 for lines and 2 for polygons. A collection has the greatest dimension of its members.
    pub fn dimension(&self) -> u32 {
        match self {
            Shape::Multi(Kind::GeometryCollection, members) => members.iter().map(Shape::dimension).max().unwrap_or(0),
            other => (other.kind() as u32 - 1) % 3,
        }
    }

    /// Calls `change` for each point, line and polygon.
    pub(crate) fn each_part(&mut self, change: &mut dyn FnMut(&mut Shape)) {
        match self {
            Shape::Multi(_, members) => members.iter_mut().for_each(|member| member.each_part(change)),
            part => change(part),
        }
    }

    /// Calls `change` for each line and ring.
    pub fn each_line(&mut self, mut change: impl FnMut(&mut Vec<Position>)) {
        self.each_part(&mut |part| match part {
            Shape::Line(line) => change(line),
            Shape::Polygon(rings) => rings.iter_mut().for_each(&mut change),
            _ => {}
        });
    }

    /// Calls `change` for each position.
    pub fn each_position(&mut self, mut change: impl FnMut(&mut Position)) {
        let mut change = |position: &mut Position| {
            interrupt::step();
            change(position);
        };
        self.each_part(&mut |part| match part {
            Shape::Point(position) => position.iter_mut().for_each(&mut change),
            other => other.each_line(|line| line.iter_mut().for_each(&mut change)),
        });
    }

    /// Returns the box around X, Y and Z; `None` for an empty shape.
    pub fn bounds(&self) -> Option<Bounds> {
        self.positions().map(|at| Bounds::at([at.x, at.y, at.z])).reduce(Bounds::union)
    }

    fn depth(&self) -> usize {
        if let Shape::Multi(_, members) = self { 1 + members.iter().map(Shape::depth).max().unwrap_or(0) } else { 0 }
    }

    /// Fails for a line of one position, and for a ring that is open or has fewer than four.
    pub fn check_paths(&self) -> Result<()> {
        let is_short = |part: &&Shape| match part {
            Shape::Line(line) => line.len() == 1,
            Shape::Polygon(rings) => rings.iter().any(|ring| ring.len() < 4),
            _ => false,
        };
        let is_open =
            |part: &&Shape| matches!(part, Shape::Polygon(rings) if !rings.iter().all(|ring| is_closed(ring)));

        match self.parts() {
            parts if parts.iter().any(is_short) => Err(invalid("geometry requires more points")),
            parts if parts.iter().any(is_open) => Err(invalid("geometry contains non-closed rings")),
            _ => Ok(()),
        }
    }
}

/// Returns whether a path ends at the X and Y of its start.
pub(crate) fn is_closed(path: &[Position]) -> bool {
    path.first().zip(path.last()).is_some_and(|(first, last)| (first.x, first.y) == (last.x, last.y))
}

/// A value of the type `geometry` or `geography`.
#[derive(Clone, Debug, PartialEq)]
pub struct Geometry {
    /// The number of the reference system; 0 if that is unknown.
    pub srid: i32,
    /// The axes of all positions.
    pub axes: Axes,
    /// The positions.
    pub shape: Shape,
}

impl Geometry {
    /// Returns a geometry without an SRID, Z and M.
    pub fn new(shape: Shape) -> Self {
        Geometry { srid: 0, axes: Axes::XY, shape }
    }

    /// Returns another shape with the SRID and the axes of this geometry.
    pub fn with(&self, shape: Shape) -> Self {
        Geometry { srid: self.srid, axes: self.axes, shape }
    }

    /// Returns another shape with the SRID of this geometry, and without Z and M.
    pub fn with_flat(&self, shape: Shape) -> Self {
        Geometry { srid: self.srid, axes: Axes::XY, shape }
    }

    /// Sets the SRID. A negative one means 0. Fails for one above 999,999.
    pub fn with_srid(self, srid: i32) -> Result<Self> {
        match srid {
            ..=MAX_SRID => Ok(Geometry { srid: srid.max(0), ..self }),
            _ => Err(invalid(format!("SRID value {srid} > {MAX_SRID}"))),
        }
    }

    /// Removes M.
    pub fn without_m(self) -> Self {
        let axes = Axes { has_m: false, ..self.axes };
        self.with_axes(axes, Position::default())
    }

    /// Adds and removes axes. A new axis has the coordinate of `fill` everywhere.
    pub fn with_axes(mut self, axes: Axes, fill: Position) -> Self {
        let old = std::mem::replace(&mut self.axes, axes);
        let choose =
            |had: bool, has: bool, value: f64, fill: f64| [0.0, if had { value } else { fill }][usize::from(has)];
        self.shape.each_position(|at| {
            at.z = choose(old.has_z, axes.has_z, at.z, fill.z);
            at.m = choose(old.has_m, axes.has_m, at.m, fill.m);
        });
        self
    }

    /// Fails unless both geometries have the same SRID.
    pub fn check_same_srid(&self, other: &Geometry) -> Result<()> {
        if self.srid == other.srid {
            Ok(())
        } else {
            Err(invalid(format!("Operation on mixed SRID geometries ({} != {})", self.srid, other.srid)))
        }
    }

    /// Fails for a geometry that must not become a value, because the algorithms cannot take it.
    pub fn check_limits(&self) -> Result<()> {
        if self.shape.depth() > MAX_DEPTH {
            return Err(unsupported(format!("a collection with more than {MAX_DEPTH} levels")));
        }
        if self.shape.positions().all(|at| at.x.abs() <= MAX_COORDINATE && at.y.abs() <= MAX_COORDINATE) {
            Ok(())
        } else {
            Err(unsupported("a geometry whose X or Y is NaN or beyond 1e100"))
        }
    }
}

/// A box in three dimensions. It includes its faces.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Bounds {
    /// The least X, Y and Z.
    pub min: [f64; 3],
    /// The greatest X, Y and Z.
    pub max: [f64; 3],
}

impl Bounds {
    /// Returns the box of one point.
    pub fn at(point: [f64; 3]) -> Self {
        Bounds { min: point, max: point }
    }

    /// Returns the box around both boxes.
    pub fn union(self, other: Self) -> Self {
        interrupt::step();
        Bounds {
            min: std::array::from_fn(|axis| self.min[axis].min(other.min[axis])),
            max: std::array::from_fn(|axis| self.max[axis].max(other.max[axis])),
        }
    }

    /// Returns the common part of the boxes in X and Y, if they have one. Its Z is 0.
    pub(crate) fn intersection(self, other: Self) -> Option<Self> {
        self.overlaps(other, 2).then(|| Bounds {
            min: [self.min[0].max(other.min[0]), self.min[1].max(other.min[1]), 0.0],
            max: [self.max[0].min(other.max[0]), self.max[1].min(other.max[1]), 0.0],
        })
    }

    /// Moves the faces of each axis outwards by its margin.
    pub fn expanded(self, margins: [f64; 3]) -> Self {
        Bounds {
            min: std::array::from_fn(|axis| self.min[axis] - margins[axis]),
            max: std::array::from_fn(|axis| self.max[axis] + margins[axis]),
        }
    }

    /// Rounds the faces outwards to single precision, in which the box operators of PostGIS compare.
    pub fn rounded(self) -> Self {
        let down = |number: f64| match number as f32 {
            single if f64::from(single) > number => f64::from(single.next_down()),
            single => f64::from(single),
        };
        Bounds { min: self.min.map(down), max: self.max.map(|number| -down(-number)) }
    }

    /// Returns whether the boxes have a common point on the first `axes` axes.
    pub fn overlaps(self, other: Self, axes: usize) -> bool {
        (0..axes).all(|axis| self.min[axis] <= other.max[axis] && other.min[axis] <= self.max[axis])
    }

    /// Returns whether this box contains the other in X and Y.
    pub fn contains(self, other: Self) -> bool {
        (0..2).all(|axis| self.min[axis] <= other.min[axis] && other.max[axis] <= self.max[axis])
    }

    /// Returns the distance between the boxes on the first `axes` axes.
    pub fn distance(self, other: Self, axes: usize) -> f64 {
        interrupt::step();
        let gap = |axis: usize| (self.min[axis] - other.max[axis]).max(other.min[axis] - self.max[axis]).max(0.0);
        (0..axes).map(|axis| gap(axis).powi(2)).sum::<f64>().sqrt()
    }

    /// Returns the rectangle of X and Y, clockwise from its least corner. Its eastern side has the greatest Z.
    pub fn rectangle(self) -> Shape {
        let corner = |east: usize, north: usize| {
            let sides = [self.min, self.max];
            Position { x: sides[east][0], y: sides[north][1], z: sides[east][2], m: 0.0 }
        };
        Shape::Polygon(vec![vec![corner(0, 0), corner(0, 1), corner(1, 1), corner(1, 0), corner(0, 0)]])
    }

    /// Like [`Bounds::rectangle`], but a box without an area becomes a point or a line, which may be vertical.
    pub fn envelope(self) -> Shape {
        let [min, max] = [self.min, self.max].map(|[x, y, z]| Position { x, y, z, m: 0.0 });
        match (min.x == max.x, min.y == max.y) {
            (true, true) if min.z == max.z => Shape::Point(Some(min)),
            (false, false) => self.rectangle(),
            _ => Shape::Line(vec![min, max]),
        }
    }
}
