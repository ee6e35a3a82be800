//! Aggregates whose result contains their inputs: strings, arrays, JSON and multiranges (manual, table 9.58), and the
//! vector tiles and clusters of PostGIS.

use std::collections::HashSet;

use rupg_common::Result;
use rupg_types::{Array, Range, Value, oid};

use crate::{
    Runtime, eval,
    extensions::postgis::{clusters, tiles::TileAggregate},
    functions::native::json::normalize,
    values::io::append_json,
};

#[derive(Clone)]
pub(super) struct CollectingAggregate {
    items: Items,
    /// The oid of the aggregate's result type.
    result_type: u32,
    is_empty: bool,
    /// True for the `_strict` variants of the JSON aggregates, which leave out NULL values.
    skips_nulls: bool,
    /// The approximate memory use of the inputs, in bytes.
    bytes: usize,
}

#[derive(Clone)]
enum Items {
    Text(String),
    Bytes(Vec<u8>),
    Elements(Vec<Option<Value>>),
    Arrays(Array<Value>),
    Ranges(Vec<Range>),
    /// The state of `json_agg` and `jsonb_agg`: the JSON text built so far, and the oid of the input type.
    /// `breaks_lines` is set if the inputs are arrays or rows, each of which `json_agg` starts on a new line.
    JsonArray {
        text: String,
        element: u32,
        breaks_lines: bool,
    },
    JsonObject {
        text: String,
        types: [u32; 2],
        /// The keys so far, for the `_unique` variants.
        keys: Option<HashSet<String>>,
    },
    Tile(TileAggregate),
    /// The state of `ST_ClusterWithin`: the geometries, and the distance of the last row.
    Clusters(Vec<Value>, Value),
}

impl CollectingAggregate {
    /// Creates the empty state for the aggregate whose transition and final functions are named `step` and `function`.
    /// `types` and `result` are the oids of its argument and result types. Returns `None` if this module does not
    /// implement the aggregate.
    pub fn new(step: &str, function: &str, types: &[u32], result: u32) -> Option<Self> {
        let text = String::new();
        let keys = step.contains("_unique").then(HashSet::new);
        let items = match (function.strip_suffix("_finalfn")?, types) {
            ("string_agg", _) => Items::Text(text),
            ("bytea_string_agg", _) => Items::Bytes(Vec::new()),
            ("array_agg", _) => Items::Elements(Vec::new()),
            ("array_agg_array", _) => Items::Arrays(Array::empty()),
            ("range_agg", _) => Items::Ranges(Vec::new()),
            ("json_agg" | "jsonb_agg", &[element]) => {
                let breaks_lines = crate::tree::is_row_type(element) || crate::tree::element_type(element) != 0;
                Items::JsonArray { text, element, breaks_lines }
            }
            ("json_object_agg" | "jsonb_object_agg", &[key, value]) => {
                Items::JsonObject { text, types: [key, value], keys }
            }
            ("pgis_asmvt", &[row_type, ..]) => Items::Tile(TileAggregate::new(row_type)),
            ("pgis_geometry_clusterwithin", _) => Items::Clusters(Vec::new(), Value::Null),
            _ => return None,
        };

        Some(CollectingAggregate {
            items,
            result_type: result,
            is_empty: true,
            skips_nulls: step.contains("_strict"),
            bytes: 0,
        })
    }

