//! The definitions of pgvector's `hnsw` and `ivfflat` indexes: operator classes, options and settings. Both access
//! methods are served by the same HNSW graphs (Malkov and Yashunin, 2016).

use std::ops::RangeInclusive;

use rupg_common::{Error, Result, SqlState};
use rupg_func::Session;
use rupg_types::{Recv, Value, oid};

use super::{
    default_setting, invalid_parameter_error,
    vector::{self, Precision},
};

/// The default of the option `m`.
const DEFAULT_LINKS: u32 = 16;
/// The default of the option `ef_construction`.
const DEFAULT_BUILD_BREADTH: u32 = 64;
/// The default of the option `lists`.
const DEFAULT_LISTS: u32 = 100;
/// The allowed values of the option `m`.
const LINKS: RangeInclusive<u32> = 2..=100;
/// The allowed values of the option `ef_construction`.
const BUILD_BREADTHS: RangeInclusive<u32> = 4..=1000;
/// The most lists of an `ivfflat` index, and the most that a search may probe.
const MAX_LISTS: u32 = 32_768;
/// The highest value of `hnsw.ef_search`.
const MAX_BREADTH: u32 = 1000;
/// The number of candidates that a search of an `ivfflat` index keeps for each of `ivfflat.probes`.
const BREADTH_PER_PROBE: u32 = 40;

/// The type of an indexed value. The discriminants are part of the protocol between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VectorType {
    /// The type `vector`.
    Vector = 0,
    /// The type `halfvec`.
    Halfvec = 1,
    /// The type `bit`.
    Bit = 2,
}

/// The distance by which an index orders. The discriminants are part of the protocol between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// The Euclidean distance, `<->`.
    L2 = 0,
    /// The negative inner product, `<#>`.
    InnerProduct = 1,
    /// The cosine distance, `<=>`.
    Cosine = 2,
    /// The taxicab distance, `<+>`.
    L1 = 3,
    /// The Hamming distance of bit strings, `<~>`.
    Hamming = 4,
    /// The Jaccard distance of bit strings, `<%>`.
    Jaccard = 5,
}

const TYPES: [VectorType; 3] = [VectorType::Vector, VectorType::Halfvec, VectorType::Bit];
const METRICS: [Metric; 6] =
    [Metric::L2, Metric::InnerProduct, Metric::Cosine, Metric::L1, Metric::Hamming, Metric::Jaccard];

impl VectorType {
    fn from_oid(type_oid: u32) -> Option<Self> {
        match Precision::of_type(type_oid) {
            Some(Precision::Single) => Some(VectorType::Vector),
            Some(Precision::Half) => Some(VectorType::Halfvec),
            None => matches!(rupg_func::base_type(type_oid), oid::BIT | oid::VARBIT).then_some(VectorType::Bit),
        }
    }

    fn name(self) -> &'static str {
        match self {
            VectorType::Vector => Precision::Single.type_name(),
            VectorType::Halfvec => Precision::Half.type_name(),
            VectorType::Bit => "bit",
        }
    }

    /// The most dimensions that an index may have, as in pgvector.
    fn max_dimensions(self) -> u32 {
        match self {
            VectorType::Vector => 2000,
            VectorType::Halfvec => 4000,
            VectorType::Bit => 64_000,
        }
    }
}

impl Metric {
    /// The metric's part of an operator class's name, and the symbol (`pg_proc.prosrc`) of its operator's function.
    fn opclass_and_symbol(self) -> (&'static str, &'static str) {
        match self {
            Metric::L2 => ("l2", "l2_distance"),
            Metric::InnerProduct => ("ip", "vector_negative_inner_product"),
            Metric::Cosine => ("cosine", "cosine_distance"),
            Metric::L1 => ("l1", "l1_distance"),
            Metric::Hamming => ("hamming", "hamming_distance"),
            Metric::Jaccard => ("jaccard", "jaccard_distance"),
        }
    }

    /// Returns the metric that the function with this oid computes, if an index can order by it.
    pub fn of_function(function: u32) -> Option<Self> {
        let symbol = super::symbol(function)?;
        METRICS.into_iter().find(|metric| metric.opclass_and_symbol().1 == symbol)
    }
}

