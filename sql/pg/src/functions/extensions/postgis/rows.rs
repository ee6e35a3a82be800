//! Rows as features: a geometry with named properties.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;
use spatial::format::geojson;

use super::{compute, decode, space_of};
use crate::{
    catalog,
    extensions::{
        NativeFunction, base_type::runtime::with_json_casts, int_argument, invalid_parameter_error, text_argument,
    },
    kernel,
};

pub(super) const ALL: &[(&str, NativeFunction)] = &[("st_asgeojson_row", geojson_feature)];

/// A field of a row.
pub(super) struct Field<'a> {
    pub name: String,
    pub type_oid: u32,
    pub value: &'a Value,
}

/// Returns the fields of a value of the type `row_type`. Fails with 22023 unless it is a row.
pub(super) fn fields(row_type: u32, row: &Value) -> Result<Vec<Field<'_>>> {
    let Value::Record(record) = row else {
        return Err(invalid_parameter_error("parameter row cannot be other than a rowtype"));
    };

    let relation = catalog::fields(row_type);
    let name = |at: usize| {
        let declared = relation.as_ref().and_then(|relation| relation.columns.get(at)).map(|column| &column.name);
        declared.or_else(|| record.names.as_ref()?.get(at)).cloned().unwrap_or_else(|| format!("f{}", at + 1))
    };
    let typed_values = record.types.iter().zip(&record.values).enumerate();
    Ok(typed_values.map(|(at, (type_oid, value))| Field { name: name(at), type_oid: *type_oid, value }).collect())
}

/// Returns the place of the first field whose type `is_spatial`. With a `name`, it must have that one.
pub(super) fn geometry_place(fields: &[Field<'_>], name: Option<&str>, is_spatial: fn(u32) -> bool) -> Option<usize> {
    fields.iter().position(|field| name.is_none_or(|name| name == field.name) && is_spatial(field.type_oid))
}

/// Implements `ST_AsGeoJSON(r, geom_column, maxdecimaldigits, pretty_bool, id_column)`.
fn geojson_feature(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let column_name = |at: usize| Some(text_argument(arguments, at)).filter(|name| !name.is_empty());
    let mut fields = fields(call.args.first().copied().unwrap_or_default(), arguments.first().unwrap_or(&Value::Null))?;

    let place = geometry_place(&fields, column_name(1), |type_oid| space_of(type_oid).is_some());
    let place = place.ok_or_else(|| invalid_parameter_error("geometry column is missing"))?;
    let write = |geometry| geojson::write(&geometry, int_argument(arguments, 2), geojson::CRS_UNLESS_WGS84);
    let geometry = match fields.remove(place).value {
        Value::Null => "null".to_owned(),
        value => compute(|| decode(value).and_then(write))?,
    };
    let mut feature = format!(r#"{{"type": "Feature", "geometry": {geometry}"#);

    if let Some(name) = column_name(4) {
        let place = fields.iter().position(|field| field.name == name);
        let place =
            place.ok_or_else(|| invalid_parameter_error(format!("Specified id column \"{name}\" is missing")))?;
        feature.push_str(r#", "id": "#);
        append_json(call, &fields.remove(place), &mut feature)?;
    }

    feature.push_str(r#", "properties": {"#);
    let separator = if arguments.get(3) == Some(&Value::Bool(true)) { ",\n " } else { ", " };
    for (at, field) in fields.iter().enumerate() {
        feature.push_str(if at == 0 { "" } else { separator });
        rupg_func::json_value(rupg_types::oid::TEXT, &Value::text(&field.name), true, call.session, &mut feature)?;
        feature.push_str(": ");
        append_json(call, field, &mut feature)?;
    }
    Ok(Value::Text(feature + "}}"))
}

fn append_json(call: &Call<'_>, field: &Field<'_>, text: &mut String) -> Result<()> {
    let (json_type, value) = with_json_casts(field.type_oid, field.value.clone())?;
    kernel::register_type(json_type);
    let (printed_type, value) = kernel::to_printable(json_type, &value, call.session);
    rupg_func::json_value(printed_type, &value, false, call.session, text)
}
