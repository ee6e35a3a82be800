//! The functions that change the vertices or the structure of one geometry.

use spatial::{Axes, Error, Geometry, Kind, Position, Result, Shape, construct, edit, linear, simplify};

use super::arguments::{Arguments, functions, line, position};
use crate::extensions::NativeFunction;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    // No value has a curve.
    "postgis_noop" => |a| a.shape(0)?,
    "st_hasarc" => |_| false,

    "st_forcecollection" => |a| a.part(|shape| Some(Shape::Multi(Kind::GeometryCollection, match shape {
        Shape::Multi(_, members) => members.clone(),
        part => vec![part.clone()],
    })))?,
    "st_collectionhomogenize" => |a| a.part(|shape| Some(edit::homogenize(shape)))?,
    "st_points" => |a| a.part(|shape| {
        Some(Shape::Multi(Kind::MultiPoint, shape.positions().map(|at| Shape::Point(Some(at))).collect()))
    })?,
    "st_boundingdiagonal" => |a| a.part(|shape| Some(Shape::Line(edit::bounding_diagonal(shape, a.flag(1)))))?,
    "st_normalize" => |a| a.edit(edit::normalize)?.without_m(),
    "st_swapordinates" => |a| edit::swap_axes(a.shape(0)?, a.text(1))?,
    "st_shiftlongitude" => |a| a.edit(edit::shift_longitude)?,

    "st_addpoint" => |a| edit_line(a, |line, axes| {
        let place = if a.int(2) == -1 { line.len() } else { place_below(line.len() + 1, a.int(2).into())? };
        if !a.shape(1)?.shape.is_empty() {
            line.insert(place, vertex_with(axes, a, 1)?);
        }
        Ok(())
    })?,
    "st_setpoint" => |a| edit_line(a, |line, axes| {
        let number = i64::from(a.int(1));
        let place = place_below(line.len(), if number < 0 { number + line.len() as i64 } else { number })?;
        line[place] = vertex_with(axes, a, 2)?;
        Ok(())
    })?,
    "st_removepoint" => |a| edit_line(a, |line, _| {
        line.remove(place_below(line.len(), a.int(1).into())?);
        if line.len() < 2 { Err(Error::Invalid("Can't remove points from a single segment line".into())) } else { Ok(()) }
    })?,
    "st_scroll" => |a| edit_line(a, |line, axes| edit::scroll(line, vertex_with(axes, a, 1)?).map(|new| *line = new))?,

    "st_removerepeatedpoints" => |a| a.edit(|shape| simplify::remove_repeated(shape, a.float(1)))?,
    "st_simplify" => |a| {
        let geom = a.shape(0)?;
        simplify::by_distance(geom.shape.clone(), a.float(1), a.flag(2)).map(|shape| geom.with(shape))
    },
    "st_simplifyvw" => |a| a.edit(|shape| simplify::by_area(shape, a.float(1)))?,
    "st_simplifypreservetopology" => |a| simplify::preserving_topology(a.shape(0)?, a.float(1))?,
    "st_chaikinsmoothing" => |a| a.try_edit(|geom| edit::smooth(&mut geom.shape, a.int(1), a.flag(2)))?,
    "st_segmentize" => |a| a.try_edit(|geom| linear::segmentize(&mut geom.shape, a.float(1)))?,

    "st_force2d" => |a| force_axes(a, Axes::XY, 0.0, 0.0)?,
    "st_force3d" => |a| force_axes(a, Axes::XYZ, a.float(1), 0.0)?,
    "st_force3dm" => |a| force_axes(a, Axes::XYM, 0.0, a.float(1))?,
    "st_force4d" => |a| force_axes(a, Axes::XYZM, a.float(1), a.float(2))?,
    "st_forcepolygoncw" => |a| a.edit(|shape| construct::orient(shape, true))?,
    "st_forcepolygonccw" => |a| a.edit(|shape| construct::orient(shape, false))?,
    "st_reverse" => |a| a.edit(|shape| shape.each_line(|line| line.reverse()))?,
    "st_flipcoordinates" => |a| a.edit(|shape| shape.each_position(|at| (at.x, at.y) = (at.y, at.x)))?,
    "st_snaptogrid" => |a| a.edit(|shape| match a.values.len() {
        5 => construct::snap_to_grid(shape, [a.float(1), a.float(2)], [a.float(3), a.float(4)]),
        count => construct::snap_to_grid(shape, [0.0; 2], [a.float(1), a.float(count - 1)]),
    })?,
    "st_snaptogrid_axes" => |a| {
        let Position { x, y, z, m } = a.vertex(1)?;
        let mut geom = a.shape(0)?;
        let size = |at: usize, has_axis: bool| if has_axis { a.float(at) } else { 0.0 };
        let sizes = [a.float(2), a.float(3), size(4, geom.axes.has_z), size(5, geom.axes.has_m)];
        construct::snap_to_grid(&mut geom.shape, [x, y, z, m], sizes);
        geom
    },

    "st_translate" => |a| {
        let [x, y, z] = [1, 2, 3].map(|at| a.float(at));
        construct::affine(a.shape(0)?, [[1.0, 0.0, 0.0, x], [0.0, 1.0, 0.0, y], [0.0, 0.0, 1.0, z]])
    },
    "st_scale" => |a| {
        let [x, y, z] = [1, 2, 3].map(|at| a.float(at));
        construct::affine(a.shape(0)?, [[x, 0.0, 0.0, 0.0], [0.0, y, 0.0, 0.0], [0.0, 0.0, z, 0.0]])
    },
    "st_rotate" => |a| rotate(a.shape(0)?, a.float(1), Position::xy(a.float(2), a.float(3))),
    "st_rotate_around" => |a| {
        let geom = a.shape(0)?;
        position(&a.shape(2)?)?.map(|origin| rotate(geom, a.float(1), origin))
    },
    "st_affine" => |a| {
        let [xx, xy, yx, yy, x, y] = [1, 2, 3, 4, 5, 6].map(|at| a.float(at));
        construct::affine(a.shape(0)?, [[xx, xy, 0.0, x], [yx, yy, 0.0, y], [0.0, 0.0, 1.0, 0.0]])
    },
    "st_affine_3d" => |a| {
        let row = |axis: usize| [1 + 3 * axis, 2 + 3 * axis, 3 + 3 * axis, 10 + axis].map(|at| a.float(at));
        construct::affine(a.shape(0)?, [0, 1, 2].map(row))
    },
    "st_transscale" => |a| {
        let [x, y, xx, yy] = [1, 2, 3, 4].map(|at| a.float(at));
        construct::affine(a.shape(0)?, [[xx, 0.0, 0.0, x * xx], [0.0, yy, 0.0, y * yy], [0.0, 0.0, 1.0, 0.0]])
    },
    "st_rotatex" => |a| {
        let (sin, cos) = a.float(1).sin_cos();
        construct::affine(a.shape(0)?, [[1.0, 0.0, 0.0, 0.0], [0.0, cos, -sin, 0.0], [0.0, sin, cos, 0.0]])
    },
    "st_rotatey" => |a| {
        let (sin, cos) = a.float(1).sin_cos();
        construct::affine(a.shape(0)?, [[cos, 0.0, sin, 0.0], [0.0, 1.0, 0.0, 0.0], [-sin, 0.0, cos, 0.0]])
    },
    "st_scale_by_point" => |a| scale_by_point(a)?,
};

