//! Moves vertices to those of another shape, or to a grid.

use std::collections::BTreeSet;

use geo::Line;
use i_overlay::core::fill_rule::FillRule;

use super::{place_key, refuse_z};
use crate::{
    Axes, Geometry, Kind, Position, Result, Shape,
    box_tree::BoxIndex,
    check_position_count, construct,
    interrupt::{self, CountedOrder},
    overlay,
    planar::{self, coord, distance_from, nearest_fraction, segment, segment_bounds},
    shape::is_closed,
    unsupported,
};

/// Implements `ST_Snap`: each vertex of `target` attracts the nearest vertex within `tolerance` of each path, or else
/// the nearest segment. Fails for different SRIDs, with Z or NaN, and if it adds millions of vertices.
pub fn snap(geometry: Geometry, target: &Geometry, tolerance: f64) -> Result<Geometry> {
    geometry.check_same_srid(target)?;
    refuse_z("ST_Snap", &geometry)?;
    refuse_z("ST_Snap", target)?;
    if tolerance.is_nan() {
        return Err(unsupported("ST_Snap with a tolerance of NaN"));
    }

    let mut distinct = BTreeSet::new();
    let magnets = target.shape.positions().map(|at| Position::xy(at.x, at.y));
    let magnets = Vec::from_iter(magnets.filter(|at| distinct.insert(place_key(at))));

    let mut geometry = geometry.with_axes(Axes::XY, Position::default());
    let mut outcome = Ok(());
    let mut added_count = 0;
    let mut snap_path = |path: &mut Vec<Position>| {
        if outcome.is_ok() {
            let old_count = path.len();
            snap_path(path, &magnets, tolerance);
            added_count += path.len() - old_count;
            outcome = check_position_count("ST_Snap", added_count as f64);
        }
    };
    geometry.shape.each_part(&mut |part| match part {
        Shape::Point(point) => {
            let mut path = Vec::from_iter(*point);
            snap_path(&mut path);
            *point = path.pop();
        }
        other => other.each_line(&mut snap_path),
    });

    geometry.shape = construct::prune(geometry.shape);
    outcome.map(|()| geometry)
}

fn snap_path(path: &mut Vec<Position>, magnets: &[Position], tolerance: f64) {
    let is_ring = path.len() > 1 && is_closed(path);
    let nearest = |count: usize, gap: &dyn Fn(usize) -> f64| {
        (0..count).filter(|at| gap(*at) < tolerance).min_by(|one, other| gap(*one).counted_cmp(&gap(*other)))
    };
    let move_vertex = |path: &mut Vec<Position>, at: usize, to: Position| {
        let last = path.len() - 1;
        if is_ring && (at == 0 || at == last) {
            path[last - at] = to;
        }
        std::mem::replace(&mut path[at], to)
    };

    for magnet in magnets {
        interrupt::step();
        if let Some(at) = nearest(path.len() - usize::from(is_ring), &|at| path[at].distance(*magnet)) {
            move_vertex(path, at, *magnet);
        }
    }

    for magnet in magnets {
        interrupt::step();
        let side = |path: &[Position], at: usize| segment(path[at], path[at + 1]);
        let nearest_side = nearest(path.len().saturating_sub(1), &|at| distance_from(side(path, at), *magnet));

        // A magnet that is a vertex already is added only to an earlier segment that passes through it.
        let Some(at) = nearest_side.filter(|at| !path[..at + 2].contains(magnet)) else { continue };

        let fraction = nearest_fraction(side(path, at), coord(magnet));
        if fraction > 0.0 && fraction < 1.0 {
            path.insert(at + 1, *magnet);
            continue;
        }

        // The magnet takes the place of the segment's end, which moves into the nearer of the two segments there.
        let last_side = path.len() - 2;
        let is_at_start = fraction == 0.0;
        let old = move_vertex(path, at + usize::from(!is_at_start), *magnet);
        let neighbour = match is_at_start {
            true if at == 0 => is_ring.then_some(last_side),
            true => Some(at - 1),
            false if at == last_side => is_ring.then_some(0),
            false => Some(at + 1),
        };
        let is_nearer = |other: &usize| distance_from(side(path, *other), old) < distance_from(side(path, at), old);
        let place = neighbour.filter(is_nearer).unwrap_or(at);
        path.insert(place + 1, old);
    }
}

