//! Measures and predicates in the plane of X and Y. Predicates follow the DE-9IM of OGC Simple Features.

use std::{collections::BTreeSet, f64::consts::TAU};

use geo::{
    Area, Centroid, Coord, CoordinatePosition, CoordsIter, Intersects, Line, LineIntersection, LineString, MapCoords,
    MultiLineString, MultiPoint, MultiPolygon, Orient, Polygon, Relate, Validation, coordinate_position::CoordPos,
    dimensions::Dimensions, line_intersection::line_intersection, orient::Direction, relate::IntersectionMatrix,
};

use crate::{
    Axes, Bounds, Geometry, Kind, Position, Result, Shape,
    box_tree::{self, BoxIndex},
    check_position_count,
    checked_float::{CheckedFloat, checked},
    interrupt::{self, CountedOrder},
    invalid,
    memory::MAX_POSITIONS,
    unsupported,
};

pub(crate) fn coord(position: &Position) -> Coord {
    interrupt::step();
    Coord { x: position.x, y: position.y }
}

pub(crate) fn position(coord: Coord) -> Position {
    interrupt::step();
    Position::xy(coord.x, coord.y)
}

pub(crate) fn segment(from: Position, to: Position) -> Line {
    Line::new(coord(&from), coord(&to))
}

/// Returns the distance of a position from a segment.
pub(crate) fn distance_from(segment: Line, at: Position) -> f64 {
    nearest_on(segment, coord(&at)).distance(at)
}

/// Converts a path, without repeated positions.
pub(crate) fn line_string(path: &[Position]) -> LineString {
    let mut coords = Vec::from_iter(path.iter().map(coord));
    coords.dedup();
    LineString(coords)
}

/// The parts of a shape as the library `geo` takes them. None is empty, and a line has two different positions.
#[derive(Default)]
pub(crate) struct PlanarComponents {
    pub points: Vec<Coord>,
    pub lines: Vec<LineString>,
    /// The interior lies to the left of each ring.
    pub polygons: Vec<Polygon>,
}

impl PlanarComponents {
    pub fn of(shape: &Shape) -> Self {
        let mut components = PlanarComponents::default();
        for part in shape.parts() {
            let mut paths = part.paths().into_iter().map(line_string);
            match (part, paths.next()) {
                (_, None) => {}
                (_, Some(LineString(coords))) if coords.len() == 1 => components.points.extend(coords),
                (Shape::Polygon(_), Some(shell)) => {
                    let holes = paths.filter(|hole| hole.0.len() > 1).collect();
                    components.polygons.push(Polygon::new(shell, holes).orient(Direction::Default));
                }
                (_, Some(line)) => components.lines.push(line),
            }
        }
        components
    }

    pub fn rings(&self) -> impl Iterator<Item = &LineString> {
        self.polygons.iter().flat_map(|polygon| std::iter::once(polygon.exterior()).chain(polygon.interiors()))
    }

    /// Returns the segments of all lines and rings, and one of length 0 for each point.
    pub fn segments(&self) -> Vec<Line> {
        let points = self.points.iter().map(|point| Line::new(*point, *point));
        points.chain(self.lines.iter().chain(self.rings()).flat_map(LineString::lines)).collect()
    }

    /// Returns whether the point lies in a polygon or on its boundary.
    pub fn area_covers(&self, point: Coord) -> bool {
        self.polygons.iter().any(|polygon| locate(point, polygon) != CoordPos::Outside)
    }

    /// Returns whether the point lies on a line or a polygon.
    pub fn extent_covers(&self, point: Coord) -> bool {
        let mut lines = self.lines.iter().inspect(|line| interrupt::steps(line.0.len()));
        self.area_covers(point) || lines.any(|line| line.intersects(&point))
    }

    /// Returns the first vertex of a part that lies in a polygon of `other`.
    fn start_inside(&self, other: &PlanarComponents) -> Option<Coord> {
        let starts = self.lines.iter().chain(self.rings()).map(|path| path.0[0]);
        self.points.iter().copied().chain(starts).find(|start| other.area_covers(*start))
    }

