//! Chooses the Arrow types as which the columns of a Parquet file are read. Pure logic, without I/O.
//!
//! The library reads a logical type that it does not know as its storage. So the logical types are listed here, and
//! what the library drops of their meaning is put into the metadata of the fields, for [`crate::decode`].

use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use catalog::error::{SqlError, SqlResult};
use parquet::{
    arrow::{ARROW_SCHEMA_META_KEY, arrow_reader::ArrowReaderMetadata},
    basic::{ConvertedType, LogicalType, Repetition, Type as PhysicalType},
    file::metadata::FileMetaData,
    schema::types::{ColumnDescriptor, Type},
};
use serde_json::{Value, json};

use super::damage;
use crate::{
    decode::annotation::{BSON, UTC_TIME_KEY, WKB},
    encode::{EXTENSION_KEY, EXTENSION_METADATA_KEY},
};

/// The key of GeoParquet's description of the columns, in the footer's metadata.
const GEOPARQUET_KEY: &str = "geo";
/// The coordinate reference system of a geometry column that names none.
const DEFAULT_SYSTEM: &str = "OGC:CRS84";

/// Returns the schema for reading the columns at `roots`. Fails with 0A000 for a type that cannot be read exactly.
pub(super) fn choose_types(metadata: &ArrowReaderMetadata, roots: &[usize]) -> SqlResult<Schema> {
    let file = metadata.metadata().file_metadata();
    let schema = metadata.parquet_schema();
    let geoparquet = footer_value(file, GEOPARQUET_KEY).map(str::parse::<Value>).transpose();
    let geoparquet = geoparquet.map_err(|error| damage(format!("Its GeoParquet metadata is no JSON: {error}")))?;
    let geoparquet = geoparquet.unwrap_or_default();

    let mut fields = metadata.schema().fields().to_vec();
    for root in roots {
        let column = &schema.root_schema().get_fields()[*root];
        if let Some(name) = unreadable_type(column, false) {
            return Err(SqlError::unsupported(format!("Parquet's type {name}, in column \"{}\",", column.name()))
                .with_hint("Write the column as text, or leave it out of the list of columns."));
        }
        fields[*root] = compact_field(&fields[*root]);
    }

    for (leaf, column) in schema.columns().iter().enumerate() {
        let root = schema.get_column_root_idx(leaf);
        if roots.contains(&root) {
            let mut field = Field::clone(&fields[root]);
            annotate_with_geoparquet(&mut field, &geoparquet);
            annotate_with_logical_type(&mut field, column, file);
            fields[root] = FieldRef::new(field);
        }
    }
    Ok(Schema::new(fields))
}

fn footer_value<'a>(file: &'a FileMetaData, key: &str) -> Option<&'a str> {
    file.key_value_metadata()?.iter().find(|entry| entry.key == key)?.value.as_deref()
}

/// Returns the name of a type in `element` that cannot be read exactly.
fn unreadable_type(element: &Type, is_member: bool) -> Option<String> {
    use LogicalType as Logical;
    let info = element.get_basic_info();
    let is_repeated = info.has_repetition() && info.repetition() == Repetition::REPEATED;
    let is_nested = is_member || is_repeated;
    let name = match info.logical_type_ref() {
        // The library drops either the months or the rest.
        _ if info.converted_type() == ConvertedType::INTERVAL => "INTERVAL",
        // As nanoseconds, times outside of the years 1677 to 2262 would wrap around.
        _ if is_nested && element.is_primitive() && element.get_physical_type() == PhysicalType::INT96 => "INT96",
        _ if is_nested && info.converted_type() == ConvertedType::BSON => "BSON within a list or struct",
        Some(Logical::Geometry(_) | Logical::Geography(_)) if is_nested => "GEOMETRY within a list or struct",

        // `Unknown` is the type of a column that has only NULLs.
        None
        | Some(Logical::Map | Logical::List | Logical::Unknown)
        | Some(Logical::String | Logical::Enum | Logical::Json | Logical::Bson | Logical::Uuid)
        | Some(Logical::Integer(_) | Logical::Decimal(_) | Logical::Float16)
        | Some(
            Logical::Date | Logical::Time(_) | Logical::Timestamp(_) | Logical::Geometry(_) | Logical::Geography(_),
        ) => {
            let members = if element.is_group() { element.get_fields() } else { &[] };
            return members.iter().find_map(|member| unreadable_type(member, true));
        }
        Some(Logical::Variant(_)) => "VARIANT",
        Some(Logical::_Unknown { field_id }) => return Some(format!("number {field_id}")),
    };
    Some(name.to_owned())
}

