//! Operations on the lines and rings of shapes as a planar graph.
//!
//! ```text
//!   noding     cuts segments where they meet, so that they share only ends
//!   graph      joins lines at their ends, into longer lines or into the faces between them
//!   snapping   moves vertices to those of another shape, or to a grid
//! ```
//!
//! This file combines them: to split a polygon or to repair one, its rings are noded, and some faces are chosen.

mod graph;
mod noding;
mod snapping;

use std::collections::BTreeMap;

use geo::{Area, Line};
use i_overlay::core::fill_rule::FillRule;

pub use self::snapping::{reduce_precision, snap};
use self::{
    graph::{Face, Graph},
    noding::NodedSegments,
};
pub(crate) use self::{noding::check_crossing_count, snapping::snap_round};
use crate::{
    Axes, Bounds, Geometry, Kind, Position, Result, Shape, construct, interrupt, invalid,
    overlay::{self, OverlayOperation, contours, edge_key, key, overlay_areas},
    planar::{self, PlanarComponents, coord, position, segment, segment_bounds},
    unsupported,
};

/// Returns the lines and rings of a shape.
fn lines_of(shape: &Shape) -> impl Iterator<Item = Vec<Position>> {
    shape.paths().into_iter().filter(|path| path.len() > 1).map(<[Position]>::to_vec)
}

fn line_shapes(lines: Vec<Vec<Position>>) -> Vec<Shape> {
    lines.into_iter().map(Shape::Line).collect()
}

fn refuse_z(function: &str, geometry: &Geometry) -> Result<()> {
    if geometry.axes.has_z { Err(unsupported(format!("{function} of a geometry with Z"))) } else { Ok(()) }
}

/// Fails for a polygon whose inside depends on the algorithm: its rings cross or run along each other, or a hole lies
/// outside the shell or in another hole. Rings that only touch are accepted, although that can be invalid too.
pub(crate) fn refuse_ambiguous_polygon(function: &str, polygon: &Shape) -> Result<()> {
    /// The error of a computed area, relative to the area of the polygon's box.
    const AREA_ERROR: f64 = 1e-9;

    let Some(Bounds { min, max }) = polygon.bounds() else { return Ok(()) };
    let refusal = || unsupported(format!("{function} of an invalid polygon"));
    let components = PlanarComponents::of(polygon);
    if noding::has_crossing_or_overlap(&components.segments()) {
        return Err(refusal());
    }

    // The signed areas of the rings count each place as often as the rings wind around it. Their sum equals both
    // filled areas only if that is never less than 0 or more than 1 times.
    let ring_sum: f64 = components.polygons.iter().map(Area::signed_area).sum();
    let operands = [contours(&components), Vec::new()];
    let tolerance = AREA_ERROR * (max[0] - min[0]) * (max[1] - min[1]);
    for fill in [FillRule::NonZero, FillRule::Positive] {
        let filled = Shape::collection(overlay_areas(&operands, OverlayOperation::Union, fill, true)?);
        if (planar::area(&filled) - ring_sum).abs() > tolerance {
            return Err(refusal());
        }
    }
    Ok(())
}

/// Returns the faces between the lines and rings of a shape. Fails if two lines begin or end along each other, or if
/// the outlines of faces cross. The faces that PostGIS finds then depend on the order of the lines.
fn faces_between(function: &str, shape: &Shape) -> Result<Vec<Face>> {
    let graph = Graph::new(lines_of(shape));
    if graph.has_coincident_edges() {
        return Err(unsupported(format!("{function} of duplicated or overlapping lines")));
    }

    let faces = graph.faces()?;
    let sides = faces.iter().flatten().flat_map(|ring| ring.windows(2)).map(|ends| segment(ends[0], ends[1]));
    let distinct_sides = BTreeMap::from_iter(sides.map(|side| (edge_key(side).0, side)));
    if noding::has_crossing_or_overlap(&Vec::from_iter(distinct_sides.into_values())) {
        return Err(unsupported(format!("{function} of rings that cross or overlap without a node")));
    }
    Ok(faces)
}