/// Returns whether a graph can index the type. It cannot index `sparsevec`, because it stores every dimension.
pub(crate) fn has_graph(type_oid: u32) -> bool {
    !vector::sparse::is_sparse(type_oid)
}

/// What CREATE INDEX says about a vector index.
#[derive(Clone, Copy)]
pub struct VectorIndexClauses<'a> {
    /// The access method: `hnsw` or `ivfflat`.
    pub method: &'a str,
    /// The name of the key's operator class, if the statement gives one.
    pub class: Option<&'a str>,
    /// The storage parameters of WITH, each with its value.
    pub options: &'a [(String, Option<String>)],
}

/// The validated definition of an `hnsw` or `ivfflat` index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VectorIndex {
    /// The type of the indexed values.
    pub of: VectorType,
    /// The distance by which the index orders.
    pub metric: Metric,
    /// The number of dimensions of every indexed value.
    pub dimensions: u32,
    /// The option `m`: the most neighbours of a node in the graph's upper layers. The lowest has twice as many.
    pub links: u32,
    /// The option `ef_construction`: the number of candidates that the search for a new node's neighbours keeps.
    pub build_breadth: u32,
    /// The option `lists` of an `ivfflat` index; 0 for `hnsw`.
    pub lists: u32,
}

impl VectorIndex {
    /// Validates an index on a key with this type and type modifier. `type_name` is for messages. Fails as pgvector
    /// does: with 42704 or 42804 for the operator class, 22023 for options or missing dimensions, and 54000 for too
    /// many dimensions.
    pub fn new(clauses: VectorIndexClauses<'_>, type_oid: u32, type_mod: i32, type_name: &str) -> Result<Self> {
        let method = clauses.method;
        let mut options = [DEFAULT_LINKS, DEFAULT_BUILD_BREADTH, if method == "hnsw" { 0 } else { DEFAULT_LISTS }];
        read_options(clauses, &mut options)?;
        let [links, build_breadth, lists] = options;

        let (vector_type, metric) = operator_class(clauses, VectorType::from_oid(type_oid), type_name)?;
        if type_oid == oid::VARBIT {
            pg_bail!(FEATURE_NOT_SUPPORTED, "type not supported for {method} index");
        }

        let dimensions =
            u32::try_from(type_mod).map_err(|_| invalid_parameter_error("column does not have dimensions"))?;
        if dimensions > vector_type.max_dimensions() {
            let message =
                format!("column cannot have more than {} dimensions for {method} index", vector_type.max_dimensions());
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if build_breadth < 2 * links {
            return Err(invalid_parameter_error("ef_construction must be greater than or equal to 2 * m"));
        }

        Ok(VectorIndex { of: vector_type, metric, dimensions, links, build_breadth, lists })
    }

    /// Encodes the definition for the stores.
    pub fn encode(self) -> Vec<u8> {
        let words = [self.of as u32, self.metric as u32, self.dimensions, self.links, self.build_breadth, self.lists];
        words.into_iter().flat_map(u32::to_be_bytes).collect()
    }

    /// Decodes the result of [`VectorIndex::encode`]. Returns `None` for anything else.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let words = <[[u8; 4]; 6]>::try_from(bytes.as_chunks::<4>().0).ok()?;
        let [vector_type, metric, dimensions, links, build_breadth, lists] = words.map(u32::from_be_bytes);
        let vector_type = *TYPES.get(vector_type as usize)?;
        let metric = *METRICS.get(metric as usize)?;

        let is_valid = (1..=vector_type.max_dimensions()).contains(&dimensions)
            && LINKS.contains(&links)
            && BUILD_BREADTHS.contains(&build_breadth);
        is_valid.then_some(VectorIndex { of: vector_type, metric, dimensions, links, build_breadth, lists })
    }

    /// Returns whether the index orders by the distance from a query of this type. The distance of a `vector` from a
    /// `halfvec` is that of the rounded `vector`, which an index of `vector` does not have.
    pub fn serves(self, query_type: u32) -> bool {
        self.of != VectorType::Vector || VectorType::from_oid(query_type) != Some(VectorType::Halfvec)
    }

