//! The extension `vector` (pgvector): a type that holds a list of `real`, and its distance functions. Nearest-neighbour
//! search is always exact, never approximate. The types `halfvec` and `sparsevec` are not supported.

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Recv, Value, oid};

use super::{
    Extension, IndexMethod, array,
    base_type::{BaseType, Modifier},
    bytes, invalid, number, text,
};

pub(super) const EXTENSION: Extension = Extension {
    name: "vector",
    version: "0.8.1",
    comment: "vector data type and ivfflat and hnsw access methods",
    script: include_str!("vector.sql"),
    types: &[BaseType {
        name: "vector",
        is_text: false,
        input: |text| output(&parse(text)?),
        receive: |bytes| output(&receive(bytes)?),
        send,
        sort_key,
        // Adding zero turns -0 into 0.
        canonical: |text| output(&parse(text)?.iter().map(|element| element + 0.0).collect::<Vec<_>>()),
        modifier: Some(Modifier { check: check_modifier, fit: |text, wanted| fit(text.split(',').count(), wanted) }),
        casts_from: &[
            (oid::INT4_ARRAY, from_array),
            (oid::FLOAT4_ARRAY, from_array),
            (oid::FLOAT8_ARRAY, from_array),
            (oid::NUMERIC_ARRAY, from_array),
        ],
        casts_to: &[(oid::FLOAT4_ARRAY, |value| {
            Ok(array(parse(value.as_str().unwrap_or_default())?.into_iter().map(Value::Float4)))
        })],
    }],
    distances: &[
        ("l2_distance", |left, right| Ok(sum(&received(left, right)?, |a, b| (a - b) * (a - b)).sqrt())),
        ("vector_l2_squared_distance", |left, right| Ok(sum(&received(left, right)?, |a, b| (a - b) * (a - b)))),
        ("l1_distance", |left, right| Ok(sum(&received(left, right)?, |a, b| (a - b).abs()))),
        ("inner_product", |left, right| Ok(sum(&received(left, right)?, |a, b| a * b))),
        ("vector_negative_inner_product", |left, right| Ok(-sum(&received(left, right)?, |a, b| a * b))),
        ("cosine_distance", |left, right| {
            let pairs = received(left, right)?;
            let lengths = (sum(&pairs, |a, _| a * a) * sum(&pairs, |_, b| b * b)).sqrt();
            Ok(1.0 - (sum(&pairs, |a, b| a * b) / lengths).clamp(-1.0, 1.0))
        }),
    ],
    functions: &[
        ("vector_dims", |_, given| Ok(Value::Int4(elements(given, 0)?.len() as i32))),
        ("vector_norm", |_, given| Ok(Value::Float8(norm(&elements(given, 0)?)))),
        ("l2_normalize", |_, given| {
            let all = elements(given, 0)?;
            let norm = norm(&all);
            value(all.iter().map(|element| if norm > 0.0 { (f64::from(*element) / norm) as f32 } else { 0.0 }))
        }),
        ("vector_add", |_, given| combined(given, |a, b| Some(a + b))),
        ("vector_sub", |_, given| combined(given, |a, b| Some(a - b))),
        ("vector_mul", |_, given| combined(given, |a, b| (a * b != 0.0 || a == 0.0 || b == 0.0).then_some(a * b))),
        ("vector_concat", |_, given| value(elements(given, 0)?.into_iter().chain(elements(given, 1)?))),
        ("subvector", |_, given| {
            let (start, count) = (i64::from(number(given, 1)), i64::from(number(given, 2)));
            let all = (1..).zip(elements(given, 0)?);
            value(all.filter(|(place, _)| (start..start + count).contains(place)).map(|(_, element)| element))
        }),
        ("binary_quantize", |_, given| {
            Ok(Value::Text(elements(given, 0)?.iter().map(|element| if *element > 0.0 { '1' } else { '0' }).collect()))
        }),
        ("hamming_distance", |_, given| Ok(Value::Float8(count_bits(given, |a, b| a != b)?))),
        ("jaccard_distance", |_, given| {
            let (both, any) = (count_bits(given, |a, b| a && b)?, count_bits(given, |a, b| a || b)?);
            Ok(Value::Float8(1.0 - both / any.max(1.0)))
        }),
        ("vector_accum", accumulate),
        ("vector_avg", |_, given| match state(given).split_first() {
            Some((count, sums)) if *count > 0.0 => value(sums.iter().map(|sum| (sum / count) as f32)),
            _ => Ok(Value::Null),
        }),
    ],
    methods: &[
        IndexMethod {
            name: "hnsw",
            has_default: false,
            classes: &[
                "vector_l2_ops",
                "vector_ip_ops",
                "vector_cosine_ops",
                "vector_l1_ops",
                "bit_hamming_ops",
                "bit_jaccard_ops",
            ],
        },
        IndexMethod {
            name: "ivfflat",
            has_default: true,
            classes: &["vector_l2_ops", "vector_ip_ops", "vector_cosine_ops", "bit_hamming_ops"],
        },
    ],
    ..Extension::EMPTY
};