/// Implements `ST_LineMerge`: joins lines where exactly two end. If they `are_directed`, none is reversed.
/// As in PostGIS, the lines of a collection within a collection are left out.
pub fn merge(geometry: Geometry, are_directed: bool) -> Geometry {
    if geometry.shape.is_empty() {
        return geometry;
    }

    let geometry = geometry.without_m();
    let members = match &geometry.shape {
        Shape::Multi(_, members) => members.as_slice(),
        shape => std::slice::from_ref(shape),
    };

    let member_lines = members.iter().filter(|member| member.kind() == Kind::LineString);
    let lines = Graph::new(member_lines.flat_map(lines_of)).merged_lines(are_directed);
    if lines.is_empty() {
        return geometry.with_flat(Shape::empty(Kind::GeometryCollection));
    }
    geometry.with(Shape::simplest(line_shapes(lines), Kind::GeometryCollection))
}

/// Implements `ST_Node`: cuts lines where they meet, and keeps a common stretch once. Fails for other kinds, and with Z.
pub fn node(geometry: &Geometry) -> Result<Geometry> {
    if geometry.shape.dimension() != 1 {
        return Err(invalid("Noding geometries of dimension != 1 is unsupported"));
    }
    if geometry.shape.kind() == Kind::GeometryCollection {
        return Err(invalid("ST_Node: invalid type GeometryCollection"));
    }
    refuse_z("ST_Node", geometry)?;

    let mut graph = NodedSegments::new(&Vec::from_iter(lines_of(&geometry.shape)))?.graph();
    graph.separate_at(geometry.shape.paths().into_iter().flat_map(|line| [line[0], line[line.len() - 1]]));
    Ok(geometry.with_flat(Shape::simplest(line_shapes(graph.merged_lines(false)), Kind::GeometryCollection)))
}

/// Implements `ST_Polygonize`: the faces between lines that meet only at their ends. Fails for duplicated lines, and
/// for rings that cross each other.
pub fn polygonize(geometry: Geometry) -> Result<Geometry> {
    let geometry = geometry.without_m();
    let faces = faces_between("ST_Polygonize", &geometry.shape)?;
    Ok(geometry.with(Shape::Multi(Kind::GeometryCollection, faces.into_iter().map(Shape::Polygon).collect())))
}

/// Implements `ST_BuildArea`: the union of the faces, in which inner rings are holes. Returns `None` without a face.
/// Fails like [`polygonize`].
pub fn build_area(geometry: Geometry) -> Result<Option<Geometry>> {
    if geometry.shape.is_empty() {
        return Ok(Some(geometry.with_flat(Shape::empty(Kind::Polygon))));
    }

    let geometry = geometry.without_m();
    let faces = graph::alternate_faces(faces_between("ST_BuildArea", &geometry.shape)?);
    let mut faces = Vec::from_iter(faces.into_iter().map(Shape::Polygon));
    if faces.len() < 2 {
        return Ok(faces.pop().map(|face| geometry.with(face)));
    }
    overlay::unary_union(&geometry.with(Shape::collection(faces))).map(Some)
}

