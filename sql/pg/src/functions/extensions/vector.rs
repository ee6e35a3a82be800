//! `vector`: pgvector's types `vector` and `halfvec`, which are lists of single-precision and half-precision numbers,
//! and their functions. Both types share each function's implementation. [`sparse`] has `sparsevec`.
//!
//! [`super::vector_index`] has the indexes and their settings.

pub(super) mod sparse;

use half::f16;
use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Recv, Value, oid};

use self::Precision::{Half, Single};
use super::{
    Extension,
    base_type::{self, BaseType, TypmodChecks},
    bytes_argument, int_argument, make_array, text_argument,
};

/// Describes `vector` or `halfvec`. It is a macro because the fields are function pointers, which capture nothing.
macro_rules! vector_type {
    ($of:expr) => {
        BaseType {
            name: $of.type_name(),
            is_text: false,
            input: |text| $of.output(&$of.parse(text)?),
            receive: |bytes| $of.output(&$of.receive(bytes)?),
            send: |text| $of.send(text),
            sort_key,
            // Adding zero turns -0 into 0.
            canonical: |text| $of.output(&$of.parse(text)?.iter().map(|element| element + 0.0).collect::<Vec<_>>()),
            modifier: Some(TypmodChecks {
                parse: |name, words| super::dimensions_modifier(name, words, MAX_DIMENSIONS as i32),
                show: |dimensions| format!("({dimensions})"),
                fit: |text, wanted| check_dimensions(text.split(',').count(), wanted).map(|()| None),
            }),
            casts_from: &[
                (oid::INT4_ARRAY, |array| $of.cast_array(array)),
                (oid::FLOAT4_ARRAY, |array| $of.cast_array(array)),
                (oid::FLOAT8_ARRAY, |array| $of.cast_array(array)),
                (oid::NUMERIC_ARRAY, |array| $of.cast_array(array)),
            ],
            casts_to: &[(oid::FLOAT4_ARRAY, |value| {
                Ok(make_array($of.parse(value.as_str().unwrap_or_default())?.into_iter().map(Value::Float4)))
            })],
        }
    };
}