/// The maximum number of dimensions of a vector, as in pgvector.
const MAX_DIMENSIONS: usize = 16_000;

fn bad_data(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, message.into())
}

fn out_of_range(message: impl Into<String>) -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message.into())
}

fn check_modifier(dimensions: i32) -> Result<()> {
    match dimensions as usize {
        ..=MAX_DIMENSIONS => Ok(()),
        _ => Err(invalid(format!("dimensions for type vector cannot exceed {MAX_DIMENSIONS}"))),
    }
}

fn fit(count: usize, wanted: i32) -> Result<()> {
    if count == wanted as usize { Ok(()) } else { Err(bad_data(format!("expected {wanted} dimensions, not {count}"))) }
}

/// Parses a vector such as `[1, 2.5]`. Fails with 22P02 for bad syntax, and with 22003 for an element out of range.
fn parse(text: &str) -> Result<Vec<f32>> {
    let malformed = || {
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type vector: \"{text}\""))
    };
    let unopened = || malformed().with_detail("Vector contents must start with \"[\".");
    let rest = text.trim_ascii().strip_prefix('[').ok_or_else(unopened)?;
    let (list, behind) = rest.split_once(']').ok_or_else(malformed)?;
    if !behind.is_empty() {
        return Err(malformed().with_detail("Junk after closing right brace."));
    }
    let element = |word: &str| match word.parse::<f32>().map_err(|_| malformed())? {
        huge if huge.is_infinite() && word.contains(|letter: char| letter.is_ascii_digit()) => {
            Err(out_of_range(format!("\"{word}\" is out of range for type vector")))
        }
        element => Ok(element),
    };
    if list.trim_ascii().is_empty() {
        Ok(Vec::new())
    } else {
        list.split(',').map(str::trim_ascii).map(element).collect()
    }
}

