//! Geometry processing: the functions that dump, clip, split, node or repair geometries, and the grids.

use rupg_types::{Value, oid};
use spatial::{
    Error, Geometry, Position, Result, Shape, clip, construct, edit, format, grid::CellShape, interrupt, linework,
};

use super::arguments::{Arguments, GEOMETRY_FIELD, IntoValue, array_of, functions};
use crate::extensions::NativeFunction;

/// The greatest number of rows of a dump. They are all in memory at once.
const MAX_DUMP_ROWS: usize = 2_000_000;
/// The approximate memory of a row of a dump or a grid, in bytes.
const ROW_BYTES: usize = 700;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    "st_dump" => |a| dump(a, |shape| {
        check_row_count(shape.parts().len())?;
        Ok(construct::dump(shape, false))
    })?,
    "st_dumppoints" => |a| dump(a, |shape| {
        check_row_count(shape.positions().count())?;
        Ok(construct::dump(shape, true))
    })?,
    "st_dumpsegments" => |a| dump(a, |shape| {
        check_row_count(shape.positions().count())?;
        Ok(edit::dump_segments(shape))
    })?,
    "st_dumprings" => |a| dump(a, |shape| match shape {
        Shape::Polygon(rings) => {
            check_row_count(rings.len())?;
            Ok((0..).zip(rings).map(|(number, ring)| (vec![number], Shape::Polygon(vec![ring.clone()]))).collect())
        }
        _ => Err(Error::Invalid("Input is not a polygon".to_owned())),
    })?,

    "st_clipbybox2d" => |a| clip::by_box(&a.shape(0)?, format::parse_box(a.text(1), false)?)?,
    "st_subdivide" => |a| array_of(clip::subdivide(&a.shape(0)?, a.int(1))?)?,
    "st_split" => |a| linework::split(&a.shape(0)?, &a.shape(1)?)?,
    "st_node" => |a| linework::node(&a.shape(0)?)?,
    "st_linemerge" => |a| linework::merge(a.shape(0)?, a.flag(1)),
    "st_polygonize" => |a| polygonize(a)?,
    "st_buildarea" => |a| linework::build_area(a.shape(0)?)?,
    "st_makevalid" => |a| linework::make_valid(&a.shape(0)?)?,
    "st_snap" => |a| linework::snap(a.shape(0)?, &a.shape(1)?, a.float(2))?,
    "st_reduceprecision" => |a| linework::reduce_precision(a.shape(0)?, a.float(1))?,

    "st_square" => |a| cell(a, CellShape::Square)?,
    "st_hexagon" => |a| cell(a, CellShape::Hexagon)?,
    "st_squaregrid" => |a| grid(a, CellShape::Square)?,
    "st_hexagongrid" => |a| grid(a, CellShape::Hexagon)?,
};

/// Implements `ST_Polygonize` of an array. Returns `None` if it has no geometry.
fn polygonize(arguments: Arguments<'_>) -> Result<Option<Geometry>> {
    let members = Vec::from_iter(arguments.members(0)?.into_iter().map(Geometry::without_m));
    if members.iter().any(|member| member.axes != members[0].axes) {
        return Err(Error::Unsupported("ST_Polygonize of geometries with and without Z".to_owned()));
    }
    construct::collect(members)?.map(linework::polygonize).transpose()
}

/// The numbers that lead to a part of a shape, and that part.
type DumpRow = (Vec<i32>, Shape);

/// Fails if a dump has too many rows. Asks for their memory.
fn check_row_count(count: usize) -> Result<()> {
    if count > MAX_DUMP_ROWS {
        return Err(Error::Invalid(format!("a dump of a geometry has at most {MAX_DUMP_ROWS} rows")));
    }
    interrupt::allocate(count * ROW_BYTES);
    Ok(())
}

/// Returns the rows of the type `geometry_dump`.
fn dump(arguments: Arguments<'_>, parts: impl FnOnce(&Shape) -> Result<Vec<DumpRow>>) -> Result<Value> {
    let geom = arguments.shape(0)?;
    let mut rows = Vec::new();
    for (path, part) in parts(&geom.shape)? {
        interrupt::step();
        rows.push(arguments.row(
            0,
            [oid::INT4_ARRAY, GEOMETRY_FIELD],
            [array_of(path)?, geom.with(part).into_value()?],
        ));
    }
    array_of(rows)
}

/// Implements `ST_Square` and `ST_Hexagon`: `(size, cell_i, cell_j, origin)`.
fn cell(arguments: Arguments<'_>, cell_shape: CellShape) -> Result<Geometry> {
    let shape = cell_shape.cell(arguments.float(0), [arguments.int(1), arguments.int(2)], arguments.vertex(3)?);
    Ok(arguments.shape(3)?.with_flat(shape))
}

/// Returns the rows `(geom, i, j)` of the cells that cover the box of the second argument.
fn grid(arguments: Arguments<'_>, cell_shape: CellShape) -> Result<Value> {
    let size = arguments.float(0);
    let area = arguments.shape(1)?;
    let cells = area.shape.bounds().map(|bounds| cell_shape.cover(size, bounds.rounded())).transpose()?;
    let cells = cells.unwrap_or_default();
    interrupt::allocate(cells.len() * ROW_BYTES);

    let mut rows = Vec::new();
    for [column, row] in cells {
        interrupt::step();
        let geom = area.with_flat(cell_shape.cell(size, [column, row], Position::default())).into_value()?;
        rows.push(arguments.row(
            1,
            [GEOMETRY_FIELD, oid::INT4, oid::INT4],
            [geom, Value::Int4(column), Value::Int4(row)],
        ));
    }
    array_of(rows)
}