pub(super) const EXTENSION: Extension = Extension {
    name: "vector",
    version: "0.8.1",
    comment: "vector data type and ivfflat and hnsw access methods",
    script: concat!(include_str!("vector.sql"), include_str!("vector/sparse.sql")),
    requires: None,
    inlined: &[],
    types: &[vector_type!(Single), vector_type!(Half), sparse::TYPE],
    distances: &[
        ("l2_distance", |left, right| Ok(sum(&decode_operands(left, right)?, |a, b| (a - b) * (a - b)).sqrt())),
        ("vector_l2_squared_distance", |left, right| Ok(sum(&decode_operands(left, right)?, |a, b| (a - b) * (a - b)))),
        ("l1_distance", |left, right| Ok(sum(&decode_operands(left, right)?, |a, b| (a - b).abs()))),
        ("inner_product", |left, right| Ok(sum(&decode_operands(left, right)?, |a, b| a * b))),
        ("vector_negative_inner_product", |left, right| Ok(-sum(&decode_operands(left, right)?, |a, b| a * b))),
        ("cosine_distance", |left, right| Ok(cosine_distance(&decode_operands(left, right)?))),
    ],
    functions: &[
        ("vector_dims", |_, given| Ok(Value::Int4(elements(given, 0)?.len() as i32))),
        ("vector_norm", |_, given| Ok(Value::Float8(norm(&elements(given, 0)?)))),
        ("l2_normalize", |call, given| {
            let all = elements(given, 0)?;
            let norm = norm(&all);
            result_value(
                call,
                all.iter().map(|element| if norm > 0.0 { (f64::from(*element) / norm) as f32 } else { 0.0 }),
            )
        }),
        ("vector_add", |call, given| combine_elementwise(call, given, |a, b| (a + b, false))),
        ("vector_sub", |call, given| combine_elementwise(call, given, |a, b| (a - b, false))),
        ("vector_mul", |call, given| combine_elementwise(call, given, |a, b| (a * b, a != 0.0 && b != 0.0))),
        ("vector_concat", |call, given| result_value(call, elements(given, 0)?.into_iter().chain(elements(given, 1)?))),
        ("subvector", |call, given| {
            let start = i64::from(int_argument(given, 1));
            let count = i64::from(int_argument(given, 2));
            let all = (1..).zip(elements(given, 0)?);
            result_value(
                call,
                all.filter(|(place, _)| (start..start + count).contains(place)).map(|(_, element)| element),
            )
        }),
        ("binary_quantize", |_, given| {
            Ok(Value::Text(elements(given, 0)?.iter().map(|element| if *element > 0.0 { '1' } else { '0' }).collect()))
        }),
        ("hamming_distance", |_, given| hamming(&bits_argument(given, 0), &bits_argument(given, 1)).map(Value::Float8)),
        ("jaccard_distance", |_, given| jaccard(&bits_argument(given, 0), &bits_argument(given, 1)).map(Value::Float8)),
        ("sparsevec_l2_distance", |_, given| Ok(Value::Float8(sparse_sum(given, |a, b| (a - b) * (a - b))?.sqrt()))),
        ("sparsevec_l2_squared_distance", |_, given| sparse_sum(given, |a, b| (a - b) * (a - b)).map(Value::Float8)),
        ("sparsevec_l1_distance", |_, given| sparse_sum(given, |a, b| (a - b).abs()).map(Value::Float8)),
        ("sparsevec_inner_product", |_, given| sparse_sum(given, |a, b| a * b).map(Value::Float8)),
        ("sparsevec_negative_inner_product", |_, given| Ok(Value::Float8(-sparse_sum(given, |a, b| a * b)?))),
        ("sparsevec_cosine_distance", |_, given| Ok(Value::Float8(cosine_distance(&sparse::operands(given)?)))),
        ("sparsevec_l2_norm", |_, given| sparse::norm(given)),
        ("sparsevec_l2_normalize", |_, given| sparse::normalize(given)),
        ("vector_accum", accumulate),
        ("vector_avg", |call, given| match read_avg_state(given).split_first() {
            Some((count, sums)) if *count > 0.0 => result_value(call, sums.iter().map(|sum| (sum / count) as f32)),
            _ => Ok(Value::Null),
        }),
    ],
    methods: &crate::catalog::builtin::VECTOR_METHODS,
    settings: &[
        ("hnsw.ef_search", "40"),
        ("hnsw.iterative_scan", "off"),
        ("hnsw.max_scan_tuples", "20000"),
        ("hnsw.scan_mem_multiplier", "1"),
        ("ivfflat.iterative_scan", "off"),
        ("ivfflat.max_probes", "32768"),
        ("ivfflat.probes", "1"),
    ],
};

/// The maximum number of dimensions of a vector, as in pgvector.
const MAX_DIMENSIONS: usize = 16_000;
/// The usual length of an element's text with its comma, in bytes.
const ELEMENT_TEXT_BYTES: usize = 12;

/// The precision of a vector's elements: that of `vector`, or that of `halfvec`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    Single,
    Half,
}

fn data_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, message.into())
}

fn out_of_range_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message.into())
}

/// Appends the text of a `real`. Where PostgreSQL writes no exponent, the crate `ryu` gives the same text, and is
/// several times as fast as rupg. That matters because vectors are held as text.
fn push_element(element: f32, out: &mut Vec<u8>) {
    if !(1e-4..1e6).contains(&element.abs()) {
        return rupg_types::float4_out(element, 1, out);
    }
    let mut buffer = ryu::Buffer::new();
    let text = buffer.format_finite(element);
    out.extend_from_slice(text.strip_suffix(".0").unwrap_or(text).as_bytes());
}

fn check_dimensions(count: usize, dimensions: i32) -> Result<()> {
    if count == dimensions as usize {
        Ok(())
    } else {
        Err(data_error(format!("expected {dimensions} dimensions, not {count}")))
    }
}

impl Precision {
    /// Returns the precision of `vector`, `halfvec` or a domain over one of them; `None` for any other type.
    pub(super) fn of_type(type_oid: u32) -> Option<Self> {
        let (_, base) = base_type::find_through_domains(type_oid)?;
        [Single, Half].into_iter().find(|candidate| candidate.type_name() == base.name)
    }

