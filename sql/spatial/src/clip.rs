//! Cuts shapes at the sides of boxes.

use crate::{
    Axes, Bounds, Geometry, Kind, Position, Result, Shape, construct,
    interrupt::{self, CountedOrder},
    invalid,
    linework::{check_crossing_count, refuse_ambiguous_polygon},
    overlay::{self, OverlayOperation},
    planar::PlanarComponents,
    simplify, unsupported,
};

/// How often [`subdivide`] halves a shape at most. Many equal vertices cannot be separated.
const MAX_HALVINGS: usize = 50;
/// The width that [`subdivide`] adds on each side of a box without one.
const MIN_MARGIN: f64 = 1e-12;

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

/// Clips a ring (Sutherland and Hodgman, 1974). The result may be empty, or run forth and back along the sides.
pub(crate) fn ring(ring: &[Position], bounds: Bounds) -> Vec<Position> {
    let mut ring = ring.to_vec();
    for side in Side::all(bounds) {
        let Some(mut from) = ring.last().copied() else { break };
        for to in std::mem::take(&mut ring) {
            let is_inside = side.depth(to) > 0.0;
            if is_inside != (side.depth(from) > 0.0) {
                ring.push(side.crossing(from, to));
            }
            if is_inside {
                ring.push(to);
            }
            from = to;
        }
    }

    ring.extend(ring.first().copied());
    ring
}

/// Implements `ST_ClipByBox2D`. What only touches the box is left out. Fails if it must cut a geometry with Z,
/// with an empty point, or with a million crossings. An invalid polygon is repaired where it is cut, and never refused:
/// PostGIS promises that, and Mapnik relies on it.
pub fn by_box(geometry: &Geometry, bounds: Bounds) -> Result<Geometry> {
    match geometry.shape.bounds().map(Bounds::rounded) {
        Some(own) if bounds.contains(own) => return Ok(geometry.clone()),
        Some(own) if bounds.overlaps(own, 2) => {}
        _ => return Ok(geometry.with_flat(Shape::empty(geometry.shape.kind()))),
    }
    if geometry.axes.has_z {
        return Err(unsupported("ST_ClipByBox2D of a geometry with Z"));
    }
    if geometry.shape.parts().contains(&&Shape::Point(None)) {
        return Err(unsupported("ST_ClipByBox2D of a collection with an empty point"));
    }

    let mut parts = Vec::new();
    for polygon in geometry.shape.parts().into_iter().filter(|part| part.dimension() == 2) {
        if polygon.bounds().is_some_and(|own| bounds.contains(own)) {
            parts.push(polygon.clone());
            continue;
        }

        // The grid of an overlay spans both operands, so a much larger box would make it too coarse for the polygon.
        let Some(window) = polygon.bounds().and_then(|own| own.intersection(bounds)) else { continue };
        check_crossing_count(&PlanarComponents::of(polygon).segments())?;
        parts.extend(intersection(polygon, window)?.parts().into_iter().cloned());
    }
    parts.retain(|part| part.dimension() == 2 && !part.is_empty());
    parts.extend(points_and_lines(&geometry.shape, bounds));
    Ok(geometry.with(Shape::simplest(parts, Kind::GeometryCollection)).with_axes(Axes::XY, Position::default()))
}

fn intersection(shape: &Shape, bounds: Bounds) -> Result<Shape> {
    let rectangle = Geometry::new(bounds.rectangle());
    Ok(overlay::overlay(&Geometry::new(shape.clone()), &rectangle, OverlayOperation::Intersection)?.shape)
}

/// Implements `ST_Subdivide`: halves the parts of the greatest dimension until each has at most `max_vertices`. Fails
/// for fewer than 5, and if it must cut a geometry with Z, a line with a million crossings, or a polygon without a
/// definite inside.
pub fn subdivide(geometry: &Geometry, max_vertices: i32) -> Result<Vec<Geometry>> {
    if geometry.shape.is_empty() {
        return Ok(Vec::new());
    }
    let max_vertices = usize::try_from(max_vertices).ok().filter(|count| *count >= 5);
    let max_vertices =
        max_vertices.ok_or_else(|| invalid("ST_Subdivide: cannot subdivide to fewer than 5 vertices"))?;

    let dimension = geometry.shape.dimension();
    let mut pieces = Vec::new();
    let mut pending = vec![(geometry.shape.clone(), 0)];
    while let Some((shape, halvings)) = pending.pop() {
        interrupt::step();
        let Some(bounds) = shape.bounds() else { continue };
        let is_one_place = bounds.min[..2] == bounds.max[..2];

        match shape {
            Shape::Multi(kind, members) if kind != Kind::MultiPoint => {
                pending.extend(members.into_iter().rev().map(|member| (member, halvings)));
            }
            _ if shape.dimension() < dimension || (is_one_place && dimension > 0) => {}
            _ if halvings > MAX_HALVINGS || shape.positions().count() <= max_vertices => {
                pieces.push(if halvings == 0 { geometry.with(shape) } else { geometry.with_flat(shape) });
            }
            _ if geometry.axes.has_z => return Err(unsupported("ST_Subdivide of a geometry with Z")),
            _ => {
                if halvings == 0 && dimension == 2 {
                    refuse_ambiguous_polygon("ST_Subdivide", &shape)?;
                }
                if halvings == 0 && dimension > 0 {
                    check_crossing_count(&PlanarComponents::of(&shape).segments())?;
                }
                for half in halves(&shape, bounds).into_iter().rev() {
                    let mut piece = intersection(&shape, half)?;
                    piece.each_line(simplify::remove_collinear);
                    pending.push((piece, halvings + 1));
                }
            }
        }
    }
    Ok(pieces)
}

/// Cuts the box of a shape across its longer side. A polygon is cut at the vertex nearest to the middle.
fn halves(shape: &Shape, bounds: Bounds) -> [Bounds; 2] {
    let margin = |axis: usize| if bounds.min[axis] == bounds.max[axis] { MIN_MARGIN } else { 0.0 };
    let bounds = bounds.expanded([margin(0), margin(1), 0.0]);
    let axis = usize::from(bounds.max[0] - bounds.min[0] <= bounds.max[1] - bounds.min[1]);
    let middle = bounds.min[axis].midpoint(bounds.max[axis]);

    let ring = match shape {
        // If the holes have most vertices, the cut opens the largest of them.
        Shape::Polygon(rings) if shape.positions().count() >= 2 * rings[0].len() => {
            let area = |ring: &[Position]| construct::signed_area(ring).abs();
            rings[1..].iter().max_by(|one, other| area(one).counted_cmp(&area(other)))
        }
        Shape::Polygon(rings) => rings.first(),
        _ => None,
    };
    let coordinates = ring.into_iter().flatten().map(|at| [at.x, at.y][axis]);
    let nearest = coordinates.min_by(|one, other| (one - middle).abs().counted_cmp(&(other - middle).abs()));
    let is_inside = |cut: &f64| bounds.min[axis] + MIN_MARGIN < *cut && *cut < bounds.max[axis] - MIN_MARGIN;
    let cut = nearest.filter(is_inside).unwrap_or(middle);

    let mut halves = [bounds; 2];
    halves[0].max[axis] = cut;
    halves[1].min[axis] = cut;
    halves
}
