//! Positions along lines, and the distances other than `ST_Distance`.

use std::f64::consts::TAU;

use rupg_types::{Value, oid};
use spatial::{Error, Geometry, Position, Result, Shape, construct, distance, linear, planar};

use super::arguments::{Arguments, GEOMETRY_FIELD, IntoValue, functions, line, position};
use crate::extensions::NativeFunction;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    "st_lineinterpolatepoint" => |a| {
        let geom = a.shape(0)?;
        geom.with(Shape::Point(linear::interpolate(line(&geom)?, a.float(1))?))
    },
    "st_linelocatepoint" => |a| {
        let [geom, point] = a.pair()?;
        let line = line(&geom)?;
        position(&point)?.and_then(|point| linear::locate(line, point))
    },
    "st_linesubstring" => |a| {
        let geom = a.shape(0)?;
        Some(geom.with(linear::substring(line(&geom)?, a.float(1), a.float(2))?)).filter(|part| !part.shape.is_empty())
    },
    "st_3dlineinterpolatepoint" => |a| {
        let geom = a.shape(0)?;
        geom.with(Shape::Point(linear::interpolate_in_space(line(&geom)?, a.float(1))?))
    },
    "st_lineinterpolatepoints" => |a| {
        let geom = a.shape(0)?;
        geom.with(linear::interpolate_multiples(line(&geom)?, a.float(1), a.flag(2))?)
    },
    "st_addmeasure" => |a| linear::add_measure(a.shape(0)?, a.float(1), a.float(2))?,
    "st_locatealong" => |a| {
        let geom = a.shape(0)?;
        geom.with(linear::locate_measure(&geom, a.float(1), a.float(2))?)
    },
    "st_interpolatepoint" => |a| {
        let [geom, _] = a.pair()?;
        if !geom.axes.has_m {
            return Err(Error::Invalid("ST_InterpolatePoint only accepts geometries that have an M dimension".into()));
        }
        let fraction = linear::locate(line(&geom)?, a.vertex(1)?);
        linear::interpolate(line(&geom)?, fraction.unwrap_or(0.0))?.map(|at| at.m)
    },

    "st_maxdistance" => |a| greatest_distance(a)?,
    "st_dfullywithin" => |a| a.is_within(greatest_distance(a)?)?,
    "st_longestline" => |a| {
        let [one, other] = a.pair()?;
        let ends = distance::farthest_positions(&one.shape, &other.shape);
        ends.map(|ends| one.with_flat(Shape::Line(ends.to_vec())))
    },
    "st_3ddistance" => |a| least_in_space(a)?,
    "st_3ddwithin" => |a| a.is_within(least_in_space(a)?)?,
    "st_3dintersects" => |a| least_in_space(a)? == Some(0.0),
    "st_3dmaxdistance" => |a| greatest_in_space(a)?,
    "st_3ddfullywithin" => |a| a.is_within(greatest_in_space(a)?)?,
    "st_hausdorffdistance" => |a| {
        a.of_pair(|one, other| distance::hausdorff(one, other, a.has(2).then(|| a.float(2))))??
    },
    "st_frechetdistance" => |a| a.of_pair(distance::frechet)?,

    "st_pointinsidecircle" => |a| {
        position(&a.shape(0)?)?.map(|at| (at.x - a.float(1)).hypot(at.y - a.float(2)) < a.float(3))
    },
    "st_minimumboundingradius" => |a| {
        let geom = a.shape(0)?;
        let circle = construct::bounding_radius(&geom.shape);
        let centre = geom.with_flat(Shape::Point(circle.map(|(centre, _)| centre))).into_value()?;
        a.row(0, [GEOMETRY_FIELD, oid::FLOAT8], [centre, Value::Float8(circle.map_or(0.0, |(_, radius)| radius))])
    },
    "st_angle" => |a| angle(&a.members(0)?)?,
    "st_angle_of_lines" => |a| {
        let ends = |geom: &Geometry| line(geom).ok().and_then(|line| Some([*line.first()?, *line.last()?]));
        let [one, other] = a.pair()?;
        ends(&one).zip(ends(&other)).and_then(|(one, other)| turn(one, other))
    },
};

fn greatest_distance(arguments: Arguments<'_>) -> Result<Option<f64>> {
    let ends = arguments.of_pair(distance::farthest_positions)?;
    Ok(ends.map(|[from, to]| from.distance(to)))
}

/// A geometry without Z has every height.
fn least_in_space(arguments: Arguments<'_>) -> Result<Option<f64>> {
    match arguments.pair()? {
        [one, other] if one.axes.has_z && other.axes.has_z => distance::least_in_space(&one.shape, &other.shape),
        [one, other] => Ok(planar::distance(&one.shape, &other.shape)),
    }
}

fn greatest_in_space(arguments: Arguments<'_>) -> Result<Option<f64>> {
    match arguments.pair()? {
        [one, other] if one.axes.has_z && other.axes.has_z => Ok(distance::greatest_in_space(&one.shape, &other.shape)),
        _ => greatest_distance(arguments),
    }
}

/// Returns the angle at the second of three points, or that between the directions of two pairs of points.
fn angle(points: &[Geometry]) -> Result<Option<f64>> {
    let mut positions = Vec::new();
    for point in points {
        positions.push(position(point)?);
        if !point.shape.is_empty() {
            points[0].check_same_srid(point)?;
        }
    }

    match positions[..] {
        [Some(start), Some(apex), Some(end), None] => Ok(turn([apex, start], [apex, end])),
        [Some(a), Some(b), Some(c), Some(d)] => Ok(turn([a, b], [c, d])),
        _ => Err(Error::Invalid("ST_Angle: a point is empty".to_owned())),
    }
}

/// Returns the clockwise angle from one direction to another, in radians from 0 to 2π.
fn turn(one: [Position; 2], other: [Position; 2]) -> Option<f64> {
    let angle = planar::azimuth(other[0], other[1])? - planar::azimuth(one[0], one[1])?;
    Some(if angle < 0.0 { angle + TAU } else { angle })
}