    /// The name of the type.
    pub(super) const fn type_name(self) -> &'static str {
        match self {
            Single => "vector",
            Half => "halfvec",
        }
    }

    fn element_bytes(self) -> usize {
        if self == Half { size_of::<f16>() } else { size_of::<f32>() }
    }

    /// Returns the nearest number of this precision, which is infinite for one out of range.
    fn round(self, element: f32) -> f32 {
        if self == Half { f16::from_f32(element).to_f32() } else { element }
    }

    fn overflow_error(self, text: &str) -> Error {
        out_of_range_error(format!("\"{text}\" is out of range for type {}", self.type_name()))
    }

    /// Parses a vector such as `[1, 2.5]`. Fails with 22P02 for bad syntax, and with 22003 for an element out of range.
    fn parse(self, text: &str) -> Result<Vec<f32>> {
        let malformed =
            || pg_error!(INVALID_TEXT_REPRESENTATION, "invalid input syntax for type {}: \"{text}\"", self.type_name());
        let unopened = || malformed().with_detail("Vector contents must start with \"[\".");
        let rest = text.trim_ascii().strip_prefix('[').ok_or_else(unopened)?;
        let (list, behind) = rest.split_once(']').ok_or_else(malformed)?;
        if !behind.is_empty() {
            return Err(malformed().with_detail("Junk after closing right brace."));
        }

        let element = |word: &str| match self.round(word.parse::<f32>().map_err(|_| malformed())?) {
            huge if huge.is_infinite() && word.contains(|letter: char| letter.is_ascii_digit()) => {
                Err(self.overflow_error(word))
            }
            element => Ok(element),
        };

        if list.trim_ascii().is_empty() {
            Ok(Vec::new())
        } else {
            // One element too many is enough for the error.
            list.split(',').take(MAX_DIMENSIONS + 1).map(str::trim_ascii).map(element).collect()
        }
    }

    /// Rounds and formats a vector. Fails with 22000 if it is empty or has a non-finite element, with 22003 for an
    /// element out of range, and with 54000 if it has too many dimensions.
    fn output(self, elements: &[f32]) -> Result<String> {
        let name = self.type_name();
        if elements.is_empty() {
            return Err(data_error(format!("{name} must have at least 1 dimension")));
        }
        if elements.len() > MAX_DIMENSIONS {
            pg_bail!(PROGRAM_LIMIT_EXCEEDED, "{name} cannot have more than {MAX_DIMENSIONS} dimensions");
        }

        let mut out = Vec::with_capacity(elements.len() * ELEMENT_TEXT_BYTES);
        for element in elements {
            if !element.is_finite() {
                let problem = if element.is_nan() { "NaN" } else { "infinite value" };
                return Err(data_error(format!("{problem} not allowed in {name}")));
            }
            let rounded = self.round(*element);
            if rounded.is_infinite() {
                out.clear();
                rupg_types::float4_out(*element, 1, &mut out);
                return Err(self.overflow_error(&String::from_utf8_lossy(&out)));
            }

            out.push(if out.is_empty() { b'[' } else { b',' });
            push_element(rounded, &mut out);
        }

        out.push(b']');
        String::from_utf8(out).map_err(|_| Error::internal("a number is not ASCII"))
    }

    /// Decodes a vector's binary format: the number of elements and a zero, of 16 bits each, followed by the elements.
    fn receive(self, bytes: &mut Recv<'_>) -> Result<Vec<f32>> {
        let count = usize::try_from(bytes.i16()?).unwrap_or_default();
        let unused = bytes.i16()?;
        if unused != 0 {
            return Err(data_error(format!("expected unused to be 0, not {unused}")));
        }
        let elements = bytes.bytes(count * self.element_bytes())?;
        Ok(match self {
            Single => elements.as_chunks().0.iter().copied().map(f32::from_be_bytes).collect(),
            Half => elements.as_chunks().0.iter().map(|element| f16::from_be_bytes(*element).to_f32()).collect(),
        })
    }

    /// Encodes a vector, given as its output text, in the binary format.
    pub(super) fn send(self, text: &str) -> Result<Vec<u8>> {
        let elements = self.parse(text)?;
        let mut out = Vec::from_iter((elements.len() as u16).to_be_bytes().into_iter().chain([0, 0]));
        match self {
            Single => out.extend(elements.into_iter().flat_map(f32::to_be_bytes)),
            Half => out.extend(elements.into_iter().flat_map(|element| f16::from_f32(element).to_be_bytes())),
        }
        Ok(out)
    }

    fn cast_array(self, argument: &Value) -> Result<Value> {
        self.output(&array_elements(argument)?).map(Value::Text)
    }

    fn make_pair(self, left: Vec<f32>, right: Vec<f32>) -> Result<VectorPair> {
        if left.len() != right.len() {
            return Err(data_error(format!(
                "different {} dimensions {} and {}",
                self.type_name(),
                left.len(),
                right.len()
            )));
        }
        Ok((left, right))
    }
}

