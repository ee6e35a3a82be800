//! Intersections, unions and differences of shapes.
//!
//! The polygons of a result are computed on a grid (`areas`). The lines and points come from *noding*: all segments are
//! cut where they meet, so that each piece lies wholly inside or outside each operand.

mod areas;

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use geo::{Coord, Line, LineIntersection, LineString, line_intersection::line_intersection};
use i_overlay::core::fill_rule::FillRule;

pub(crate) use self::areas::{Contour, contours, integer_area, overlay_areas};
use crate::{
    Geometry, Kind, Position, Result, Shape,
    interrupt::{self, CountedOrder},
    planar::{
        AREA_CROSSING_BYTES, LINE_CROSSING_BYTES, PlanarComponents, check_room_for_noding, each_near_pair,
        nearest_fraction, position, segment,
    },
    unsupported,
};

/// A set operation on two shapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlayOperation {
    /// The points of both.
    Intersection,
    /// The points of either.
    Union,
    /// The points of only the first.
    Difference,
    /// The points of only one.
    SymmetricDifference,
}

impl OverlayOperation {
    fn includes(self, [first, second]: [bool; 2]) -> bool {
        match self {
            OverlayOperation::Intersection => first && second,
            OverlayOperation::Union => first || second,
            OverlayOperation::Difference => first && !second,
            OverlayOperation::SymmetricDifference => first != second,
        }
    }
}

/// The bits of a point's coordinates, with both zeros alike.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct PointKey([u64; 2]);

impl Ord for PointKey {
    fn cmp(&self, other: &Self) -> Ordering {
        interrupt::step();
        self.0[0].cmp(&other.0[0]).then(self.0[1].cmp(&other.0[1]))
    }
}

impl PartialOrd for PointKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

pub(crate) fn key(point: Coord) -> PointKey {
    PointKey([point.x, point.y].map(|coordinate| (coordinate + 0.0).to_bits()))
}

/// Returns the keys of the ends of a piece in ascending order, and whether that reverses it.
pub(crate) fn edge_key(piece: Line) -> ([PointKey; 2], bool) {
    let start = key(piece.start);
    let end = key(piece.end);
    ([start.min(end), start.max(end)], end < start)
}

/// A line or ring of an operand.
struct Path<'a> {
    operand: usize,
    is_ring: bool,
    line: &'a LineString,
}

fn paths_of(components: &PlanarComponents, operand: usize) -> impl Iterator<Item = Path<'_>> {
    let lines = components.lines.iter().map(move |line| Path { operand, is_ring: false, line });
    lines.chain(components.rings().map(move |line| Path { operand, is_ring: true, line }))
}

/// Paths that have been cut where they meet.
struct Noding {
    /// The pieces in the order of the paths, each with the place of its path.
    pieces: Vec<(usize, Line)>,
    /// The points where segments meet that do not merely follow each other, with the places of their paths.
    nodes: BTreeMap<PointKey, (Coord, BTreeSet<usize>)>,
}

impl Noding {
    fn new(paths: &[Path]) -> Self {
        let numbered = paths.iter().enumerate().flat_map(|(at, path)| path.line.lines().map(move |line| (at, line)));
        let (owners, segments): (Vec<usize>, Vec<Line>) = numbered.unzip();

        let mut cuts = vec![Vec::new(); segments.len()];
        let mut nodes = BTreeMap::new();
        each_near_pair(&segments, |first, second| {
            let line = paths[owners[first]].line;
            let are_neighbours = owners[first] == owners[second]
                && (second == first + 1 || (line.is_closed() && second - first == line.0.len() - 2));
            let points = match line_intersection(segments[first], segments[second]) {
                Some(LineIntersection::Collinear { intersection }) if intersection.start != intersection.end => {
                    vec![intersection.start, intersection.end]
                }
                _ if are_neighbours => return,
                Some(LineIntersection::Collinear { intersection }) => vec![intersection.start],
                Some(LineIntersection::SinglePoint { intersection, .. }) => vec![intersection],
                None => return,
            };

            for (point, at) in points.into_iter().flat_map(|point| [(point, first), (point, second)]) {
                cuts[at].push(point);
                nodes.entry(key(point)).or_insert((point, BTreeSet::new())).1.insert(owners[at]);
            }
        });

        let mut pieces = Vec::new();
        for ((owner, segment), mut cuts) in owners.into_iter().zip(segments).zip(cuts) {
            cuts.retain(|cut| *cut != segment.start && *cut != segment.end);
            cuts.sort_by(|one, other| nearest_fraction(segment, *one).counted_cmp(&nearest_fraction(segment, *other)));
            cuts.dedup();
            let vertices = [&[segment.start][..], &cuts, &[segment.end]].concat();
            for ends in vertices.windows(2) {
                interrupt::push(&mut pieces, (owner, Line::new(ends[0], ends[1])));
            }
        }
        Noding { pieces, nodes }
    }
}

