//! The polygons of an overlay.
//!
//! The library `i_overlay` is fast, but cannot be stopped, and its time grows with the pairs of segments. So it gets only
//! areas of a few segments, and [`arrangement`] the others.

use i_overlay::{
    core::{
        fill_rule::FillRule,
        overlay::{ContourDirection, IntOverlayOptions, Overlay},
        overlay_rule::OverlayRule,
        solver::Solver,
    },
    float::overlay::{FloatOverlay, OverlayOptions},
    i_float::int::point::IntPoint,
};

use super::OverlayOperation;
use crate::{
    Position, Result, Shape,
    arrangement::{self, MAX_COORDINATE, Point, Ring},
    interrupt::{self, CountedOrder},
    planar::PlanarComponents,
    unsupported,
};

/// The most segments that `i_overlay` gets. If all of them cross, it needs half a second in the light build.
const MAX_LIBRARY_SEGMENTS: usize = 200;
/// The memory of a vertex on its way to the grid or from it, in bytes.
const VERTEX_BYTES: usize = 64;
/// The error of a coordinate after its way through the grid, relative to the greatest coordinate.
const GRID_ERROR: f64 = 4.0 * f64::EPSILON;

/// A ring without its last position.
pub(crate) type Contour = Vec<[f64; 2]>;

pub(crate) fn contours(components: &PlanarComponents) -> Vec<Contour> {
    components.rings().map(|ring| ring.0[1..].iter().map(|vertex| [vertex.x, vertex.y]).collect()).collect()
}

/// Returns whether the library may get so many segments, and counts its work if so.
fn suits_library(segment_count: usize) -> bool {
    let is_small = segment_count <= MAX_LIBRARY_SEGMENTS;
    if is_small {
        interrupt::steps(segment_count.pow(2));
    }
    is_small
}

fn is_filled(fill: FillRule, winding: i32) -> bool {
    match fill {
        FillRule::EvenOdd => winding % 2 != 0,
        FillRule::NonZero => winding != 0,
        FillRule::Positive => winding > 0,
        FillRule::Negative => winding < 0,
    }
}

/// Combines two areas. The outer rings of the result run clockwise. Fails for millions of crossings.
pub(crate) fn overlay_areas(
    operands: &[Vec<Contour>; 2],
    operation: OverlayOperation,
    fill: FillRule,
    keeps_collinear: bool,
) -> Result<Vec<Shape>> {
    let segment_count = operands.iter().flatten().map(Vec::len).sum::<usize>();
    if segment_count == 0 {
        return Ok(Vec::new());
    }

    interrupt::allocate(segment_count * VERTEX_BYTES);
    let inputs = [0, 1].map(|axis| {
        let mut coordinates = Vec::from_iter(operands.iter().flatten().flatten().map(|vertex| vertex[axis]));
        coordinates.sort_by(f64::counted_cmp);
        coordinates
    });

    let polygons = if suits_library(segment_count) {
        overlay_by_library(operands, operation, fill, keeps_collinear)
    } else {
        let grid = Grid { cells: inputs.each_ref().map(|coordinates| cell_size(magnitude(coordinates))) };
        let [first, second] =
            operands.each_ref().map(|contours| Vec::from_iter(contours.iter().map(|contour| grid.ring(contour))));
        let is_inside = |windings: [i32; 2]| operation.includes(windings.map(|winding| is_filled(fill, winding)));
        let polygons = arrangement::overlay([&first, &second], &is_inside, keeps_collinear)?;
        polygons.into_iter().map(|rings| rings.iter().map(|ring| grid.contour(ring)).collect()).collect()
    };

    let ring = |contour: Contour| {
        interrupt::allocate(contour.len() * size_of::<Position>());
        let closed = contour.iter().chain(contour.first());
        let mut ring = Vec::from_iter(closed.map(|[x, y]| Position::xy(snap(*x, &inputs[0]), snap(*y, &inputs[1]))));
        ring.dedup();
        ring
    };
    let polygons = polygons.into_iter().map(|rings: Vec<Contour>| Vec::from_iter(rings.into_iter().map(ring)));
    let polygons = polygons.filter(|rings| rings.first().is_some_and(|shell| shell.len() > 3));
    Ok(polygons.map(|rings| Shape::Polygon(rings.into_iter().filter(|ring| ring.len() > 3).collect())).collect())
}

fn overlay_by_library(
    [first, second]: &[Vec<Contour>; 2],
    operation: OverlayOperation,
    fill: FillRule,
    keeps_collinear: bool,
) -> Vec<Vec<Contour>> {
    let mut options = OverlayOptions::<f64, i64>::ogc();
    options.output_direction = ContourDirection::Clockwise;
    options.preserve_input_collinear = keeps_collinear;
    options.preserve_output_collinear = keeps_collinear;
    options.clean_result = false;

    let rule = match operation {
        OverlayOperation::Intersection => OverlayRule::Intersect,
        OverlayOperation::Union => OverlayRule::Union,
        OverlayOperation::Difference => OverlayRule::Difference,
        OverlayOperation::SymmetricDifference => OverlayRule::Xor,
    };
    FloatOverlay::<[f64; 2], i64>::from_subj_and_clip_custom(first, second, options, Solver::default())
        .overlay(rule, fill)
}