/// Implements `ST_Split`: cuts lines at points, lines or rings, and polygons at lines. Fails for other kinds, if a line
/// runs along the blade, for a polygon without a definite inside, and with Z unless the blade has points.
pub fn split(geometry: &Geometry, blade: &Geometry) -> Result<Geometry> {
    geometry.check_same_srid(blade)?;
    let is_at_points = blade.shape.dimension() == 0;
    if !is_at_points {
        refuse_z("ST_Split", geometry)?;
        refuse_z("ST_Split", blade)?;
    }

    let mut pieces = Vec::new();
    for part in geometry.shape.parts() {
        interrupt::step();
        match (part, blade.shape.kind()) {
            (Shape::Line(line), Kind::Point) => {
                let halves = blade.shape.positions().find_map(|point| split_at_point(line, point));
                pieces.extend(line_shapes(halves.map_or_else(|| vec![line.clone()], Vec::from)));
            }
            (Shape::Line(line), Kind::MultiPoint) => {
                pieces.extend(line_shapes(split_at_points(line, &blade.shape)));
            }
            (Shape::Line(_), kind) if kind != Kind::GeometryCollection => {
                pieces.extend(split_line(part, &blade.shape)?)
            }
            (Shape::Polygon(_), Kind::LineString | Kind::MultiLineString) => {
                pieces.extend(split_polygon(part, &blade.shape)?);
            }
            (_, kind) => {
                return Err(invalid(format!("Splitting a {} by a {} is unsupported", part.kind().name(), kind.name())));
            }
        }
    }

    let pieces = Shape::Multi(Kind::GeometryCollection, pieces);
    Ok(if is_at_points { geometry.with(pieces) } else { geometry.with_flat(pieces) })
}

/// The second half of a piece takes its place, and the first goes to the end, which gives the order of PostGIS.
fn split_at_points(line: &[Position], points: &Shape) -> Vec<Vec<Position>> {
    let mut pieces = vec![line.to_vec()];
    for point in points.positions() {
        let mut at = 0;
        while at < pieces.len() {
            interrupt::step();
            if let Some([first, second]) = split_at_point(&pieces[at], point) {
                pieces[at] = second;
                pieces.push(first);
            }
            at += 1;
        }
    }
    pieces
}

/// Returns whether a point lies on a segment. The products are rounded as in PostGIS, so that the same computed
/// points, such as those of `ST_ClosestPoint`, cut a line.
fn lies_on(side: Line, point: Position) -> bool {
    let offset = coord(&point) - side.start;
    let is_between = segment_bounds(side).contains(Bounds::at([point.x, point.y, 0.0]));
    is_between && offset.x * side.dy() == offset.y * side.dx()
}

/// Cuts a line where it first passes through a point, unless it starts or ends there.
fn split_at_point(line: &[Position], point: Position) -> Option<[Vec<Position>; 2]> {
    let at = line.windows(2).position(|ends| lies_on(segment(ends[0], ends[1]), point))?;
    if line[0].coincides(point) || line[at + 1..].iter().all(|vertex| vertex.coincides(point)) {
        return None;
    }

    let fraction = planar::nearest_fraction(segment(line[at], line[at + 1]), coord(&point));
    let cut = Position { x: point.x, y: point.y, ..line[at].towards(line[at + 1], fraction) };
    let rest = at + 1 + usize::from(cut == line[at + 1]);
    Some([[&line[..=at], &[cut]].concat(), [&[cut], &line[rest..]].concat()])
}

fn split_line(line: &Shape, blade: &Shape) -> Result<Vec<Shape>> {
    let blade = Shape::Multi(Kind::MultiLineString, line_shapes(lines_of(blade).collect()));
    check_crossing_count(&[line, &blade].map(|shape| PlanarComponents::of(shape).segments()).concat())?;
    if planar::relate(line, &blade)?.starts_with('1') {
        return Err(invalid("Splitter line has linear intersection with input"));
    }

    let pieces = overlay::overlay(&Geometry::new(line.clone()), &Geometry::new(blade), OverlayOperation::Difference)?;
    Ok(pieces.shape.parts().into_iter().cloned().collect())
}

fn split_polygon(polygon: &Shape, blade: &Shape) -> Result<Vec<Shape>> {
    refuse_ambiguous_polygon("ST_Split", polygon)?;

    let area = PlanarComponents::of(polygon);
    let is_inside = |face: &Shape| {
        let inner = planar::point_on_surface(&Geometry::new(face.clone()));
        inner.shape.positions().any(|at| area.area_covers(coord(&at)))
    };

    let lines = Vec::from_iter(lines_of(polygon).chain(lines_of(blade)));
    let mut pieces = Vec::new();
    for face in NodedSegments::new(&lines)?.graph().faces()? {
        interrupt::step();
        pieces.extend(Some(Shape::Polygon(face)).filter(is_inside));
    }
    Ok(pieces)
}

