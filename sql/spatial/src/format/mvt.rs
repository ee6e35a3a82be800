//! Writes a layer of a Mapbox Vector Tile (specification 2.1). A tile is the concatenation of its layers.
//!
//! Each feature and each value is encoded when it arrives, so a layer takes about as much memory as its bytes. In
//! Protocol Buffers, a field of such bytes is the same as a field of messages.

use std::collections::BTreeMap;

use prost::Message;

use crate::{Kind, Position, Result, Shape, invalid};

const VERSION: u32 = 2;

/// The commands that draw a shape (section 4.3.3).
const MOVE_TO: u32 = 1;
const LINE_TO: u32 = 2;
const CLOSE_PATH: u32 = 7;

#[derive(Message)]
struct TileMessage {
    #[prost(message, repeated, tag = "3")]
    layers: Vec<LayerMessage>,
}

#[derive(Clone, Message)]
struct LayerMessage {
    #[prost(string, required, tag = "1")]
    name: String,
    #[prost(bytes = "vec", repeated, tag = "2")]
    features: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    keys: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "4")]
    values: Vec<Vec<u8>>,
    #[prost(uint32, required, tag = "5")]
    extent: u32,
    #[prost(uint32, required, tag = "15")]
    version: u32,
}

#[derive(Message)]
struct FeatureMessage {
    #[prost(uint64, optional, tag = "1")]
    id: Option<u64>,
    /// The numbers of a key and of a value, in turn.
    #[prost(uint32, repeated, tag = "2")]
    tags: Vec<u32>,
    /// 1 for points, 2 for lines and 3 for polygons.
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(uint32, repeated, tag = "4")]
    commands: Vec<u32>,
}

/// The value of a feature's property.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Property {
    /// A string.
    #[prost(string, tag = "1")]
    Text(String),
    /// A number in single precision.
    #[prost(float, tag = "2")]
    Float(f32),
    /// A number in double precision.
    #[prost(double, tag = "3")]
    Double(f64),
    /// An integer from 0 on.
    #[prost(uint64, tag = "5")]
    Unsigned(u64),
    /// A negative integer.
    #[prost(sint64, tag = "6")]
    Signed(i64),
    /// A Boolean.
    #[prost(bool, tag = "7")]
    Bool(bool),
}

impl Property {
    /// Returns the shorter of the two forms of an integer.
    pub fn integer(number: i64) -> Self {
        u64::try_from(number).map_or(Property::Signed(number), Property::Unsigned)
    }
}

/// Distinct strings of bytes, numbered from 0 in the order of their arrival.
#[derive(Clone, Default)]
struct Dictionary {
    numbers: BTreeMap<Vec<u8>, u32>,
    /// The approximate memory use.
    bytes: usize,
}

impl Dictionary {
    fn number(&mut self, entry: &[u8]) -> u32 {
        if let Some(number) = self.numbers.get(entry) {
            return *number;
        }

        let number = self.numbers.len() as u32;
        self.numbers.insert(entry.to_vec(), number);
        self.bytes += entry.len() + size_of::<(Vec<u8>, u32)>();
        number
    }

    fn into_entries(self) -> Vec<Vec<u8>> {
        let mut entries = Vec::from_iter(self.numbers);
        entries.sort_by_key(|(_, number)| *number);
        entries.into_iter().map(|(entry, _)| entry).collect()
    }
}

/// A layer to which features are added.
#[derive(Clone)]
pub struct Layer {
    message: LayerMessage,
    keys: Dictionary,
    values: Dictionary,
    feature_bytes: usize,
}

impl Layer {
    /// Returns a layer without features. `extent` is the number of cells along a side of the tile, and must be positive.
    pub fn new(name: &str, extent: i32) -> Result<Self> {
        let extent = u32::try_from(extent).ok().filter(|extent| *extent > 0);
        let extent = extent.ok_or_else(|| invalid("ST_AsMVT: Extent must be greater than 0"))?;

        let message = LayerMessage { name: name.to_owned(), extent, version: VERSION, ..LayerMessage::default() };
        Ok(Layer { message, keys: Dictionary::default(), values: Dictionary::default(), feature_bytes: 0 })
    }

