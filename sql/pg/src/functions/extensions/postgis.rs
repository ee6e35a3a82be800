//! `postgis`: the types `geometry` and `geography`, their boxes, and the common functions of PostGIS 3.3. The crate
//! `spatial` computes everything; this module converts the values.
//!
//! A geometry or a geography is held as EWKB in hexadecimal digits. `values::spatial_index` has the indexes.
//! The functions that manage tables and columns are written in SQL, in `postgis/management.sql`.

mod arguments;
pub(crate) mod clusters;
mod editors;
mod formats;
mod functions;
mod measures;
mod processing;
mod rows;
pub(crate) mod systems;
pub(crate) mod tiles;

use rupg_common::{Error, Result};
use rupg_types::{Recv, Value, oid};
use spatial::{
    Axes, Bounds, Geometry,
    cells::CoordinateSpace,
    format::{self, geojson, wkb},
    interrupt::{Cause, interruptible},
    modifier::Modifier,
    sphere::Spheroid,
};

pub use spatial::reference::UserSystem;

use self::{arguments::IntoValue, functions::read_wkb};
pub use self::{
    functions::VERSION,
    systems::{DEFINE_SYSTEM, SYSTEMS_SCRIPT, SYSTEMS_TABLE, USER_SYSTEMS, is_builtin_system},
};
use super::{
    Extension, NativeFunction,
    base_type::{self, BaseType, Cast, TypmodChecks},
    invalid_parameter_error,
};
use crate::{catalog::Catalog, interrupt, parse::parsed::not_yet};

/// The extension's name.
pub const NAME: &str = "postgis";

pub(super) const EXTENSION: Extension = Extension {
    name: NAME,
    version: VERSION,
    comment: "PostGIS geometry and geography spatial types and functions",
    script: concat!(
        include_str!("postgis.sql"),
        include_str!("postgis/management.sql"),
        include_str!("postgis/editors.sql"),
        include_str!("postgis/clusters.sql"),
        include_str!("postgis/formats.sql"),
        include_str!("postgis/measures.sql"),
        include_str!("postgis/processing.sql"),
        include_str!("postgis/tiles.sql"),
        include_str!("postgis/rows.sql")
    ),
    functions: &FUNCTIONS,
    types: &[
        GEOMETRY,
        BaseType {
            name: "geography",
            input: |text| compute(|| systems::parse_geography(text).map(|geography| wkb::to_hex(&geography))),
            receive: |bytes| encode(systems::receive_geography(bytes.rest())),
            casts_from: &[(oid::BYTEA, |value| compute(|| systems::to_geography(from_bytes(value)?)?.into_value()))],
            casts_to: &[(oid::BYTEA, to_bytes)],
            ..GEOMETRY
        },
        BaseType { name: "box2d", input: |text| normalize_box(text, false), ..STORED_AS_TEXT },
        BaseType { name: "box3d", input: |text| normalize_box(text, true), ..STORED_AS_TEXT },
        BaseType {
            name: "spheroid",
            input: |text| Spheroid::parse(text).map(|(_, inner)| format!("SPHEROID({inner})")).map_err(sql_error),
            ..STORED_AS_TEXT
        },
    ],
    ..Extension::EMPTY
};

/// The bodies of the functions, in one table for each subject.
const TABLES: &[&[(&str, NativeFunction)]] =
    &[functions::ALL, clusters::ALL, editors::ALL, formats::ALL, measures::ALL, processing::ALL, rows::ALL, tiles::ALL];

const FUNCTION_COUNT: usize = {
    let mut count = 0;
    let mut tables = TABLES;
    while let [table, rest @ ..] = tables {
        count += table.len();
        tables = rest;
    }
    count
};

/// The entries of all [`TABLES`].
const FUNCTIONS: [(&str, NativeFunction); FUNCTION_COUNT] = {
    let mut all = [TABLES[0][0]; FUNCTION_COUNT];
    let mut unfilled = all.as_mut_slice();
    let mut tables = TABLES;
    while let [table, rest @ ..] = tables {
        let (entries, after) = unfilled.split_at_mut(table.len());
        entries.copy_from_slice(table);
        unfilled = after;
        tables = rest;
    }
    all
};

/// What the types without a binary format in PostGIS have in common.
const STORED_AS_TEXT: BaseType = BaseType {
    name: "",
    is_text: false,
    input: unchanged,
    receive: receive_text,
    send: |text| Ok(text.as_bytes().to_vec()),
    sort_key: unchanged,
    canonical: unchanged,
    modifier: None,
    casts_from: &[],
    casts_to: &[],
};