    /// Returns the parts of the greatest dimension.
    fn into_highest(self) -> geo::Geometry {
        match self {
            PlanarComponents { polygons, .. } if !polygons.is_empty() => MultiPolygon(polygons).into(),
            PlanarComponents { lines, .. } if !lines.is_empty() => MultiLineString(lines).into(),
            PlanarComponents { points, .. } => MultiPoint::from(points).into(),
        }
    }
}

/// Returns whether a point lies inside a polygon, on its boundary or outside.
fn locate(point: Coord, polygon: &Polygon) -> CoordPos {
    interrupt::steps(polygon.coords_count());
    polygon.coordinate_position(&point)
}

/// Returns the share of a segment at which it is nearest to a point.
pub(crate) fn nearest_fraction(segment: Line, point: Coord) -> f64 {
    let along = segment.delta();
    let offset = point - segment.start;
    let fraction = (offset.x * along.x + offset.y * along.y) / (along.x * along.x + along.y * along.y);
    if fraction.is_nan() { 0.0 } else { fraction.clamp(0.0, 1.0) }
}

pub(crate) fn nearest_on(segment: Line, point: Coord) -> Position {
    position(segment.start).towards(position(segment.end), nearest_fraction(segment, point))
}

fn nearest_of_segments(one: Line, other: Line) -> [Position; 2] {
    let crossing = if one.intersects(&other) { line_intersection(one, other) } else { None };
    match crossing {
        Some(LineIntersection::SinglePoint { intersection, .. }) => [position(intersection); 2],
        Some(LineIntersection::Collinear { intersection }) => [position(intersection.start); 2],
        None => {
            let from_one = [one.start, one.end].map(|end| [position(end), nearest_on(other, end)]);
            let from_other = [other.start, other.end].map(|end| [nearest_on(one, end), position(end)]);
            from_one.into_iter().chain(from_other).reduce(nearer).unwrap_or_default()
        }
    }
}

fn nearer(first: [Position; 2], second: [Position; 2]) -> [Position; 2] {
    if second[0].distance(second[1]) < first[0].distance(first[1]) { second } else { first }
}

/// Returns the position of each shape that is nearest to the other; `None` if one is empty.
pub fn nearest_positions(one: &Shape, other: &Shape) -> Option<[Position; 2]> {
    if let (Shape::Point(one), Shape::Point(other)) = (one, other) {
        return Some([(*one)?, (*other)?]);
    }

    let one = PlanarComponents::of(one);
    let other = PlanarComponents::of(other);
    if let Some(inside) = one.start_inside(&other).or_else(|| other.start_inside(&one)) {
        return Some([position(inside); 2]);
    }

    let segments = one.segments();
    let others = other.segments();
    let boxes = [&segments, &others].map(|set| Vec::from_iter(set.iter().copied().map(segment_bounds)));
    let distance = |at: usize, place: usize| {
        let [from, to] = nearest_of_segments(segments[at], others[place]);
        from.distance(to)
    };
    box_tree::closest_pair(boxes, &distance).map(|[at, place]| nearest_of_segments(segments[at], others[place]))
}

pub(crate) fn segment_bounds(segment: Line) -> Bounds {
    Bounds::at([segment.start.x, segment.start.y, 0.0]).union(Bounds::at([segment.end.x, segment.end.y, 0.0]))
}

/// Returns the least distance between two shapes; `None` if one is empty.
pub fn distance(one: &Shape, other: &Shape) -> Option<f64> {
    nearest_positions(one, other).map(|[from, to]| from.distance(to))
}