/// Two vectors with the same number of dimensions.
type VectorPair = (Vec<f32>, Vec<f32>);

/// Converts an array of numbers. Fails with 22000 if it has several dimensions, and with 22004 if it has a NULL.
fn array_elements(argument: &Value) -> Result<Vec<f32>> {
    let Value::Array(array) = argument else { return Ok(Vec::new()) };
    if array.dims.len() > 1 {
        return Err(data_error("array must be 1-D"));
    }

    let element = |element: &Option<Value>| match element {
        Some(Value::Int4(number)) => Ok(*number as f32),
        Some(Value::Float4(number)) => Ok(*number),
        Some(Value::Float8(number)) => Ok(*number as f32),
        Some(Value::Numeric(number)) => Ok(number.to_f64() as f32),
        _ => Err(pg_error!(NULL_VALUE_NOT_ALLOWED, "array must not contain nulls")),
    };
    array.values.iter().map(element).collect()
}

/// Returns whether both types are `vector`, `halfvec` or `sparsevec`, which all have casts to each other.
pub(super) fn are_vector_types(from: u32, to: u32) -> bool {
    [from, to].into_iter().all(|type_oid| Precision::of_type(type_oid).is_some() || sparse::is_sparse(type_oid))
}

/// Returns a vector's sort key: eight hexadecimal digits per element, which compare in the same order as the numbers.
fn sort_key(text: &str) -> Result<String> {
    let bits = |element: f32| if element < 0.0 { !element.to_bits() } else { element.to_bits() | 1 << 31 };
    let elements = Single.parse(text)?;

    let mut key = String::with_capacity(8 * elements.len());
    for element in elements {
        super::push_hex(bits(element), &mut key);
    }
    Ok(key)
}

/// The elements of an argument of either type. Single precision represents every half-precision number.
fn elements(arguments: &[Value], at: usize) -> Result<Vec<f32>> {
    Single.parse(text_argument(arguments, at))
}

fn result_precision(call: &Call<'_>) -> Precision {
    Precision::of_type(call.ret).unwrap_or(Single)
}

fn result_value(call: &Call<'_>, elements: impl IntoIterator<Item = f32>) -> Result<Value> {
    result_precision(call).output(&Vec::from_iter(elements)).map(Value::Text)
}

/// Decodes the binary format of either type. Its length tells the precision.
pub(super) fn decode(bytes: &[u8]) -> Result<(Precision, Vec<f32>)> {
    let count = usize::try_from(Recv::new(bytes).i16()?).unwrap_or_default();
    let precision = if bytes.len() == size_of::<u32>() + count * Half.element_bytes() { Half } else { Single };
    Ok((precision, precision.receive(&mut Recv::new(bytes))?))
}

/// Decodes the operands of a distance. A `vector` is cast to `halfvec` if the other operand has that type.
fn decode_operands(left: &[u8], right: &[u8]) -> Result<VectorPair> {
    let halved = |elements: &[f32]| Half.parse(&Half.output(elements)?);
    match (decode(left)?, decode(right)?) {
        ((Half, left), (Single, right)) => Half.make_pair(left, halved(&right)?),
        ((Single, left), (Half, right)) => Half.make_pair(halved(&left)?, right),
        ((precision, left), (_, right)) => precision.make_pair(left, right),
    }
}

/// Sums `term` over the dimensions in single precision (`real`), as pgvector does.
fn sum((left, right): &VectorPair, term: impl Fn(f32, f32) -> f32) -> f64 {
    f64::from(left.iter().zip(right).fold(0.0, |sum, (a, b)| sum + term(*a, *b)))
}