    /// Encodes a value of the indexed type in its binary format. Returns `None` for NULL.
    pub fn send(self, value: &Value) -> Result<Option<Vec<u8>>> {
        let Some(text) = value.as_str() else { return Ok(None) };
        Ok(Some(match self.of {
            VectorType::Vector => Precision::Single.send(text)?,
            VectorType::Halfvec => Precision::Half.send(text)?,
            VectorType::Bit => {
                let mut bytes = Vec::new();
                rupg_func::send(oid::VARBIT, value, &mut bytes)?;
                bytes
            }
        }))
    }

    /// Decodes a value from its binary format. A bit becomes 0 or 1. Returns `None` if the value does not have the
    /// index's dimensions, or has no distance from anything: the cosine distance of a zero vector is NaN.
    pub fn coordinates(self, bytes: &[u8]) -> Option<Vec<f32>> {
        let coordinates: Vec<f32> = match self.of {
            VectorType::Bit => receive_bits(bytes).ok()?.into_iter().map(|bit| f32::from(u8::from(bit))).collect(),
            _ => vector::decode(bytes).ok()?.1,
        };
        let has_distance = self.metric != Metric::Cosine || coordinates.iter().any(|element| *element != 0.0);
        (coordinates.len() == self.dimensions as usize && has_distance).then_some(coordinates)
    }

    /// Computes the distance of two values in their binary format, exactly as the index's operator does.
    pub fn distance(self, left: &[u8], right: &[u8]) -> Result<f64> {
        match (self.metric, super::distance(self.metric.opclass_and_symbol().1)) {
            (_, Some(distance)) => distance(left, right),
            (Metric::Jaccard, _) => vector::jaccard(&receive_bits(left)?, &receive_bits(right)?),
            _ => vector::hamming(&receive_bits(left)?, &receive_bits(right)?),
        }
    }

    /// Returns the number of candidates that a search keeps, by the session's settings. `None` if they ask for an exact
    /// search: all lists are to be probed.
    pub fn search_breadth(self, session: &dyn Session) -> Option<u32> {
        let number = |name: &str| session.setting(name).as_deref().or(default_setting(name))?.parse::<u32>().ok();
        match self.lists {
            0 => number("hnsw.ef_search"),
            lists => number("ivfflat.probes")
                .filter(|probes| *probes < lists)
                .map(|probes| (probes * BREADTH_PER_PROBE).min(MAX_BREADTH)),
        }
    }
}

/// Decodes the binary format of `bit`: the number of bits, and then the bits.
fn receive_bits(bytes: &[u8]) -> Result<Vec<bool>> {
    let mut bytes = Recv::new(bytes);
    let count = usize::try_from(bytes.i32()?).unwrap_or_default();
    let bits = bytes.rest().iter().flat_map(|byte| (0..8).map(move |at| byte & (0x80_u8 >> at) != 0));
    Ok(bits.take(count).collect())
}

/// Returns the name of an access method's default operator class, which is for the type `vector`.
fn default_class(method: &str) -> Option<&'static str> {
    (method == "ivfflat").then_some("vector_l2_ops")
}

/// Resolves the operator class of a key whose type is `vector_type`.
fn operator_class(
    VectorIndexClauses { method, class, .. }: VectorIndexClauses<'_>,
    vector_type: Option<VectorType>,
    type_name: &str,
) -> Result<(VectorType, Metric)> {
    let undefined = |description: String| pg_error!(UNDEFINED_OBJECT, "{description} for access method \"{method}\"");
    let name = match class.or(default_class(method).filter(|_| vector_type == Some(VectorType::Vector))) {
        Some(name) => name,
        None => {
            let hint = "You must specify an operator class for the index or define a default operator class for the \
                        data type.";
            return Err(undefined(format!("data type {type_name} has no default operator class")).with_hint(hint));
        }
    };

    let exists = |(vector_type, metric): &(VectorType, Metric)| {
        (*vector_type == VectorType::Bit) == matches!(metric, Metric::Hamming | Metric::Jaccard)
            && (method == "hnsw" || !matches!(metric, Metric::L1 | Metric::Jaccard))
    };
    let mut classes =
        TYPES.into_iter().flat_map(|vector_type| METRICS.map(|metric| (vector_type, metric))).filter(exists);
    let has_name = |(vector_type, metric): &(VectorType, Metric)| {
        format!("{}_{}_ops", vector_type.name(), metric.opclass_and_symbol().0) == name
    };
    match classes.find(has_name) {
        Some(class) if Some(class.0) == vector_type => Ok(class),
        Some(_) => Err(pg_error!(DATATYPE_MISMATCH, "operator class \"{name}\" does not accept data type {type_name}")),
        None => Err(undefined(format!("operator class \"{name}\" does not exist"))),
    }
}

