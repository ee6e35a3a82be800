//! The constructors for one kind of geometry, and the rarer formats: GML, KML, TWKB, encoded polylines and geohashes.

use spatial::{
    Axes, Bounds, Geometry, Kind, Position, Result, Shape,
    format::{self, polyline, twkb, wkt, xml},
};

use super::{
    arguments::{Arguments, functions},
    functions::read_wkb,
    systems,
};
use crate::extensions::{NativeFunction, bytes_argument};

/// The decimal places of degrees in TWKB, unless the call has some. They tell about a metre.
const TWKB_DEGREE_DECIMALS: i32 = 5;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    "st_pointfromtext" => |a| parse_kind(a, Kind::Point)?,
    "st_linefromtext" => |a| parse_kind(a, Kind::LineString)?,
    "st_polygonfromtext" => |a| parse_kind(a, Kind::Polygon)?,
    "st_mpointfromtext" => |a| parse_kind(a, Kind::MultiPoint)?,
    "st_mlinefromtext" => |a| parse_kind(a, Kind::MultiLineString)?,
    "st_mpolyfromtext" => |a| parse_kind(a, Kind::MultiPolygon)?,
    "st_geomcollfromtext" => |a| parse_kind(a, Kind::GeometryCollection)?,

    "st_geomfromgml" => |a| a.with_srid(1, xml::parse_gml(a.text(0))?)?,
    "st_geomfromkml" => |a| xml::parse_kml(a.text(0))?,
    "st_astwkb" => |a| a.has(0).then(|| write_twkb(a)).transpose()?,
    "st_geomfromtwkb" => |a| twkb::parse(bytes_argument(a.values, 0))?,
    "st_asencodedpolyline" => |a| polyline::write(&a.shape(0)?, a.int(1))?,
    "st_linefromencodedpolyline" => |a| polyline::parse(a.text(0), a.int(1))?,

    "st_box2dfromgeohash" => |a| geohash_cell(a)?.map(|cell| format::box_text(cell, false)),
    "st_geomfromgeohash" => |a| geohash_cell(a)?.map(|cell| Geometry::new(cell.envelope())),
    "st_pointfromgeohash" => |a| geohash_cell(a)?.map(|Bounds { min, max }| {
        Geometry::new(Shape::Point(Some(Position::xy(min[0].midpoint(max[0]), min[1].midpoint(max[1])))))
    }),
};

/// Reads WKT or WKB, and an SRID. Returns `None` for a geometry of another kind. As in `GeometryType`, M without Z
/// makes another kind.
fn parse_kind(arguments: Arguments<'_>, kind: Kind) -> Result<Option<Geometry>> {
    let geometry = match arguments.values.first().and_then(|value| value.as_str()) {
        Some(text) => wkt::parse(text)?,
        None => read_wkb(bytes_argument(arguments.values, 0))?,
    };
    Ok(Some(arguments.with_srid(1, geometry)?)
        .filter(|geometry| geometry.shape.kind() == kind && geometry.axes != Axes::XYM))
}

/// Implements `ST_AsTWKB(geom, prec, prec_z, prec_m, with_sizes, with_boxes)`.
fn write_twkb(arguments: Arguments<'_>) -> Result<Vec<u8>> {
    let geom = arguments.shape(0)?;
    let mut decimals = [1, 2, 3].map(|at| arguments.int(at));
    if !arguments.has(1) && geom.srid != 0 && systems::spheroid_of(geom.srid).is_ok() {
        decimals[0] = TWKB_DEGREE_DECIMALS;
    }
    twkb::write(&geom, twkb::Options { decimals, with_sizes: arguments.flag(4), with_boxes: arguments.flag(5) })
}

/// Reads a geohash, and how many of its characters count. NULL or a negative number stands for all.
fn geohash_cell(arguments: Arguments<'_>) -> Result<Option<Bounds>> {
    let characters = usize::try_from(arguments.int(1)).ok().filter(|_| arguments.has(1));
    arguments.has(0).then(|| format::geohash_cell(arguments.text(0), characters)).transpose()
}