/// What one operand has at a piece.
#[derive(Clone, Copy, Default)]
struct Label {
    is_line: bool,
    /// Whether a polygon lies to the left and to the right, if the piece is part of a ring.
    sides: Option<[bool; 2]>,
}

/// Returns the lines of a result, and the points at which the operands of an intersection only touch or cross.
fn overlay_lines(operands: &[PlanarComponents; 2], operation: OverlayOperation) -> (Vec<Shape>, Vec<Coord>) {
    let paths = Vec::from_iter(paths_of(&operands[0], 0).chain(paths_of(&operands[1], 1)));
    let Noding { pieces, nodes } = Noding::new(&paths);

    let mut labels = BTreeMap::<[PointKey; 2], [Label; 2]>::new();
    for (owner, piece) in &pieces {
        let (ends, is_reversed) = edge_key(*piece);
        let label = &mut labels.entry(ends).or_default()[paths[*owner].operand];
        if paths[*owner].is_ring {
            label.sides.get_or_insert_default()[usize::from(is_reversed)] = true
        } else {
            label.is_line = true
        }
    }

    let is_shared =
        |owners: &BTreeSet<usize>| (0..2).all(|operand| owners.iter().any(|at| paths[*at].operand == operand));
    let shared =
        nodes.iter().filter(|(_, (_, owners))| operation == OverlayOperation::Intersection && is_shared(owners));
    let mut isolated = BTreeMap::from_iter(shared.map(|(key, (point, _))| (*key, *point)));

    let mut lines = Vec::<Vec<Position>>::new();
    let mut previous = None;
    for (at, (owner, piece)) in pieces.iter().enumerate() {
        let (ends, _) = edge_key(*piece);
        let Some(labels) = labels.remove(&ends) else { continue };
        if !labels.iter().any(|label| label.is_line) && !ends.iter().any(|end| nodes.contains_key(end)) {
            continue;
        }

        let middle = (piece.start + piece.end) / 2.0;
        let sides =
            [0, 1].map(|operand| labels[operand].sides.unwrap_or_else(|| [operands[operand].area_covers(middle); 2]));
        let is_by_area = (0..2).any(|side| operation.includes(sides.map(|sides| sides[side])));
        let is_included =
            operation.includes([0, 1].map(|operand| labels[operand].is_line || sides[operand] != [false; 2]));

        if is_included {
            for end in &ends {
                isolated.remove(end);
            }
        }
        if is_included && !is_by_area {
            let continues =
                previous.replace((at + 1, *owner)) == Some((at, *owner)) && !nodes.contains_key(&key(piece.start));
            match lines.last_mut().filter(|_| continues) {
                Some(line) => line.push(position(piece.end)),
                None => lines.push(vec![position(piece.start), position(piece.end)]),
            }
        }
    }
    (lines.into_iter().map(Shape::Line).collect(), isolated.into_values().collect())
}

/// Returns the operands' own points that belong to a result, and lie on none of its lines and polygons.
fn overlay_points(operands: &[PlanarComponents; 2], operation: OverlayOperation) -> impl Iterator<Item = Coord> {
    let members = operands.each_ref().map(|components| BTreeSet::from_iter(components.points.iter().copied().map(key)));
    operands.iter().flat_map(|components| components.points.iter().copied()).filter(move |point| {
        let on_extent = operands.each_ref().map(|components| components.extent_covers(*point));
        let is_member = [0, 1].map(|operand| on_extent[operand] || members[operand].contains(&key(*point)));
        operation.includes(is_member) && !operation.includes(on_extent)
    })
}