/// The whole coordinates that stand for doubles.
struct Grid {
    /// The width and the height of a cell. They are powers of two, so that each place of the grid is a double.
    cells: [f64; 2],
}

impl Grid {
    fn ring(&self, contour: &[[f64; 2]]) -> Ring {
        interrupt::steps(contour.len());
        let point =
            |[x, y]: &[f64; 2]| Point { x: (x / self.cells[0]).round() as i64, y: (y / self.cells[1]).round() as i64 };
        contour.iter().map(point).collect()
    }

    fn contour(&self, ring: &[Point]) -> Contour {
        interrupt::steps(ring.len());
        ring.iter().map(|point| [point.x as f64 * self.cells[0], point.y as f64 * self.cells[1]]).collect()
    }
}

/// Returns the distance between the doubles around `magnitude`.
fn cell_size(magnitude: f64) -> f64 {
    magnitude.next_up() - magnitude
}

/// Returns the greatest absolute value among ascending coordinates.
fn magnitude(coordinates: &[f64]) -> f64 {
    coordinates[0].abs().max(coordinates[coordinates.len() - 1].abs())
}

/// Returns the one of the ascending `inputs` from which the grid has made `coordinate`, if there is one.
fn snap(coordinate: f64, inputs: &[f64]) -> f64 {
    let tolerance = GRID_ERROR * magnitude(inputs);
    let at = inputs.partition_point(|input| *input < coordinate);
    let neighbours = inputs[at.saturating_sub(1)..inputs.len().min(at + 1)].iter().copied();
    let nearest = neighbours.min_by(|one, other| (one - coordinate).abs().counted_cmp(&(other - coordinate).abs()));
    nearest.filter(|input| (input - coordinate).abs() <= tolerance).unwrap_or(coordinate)
}

/// Returns the valid polygons that rings of whole coordinates enclose, with crossings at whole coordinates too. The
/// outer rings run clockwise. Fails for a coordinate beyond 2⁵³, where a double lacks some whole numbers.
pub(crate) fn integer_area(rings: &[Vec<Position>], fill: FillRule, keeps_collinear: bool) -> Result<Vec<Shape>> {
    let is_on_grid = |coordinate: f64| coordinate.abs() <= MAX_COORDINATE as f64;
    if !rings.iter().flatten().all(|at| is_on_grid(at.x) && is_on_grid(at.y)) {
        return Err(unsupported("a polygon that lies more than 9e15 cells from the origin of its grid"));
    }

    let segment_count = rings.iter().map(Vec::len).sum::<usize>();
    interrupt::allocate(segment_count * VERTEX_BYTES);
    let point = |at: &Position| Point { x: at.x as i64, y: at.y as i64 };
    let rings = Vec::from_iter(rings.iter().map(|ring| Ring::from_iter(ring.iter().map(point))));
    let polygons = if suits_library(segment_count) {
        integer_area_by_library(&rings, fill, keeps_collinear)
    } else {
        arrangement::overlay([&rings, &[]], &|[winding, _]| is_filled(fill, winding), keeps_collinear)?
    };

    let path = |ring: &Ring| {
        interrupt::allocate(ring.len() * size_of::<Position>());
        Vec::from_iter(ring.iter().chain(ring.first()).map(|at| Position::xy(at.x as f64, at.y as f64)))
    };
    Ok(polygons.iter().map(|rings| Shape::Polygon(rings.iter().map(path).collect())).collect())
}

fn integer_area_by_library(rings: &[Ring], fill: FillRule, keeps_collinear: bool) -> Vec<Vec<Ring>> {
    let options = IntOverlayOptions {
        output_direction: ContourDirection::Clockwise,
        preserve_input_collinear: keeps_collinear,
        preserve_output_collinear: keeps_collinear,
        ..IntOverlayOptions::ogc()
    };
    let contour = |ring: &Ring| Vec::from_iter(ring.iter().map(|at| IntPoint::new(at.x, at.y)));
    let contours = Vec::from_iter(rings.iter().map(contour));
    let mut overlay = Overlay::<i64>::from_subj_custom(&contours, options, Solver::default());

    let ring = |contour: &Vec<IntPoint<i64>>| Ring::from_iter(contour.iter().map(|at| Point { x: at.x, y: at.y }));
    overlay.overlay(OverlayRule::Subject, fill).iter().map(|contours| contours.iter().map(ring).collect()).collect()
}
