//! The geometry objects of GeoJSON (RFC 7946), with the member `crs` of its 2008 edition.

use serde_json::Value;

use super::{coordinates, join};
use crate::{Axes, Error, Geometry, Kind, Position, Result, Shape, interrupt, invalid, unsupported};

/// The bits of the options of `ST_AsGeoJSON`.
const BOX: i32 = 1;
/// The option that names the reference system, such as `EPSG:4326`.
pub const SHORT_CRS: i32 = 2;
const LONG_CRS: i32 = 4;
/// The option that names each reference system other than WGS 84.
pub const CRS_UNLESS_WGS84: i32 = 8;

fn malformed() -> Error {
    invalid("invalid GeoJSON representation")
}

/// Reads a geometry object. Without a `crs` it gets the SRID `default_srid`.
pub fn parse(text: &str, default_srid: i32) -> Result<Geometry> {
    /// The memory that the parser takes for an item, for an array and for an object, in bytes.
    const PART_BYTES: [(char, usize); 3] = [(',', 80), ('[', 128), ('{', 700)];

    let part_bytes: usize = PART_BYTES.iter().map(|(mark, bytes)| text.matches(*mark).count() * bytes).sum();
    interrupt::allocate(4 * text.len() + part_bytes);
    let object: Value = serde_json::from_str(&quote_numbers(text)).map_err(|_| malformed())?;
    let mut axes = Axes::XY;
    let shape = read_object(&object, &mut axes)?;
    let name = object.pointer("/crs/properties/name").and_then(Value::as_str).map(str::to_ascii_uppercase);
    let srid =
        name.map_or(Some(default_srid), |name| name.rsplit(':').next().filter(|_| name.contains("EPSG"))?.parse().ok());
    let geometry = Geometry { srid: 0, axes, shape };
    geometry.check_limits()?;
    geometry.with_srid(srid.unwrap_or(0))
}

/// Turns each number of a JSON text into a string. `serde_json` may miss the nearest double by one bit, and
/// [`str::parse`] does not.
fn quote_numbers(text: &str) -> String {
    let mut quoted = String::new();
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut is_in_number = false;
    for letter in text.chars() {
        interrupt::step();
        let is_number =
            !is_in_string && (letter.is_ascii_digit() || letter == '-' || (is_in_number && "+.eE".contains(letter)));
        if std::mem::replace(&mut is_in_number, is_number) != is_number {
            quoted.push('"');
        }

        is_in_string ^= letter == '"' && !is_escaped;
        is_escaped = is_in_string && letter == '\\' && !is_escaped;
        quoted.push(letter);
    }
    quoted
}

fn member<'a>(object: &'a Value, name: &str) -> Result<&'a Value> {
    let found = object.as_object().and_then(|members| members.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)));
    found.map(|(_, value)| value).ok_or_else(malformed)
}

fn items<T>(array: &Value, item: impl FnMut(&Value) -> Result<T>) -> Result<Vec<T>> {
    interrupt::try_collect(array.as_array().ok_or_else(malformed)?.iter().map(item))
}

fn read_object(object: &Value, axes: &mut Axes) -> Result<Shape> {
    match Kind::named(member(object, "type")?.as_str().unwrap_or_default())?.ok_or_else(malformed)? {
        kind @ Kind::GeometryCollection => {
            Ok(Shape::Multi(kind, items(member(object, "geometries")?, |inner| read_object(inner, axes))?))
        }
        kind => read_coordinates(kind, member(object, "coordinates")?, axes),
    }
}

fn read_position(array: &Value, axes: &mut Axes) -> Result<Option<Position>> {
    let numbers = items(array, |number| number.as_str().and_then(|text| text.parse().ok()).ok_or_else(malformed))?;
    axes.has_z |= numbers.len() > 2;
    match numbers[..] {
        [] => Ok(None),
        [_] => Err(invalid("Too few ordinates in GeoJSON")),
        [x, y, ..] => Ok(Some(Position { x, y, z: numbers.get(2).copied().unwrap_or(0.0), m: 0.0 })),
    }
}

fn read_coordinates(kind: Kind, array: &Value, axes: &mut Axes) -> Result<Shape> {
    let mut path = |array: &Value| -> Result<Vec<Position>> {
        Ok(items(array, |position| read_position(position, axes))?.into_iter().flatten().collect())
    };
    Ok(match (kind, kind.member()) {
        (_, Some(member)) => Shape::Multi(kind, items(array, |inner| read_coordinates(member, inner, axes))?),
        (Kind::Point, _) => Shape::Point(read_position(array, axes)?),
        (Kind::LineString, _) => Shape::Line(path(array)?),
        _ => Shape::Polygon(items(array, path)?.into_iter().filter(|ring| !ring.is_empty()).collect()),
    })
}

/// Writes a geometry object with at most `decimals` places. The bits of `options` ask for a box (1), and for the
/// reference system's short name (2), its long name (4), or its short name unless it is WGS 84 (8). M is left out.
pub fn write(geometry: &Geometry, decimals: i32, options: i32) -> Result<String> {
    let axes = Axes { has_m: false, ..geometry.axes };
    if let Shape::Multi(_, members) = &geometry.shape
        && members.iter().any(|member| member.kind() == Kind::GeometryCollection)
    {
        return Err(unsupported("a nested collection in GeoJSON"));
    }

    let authority = match geometry.srid {
        0 => None,
        _ if options & LONG_CRS != 0 => Some("urn:ogc:def:crs:EPSG::"),
        srid => (options & SHORT_CRS != 0 || (options & CRS_UNLESS_WGS84 != 0 && srid != 4326)).then_some("EPSG:"),
    };
    let mut header = String::new();
    if let Some(authority) = authority {
        header += &format!(r#""crs":{{"type":"name","properties":{{"name":"{authority}{}"}}}},"#, geometry.srid);
    }

    if options & BOX != 0 {
        let bounds = geometry.shape.bounds().unwrap_or_default();
        let places = decimals.clamp(0, 20) as usize;
        let corners = bounds.min[..axes.count()].iter().chain(&bounds.max[..axes.count()]);
        header += &format!(r#""bbox":[{}],"#, join(corners, ",", |number| format!("{number:.places$}")));
    }

    Ok(write_object(&geometry.shape, &header, &|at| format!("[{}]", coordinates(*at, axes, decimals, ","))))
}

fn array<T>(items: &[T], item: impl Fn(&T) -> String) -> String {
    format!("[{}]", join(items, ",", item))
}

fn write_object(shape: &Shape, header: &str, position: &dyn Fn(&Position) -> String) -> String {
    let (key, value) = match shape {
        Shape::Multi(Kind::GeometryCollection, _) if shape.is_empty() => ("geometries", "[]".to_owned()),
        Shape::Multi(Kind::GeometryCollection, members) => {
            ("geometries", array(members, |member| write_object(member, "", position)))
        }
        other => ("coordinates", write_coordinates(other, position)),
    };
    format!(r#"{{"type":"{}",{header}"{key}":{value}}}"#, shape.kind().name())
}

fn write_coordinates(shape: &Shape, position: &dyn Fn(&Position) -> String) -> String {
    match shape {
        Shape::Point(point) => point.as_ref().map_or_else(|| "[]".to_owned(), position),
        Shape::Line(line) => array(line, position),
        Shape::Polygon(rings) => array(rings, |ring| array(ring, position)),
        Shape::Multi(..) if shape.is_empty() => "[]".to_owned(),
        Shape::Multi(_, members) => array(members, |member| write_coordinates(member, position)),
    }
}