/// Returns whether two shapes have a common point.
pub fn intersects(one: &Shape, other: &Shape) -> bool {
    if !one.bounds().zip(other.bounds()).is_some_and(|(one, other)| one.overlaps(other, 2)) {
        return false;
    }

    let one = PlanarComponents::of(one);
    let other = PlanarComponents::of(other);
    if one.start_inside(&other).or_else(|| other.start_inside(&one)).is_some() {
        return true;
    }

    let first_segments = one.segments();
    let mut has_common_point = false;
    let all = [&first_segments[..], &other.segments()].concat();
    each_near_pair(&all, |first, second| {
        has_common_point = has_common_point
            || ((first < first_segments.len()) != (second < first_segments.len())
                && all[first].intersects(&all[second]));
    });
    has_common_point
}

/// Calls `visit` with the places of each two segments whose boxes overlap, the lower place first.
pub(crate) fn each_near_pair(segments: &[Line], mut visit: impl FnMut(usize, usize)) {
    let mut boxes = Vec::from_iter(segments.iter().map(|line| geo::Rect::new(line.start, line.end)).zip(0..));
    boxes.sort_by(|(one, _), (other, _)| one.min().x.counted_cmp(&other.min().x));
    for (at, (one, first)) in boxes.iter().enumerate() {
        for (other, second) in boxes[at + 1..].iter().take_while(|(other, _)| other.min().x <= one.max().x) {
            interrupt::step();
            if other.min().y <= one.max().y && one.min().y <= other.max().y {
                visit(*first.min(second), *first.max(second));
            }
        }
    }
}

/// Counts the pairs of segments that meet, apart from a few for each segment. Stops once the count exceeds `limit`.
pub(crate) fn count_crossings(segments: &[Line], limit: usize) -> usize {
    /// The segments that each may touch without a crossing, such as the next in its path and those of an adjacent ring.
    const NEIGHBOURS: usize = 4;

    let index = BoxIndex::new(segments.iter().copied().map(segment_bounds).enumerate());
    let mut count = 0;
    for (at, line) in segments.iter().enumerate() {
        interrupt::step();
        let later = index.overlapping(segment_bounds(*line)).filter(|other| *other > at);
        count += later.filter(|other| line.intersects(&segments[*other])).skip(NEIGHBOURS).count();
        if count > limit {
            break;
        }
    }
    count
}

/// The approximate memory of a crossing in bytes, if only polygons are computed.
pub(crate) const AREA_CROSSING_BYTES: usize = 100;
/// The approximate memory of a crossing in bytes, if lines and points are computed too.
pub(crate) const LINE_CROSSING_BYTES: usize = 550;

/// Goes before an algorithm that keeps all segments in memory, and `crossing_bytes` for each crossing. Asks for that
/// memory, and fails if they cross more than [`MAX_POSITIONS`] times.
pub(crate) fn check_room_for_noding(segments: &[Line], crossing_bytes: usize) -> Result<()> {
    /// Counting takes about half as long as an overlay, so it is skipped if the worst case needs at most this much.
    const MAX_UNCHECKED_BYTES: usize = 256 << 20;
    /// The approximate memory of a segment in bytes.
    const SEGMENT_BYTES: usize = 300;

    if segments.len().saturating_pow(2) / 2 <= MAX_UNCHECKED_BYTES / crossing_bytes {
        return Ok(());
    }
    let segment_bytes = segments.len() * SEGMENT_BYTES;
    interrupt::allocate(segment_bytes);

    let crossing_count = count_crossings(segments, MAX_POSITIONS);
    check_position_count("noding", crossing_count as f64)?;
    interrupt::allocate(segment_bytes + crossing_count * crossing_bytes);
    Ok(())
}

/// The approximate memory of a vertex in the graphs by which `geo` relates and validates shapes, in bytes.
const GRAPH_VERTEX_BYTES: usize = 200;

/// Runs an algorithm of `geo` that asserts what only valid shapes guarantee.
fn guarded<T>(work: impl FnOnce() -> T) -> Result<T> {
    interrupt::catch_panic(work).ok_or_else(|| invalid("TopologyException: a geometry is invalid"))
}

