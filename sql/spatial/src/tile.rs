//! The geometry of vector tiles: the square of a tile, and shapes in the cells of its grid. `format::mvt` has the bytes.

use std::collections::BTreeMap;

use i_overlay::core::fill_rule::FillRule;

use crate::{
    Axes, Bounds, Geometry, Kind, Position, Result, Shape, clip, construct, invalid, linework, overlay,
    planar::segment, simplify,
};

/// Implements `ST_TileEnvelope`: the tile in a column and a row, counted from the north-west of `world`, which has
/// 2^`zoom` of each. `margin` is a share of the tile's size, from -0.5 on, and ends at the edge of the world.
pub fn envelope(world: &Geometry, zoom: i32, [column, row]: [i32; 2], margin: f64) -> Result<Geometry> {
    let has_area = |bounds: &Bounds| bounds.min[0] < bounds.max[0] && bounds.min[1] < bounds.max[1];
    let bounds = world.shape.bounds().filter(has_area);
    let Bounds { min, max } = bounds.ok_or_else(|| invalid("ST_TileEnvelope: Geometric bounds are too small"))?;
    if margin < -0.5 || margin.is_nan() {
        return Err(invalid(format!("ST_TileEnvelope: Margin must not be less than -50%, margin={margin:.6}")));
    }
    if !(0..32).contains(&zoom) {
        return Err(invalid(format!("ST_TileEnvelope: Invalid tile zoom value, {zoom}")));
    }

    let count = f64::from(1_u32 << zoom);
    for (axis, number) in [("x", column), ("y", row)] {
        if number < 0 || f64::from(number) >= count {
            return Err(invalid(format!("ST_TileEnvelope: Invalid tile {axis} value, {number}")));
        }
    }

    // Each edge depends only on its own number, so that neighbours and children share it exactly.
    let x = |edge: f64| (min[0] + (max[0] - min[0]) / count * edge).clamp(min[0], max[0]);
    let y = |edge: f64| (max[1] - (max[1] - min[1]) / count * edge).clamp(min[1], max[1]);
    let mut tile = Bounds {
        min: [x(f64::from(column) - margin), y(f64::from(row) + 1.0 + margin), 0.0],
        max: [x(f64::from(column) + 1.0 + margin), y(f64::from(row) - margin), 0.0],
    };

    // A tile that is wider than the world goes around it once.
    if 1.0 + 2.0 * margin > count {
        tile.min[0] = min[0];
        tile.max[0] = max[0];
    }
    Ok(world.with_flat(tile.rectangle()))
}

/// The cells of a tile. They count from its north-western corner.
#[derive(Clone, Copy, Debug)]
pub struct TileGrid {
    bounds: Bounds,
    extent: f64,
    /// The cells that the tile shows, or `None` if nothing is clipped.
    window: Option<Bounds>,
}

impl TileGrid {
    /// Divides each side of `bounds` into `extent` cells. With a `buffer`, shapes are clipped that many cells outside.
    /// Fails for a box without an area, an extent below 1, and a negative buffer.
    pub fn new(bounds: Bounds, extent: i32, buffer: Option<i32>) -> Result<Self> {
        if bounds.min[0] >= bounds.max[0] || bounds.min[1] >= bounds.max[1] {
            return Err(invalid("ST_AsMVTGeom: Geometric bounds are too small"));
        }
        if extent <= 0 {
            return Err(invalid("ST_AsMVTGeom: Extent must be greater than 0"));
        }
        if buffer.is_some_and(i32::is_negative) {
            return Err(invalid("ST_AsMVTGeom: Buffer must not be negative"));
        }

        let extent = f64::from(extent);
        let cells = Bounds { min: [0.0; 3], max: [extent, extent, 0.0] };
        Ok(TileGrid { bounds, extent, window: buffer.map(|buffer| cells.expanded([f64::from(buffer); 3])) })
    }