/// Parses an integer setting or option. As in PostgreSQL, a fraction is rounded.
fn parse_integer(text: &str) -> Option<i32> {
    let number = text.trim().parse::<f64>().ok()?.round_ties_even();
    (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&number).then_some(number as i32)
}

/// Overwrites the defaults of `m`, `ef_construction` and `lists` with the options of WITH.
fn read_options(clauses: VectorIndexClauses<'_>, values: &mut [u32; 3]) -> Result<()> {
    for (at, (name, text)) in clauses.options.iter().enumerate() {
        let (value, range) = match (clauses.method, name.as_str()) {
            ("hnsw", "m") => (&mut values[0], LINKS),
            ("hnsw", "ef_construction") => (&mut values[1], BUILD_BREADTHS),
            ("ivfflat", "lists") => (&mut values[2], 1..=MAX_LISTS),
            _ => return Err(invalid_parameter_error(format!("unrecognized parameter \"{name}\""))),
        };
        if clauses.options[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(invalid_parameter_error(format!("parameter \"{name}\" specified more than once")));
        }

        let text = text.as_deref().unwrap_or_default();
        let number = parse_integer(text)
            .ok_or_else(|| invalid_parameter_error(format!("invalid value for integer option \"{name}\": {text}")))?;
        *value =
            u32::try_from(number).ok().filter(|number| range.contains(number)).ok_or_else(|| {
                invalid_parameter_error(format!("value {text} out of bounds for option \"{name}\""))
                    .with_detail(format!("Valid values are between \"{}\" and \"{}\".", range.start(), range.end()))
            })?;
    }
    Ok(())
}

/// Validates a value of one of pgvector's settings, and returns it as SHOW prints it. The result is 22023 for an
/// invalid value, and `None` for any other setting.
pub fn checked_setting(name: &str, text: &str) -> Option<Result<String>> {
    let malformed = || invalid_parameter_error(format!("invalid value for parameter \"{name}\": \"{text}\""));
    let up_to = |most: u32, number: Option<f64>| match number {
        Some(number) if (1.0..=f64::from(most)).contains(&number) => Ok(number.to_string()),
        Some(number) => Err(invalid_parameter_error(format!(
            "{number} is outside the valid range for parameter \"{name}\" (1 .. {most})"
        ))),
        None => Err(malformed()),
    };
    let one_of = |words: &[&str]| match words.iter().find(|word| word.eq_ignore_ascii_case(text)) {
        Some(word) => Ok((*word).to_owned()),
        None => Err(malformed().with_hint(format!("Available values: {}.", words.join(", ")))),
    };

    let whole = parse_integer(text).map(f64::from);
    Some(match name {
        "hnsw.ef_search" => up_to(MAX_BREADTH, whole),
        "hnsw.iterative_scan" => one_of(&["off", "relaxed_order", "strict_order"]),
        "hnsw.max_scan_tuples" => up_to(i32::MAX as u32, whole),
        "hnsw.scan_mem_multiplier" => up_to(1000, text.trim().parse().ok()),
        "ivfflat.iterative_scan" => one_of(&["off", "relaxed_order"]),
        "ivfflat.max_probes" | "ivfflat.probes" => up_to(MAX_LISTS, whole),
        _ => return None,
    })
}