fn intersection_matrix(one: &Shape, other: &Shape) -> Result<IntersectionMatrix> {
    let convert = |shape: &Shape| match shape.kind() {
        Kind::GeometryCollection if shape.paths().len() > 1 => {
            Err(unsupported("this predicate of a GeometryCollection"))
        }
        _ => {
            // The library cuts lines where they cross themselves. It takes rings to be simple.
            let components = PlanarComponents::of(shape);
            let segments = Vec::from_iter(components.lines.iter().flat_map(LineString::lines));
            check_room_for_noding(&segments, LINE_CROSSING_BYTES)?;
            interrupt::allocate(shape.positions().count() * GRAPH_VERTEX_BYTES);
            Ok(components.into_highest().map_coords(checked))
        }
    };
    let one = convert(one)?;
    let other = convert(other)?;
    guarded(|| one.relate(&other))
}

/// Returns the nine characters of the intersection matrix, such as `212101212`.
pub fn relate(one: &Shape, other: &Shape) -> Result<String> {
    const SETS: [CoordPos; 3] = [CoordPos::Inside, CoordPos::OnBoundary, CoordPos::Outside];
    let matrix = intersection_matrix(one, other)?;
    let letter = |row, column| match matrix.get(row, column) {
        Dimensions::Empty => 'F',
        Dimensions::ZeroDimensional => '0',
        Dimensions::OneDimensional => '1',
        Dimensions::TwoDimensional => '2',
    };
    Ok(SETS.into_iter().flat_map(|row| SETS.map(|column| letter(row, column))).collect())
}

/// Returns whether the result of [`relate`] matches a pattern such as `T*F**F***`.
pub fn matches_pattern(matrix: &str, pattern: &str) -> Result<bool> {
    let matches = |(have, want): (char, char)| want == '*' || want == have || (want == 'T' && have != 'F');
    if matrix.len() == 9 && pattern.len() == 9 {
        Ok(matrix.chars().zip(pattern.to_ascii_uppercase().chars()).all(matches))
    } else {
        Err(invalid("an intersection matrix has 9 characters"))
    }
}

/// A named relation between two shapes. Each implies a common point, except that empty shapes are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpatialPredicate {
    /// The first has all points of the second, and their interiors meet.
    Contains,
    /// The interior of the first has all points of the second.
    ContainsProperly,
    /// The first has all points of the second.
    Covers,
    /// The interiors meet in a lower dimension, and neither shape covers the other.
    Crosses,
    /// Both have the same points.
    Equals,
    /// The interiors meet in the dimension of both, and neither shape covers the other.
    Overlaps,
    /// The shapes meet, but not their interiors.
    Touches,
}

impl SpatialPredicate {
    /// Tests the relation. Fails for most collections of mixed kinds.
    pub fn holds(self, one: &Shape, other: &Shape) -> Result<bool> {
        let Some((outer, inner)) = one.bounds().zip(other.bounds()) else {
            return Ok(self == SpatialPredicate::Equals && one.is_empty() && other.is_empty());
        };

        let is_containment =
            matches!(self, SpatialPredicate::Contains | SpatialPredicate::ContainsProperly | SpatialPredicate::Covers);
        if !outer.overlaps(inner, 2) || (is_containment && !outer.contains(inner)) {
            return Ok(false);
        }
        if self == SpatialPredicate::Equals && one == other {
            return Ok(true);
        }

        if is_containment
            && matches!(one.kind(), Kind::Polygon | Kind::MultiPolygon)
            && let Shape::Point(Some(point)) = other
        {
            let accepts = |place| {
                place == CoordPos::Inside || (place == CoordPos::OnBoundary && self == SpatialPredicate::Covers)
            };
            return Ok(PlanarComponents::of(one).polygons.iter().any(|polygon| accepts(locate(coord(point), polygon))));
        }

        let matrix = intersection_matrix(one, other)?;
        Ok(match self {
            SpatialPredicate::Contains => matrix.is_contains(),
            SpatialPredicate::ContainsProperly => matrix.is_contains_properly(),
            SpatialPredicate::Covers => matrix.is_covers(),
            SpatialPredicate::Crosses => matrix.is_crosses(),
            SpatialPredicate::Equals => matrix.is_equal_topo(),
            SpatialPredicate::Overlaps => matrix.is_overlaps(),
            SpatialPredicate::Touches => matrix.is_touches(),
        })
    }
}