fn set_extension(field: &mut Field, name: &str, parameters: &Value) {
    field.metadata_mut().insert(EXTENSION_KEY.to_owned(), name.to_owned());
    field.metadata_mut().insert(EXTENSION_METADATA_KEY.to_owned(), parameters.to_string());
}

/// Gives a field the extension type that GeoParquet's metadata describes.
fn annotate_with_geoparquet(field: &mut Field, geoparquet: &Value) {
    let description = &geoparquet["columns"][field.name()];
    let Some(encoding) = description["encoding"].as_str() else { return };

    // A system that is null is unknown, unlike one that is left out.
    let system = description.get("crs").cloned().unwrap_or_else(|| DEFAULT_SYSTEM.into());
    set_extension(field, &format!("geoarrow.{}", encoding.to_ascii_lowercase()), &json!({ "crs": system }));
}

/// Adds to `field` what the type of `column`, one of its leaves, says beyond the library's Arrow type.
fn annotate_with_logical_type(field: &mut Field, column: &ColumnDescriptor, file: &FileMetaData) {
    // Arrow's writers have marked local times as UTC, and INT96 has no mark. Their own schema tells what they meant.
    let has_arrow_schema = footer_value(file, ARROW_SCHEMA_META_KEY).is_some();
    let shape_parameters = |system: Option<&str>| {
        let system = system.filter(|system| !system.is_empty()).unwrap_or(DEFAULT_SYSTEM);
        let definition = system.strip_prefix("projjson:").and_then(|key| footer_value(file, key));
        json!({ "crs": definition.unwrap_or(system) })
    };

    match column.logical_type_ref() {
        _ if column.physical_type() == PhysicalType::INT96 => {
            let is_local = has_arrow_schema && matches!(field.data_type(), DataType::Timestamp(_, None));
            field.set_data_type(DataType::Timestamp(TimeUnit::Microsecond, (!is_local).then(|| "UTC".into())));
        }
        _ if column.converted_type() == ConvertedType::BSON => set_extension(field, BSON, &Value::Null),
        Some(LogicalType::Time(time)) if time.is_adjusted_to_u_t_c && !has_arrow_schema => {
            field.metadata_mut().insert(UTC_TIME_KEY.to_owned(), String::new());
        }
        Some(LogicalType::Geometry(shape)) => set_extension(field, WKB, &shape_parameters(shape.crs.as_deref())),
        Some(LogicalType::Geography(shape)) => set_extension(field, WKB, &shape_parameters(shape.crs.as_deref())),
        _ => {}
    }
}

/// Returns a field whose type takes no more memory than its pages are charged for.
fn compact_field(field: &FieldRef) -> FieldRef {
    FieldRef::new(Field::clone(field).with_data_type(compact_type(field.data_type())))
}

fn compact_type(data_type: &DataType) -> DataType {
    match data_type {
        // A view does not copy a long value that a dictionary repeats.
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary => DataType::BinaryView,
        DataType::Dictionary(_, values) => compact_type(values),
        // A list of a fixed size takes that size even if it is NULL.
        DataType::List(element)
        | DataType::LargeList(element)
        | DataType::ListView(element)
        | DataType::LargeListView(element)
        | DataType::FixedSizeList(element, _) => DataType::List(compact_field(element)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(compact_field).collect()),
        DataType::Map(entries, is_sorted) => DataType::Map(compact_field(entries), *is_sorted),
        other => other.clone(),
    }
}