fn combine(one: &Geometry, other: &Shape, operation: OverlayOperation) -> Result<Geometry> {
    if one.axes.has_z {
        return Err(unsupported("an intersection, union or difference of geometries with Z"));
    }

    let operands = [PlanarComponents::of(&one.shape), PlanarComponents::of(other)];
    let has_lines =
        operation == OverlayOperation::Intersection || operands.iter().any(|components| !components.lines.is_empty());

    let paths = paths_of(&operands[0], 0).chain(paths_of(&operands[1], 1));
    let crossing_bytes = if has_lines { LINE_CROSSING_BYTES } else { AREA_CROSSING_BYTES };
    check_room_for_noding(&Vec::from_iter(paths.flat_map(|path| path.line.lines())), crossing_bytes)?;

    let polygons = overlay_areas(&operands.each_ref().map(contours), operation, FillRule::NonZero, true)?;
    let (lines, mut points) = if has_lines { overlay_lines(&operands, operation) } else { Default::default() };

    points.extend(overlay_points(&operands, operation));
    points.sort_by(|one, other| one.x.counted_cmp(&other.x).then(one.y.counted_cmp(&other.y)));
    points.dedup();
    let points = points.into_iter().map(|point| Shape::Point(Some(position(point))));

    let dimension = match operation {
        OverlayOperation::Intersection => one.shape.dimension().min(other.dimension()),
        OverlayOperation::Difference => one.shape.dimension(),
        _ => one.shape.dimension().max(other.dimension()),
    };
    let empty = Kind::from_code(dimension + 1).unwrap_or(Kind::GeometryCollection);
    Ok(one.with_flat(Shape::simplest(polygons.into_iter().chain(lines).chain(points).collect(), empty)))
}

/// Computes a set operation. The result has no M. Fails for different SRIDs, for geometries with Z, and if their
/// crossings do not fit into memory.
pub fn overlay(one: &Geometry, other: &Geometry, operation: OverlayOperation) -> Result<Geometry> {
    one.check_same_srid(other)?;
    match (operation, one.shape.is_empty(), other.shape.is_empty()) {
        (OverlayOperation::Intersection, _, true)
        | (OverlayOperation::Union | OverlayOperation::SymmetricDifference, true, _) => Ok(other.clone()),
        (_, true, _) | (_, _, true) => Ok(one.clone()),
        _ if other.axes.has_z => combine(other, &one.shape, operation),
        _ => combine(one, &other.shape, operation),
    }
}

/// Returns the union of all parts of a geometry. Fails like [`overlay`].
pub fn unary_union(geometry: &Geometry) -> Result<Geometry> {
    combine(geometry, &Shape::Point(None), OverlayOperation::Union)
}

/// Implements `ST_IsSimple`: no point repeats, and lines meet only at ends that are their boundary. Fails if their
/// crossings do not fit into memory.
pub fn is_simple(shape: &Shape) -> Result<bool> {
    let sides = shape.paths().into_iter().flat_map(|path| path.windows(2));
    check_room_for_noding(&Vec::from_iter(sides.map(|ends| segment(ends[0], ends[1]))), LINE_CROSSING_BYTES)?;
    Ok(has_no_self_intersection(shape))
}

fn has_no_self_intersection(shape: &Shape) -> bool {
    let components = PlanarComponents::of(shape);
    match shape {
        Shape::Multi(Kind::GeometryCollection, members) => members.iter().all(has_no_self_intersection),
        _ if shape.dimension() == 0 => {
            BTreeSet::from_iter(components.points.iter().copied().map(key)).len() == components.points.len()
        }
        _ if shape.dimension() == 2 => paths_of(&components, 0).all(|ring| Noding::new(&[ring]).nodes.is_empty()),
        _ => {
            let noding = Noding::new(&Vec::from_iter(paths_of(&components, 0)));
            let mut degrees = BTreeMap::<(PointKey, usize), usize>::new();
            for (owner, piece) in &noding.pieces {
                for end in [piece.start, piece.end] {
                    *degrees.entry((key(end), *owner)).or_default() += 1;
                }
            }

            let is_end = |point: PointKey, owner: usize| degrees.get(&(point, owner)) == Some(&1);
            let edges = BTreeSet::from_iter(noding.pieces.iter().map(|(_, piece)| edge_key(*piece).0));
            edges.len() == noding.pieces.len()
                && noding.nodes.iter().all(|(point, (_, owners))| owners.iter().all(|owner| is_end(*point, *owner)))
        }
    }
}