/// Returns why a shape is not valid by OGC Simple Features; `None` if it is valid.
pub fn invalidity(shape: &Shape) -> Option<String> {
    let is_short = |least: usize| shape.paths().into_iter().any(|path| line_string(path).0.len() < least);
    match shape {
        Shape::Multi(Kind::GeometryCollection, members) => members.iter().find_map(invalidity),
        _ if shape.check_paths().is_err() || is_short([1, 2, 4][shape.dimension() as usize]) => {
            Some("Too few points in geometry component".to_owned())
        }
        _ => {
            let polygons = PlanarComponents::of(shape).polygons;
            guarded(|| invalidity_of_polygons(&polygons)).unwrap_or_else(|_| Some("Self-intersection".to_owned()))
        }
    }
}

/// Checks each polygon, and each pair whose boxes overlap. The check of a `MultiPolygon` in `geo` relates all pairs.
fn invalidity_of_polygons(polygons: &[Polygon]) -> Option<String> {
    let bounds = |polygon: &Polygon| polygon.exterior().lines().map(segment_bounds).reduce(Bounds::union);
    let boxes = Vec::from_iter(polygons.iter().map(|polygon| bounds(polygon).unwrap_or_default()));
    let index = BoxIndex::new(boxes.iter().copied().enumerate());

    interrupt::allocate(polygons.iter().map(Polygon::coords_count).sum::<usize>() * GRAPH_VERTEX_BYTES);
    let polygons: Vec<Polygon<CheckedFloat>> = polygons.iter().map(|polygon| polygon.map_coords(checked)).collect();
    for (at, polygon) in polygons.iter().enumerate() {
        if let Err(error) = polygon.check_validation() {
            return Some(format!("polygon at index {at} is invalid: {error}"));
        }

        for other in BTreeSet::from_iter(index.overlapping(boxes[at]).filter(|other| *other > at)) {
            let matrix = polygon.relate(&polygons[other]);
            if matrix.get(CoordPos::Inside, CoordPos::Inside) == Dimensions::TwoDimensional {
                return Some(format!("polygons at indices {at} and {other} overlap"));
            }
            if matrix.get(CoordPos::OnBoundary, CoordPos::OnBoundary) == Dimensions::OneDimensional {
                return Some(format!("polygons at indices {at} and {other} touch on a line"));
            }
        }
    }
    None
}

/// Returns the area of all polygons.
pub fn area(shape: &Shape) -> f64 {
    PlanarComponents::of(shape).polygons.iter().fold(0.0, |sum, polygon| sum + polygon.unsigned_area())
}

/// Sums `measure` over the segments of all lines, or with `of_rings` over those of all polygons.
pub fn length_by(shape: &Shape, of_rings: bool, measure: impl Fn(Position, Position) -> f64) -> f64 {
    let parts = shape.parts().into_iter().filter(|part| matches!(part, Shape::Polygon(_)) == of_rings);
    parts.flat_map(Shape::paths).flat_map(|path| path.windows(2)).fold(0.0, |sum, ends| sum + measure(ends[0], ends[1]))
}

/// Returns the length of all lines, or with `of_rings` the perimeter of all polygons. Z counts if `uses_z`.
pub fn length(shape: &Shape, of_rings: bool, uses_z: bool) -> f64 {
    length_by(shape, of_rings, |from, to| from.distance(to).hypot(if uses_z { to.z - from.z } else { 0.0 }))
}