    pub fn add(&mut self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        runtime.activate();
        let is_first = self.is_empty;

        match (&mut self.items, arguments) {
            (Items::Text(_) | Items::Bytes(_) | Items::Ranges(_), [Value::Null, ..]) => return Ok(()),
            (Items::Text(text), [Value::Text(value), delimiter]) => {
                text.extend(delimiter.as_str().filter(|_| !is_first));
                text.push_str(value);
            }
            (Items::Bytes(bytes), [Value::Bytea(value), delimiter]) => {
                if !is_first && let Value::Bytea(delimiter) = delimiter {
                    bytes.extend_from_slice(delimiter);
                }
                bytes.extend_from_slice(value);
            }
            (Items::Elements(elements), [value]) => elements.push((!value.is_null()).then(|| value.clone())),
            (Items::Arrays(stack), [array]) => eval::append_subarray(stack, array.clone())?,
            (Items::Ranges(ranges), [Value::Range(range)]) => ranges.push(Range::clone(range)),
            (Items::Ranges(ranges), [Value::Multirange(more)]) => ranges.extend_from_slice(more),
            (Items::JsonArray { .. }, [Value::Null]) if self.skips_nulls => {}
            (Items::JsonArray { text, element, breaks_lines }, [value]) => {
                let separator = if *breaks_lines && !value.is_null() { ", \n " } else { ", " };
                text.push_str(if text.is_empty() { "" } else { separator });
                append_json(*element, value, false, runtime, text)?;
            }
            (Items::JsonObject { .. }, [Value::Null, _]) if self.result_type == oid::JSON => {
                pg_bail!(NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key");
            }
            (Items::JsonObject { .. }, [Value::Null, _]) => {
                pg_bail!(INVALID_PARAMETER_VALUE, "field name must not be null");
            }
            (Items::JsonObject { text, types, keys }, [key, value]) => {
                let mut name = String::new();
                append_json(types[0], key, true, runtime, &mut name)?;
                if keys.as_mut().is_some_and(|keys| !keys.insert(name.clone())) {
                    let suffix = if self.result_type == oid::JSONB { String::new() } else { format!(": {name}") };
                    pg_bail!(DUPLICATE_JSON_OBJECT_KEY_VALUE, "duplicate JSON object key value{suffix}");
                }

                if !(self.skips_nulls && value.is_null()) {
                    text.extend([if text.is_empty() { "" } else { ", " }, name.as_str(), " : "]);
                    append_json(types[1], value, false, runtime, text)?;
                }
            }
            (Items::Tile(tile), _) => tile.add(arguments, runtime)?,
            (Items::Clusters(geometries, last_distance), [geometry, distance]) => {
                geometries.push(geometry.clone());
                last_distance.clone_from(distance);
            }
            _ => return Err(super::wrong_input_error()),
        }

        self.is_empty = false;
        self.reserve(arguments, runtime)
    }

    /// Updates the memory estimate of the growing result, which cannot spill to disk. Fails with 53200 if there is no
    /// memory for twice its size, and with 54000 beyond PostgreSQL's `MaxAllocSize`.
    fn reserve(&mut self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        const MAX_BYTES: usize = 1 << 30;

        let before = self.bytes;
        self.bytes = match &self.items {
            Items::Text(text) | Items::JsonArray { text, .. } | Items::JsonObject { text, .. } => text.len(),
            Items::Bytes(bytes) => bytes.len(),
            Items::Tile(tile) => tile.bytes(),
            _ => before + size_of_val(arguments) + arguments.iter().map(eval::value_bytes).sum::<usize>(),
        };

        match self.bytes {
            MAX_BYTES.. => Err(pg_error!(PROGRAM_LIMIT_EXCEEDED, "the result of an aggregate exceeds 1 GB")),
            bytes if eval::is_reservation_due(before, bytes) => runtime.host().reserve(2 * bytes),
            _ => Ok(()),
        }
    }

    /// Returns the result so far, and keeps the state.
    pub fn result(&self, runtime: &Runtime<'_>) -> Result<Value> {
        crate::interrupt::allocate(self.bytes)?;
        self.clone().finish(runtime)
    }

    pub fn finish(self, runtime: &Runtime<'_>) -> Result<Value> {
        let json = |text: String| if self.result_type == oid::JSONB { normalize(&text) } else { Ok(text) };
        Ok(match self.items {
            Items::Tile(tile) => Value::Bytea(tile.finish()),
            _ if self.is_empty => Value::Null,
            Items::Clusters(geometries, distance) => clusters::finish_aggregate(geometries, distance, runtime)?,
            Items::Text(text) => Value::Text(text),
            Items::Bytes(bytes) => Value::Bytea(bytes),
            Items::Elements(elements) => Value::Array(Box::new(Array::one(elements))),
            Items::Arrays(stack) => Value::Array(Box::new(stack)),
            Items::Ranges(ranges) => crate::functions::native::arrays::multirange_of(self.result_type, ranges)?,
            Items::JsonArray { text, .. } => Value::Text(json(format!("[{text}]"))?),
            Items::JsonObject { text, .. } => Value::Text(json(format!("{{ {text} }}"))?),
        })
    }
}
