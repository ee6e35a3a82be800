//! Positions along a line, by their share of its length in X and Y.

use geo::Line;

use crate::{
    Axes, Geometry, Kind, Position, Result, Shape, check_room_for_positions, construct,
    interrupt::CountedOrder,
    invalid,
    planar::{coord, nearest_fraction, nearest_on},
};

/// Returns the distance of each vertex from the start of a line, along it.
fn stations(line: &[Position]) -> Vec<f64> {
    stations_by(line, Position::distance)
}

fn stations_by(line: &[Position], distance: fn(Position, Position) -> f64) -> Vec<f64> {
    let steps = std::iter::once(0.0).chain(line.windows(2).map(|ends| distance(ends[0], ends[1])));
    let add = |sum: &mut f64, step: f64| {
        *sum += step;
        Some(*sum)
    };
    steps.scan(0.0, add).collect()
}

/// Returns the position at a share of a line; `None` for an empty line. Fails unless the share is from 0 to 1.
pub fn interpolate(line: &[Position], fraction: f64) -> Result<Option<Position>> {
    position_at(line, &stations(line), fraction)
}

/// Like [`interpolate`], for a share of the length in X, Y and Z.
pub fn interpolate_in_space(line: &[Position], fraction: f64) -> Result<Option<Position>> {
    position_at(line, &stations_by(line, Position::distance_in_space), fraction)
}

/// Implements `ST_LineInterpolatePoints`: the position at a share of a line, and if it `repeats` at each multiple.
pub fn interpolate_multiples(line: &[Position], fraction: f64, repeats: bool) -> Result<Shape> {
    let stations = stations(line);
    let Some(first) = position_at(line, &stations, fraction)? else { return Ok(Shape::Point(None)) };
    if !repeats || fraction == 0.0 {
        return Ok(Shape::Point(Some(first)));
    }

    let count = (1.0 / fraction).floor();
    check_room_for_positions("ST_LineInterpolatePoints", count)?;
    let point = |number: u32| position_at(line, &stations, (fraction * f64::from(number)).min(1.0)).map(Shape::Point);
    Ok(Shape::simplest((1..=count as u32).map(point).collect::<Result<_>>()?, Kind::Point))
}

fn position_at(line: &[Position], stations: &[f64], fraction: f64) -> Result<Option<Position>> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err(invalid("a fraction of a line must be between 0 and 1"));
    }

    let distance = fraction * stations[stations.len() - 1];
    Ok(match stations.partition_point(|station| *station < distance) {
        _ if fraction == 1.0 => line.last().copied(),
        0 => line.first().copied(),
        at => Some(line[at - 1].towards(line[at], (distance - stations[at - 1]) / (stations[at] - stations[at - 1]))),
    })
}

/// Returns the share of a line at which it is nearest to a point; `None` for a line without a segment.
pub fn locate(line: &[Position], point: Position) -> Option<f64> {
    let stations = stations(line);
    let segment = |at: usize| Line::new(coord(&line[at - 1]), coord(&line[at]));
    let gap = |at: &usize| nearest_on(segment(*at), coord(&point)).distance(point);
    let at = (1..line.len()).min_by(|one, other| gap(one).counted_cmp(&gap(other)))?;
    let along = stations[at - 1] + nearest_fraction(segment(at), coord(&point)) * (stations[at] - stations[at - 1]);
    Some(if along > 0.0 { (along / stations[line.len() - 1]).min(1.0) } else { 0.0 })
}

/// Returns the part of a line between two shares, which is a point if they are equal. Fails unless they ascend.
pub fn substring(line: &[Position], from: f64, to: f64) -> Result<Shape> {
    let start = interpolate(line, from)?;
    let end = interpolate(line, to)?;
    if from > to {
        return Err(invalid("2nd arg must be smaller then 3rd arg"));
    }

    let stations = stations(line);
    let length = stations[stations.len() - 1];
    let inner = line.iter().zip(&stations).filter(|(_, station)| from * length < **station && **station < to * length);
    let mut part = Vec::from_iter(start.into_iter().chain(inner.map(|(vertex, _)| *vertex)).chain(end));
    part.dedup();
    Ok(if part.len() == 1 { Shape::Point(start) } else { Shape::Line(part) })
}