/// Returns the centre of mass of the parts with the greatest dimension.
pub fn centroid(shape: &Shape) -> Option<Position> {
    PlanarComponents::of(shape).into_highest().centroid().map(|centre| position(centre.0))
}

/// Implements `ST_PointOnSurface`. For polygons it is the middle of the widest stretch on a line across the middle of
/// each. Otherwise it is the vertex nearest to the centroid, and if possible no end of a line. A vertex keeps its Z.
pub fn point_on_surface(geometry: &Geometry) -> Geometry {
    let components = PlanarComponents::of(&geometry.shape);
    let stretches = components.polygons.iter().flat_map(middle_stretches);
    let widest = stretches.reduce(|best, next| if next.dx() > best.dx() { next } else { best });
    if let Some(stretch) = widest {
        let middle = Position::xy(stretch.start.x.midpoint(stretch.end.x), stretch.start.y);
        return geometry.with_flat(Shape::Point(Some(middle)));
    }

    let inner = Vec::from_iter(components.lines.iter().flat_map(|line| &line.0[1..line.0.len() - 1]));
    let ends = Vec::from_iter(components.lines.iter().flat_map(|line| [&line.0[0], &line.0[line.0.len() - 1]]));
    let flat_polygons = Vec::from_iter(components.rings().take(1).map(|ring| &ring.0[0]));
    let candidates =
        [flat_polygons, inner, ends, components.points.iter().collect()].into_iter().find(|all| !all.is_empty());

    let nearest = || {
        let centre = centroid(&geometry.shape)?;
        let candidates = candidates?.into_iter().map(|vertex| position(*vertex));
        candidates.min_by(|one, other| one.distance(centre).counted_cmp(&other.distance(centre)))
    };
    let vertex = nearest().map(|flat| with_height(flat, &geometry.shape));
    Geometry { srid: geometry.srid, axes: Axes { has_m: false, ..geometry.axes }, shape: Shape::Point(vertex) }
}

/// Gives a position the Z of the shape's vertex at the same place. A vertex within a path comes before an end.
fn with_height(flat: Position, shape: &Shape) -> Position {
    let inner = shape.paths().into_iter().flat_map(|path| path.iter().skip(1).take(path.len().saturating_sub(2)));
    let vertex = inner.copied().chain(shape.positions()).find(|vertex| coord(vertex) == coord(&flat));
    Position { z: vertex.map_or(0.0, |vertex| vertex.z), ..flat }
}

/// Returns the stretches inside a polygon of a horizontal line that passes near its middle, between two vertices.
fn middle_stretches(polygon: &Polygon) -> Vec<Line> {
    let rings = || std::iter::once(polygon.exterior()).chain(polygon.interiors());
    let heights = || rings().flat_map(|ring| ring.0.iter().map(|vertex| vertex.y));
    let bottom = heights().fold(f64::MAX, f64::min);
    let top = heights().fold(f64::MIN, f64::max);
    let below = heights().filter(|y| *y <= bottom.midpoint(top)).fold(bottom, f64::max);
    let y = below.midpoint(heights().filter(|y| *y > bottom.midpoint(top)).fold(top, f64::min));

    let crossed = rings().flat_map(LineString::lines).filter(|edge| (edge.start.y > y) != (edge.end.y > y));
    let mut crossings = Vec::from_iter(crossed.map(|edge| edge.start.x + (y - edge.start.y) * edge.dx() / edge.dy()));
    crossings.sort_by(f64::counted_cmp);
    crossings.as_chunks().0.iter().map(|[from, to]| Line::new((*from, y), (*to, y))).collect()
}

/// Returns the direction from one position to another, in radians clockwise from north; `None` if they are equal.
pub fn azimuth(from: Position, to: Position) -> Option<f64> {
    (from.distance(to) > 0.0).then(|| (to.x - from.x).atan2(to.y - from.y).rem_euclid(TAU) % TAU)
}