/// Gives the first argument these axes. `z` and `m` fill those that it lacks.
fn force_axes(arguments: Arguments<'_>, axes: Axes, z: f64, m: f64) -> Result<Geometry> {
    Ok(construct::force_axes(arguments.shape(0)?, axes, Position { x: 0.0, y: 0.0, z, m }))
}

/// Changes the vertices of the first argument, which must be a line. `change` also gets its axes.
fn edit_line(
    arguments: Arguments<'_>,
    change: impl FnOnce(&mut Vec<Position>, Axes) -> Result<()>,
) -> Result<Geometry> {
    let geom = arguments.shape(0)?;
    let mut vertices = line(&geom)?.to_vec();
    change(&mut vertices, geom.axes)?;
    Ok(geom.with(Shape::Line(vertices)))
}

/// Returns the point in the argument `at` as a vertex of a geometry with these axes.
fn vertex_with(axes: Axes, arguments: Arguments<'_>, at: usize) -> Result<Position> {
    let Position { x, y, z, m } = arguments.vertex(at)?;
    Ok(Position { x, y, z: if axes.has_z { z } else { 0.0 }, m: if axes.has_m { m } else { 0.0 } })
}

/// Converts the number of a vertex, counted from 0. Fails unless it is below `count`.
fn place_below(count: usize, number: i64) -> Result<usize> {
    let place = usize::try_from(number).ok().filter(|place| *place < count);
    place.ok_or_else(|| Error::Invalid("Point index out of range".to_owned()))
}

/// Implements `ST_Scale(geom, factor, origin)`. An axis that the factor lacks stays, and the origin does not move M.
fn scale_by_point(arguments: Arguments<'_>) -> Result<Geometry> {
    let ones = Position { x: 1.0, y: 1.0, z: 1.0, m: 1.0 };
    let factor = position(&arguments.shape(1)?.with_axes(Axes::XYZM, ones))?.unwrap_or(ones);
    let origin = if arguments.has(2) { position(&arguments.shape(2)?)? } else { None }.unwrap_or_default();

    let mut geom = arguments.shape(0)?;
    let origin_z = if geom.axes.has_z { origin.z } else { 0.0 };
    geom.shape.each_position(|at| {
        at.x = (at.x - origin.x) * factor.x + origin.x;
        at.y = (at.y - origin.y) * factor.y + origin.y;
        at.z = (at.z - origin_z) * factor.z + origin_z;
        at.m *= factor.m;
    });
    Ok(geom)
}

fn rotate(geom: Geometry, angle: f64, Position { x, y, .. }: Position) -> Geometry {
    let (sin, cos) = angle.sin_cos();
    let rows = [[cos, -sin, 0.0, x - cos * x + sin * y], [sin, cos, 0.0, y - sin * x - cos * y], [0.0, 0.0, 1.0, 0.0]];
    construct::affine(geom, rows)
}