    /// Implements `ST_AsMVTGeom`: the parts of the greatest dimension in whole cells. Polygons become valid, and their
    /// outer rings run clockwise on the screen. Returns `None` if nothing remains.
    pub fn project(self, geometry: Geometry) -> Result<Option<Geometry>> {
        if self.is_invisible(&geometry.shape) {
            return Ok(None);
        }

        let x_scale = self.extent / self.size(0);
        let y_scale = -(self.extent / self.size(1));
        let to_cells = [
            [x_scale, 0.0, 0.0, -self.bounds.min[0] * x_scale],
            [0.0, y_scale, 0.0, -self.bounds.max[1] * y_scale],
            [0.0, 0.0, 1.0, 0.0],
        ];
        let kind_code = geometry.shape.dimension().cast_signed() + 1;
        let highest = Geometry { shape: construct::extract(geometry.shape, kind_code)?, ..geometry };
        let mut cells = construct::affine(highest, to_cells);
        cells.check_limits()?;

        construct::snap_to_grid(&mut cells.shape, [0.0; 2], [1.0; 2]);
        cells.shape.each_line(simplify::remove_collinear_and_spikes);
        construct::drop_collapsed(&mut cells.shape);

        let Some(bounds) = cells.shape.bounds() else { return Ok(None) };
        let window = self.window.filter(|window| !window.contains(bounds));
        let clipped = match window {
            _ if cells.shape.dimension() == 2 => cells.with_flat(valid_polygons(&cells.shape, window)?),
            Some(window) => {
                let mut inside = Shape::collection(clip::points_and_lines(&cells.shape, window));
                construct::snap_to_grid(&mut inside, [0.0; 2], [1.0; 2]);
                cells.with(distinct_parts(&inside)).with_axes(Axes::XY, Position::default())
            }
            None => cells.with(distinct_parts(&cells.shape)),
        };
        Ok(Some(clipped).filter(|clipped| !clipped.shape.is_empty()))
    }

    fn size(self, axis: usize) -> f64 {
        self.bounds.max[axis] - self.bounds.min[axis]
    }

    /// Returns whether a shape consists of lines or of polygons, and fits into half a cell.
    fn is_invisible(self, shape: &Shape) -> bool {
        let is_small = |Bounds { min, max }| (0..2).all(|at| max[at] - min[at] < self.size(at) / self.extent / 2.0);
        shape.kind() != Kind::GeometryCollection
            && shape.dimension() > 0
            && shape.bounds().map(Bounds::rounded).is_some_and(is_small)
    }
}

/// Returns the lines of a shape, or its distinct points in ascending order.
fn distinct_parts(shape: &Shape) -> Shape {
    if shape.dimension() > 0 {
        return Shape::simplest(shape.parts().into_iter().cloned().collect(), Kind::LineString);
    }

    let mut points = Vec::from_iter(shape.positions());
    points.sort_by(Position::order);
    points.dedup_by_key(|at| (at.x, at.y));
    Shape::simplest(points.into_iter().map(|at| Shape::Point(Some(at))).collect(), Kind::Point)
}

/// Returns the area within `window` that an odd number of the rings enclose. Crossings move to whole cells.
fn valid_polygons(shape: &Shape, window: Option<Bounds>) -> Result<Shape> {
    let clip = |ring: &[Position]| window.map_or_else(|| ring.to_vec(), |window| clip::ring(ring, window));
    let mut rings = Shape::Polygon(shape.paths().into_iter().map(clip).collect());

    // PostGIS truncates the new vertices, although it has rounded the others.
    rings.each_position(|at| *at = Position::xy(at.x.trunc(), at.y.trunc()));
    let rings = linework::snap_round(&rings)?;

    // Rounding puts many sides on top of each other, which the overlay merges before it looks for crossings.
    let sides = rings.iter().flat_map(|ring| ring.windows(2)).map(|ends| segment(ends[0], ends[1]));
    let distinct_sides = BTreeMap::from_iter(sides.map(|side| (overlay::edge_key(side).0, side)));
    linework::check_crossing_count(&Vec::from_iter(distinct_sides.into_values()))?;

    // The screen's Y axis points down, which mirrors the direction of a ring.
    let mut polygons = Shape::simplest(overlay::integer_area(&rings, FillRule::EvenOdd, false)?, Kind::Polygon);
    polygons.each_line(|ring| ring.reverse());
    Ok(polygons)
}
