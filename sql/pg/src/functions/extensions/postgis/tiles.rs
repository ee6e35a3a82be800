//! Vector tiles: `ST_TileEnvelope`, `ST_AsMVTGeom` and the aggregate `ST_AsMVT`.

use rupg_common::Result;
use rupg_func::Session;
use rupg_types::{Value, oid};
use spatial::{
    Error, Geometry,
    format::{
        self,
        mvt::{Layer, Property},
    },
    tile::{self, TileGrid},
};

use super::{
    arguments::{Arguments, functions},
    compute, decode,
    rows::{self, Field},
    sql_error, type_name,
};
use crate::{
    extensions::{NativeFunction, int_argument, invalid_parameter_error},
    functions::native::json::{Document, Kind, Node},
    kernel::{self, below_domains},
};

/// What a NULL argument stands for.
const DEFAULT_LAYER: &str = "default";
const DEFAULT_EXTENT: i32 = 4096;
const DEFAULT_BUFFER: i32 = 256;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    "st_tileenvelope" => |a| tile::envelope(&a.shape(3)?, a.int(0), [a.int(1), a.int(2)], a.float(4))?,
    "st_asmvtgeom" => |a| project(a)?,
};

fn project(arguments: Arguments<'_>) -> spatial::Result<Option<Geometry>> {
    if !arguments.has(0) {
        return Ok(None);
    }
    if !arguments.has(1) {
        return Err(Error::Invalid("ST_AsMVTGeom: Geometric bounds cannot be null".to_owned()));
    }

    let extent = if arguments.has(2) { arguments.int(2) } else { DEFAULT_EXTENT };
    let buffer = if arguments.has(3) { arguments.int(3) } else { DEFAULT_BUFFER };
    let clips = arguments.flag(4) || !arguments.has(4);
    let bounds = format::parse_box(arguments.text(1), false)?;
    TileGrid::new(bounds, extent, clips.then_some(buffer))?.project(arguments.shape(0)?)
}

/// The state of `ST_AsMVT(row, name, extent, geom_name, feature_id_name)`. The first row decides all but `row`.
#[derive(Clone)]
pub(crate) struct TileAggregate {
    row_type: u32,
    /// `None` before the first row.
    writer: Option<Box<LayerWriter>>,
}

impl TileAggregate {
    pub fn new(row_type: u32) -> Self {
        TileAggregate { row_type, writer: None }
    }

    /// Adds the feature of a row, unless the row or its geometry is NULL. Fails with 22023 if a named column is missing.
    pub fn add(&mut self, arguments: &[Value], session: &dyn Session) -> Result<()> {
        let Some(row) = arguments.first().filter(|row| !row.is_null()) else { return Ok(()) };
        let fields = rows::fields(self.row_type, row)?;
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self.writer.insert(Box::new(LayerWriter::new(&fields, arguments)?)),
        };
        writer.add(fields, session)
    }

    /// Returns the approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        self.writer.as_ref().map_or(0, |writer| writer.layer.bytes())
    }

    /// Returns the tile. Without features it has no bytes.
    pub fn finish(self) -> Vec<u8> {
        self.writer.map(|writer| writer.layer.into_tile()).unwrap_or_default()
    }
}

/// A layer, and the places of the fields that are no properties.
#[derive(Clone)]
struct LayerWriter {
    layer: Layer,
    geometry_place: usize,
    id_place: Option<usize>,
}