/// Implements `ST_ReducePrecision`: rounds X and Y to multiples of `size`, and keeps polygons valid. What collapses is
/// left out. Fails for an invalid polygon, and for a polygon with Z.
pub fn reduce_precision(geometry: Geometry, size: f64) -> Result<Geometry> {
    if geometry.shape.is_empty() || size == 0.0 {
        return Ok(geometry);
    }
    if geometry.shape.dimension() == 2 {
        refuse_z("ST_ReducePrecision", &geometry)?;
    }

    // A size below 1, such as 0.1, is seldom exact, but its inverse is.
    let size = size.abs();
    let to_cells = |coordinate: f64| if size > 1.0 { coordinate / size } else { coordinate * (1.0 / size) };
    let from_cells = |cells: f64| if size > 1.0 { cells * size } else { cells / (1.0 / size) };

    let mut geometry = geometry.without_m();
    geometry.shape.each_position(|at| [at.x, at.y] = [at.x, at.y].map(to_cells));
    geometry.check_limits()?;

    geometry.shape = round_shape(geometry.shape)?;
    geometry.shape.each_position(|at| [at.x, at.y] = [at.x, at.y].map(from_cells));
    Ok(geometry)
}

/// Rounds to whole coordinates, with ties upwards.
fn round(at: Position) -> Position {
    // Adding a half first would round twice.
    let nearest = |coordinate: f64| coordinate.floor() + f64::from(coordinate - coordinate.floor() >= 0.5);
    Position { x: nearest(at.x), y: nearest(at.y), ..at }
}

fn round_shape(mut shape: Shape) -> Result<Shape> {
    let kind = shape.kind();
    let mut parts = match shape {
        Shape::Polygon(_) | Shape::Multi(Kind::MultiPolygon, _) => round_polygons(shape)?,
        Shape::Multi(_, members) => members.into_iter().map(round_shape).collect::<Result<_>>()?,
        _ => {
            shape.each_position(|at| *at = round(*at));
            shape.each_line(|line| line.dedup_by(|next, previous| next.coincides(*previous)));
            construct::drop_collapsed(&mut shape);
            vec![shape]
        }
    };

    parts.retain(|part| !part.is_empty());
    Ok(if kind == Kind::GeometryCollection { Shape::Multi(kind, parts) } else { Shape::simplest(parts, kind) })
}

fn round_polygons(mut shape: Shape) -> Result<Vec<Shape>> {
    if planar::invalidity(&shape).is_some() {
        return Err(unsupported("ST_ReducePrecision of an invalid polygon"));
    }

    construct::orient(&mut shape, true);
    overlay::integer_area(&snap_round(&shape)?, FillRule::NonZero, true)
}

/// Returns the paths of a shape in whole coordinates. Each segment goes through the centre of each cell that it crosses
/// and that has a vertex, so that no new crossing arises (Hobby, 1999).
pub(crate) fn snap_round(shape: &Shape) -> Result<Vec<Vec<Position>>> {
    let mut centres = Vec::from_iter(shape.positions().map(round));
    centres.sort_by(Position::order);
    centres.dedup();
    let index = BoxIndex::new(centres.iter().map(|at| segment_bounds(segment(*at, *at))).enumerate());

    let mut rings = Vec::new();
    let mut position_count = 0;
    for path in shape.paths() {
        let mut ring = Vec::new();
        for ends in path.windows(2) {
            interrupt::step();
            let side = segment(ends[0], ends[1]);
            let nearby = index.overlapping(segment_bounds(side).expanded([0.5; 3])).map(|at| centres[at]);
            let mut crossed = Vec::from_iter(nearby.filter_map(|centre| Some((crossing(side, centre)?, centre))));
            crossed.sort_by(|one, other| one.0.counted_cmp(&other.0));

            ring.push(round(ends[0]));
            for (_, centre) in crossed {
                interrupt::push(&mut ring, centre);
            }
            check_position_count("snap rounding", (position_count + ring.len()) as f64)?;
        }

        ring.dedup();
        position_count += ring.len();
        rings.push(ring);
    }
    Ok(rings)
}

/// Returns the share of a segment in the middle of its way through the cell around `centre`, if it has one.
fn crossing(side: Line, centre: Position) -> Option<f64> {
    let mut entry = 0.0_f64;
    let mut exit = 1.0_f64;
    for (offset, step) in [(centre.x - side.start.x, side.dx()), (centre.y - side.start.y, side.dy())] {
        if step != 0.0 {
            let [low, high] = [-0.5, 0.5].map(|edge| (offset + edge) / step);
            entry = entry.max(low.min(high));
            exit = exit.min(low.max(high));
        }
    }

    // A cell has its lower and its left side, and lacks the other two.
    let middle = entry.midpoint(exit);
    let inner = planar::position(side.start).towards(planar::position(side.end), middle);
    (entry <= exit && round(inner).coincides(centre)).then_some(middle)
}