/// Implements `ST_MakeValid`, which loses no vertex. The area of rings is what an odd number of them enclose. What has
/// collapsed becomes a line or a point. The result has no M. Fails if a geometry with Z needs a repair.
pub fn make_valid(geometry: &Geometry) -> Result<Geometry> {
    if planar::invalidity(&geometry.shape).is_none() {
        return Ok(geometry.clone().without_m());
    }
    refuse_z("ST_MakeValid", geometry)?;

    let shape = match (repair(&geometry.shape)?, &geometry.shape) {
        (repaired, Shape::Multi(..)) => construct::multi(repaired),
        (repaired, _) => repaired,
    };
    Ok(geometry.with(shape).with_axes(Axes::XY, Position::default()))
}

fn repair(shape: &Shape) -> Result<Shape> {
    if let Shape::Multi(kind @ Kind::GeometryCollection, members) = shape {
        let members = members.iter().map(repair);
        return Ok(Shape::Multi(*kind, members.collect::<Result<_>>()?));
    }
    if planar::invalidity(shape).is_none() {
        return Ok(shape.clone());
    }

    let is_collapsed = |path: &&[Position]| path.iter().all(|at| at.coincides(path[0]));
    let (points, lines): (Vec<_>, Vec<_>) = shape.paths().into_iter().partition(is_collapsed);
    let mut points = Vec::from_iter(points.into_iter().map(|path| path[0]));
    let lines = Vec::from_iter(lines.into_iter().map(<[Position]>::to_vec));

    let mut groups = if shape.dimension() == 2 {
        let outlines = PlanarComponents::of(&Shape::collection(line_shapes(lines.clone())));
        points.retain(|at| !outlines.extent_covers(coord(at)));
        Vec::from(repair_rings(&lines)?)
    } else {
        vec![line_shapes(lines)]
    };
    groups.push(points.into_iter().map(|at| Shape::Point(Some(at))).collect());
    groups.retain(|parts| !parts.is_empty());

    let groups = groups.into_iter().map(|parts| Shape::simplest(parts, shape.kind()));
    Ok(Shape::simplest(groups.collect(), shape.kind()))
}

/// Returns the polygons of rings, and the lines that bound none of them.
fn repair_rings(rings: &[Vec<Position>]) -> Result<[Vec<Shape>; 2]> {
    let odd_area = |rings: Vec<Shape>| {
        let rings = contours(&PlanarComponents::of(&Shape::collection(rings)));
        overlay_areas(&[rings, Vec::new()], OverlayOperation::Union, FillRule::EvenOdd, true)
    };

    let mut pieces = NodedSegments::new(rings)?;
    if !pieces.has_overlaps {
        return Ok([odd_area(rings.iter().map(|ring| Shape::Polygon(vec![ring.clone()])).collect())?, Vec::new()]);
    }

    // A stretch that rings share counts once. Each round takes the outline of an area off the remaining pieces.
    let mut outline = Vec::new();
    loop {
        let faces = graph::alternate_faces(pieces.graph().faces()?);
        if faces.is_empty() {
            break;
        }

        let mut uses = BTreeMap::<_, usize>::new();
        for ends in faces.iter().flatten().flat_map(|ring| ring.windows(2)) {
            *uses.entry(edge_key(segment(ends[0], ends[1])).0).or_default() += 1;
        }
        pieces.segments.retain(|piece| uses.get(&edge_key(*piece).0) != Some(&1));
        outline.extend(faces.into_iter().map(Shape::Polygon));
    }

    let line = |piece: &Line| Shape::Line(vec![position(piece.start), position(piece.end)]);
    Ok([odd_area(outline)?, pieces.segments.iter().map(line).collect()])
}

/// Returns the bits of a position's X and Y.
fn place_key(at: &Position) -> overlay::PointKey {
    key(coord(at))
}