fn sparse_sum(arguments: &[Value], term: fn(f32, f32) -> f32) -> Result<f64> {
    Ok(sum(&sparse::operands(arguments)?, term))
}

fn cosine_distance((left, right): &VectorPair) -> f64 {
    let add = |[ab, aa, bb]: [f32; 3], (a, b): (&f32, &f32)| [ab + a * b, aa + a * a, bb + b * b];
    let [product, left, right] = left.iter().zip(right).fold([0.0; 3], add).map(f64::from);
    1.0 - (product / (left * right).sqrt()).clamp(-1.0, 1.0)
}

fn norm(elements: &[f32]) -> f64 {
    elements.iter().map(|element| f64::from(*element).powi(2)).sum::<f64>().sqrt()
}

/// Combines two vectors element by element. `operation` also returns whether a result of zero is an underflow.
fn combine_elementwise(call: &Call<'_>, arguments: &[Value], operation: fn(f32, f32) -> (f32, bool)) -> Result<Value> {
    let precision = result_precision(call);
    let element = |(a, b)| {
        let (result, cannot_be_zero) = operation(a, b);
        match precision.round(result) {
            huge if huge.is_infinite() => Err(out_of_range_error("value out of range: overflow")),
            tiny if tiny == 0.0 && cannot_be_zero => Err(out_of_range_error("value out of range: underflow")),
            result => Ok(result),
        }
    };
    let (left, right) = precision.make_pair(elements(arguments, 0)?, elements(arguments, 1)?)?;
    result_value(call, left.into_iter().zip(right).map(element).collect::<Result<Vec<_>>>()?)
}

/// The bits of an argument of type `bit`.
fn bits_argument(arguments: &[Value], at: usize) -> Vec<bool> {
    bytes_argument(arguments, at).iter().map(|digit| *digit == b'1').collect()
}

/// Counts the positions at which the bits of two bit strings satisfy `counts`.
fn count_bits(left: &[bool], right: &[bool], counts: fn(bool, bool) -> bool) -> Result<f64> {
    if left.len() != right.len() {
        return Err(data_error(format!("different bit lengths {} and {}", left.len(), right.len())));
    }
    Ok(left.iter().zip(right).filter(|(a, b)| counts(**a, **b)).count() as f64)
}

/// The number of positions at which two bit strings differ.
pub(super) fn hamming(left: &[bool], right: &[bool]) -> Result<f64> {
    count_bits(left, right, |a, b| a != b)
}

/// One minus the share of the set bits that two bit strings have in common.
pub(super) fn jaccard(left: &[bool], right: &[bool]) -> Result<f64> {
    Ok(1.0 - count_bits(left, right, |a, b| a && b)? / count_bits(left, right, |a, b| a || b)?.max(1.0))
}

/// Reads the state of the aggregate `avg(vector)`: the number of vectors, followed by the sum for each dimension.
fn read_avg_state(arguments: &[Value]) -> Vec<f64> {
    let Some(Value::Array(array)) = arguments.first() else { return Vec::new() };
    array.values.iter().map(|value| if let Some(Value::Float8(number)) = value { *number } else { 0.0 }).collect()
}

fn accumulate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut state = read_avg_state(arguments);
    let new = elements(arguments, 1)?;
    if state.len() <= 1 {
        state.resize(1 + new.len(), 0.0);
    }
    check_dimensions(new.len(), state.len() as i32 - 1)?;
    let terms = std::iter::once(1.0).chain(new);
    Ok(make_array(state.into_iter().zip(terms).map(|(sum, term)| Value::Float8(sum + f64::from(term)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_shown_like_reals() {
        let spread = (5e-5_f32.to_bits()..2e6_f32.to_bits()).step_by(9973).map(f32::from_bits);
        let ties = (0..4096).map(|step| 262_144.0 + step as f32 / 32.0);
        for element in spread.chain(ties).chain([1e-4, 1e6, -1.0, 100_000.0, -0.0]) {
            let mut actual = Vec::new();
            let mut expected = Vec::new();
            push_element(element, &mut actual);
            rupg_types::float4_out(element, 1, &mut expected);
            assert_eq!(actual, expected, "{element}");
        }
    }
}