const GEOMETRY: BaseType = BaseType {
    name: "geometry",
    input: |text| compute(|| format::parse(text).map(|geometry| wkb::to_hex(&geometry))),
    receive: |bytes| encode(wkb::parse(bytes.rest())),
    send: |text| wkb::from_hex(text).map(|geometry| wkb::write(&geometry, true, true)).map_err(sql_error),
    modifier: Some(TypmodChecks { parse: parse_modifier, show: show_modifier, fit }),
    casts_from: &[(oid::BYTEA, |value| compute(|| from_bytes(value)?.into_value())), (oid::POINT, from_point)],
    casts_to: &[
        (oid::POINT, to_point),
        (oid::BYTEA, to_bytes),
        (oid::JSON, |value| to_json(value).map(Value::Text)),
        (oid::JSONB, |value| Ok(Value::Text(rupg_types::jsonb_in(&to_json(value)?)?))),
    ],
    ..STORED_AS_TEXT
};

/// The names of the functions of PostGIS that the script lacks, or of which it lacks some forms.
const MISSING_FUNCTIONS: &str = include_str!("postgis/missing_functions.txt");

/// Returns whether a function is `find_srid`, or the one that it calls. They read only the catalog, so one result serves
/// for all rows of a statement. Map servers call them in their filters.
pub(crate) fn describes_column(function: u32) -> bool {
    let is_own_schema = |schema: u32| {
        crate::catalog::current().type_named(schema, GEOMETRY.name).is_some_and(|row| space_of(row.oid).is_some())
    };
    crate::catalog::function(function).is_some_and(|row| {
        matches!(row.name.as_str(), "find_srid" | "_postgis_geometry_column")
            && row.volatility == crate::catalog::Volatility::Stable
            && is_own_schema(row.namespace)
    })
}

fn unchanged(text: &str) -> Result<String> {
    Ok(text.to_owned())
}

fn receive_text(bytes: &mut Recv<'_>) -> Result<String> {
    String::from_utf8(bytes.rest().to_vec()).map_err(|_| invalid_parameter_error("invalid binary form of a box"))
}

fn encode(geometry: spatial::Result<Geometry>) -> Result<String> {
    geometry.map(|geometry| wkb::to_hex(&geometry)).map_err(sql_error)
}

fn convert(result: spatial::Result<impl IntoValue>) -> Result<Value> {
    result.and_then(IntoValue::into_value).map_err(sql_error)
}

/// Decodes a value of the type `geometry` or `geography`.
pub(crate) fn decode(value: &Value) -> spatial::Result<Geometry> {
    wkb::from_hex(value.as_str().unwrap_or_default())
}

fn from_bytes(value: &Value) -> spatial::Result<Geometry> {
    read_wkb(super::bytes_argument(std::slice::from_ref(value), 0))
}

fn to_bytes(value: &Value) -> Result<Value> {
    convert(decode(value).map(|geometry| wkb::write(&geometry, true, true)))
}

/// Converts a `point`, which is held as X and Y in network byte order.
fn from_point(value: &Value) -> Result<Value> {
    let ([x, y], []) = super::bytes_argument(std::slice::from_ref(value), 0).as_chunks::<8>() else {
        return Err(Error::internal("a point has no two coordinates"));
    };
    let position = spatial::Position::xy(f64::from_be_bytes(*x), f64::from_be_bytes(*y));
    convert(Ok(Geometry::new(spatial::Shape::Point(Some(position)))))
}

fn to_point(value: &Value) -> Result<Value> {
    let position = decode(value).and_then(|geometry| arguments::position(&geometry));
    convert(position.map(|position| position.map(|at| [at.x.to_be_bytes(), at.y.to_be_bytes()].concat())))
}

fn to_json(value: &Value) -> Result<String> {
    let write = |geometry: Geometry| geojson::write(&geometry, format::DEFAULT_DECIMALS, geojson::SHORT_CRS);
    compute(|| decode(value).and_then(write))
}

fn normalize_box(text: &str, has_z: bool) -> Result<String> {
    format::parse_box(text, has_z).map(|bounds| format::box_text(bounds, has_z)).map_err(sql_error)
}

fn decode_box(value: &Value, has_z: bool) -> spatial::Result<Bounds> {
    format::parse_box(value.as_str().unwrap_or_default(), has_z)
}

fn to_box(value: &Value, has_z: bool) -> Result<Value> {
    convert(decode(value).map(|geometry| geometry.shape.bounds().map(|bounds| format::box_text(bounds, has_z))))
}

/// Converts a `box3d` to the envelope of its X and Y, on whose corners its least and greatest Z lie.
fn from_box3d(value: &Value) -> Result<Value> {
    let envelope = |bounds: Bounds| Geometry { srid: 0, axes: Axes::XYZ, shape: bounds.envelope() };
    convert(decode_box(value, true).map(envelope))
}