impl LayerWriter {
    fn new(fields: &[Field<'_>], arguments: &[Value]) -> Result<Self> {
        let text = |at: usize| arguments.get(at).and_then(Value::as_str);
        let has_extent = arguments.get(2).is_some_and(|extent| !extent.is_null());
        let extent = if has_extent { int_argument(arguments, 2) } else { DEFAULT_EXTENT };
        let mut layer = Layer::new(text(1).unwrap_or(DEFAULT_LAYER), extent).map_err(sql_error)?;

        let geometry_place = rows::geometry_place(fields, text(3), is_geometry);
        let geometry_place = geometry_place.ok_or_else(|| invalid_parameter_error("no geometry column found"))?;

        let find_id = |name: &str| {
            let place = fields.iter().position(|field| field.name == name && is_integer(field.type_oid));
            place.ok_or_else(|| invalid_parameter_error(format!("Could not find column '{name}' of integer type")))
        };
        let id_place = text(4).map(find_id).transpose()?;

        for (at, field) in fields.iter().enumerate() {
            if at != geometry_place && Some(at) != id_place && below_domains(field.type_oid) != oid::JSONB {
                layer.declare_key(&field.name);
            }
        }
        Ok(LayerWriter { layer, geometry_place, id_place })
    }

    fn add(&mut self, fields: Vec<Field<'_>>, session: &dyn Session) -> Result<()> {
        // Values of the type `record` may differ in their fields.
        let geometry = fields.get(self.geometry_place).filter(|field| is_geometry(field.type_oid));
        let geometry = geometry.ok_or_else(|| invalid_parameter_error("no geometry column found"))?.value;
        if geometry.is_null() {
            return Ok(());
        }

        let mut id = None;
        let mut properties = Vec::new();
        let mut json_properties = Vec::new();
        for (at, field) in fields.into_iter().enumerate() {
            match (below_domains(field.type_oid), field.value) {
                _ if at == self.geometry_place || field.value.is_null() => {}
                (_, value) if Some(at) == self.id_place => id = value.as_i64().and_then(|id| u64::try_from(id).ok()),
                (oid::JSONB, Value::Text(json)) => json_properties.extend(scalar_members(json)?),
                (base_type, value) => properties.push((field.name, property(base_type, value, session)?)),
            }
        }

        // A column goes before a member of the same name.
        properties.append(&mut json_properties);
        compute(|| self.layer.add(id, &decode(geometry)?.shape, &properties))
    }
}

/// A `geography` has no cells as its coordinates, so it is a property like any other.
fn is_geometry(type_oid: u32) -> bool {
    type_name(type_oid) == Some("geometry")
}

fn is_integer(type_oid: u32) -> bool {
    matches!(below_domains(type_oid), oid::INT2 | oid::INT4 | oid::INT8)
}

/// Converts a value other than NULL. A type that tiles lack becomes its text.
fn property(base_type: u32, value: &Value, session: &dyn Session) -> Result<Property> {
    Ok(match (value, value.as_i64()) {
        (Value::Bool(truth), _) => Property::Bool(*truth),
        (Value::Float4(number), _) => Property::Float(*number),
        (Value::Float8(number), _) => Property::Double(*number),
        (_, Some(number)) if is_integer(base_type) => Property::integer(number),
        _ => {
            let mut text = Vec::new();
            kernel::output(base_type, value, session, &mut text)?;
            Property::Text(String::from_utf8_lossy(&text).into_owned())
        }
    })
}

/// Returns the members of a JSON object that are strings, numbers or Booleans. Other JSON values have none.
fn scalar_members(json: &str) -> Result<Vec<(String, Property)>> {
    let document = Document::decoded(json)?;
    let scalar = |node: Node<'_>| match node.kind() {
        Kind::Bool => Some(Property::Bool(node.text() == "true")),
        Kind::String => Some(Property::Text(node.string().into_owned())),
        Kind::Number => json_number(node.text()),
        _ => None,
    };
    Ok(document.root().fields().filter_map(|(key, node)| Some((key.string().into_owned(), scalar(node)?))).collect())
}

/// Converts a number of `jsonb`, which has no exponent. A whole number, such as 2.0, is an integer if it has 64 bits.
fn json_number(text: &str) -> Option<Property> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    match whole.parse() {
        Ok(number) if fraction.bytes().all(|digit| digit == b'0') => Some(Property::integer(number)),
        _ => text.parse().ok().map(Property::Double),
    }
}