    /// Lists a key in the layer, even if no feature gets it. Readers such as GDAL take the keys for the columns.
    pub fn declare_key(&mut self, key: &str) {
        self.keys.number(key.as_bytes());
    }

    /// Adds a feature, unless its shape is empty. Of several properties with one key, the first counts. Coordinates
    /// are truncated. Fails for a `GeometryCollection`, and if a coordinate or a step exceeds 32 bits.
    pub fn add(&mut self, id: Option<u64>, shape: &Shape, properties: &[(String, Property)]) -> Result<()> {
        if shape.kind() == Kind::GeometryCollection {
            return Err(invalid("ST_AsMVT: 'GeometryCollection' geometry type not supported"));
        }
        if shape.is_empty() {
            return Ok(());
        }

        let mut tags = BTreeMap::new();
        for (key, property) in properties {
            tags.entry(self.keys.number(key.as_bytes())).or_insert_with(|| {
                let mut value = Vec::new();
                property.encode(&mut value);
                self.values.number(&value)
            });
        }

        let tags = tags.into_iter().flat_map(|(key, value)| [key, value]).collect();
        let feature = FeatureMessage { id, tags, kind: shape.dimension() + 1, commands: draw(shape)? }.encode_to_vec();
        self.feature_bytes += feature.len() + size_of::<Vec<u8>>();
        self.message.features.push(feature);
        Ok(())
    }

    /// Returns the approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        self.feature_bytes + self.keys.bytes + self.values.bytes
    }

    /// Returns a tile with this layer. A layer without features gives no bytes.
    pub fn into_tile(self) -> Vec<u8> {
        if self.message.features.is_empty() {
            return Vec::new();
        }

        let layer = LayerMessage { keys: self.keys.into_entries(), values: self.values.into_entries(), ..self.message };
        TileMessage { layers: vec![layer] }.encode_to_vec()
    }
}

/// The commands of a shape so far, and the cell at which they end.
#[derive(Default)]
struct CommandEncoder {
    commands: Vec<u32>,
    cursor: [i32; 2],
}

impl CommandEncoder {
    fn push_command(&mut self, command: u32, positions: &[Position]) -> Result<()> {
        if positions.is_empty() {
            return Ok(());
        }

        // A value has at most 1 GB, so the count fits into its 29 bits.
        self.commands.push(command | ((positions.len() as u32) << 3));
        for position in positions {
            for (cursor, coordinate) in self.cursor.iter_mut().zip([position.x, position.y]) {
                let out_of_range = || invalid(format!("ST_AsMVT: the coordinate {coordinate} is out of range"));
                let cell = i32::try_from(coordinate as i64).map_err(|_| out_of_range())?;
                let step = cell.checked_sub(*cursor).ok_or_else(out_of_range)?;
                self.commands.push(((step << 1) ^ (step >> 31)).cast_unsigned());
                *cursor = cell;
            }
        }
        Ok(())
    }
}

fn draw(shape: &Shape) -> Result<Vec<u32>> {
    let mut encoder = CommandEncoder::default();
    if shape.dimension() == 0 {
        encoder.push_command(MOVE_TO, &Vec::from_iter(shape.positions()))?;
        return Ok(encoder.commands);
    }

    for path in shape.paths() {
        let (start, rest) = path.split_at(1);
        encoder.push_command(MOVE_TO, start)?;
        if shape.dimension() == 1 {
            encoder.push_command(LINE_TO, rest)?;
        } else {
            encoder.push_command(LINE_TO, &rest[..rest.len().saturating_sub(1)])?;
            encoder.commands.push(CLOSE_PATH | (1 << 3));
        }
    }
    Ok(encoder.commands)
}