/// Cuts each segment into equal parts of at most `longest`, and removes repeated vertices. Fails if that is not
/// positive, or makes millions of parts.
pub fn segmentize(shape: &mut Shape, longest: f64) -> Result<()> {
    let length = crate::planar::length(shape, false, false) + crate::planar::length(shape, true, false);
    if longest.is_nan() || longest <= 0.0 {
        return Err(invalid(format!("ST_Segmentize: invalid max_distance {longest}")));
    }
    check_room_for_positions("ST_Segmentize", length / longest)?;

    shape.each_line(|line| {
        line.dedup();
        if let [only] = line[..] {
            line.push(only);
        }

        let cut = |ends: &[Position]| {
            let from = ends[0];
            let to = ends[1];
            let count = (from.distance(to) / longest).ceil().max(1.0) as u32;
            (1..=count).map(move |number| from.towards(to, f64::from(number) / f64::from(count)))
        };
        *line = line.first().copied().into_iter().chain(line.windows(2).flat_map(cut)).collect();
    });
    Ok(())
}

/// Implements `ST_AddMeasure`: M grows with the length of all lines, from `start` to `end`. Fails for other kinds.
pub fn add_measure(geometry: Geometry, start: f64, end: f64) -> Result<Geometry> {
    if !matches!(geometry.shape.kind(), Kind::LineString | Kind::MultiLineString) {
        return Err(invalid("Only LINESTRING and MULTILINESTRING are supported"));
    }

    let axes = Axes { has_m: true, ..geometry.axes };
    let mut geometry = geometry.with_axes(axes, Position::default());
    construct::clear_empty_collections(&mut geometry.shape, None);

    let length = crate::planar::length(&geometry.shape, false, false);
    let mut offset = 0.0;
    geometry.shape.each_line(|line| {
        let stations = stations(line);
        let last = line.len().saturating_sub(1).max(1) as f64;
        for (at, (vertex, station)) in line.iter_mut().zip(&stations).enumerate() {
            vertex.m = if length > 0.0 {
                start + (end - start) * (offset + station) / length
            } else {
                start + (end - start) * at as f64 / last
            };
        }
        offset += stations[stations.len() - 1];
    });
    Ok(geometry)
}

/// Implements `ST_LocateAlong`: the points whose M is `measure`. Those of lines are moved to the left by `offset`.
/// Fails for polygons, for a `GeometryCollection`, and without M.
pub fn locate_measure(geometry: &Geometry, measure: f64, offset: f64) -> Result<Shape> {
    if !geometry.axes.has_m {
        return Err(invalid("Input geometry does not have a measure dimension"));
    }
    if geometry.shape.dimension() == 2 || geometry.shape.kind() == Kind::GeometryCollection {
        return Err(invalid("Only linear geometries are supported"));
    }

    let on_segment = |ends: &[Position]| {
        let from = ends[0];
        let to = ends[1];
        if !(from.m.min(to.m)..=from.m.max(to.m)).contains(&measure) {
            return None;
        }

        if from == to {
            // The segment has no direction, and so no left side.
            return Some(from);
        }

        let at = from.towards(to, if from.m == to.m { 0.5 } else { (measure - from.m) / (to.m - from.m) });
        let (sin, cos) = (to.y - from.y).atan2(to.x - from.x).sin_cos();
        Some(Position { x: at.x - sin * offset, y: at.y + cos * offset, z: at.z, m: measure })
    };

    let mut points = Vec::new();
    for path in geometry.shape.paths() {
        let mut matches = match path {
            [point] if point.m == measure => vec![*point],
            line => line.windows(2).filter_map(on_segment).collect(),
        };
        matches.dedup();
        points.extend(matches.into_iter().map(|at| Shape::Point(Some(at))));
    }
    Ok(Shape::Multi(Kind::MultiPoint, points))
}