/// Formats a vector. Fails with 22000 if it is empty or has a non-finite element, and with 54000 if it has too many
/// dimensions.
fn output(elements: &[f32]) -> Result<String> {
    if elements.is_empty() {
        return Err(bad_data("vector must have at least 1 dimension"));
    }
    if elements.len() > MAX_DIMENSIONS {
        let message = format!("vector cannot have more than {MAX_DIMENSIONS} dimensions");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let mut out = Vec::new();
    for element in elements {
        if !element.is_finite() {
            let what = if element.is_nan() { "NaN" } else { "infinite value" };
            return Err(bad_data(format!("{what} not allowed in vector")));
        }
        out.push(if out.is_empty() { b'[' } else { b',' });
        rupg_types::float4_out(*element, 1, &mut out);
    }
    Ok(format!("{}]", String::from_utf8_lossy(&out)))
}

/// Decodes a vector's binary format: a 16-bit element count, 16 unused bits that must be zero, and then the elements.
fn receive(bytes: &mut Recv<'_>) -> Result<Vec<f32>> {
    let (count, unused) = (usize::try_from(bytes.i16()?).unwrap_or_default(), bytes.i16()?);
    if unused != 0 {
        return Err(bad_data(format!("expected unused to be 0, not {unused}")));
    }
    Ok(bytes.bytes(count * size_of::<f32>())?.as_chunks().0.iter().copied().map(f32::from_be_bytes).collect())
}

fn send(text: &str) -> Result<Vec<u8>> {
    let elements = parse(text)?;
    let head = (elements.len() as u16).to_be_bytes().into_iter().chain([0, 0]);
    Ok(head.chain(elements.into_iter().flat_map(f32::to_be_bytes)).collect())
}

/// Returns a vector's sort key: eight hexadecimal digits per element, which compare in the same order as the numbers.
fn sort_key(text: &str) -> Result<String> {
    let bits = |element: f32| if element < 0.0 { !element.to_bits() } else { element.to_bits() | 1 << 31 };
    Ok(parse(text)?.into_iter().map(|element| format!("{:08x}", bits(element))).collect())
}

fn elements(arguments: &[Value], at: usize) -> Result<Vec<f32>> {
    parse(text(arguments, at))
}

fn value(elements: impl IntoIterator<Item = f32>) -> Result<Value> {
    output(&Vec::from_iter(elements)).map(Value::Text)
}

fn from_array(given: &Value) -> Result<Value> {
    let Value::Array(array) = given else { return Ok(Value::Null) };
    if array.dims.len() > 1 {
        return Err(bad_data("array must be 1-D"));
    }
    let element = |element: &Option<Value>| match element {
        Some(Value::Int4(number)) => Ok(*number as f32),
        Some(Value::Float4(number)) => Ok(*number),
        Some(Value::Float8(number)) => Ok(*number as f32),
        Some(Value::Numeric(number)) => Ok(number.to_f64() as f32),
        _ => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls")),
    };
    value(array.values.iter().map(element).collect::<Result<Vec<_>>>()?)
}

fn paired(left: Vec<f32>, right: Vec<f32>) -> Result<Vec<(f32, f32)>> {
    if left.len() != right.len() {
        return Err(bad_data(format!("different vector dimensions {} and {}", left.len(), right.len())));
    }
    Ok(left.into_iter().zip(right).collect())
}

fn received(left: &[u8], right: &[u8]) -> Result<Vec<(f32, f32)>> {
    paired(receive(&mut Recv::new(left))?, receive(&mut Recv::new(right))?)
}

/// Sums `term` over the pairs in single precision (`real`), as pgvector does.
fn sum(pairs: &[(f32, f32)], term: impl Fn(f32, f32) -> f32) -> f64 {
    f64::from(pairs.iter().fold(0.0, |sum, (a, b)| sum + term(*a, *b)))
}

fn norm(elements: &[f32]) -> f64 {
    elements.iter().map(|element| f64::from(*element).powi(2)).sum::<f64>().sqrt()
}

/// Combines two vectors element by element. `operation` returns `None` on underflow.
fn combined(arguments: &[Value], operation: fn(f32, f32) -> Option<f32>) -> Result<Value> {
    let element = |(a, b)| match operation(a, b) {
        Some(huge) if huge.is_infinite() => Err(out_of_range("value out of range: overflow")),
        result => result.ok_or_else(|| out_of_range("value out of range: underflow")),
    };
    let pairs = paired(elements(arguments, 0)?, elements(arguments, 1)?)?;
    value(pairs.into_iter().map(element).collect::<Result<Vec<_>>>()?)
}

/// Counts the positions at which the bits of two bit strings satisfy `counts`.
fn count_bits(arguments: &[Value], counts: fn(bool, bool) -> bool) -> Result<f64> {
    let [left, right] = [0, 1].map(|at| bytes(arguments, at));
    if left.len() != right.len() {
        return Err(bad_data(format!("different bit lengths {} and {}", left.len(), right.len())));
    }
    Ok(left.iter().zip(right).filter(|(a, b)| counts(**a == b'1', **b == b'1')).count() as f64)
}

/// Reads the state of the aggregate `avg(vector)`: the number of vectors, followed by the sum for each dimension.
fn state(arguments: &[Value]) -> Vec<f64> {
    let Some(Value::Array(array)) = arguments.first() else { return Vec::new() };
    array.values.iter().map(|value| if let Some(Value::Float8(number)) = value { *number } else { 0.0 }).collect()
}

fn accumulate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (mut state, new) = (state(arguments), elements(arguments, 1)?);
    if state.len() <= 1 {
        state.resize(1 + new.len(), 0.0);
    }
    fit(new.len(), state.len() as i32 - 1)?;
    let terms = std::iter::once(1.0).chain(new);
    Ok(array(state.into_iter().zip(terms).map(|(sum, term)| Value::Float8(sum + f64::from(term)))))
}