fn from_box2d(value: &Value) -> Result<Value> {
    convert(decode_box(value, false).map(|bounds| Geometry::new(bounds.envelope())))
}

/// Runs operations of the crate `spatial`. Fails like [`sql_error`], and like [`interrupt::allocate`] while they run.
fn compute<T>(work: impl FnOnce() -> spatial::Result<T>) -> Result<T> {
    let check = |bytes| interrupt::check_allocation(bytes).map_err(|error| Box::new(error) as Cause);
    match interruptible(check, work) {
        Ok(result) => result.map_err(sql_error),
        Err(cause) => {
            Err(cause.downcast().map_or_else(|_| Error::internal("an interrupt has no error"), |error| *error))
        }
    }
}

/// Converts an error of the crate `spatial` to 22023 or 0A000.
pub(crate) fn sql_error(error: spatial::Error) -> Error {
    match error {
        spatial::Error::Invalid(message) => invalid_parameter_error(message),
        spatial::Error::Unsupported(feature) => not_yet(&feature),
    }
}

/// Encodes a modifier such as `(Point, 4326)`. One that restricts nothing gives -1.
fn parse_modifier(type_name: &str, words: &[String]) -> Result<i32> {
    let (kind, srid) = match words {
        [kind] => (kind, 0),
        [kind, srid] => (kind, rupg_types::int4_in(srid).map_err(rupg_func::type_error)?),
        _ => return Err(invalid_parameter_error("invalid type modifier")),
    };
    let number =
        Modifier::parse(kind, srid, type_name == "geography", systems::presumed_system).map_err(sql_error)?.number();
    Ok(if number == 0 { -1 } else { number })
}

fn show_modifier(number: i32) -> String {
    Modifier::from_number(number).map(Modifier::text).unwrap_or_default()
}

fn fit(text: &str, number: i32) -> Result<Option<String>> {
    let Some(modifier) = Modifier::from_number(number) else { return Ok(None) };
    let geometry = wkb::from_hex(text).map_err(sql_error)?;
    let lacks_srid = geometry.srid == 0;
    let fitted = modifier.fit(geometry).map_err(sql_error)?;
    Ok(lacks_srid.then(|| wkb::to_hex(&fitted)))
}

/// Returns the name of the extension's type that this type is, or is a domain over.
fn type_name(type_oid: u32) -> Option<&'static str> {
    base_type::find_through_domains(type_oid).map(|(_, base)| base.name)
}

/// Returns the space of the type `geometry` or `geography`, or of a domain over one; `None` for any other type.
pub(crate) fn space_of(type_oid: u32) -> Option<CoordinateSpace> {
    match type_name(type_oid)? {
        "geometry" => Some(CoordinateSpace::Plane),
        "geography" => Some(CoordinateSpace::Sphere),
        _ => None,
    }
}

/// Returns the cast between two types of this extension.
pub(super) fn cast_between(from: u32, to: u32) -> Option<&'static Cast> {
    /// The oids of these types differ between databases, so each cast has the oid 0.
    static CASTS: [([&str; 2], Cast); 8] = [
        (["geometry", "geography"], (0, |value| compute(|| systems::to_geography(decode(value)?)?.into_value()))),
        (["geography", "geometry"], (0, |value| Ok(value.clone()))),
        (["geometry", "box2d"], (0, |value| to_box(value, false))),
        (["geometry", "box3d"], (0, |value| to_box(value, true))),
        (["box2d", "geometry"], (0, from_box2d)),
        (["box3d", "geometry"], (0, from_box3d)),
        (["box2d", "box3d"], (0, |value| convert(decode_box(value, false).map(|at| format::box_text(at, true))))),
        (["box3d", "box2d"], (0, |value| convert(decode_box(value, true).map(|at| format::box_text(at, false))))),
    ];

    let names = [type_name(from)?, type_name(to)?];
    CASTS.iter().find(|(between, _)| *between == names).map(|(_, cast)| cast)
}

/// Returns the error 0A000 if PostGIS has a function of this name that FlareDB lacks, and the extension's types are in
/// one of the schemas `path`.
pub fn missing_function(name: &str, catalog: &dyn Catalog, path: &[u32]) -> Option<Error> {
    let has_types =
        |schema: &u32| catalog.type_named(*schema, GEOMETRY.name).is_some_and(|row| space_of(row.oid).is_some());
    let is_missing =
        MISSING_FUNCTIONS.split_ascii_whitespace().any(|missing| missing == name) && path.iter().any(has_types);
    is_missing.then(|| not_yet(&format!("the PostGIS function {name} with these arguments")))
}
