//! What the metadata of an Arrow field says about its values. Pure logic, without I/O.
//!
//! An extension type gives its storage another meaning: pandas stores January 2026 as the integer 672. So only the
//! extension types that are listed here are read. The reader of Parquet files translates its logical types to them.

use arrow::datatypes::{DataType, Field};
use catalog::error::{SqlError, SqlResult};
use serde_json::Value;

use super::element_field;
use crate::encode::{EXTENSION_KEY, EXTENSION_METADATA_KEY};

/// The extension type of geometries in Well-Known Binary.
pub(crate) const WKB: &str = "geoarrow.wkb";
/// The name under which Parquet's type BSON travels. Arrow has no such type.
pub(crate) const BSON: &str = "flaredb.bson";
/// The metadata key that marks a field whose times are in UTC. Arrow's own times have no zone.
pub(crate) const UTC_TIME_KEY: &str = "adjusted_to_utc";
/// The SRID of longitudes and latitudes on WGS 84.
const WGS84: i32 = 4326;

/// The meaning of a field's values, beyond their Arrow type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Annotation {
    Plain,
    Uuid,
    Json,
    Bson,
    /// A Boolean value in a byte.
    Bool8,
    /// A geometry in Well-Known Binary.
    Wkb,
    /// A geometry in Well-Known Text.
    Wkt,
    /// A time of day in UTC.
    UtcTime,
}

/// Returns a field and the elements of its lists, from the outside in.
fn list_levels(field: &Field) -> impl Iterator<Item = &Field> {
    std::iter::successors(Some(field), |field| element_field(field.data_type()))
}

/// Returns the parameters of a field's extension type; JSON's null if it has none.
fn parameters(field: &Field) -> Value {
    field.metadata().get(EXTENSION_METADATA_KEY).and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl Annotation {
    /// Returns the meaning of the values of `field`, or of the elements of its lists. Fails with 0A000 for an unknown
    /// extension type.
    pub fn of(field: &Field) -> SqlResult<Self> {
        let mut annotation = Annotation::Plain;
        for level in list_levels(field) {
            let is_string = matches!(level.data_type(), DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View);
            annotation = match level.metadata().get(EXTENSION_KEY).map(String::as_str) {
                None if level.metadata().contains_key(UTC_TIME_KEY) => Annotation::UtcTime,
                None => annotation,
                Some("arrow.uuid") => Annotation::Uuid,
                Some("arrow.json") => Annotation::Json,
                Some("arrow.bool8") => Annotation::Bool8,
                Some(BSON) => Annotation::Bson,
                Some(WKB | "ogc.wkb") => Annotation::Wkb,
                Some("geoarrow.wkt") => Annotation::Wkt,
                // Drivers pass on the literals of types that Arrow lacks, such as PostgreSQL's `numeric`.
                Some("arrow.opaque") if is_string => annotation,
                // A tensor of more dimensions is stored as one flat list.
                Some("arrow.fixed_shape_tensor") if parameters(level)["shape"][1].is_null() => annotation,
                Some(name) => {
                    return Err(SqlError::unsupported(format!("the Arrow extension type {name}"))
                        .with_hint("Write the column as text, or as a plain type."));
                }
            };
        }
        Ok(annotation)
    }
}

/// Returns the SRID of the geometries of `field`; `None` if it names no coordinate reference system. Fails with 0A000
/// for a system without an EPSG code.
pub(super) fn srid_of(field: &Field) -> SqlResult<Option<i32>> {
    let parameters = list_levels(field).last().map(parameters).unwrap_or_default();
    let system = &parameters["crs"];
    // A definition in PROJJSON is an object, or the text of one.
    let definition = system.as_str().and_then(|text| text.parse::<Value>().ok()).filter(Value::is_object);
    let system = definition.as_ref().unwrap_or(system);

    let text_of = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let identifier = match system {
        Value::Null => return Ok(None),
        Value::Object(_) => format!("{}:{}", text_of(&system["id"]["authority"]), text_of(&system["id"]["code"])),
        _ if parameters["crs_type"] == "srid" => format!("srid:{}", text_of(system)),
        _ => text_of(system),
    };

    let srid = match identifier.to_ascii_uppercase().split_once(':') {
        Some(("OGC", "CRS84")) => Some(WGS84),
        Some(("EPSG" | "SRID", code)) => code.parse().ok(),
        _ => None,
    };
    let unknown = || {
        SqlError::unsupported("a coordinate reference system without an EPSG code")
            .with_detail(format!("The system is \"{}\".", system["name"].as_str().unwrap_or(&identifier)))
            .with_hint("Load the column as bytea, and convert it with ST_GeomFromWKB.")
    };
    srid.map(Some).ok_or_else(unknown)
}
