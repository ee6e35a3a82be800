//! pgvector's type `sparsevec`: a vector that lists only its elements other than zero, as in `{1:0.5,7:2}/10`.

use std::collections::BTreeMap;

use rupg_common::Result;
use rupg_types::{Recv, Value, oid};

use super::{Precision, array_elements, check_dimensions, data_error, out_of_range_error, push_element};
use crate::extensions::{
    base_type::{self, BaseType, TypmodChecks},
    cube::push_sparse_key,
    text_argument,
};
use crate::interrupt;

pub(super) const TYPE: BaseType = BaseType {
    name: "sparsevec",
    is_text: false,
    input: |text| Ok(SparseVector::parse(text)?.output()),
    receive: |bytes| Ok(SparseVector::receive(bytes)?.output()),
    send: |text| Ok(SparseVector::parse(text)?.send()),
    sort_key: |text| Ok(SparseVector::parse(text)?.sort_key()),
    canonical: |text| Ok(text.to_owned()),
    modifier: Some(TypmodChecks {
        parse: |name, words| crate::extensions::dimensions_modifier(name, words, MAX_DIMENSIONS as i32),
        show: |dimensions| format!("({dimensions})"),
        fit: |text, wanted| check_dimensions(SparseVector::parse(text)?.dimensions as usize, wanted).map(|()| None),
    }),
    casts_from: &[
        (oid::INT4_ARRAY, cast_array),
        (oid::FLOAT4_ARRAY, cast_array),
        (oid::FLOAT8_ARRAY, cast_array),
        (oid::NUMERIC_ARRAY, cast_array),
    ],
    casts_to: &[],
};

/// The most dimensions, as in pgvector.
const MAX_DIMENSIONS: i64 = 1_000_000_000;
/// The most elements other than zero, as in pgvector.
const MAX_ELEMENTS: usize = 16_000;

struct SparseVector {
    dimensions: u32,
    /// The elements other than zero, by their positions from 0.
    elements: BTreeMap<u32, f32>,
}

/// Parses an integer. One out of range becomes the nearest that is not.
fn parse_integer(text: &str) -> Option<i64> {
    let text = text.trim_ascii();
    let is_integer = text.strip_prefix(['+', '-']).unwrap_or(text).bytes().all(|byte| byte.is_ascii_digit());
    text.parse::<f64>().ok().filter(|_| is_integer).map(|number| number as i64)
}

impl SparseVector {
    /// Validates elements, given with their positions from 0, and leaves out the zeros. Fails with 22000 or 54000.
    fn new(dimensions: i64, entries: impl IntoIterator<Item = (i64, f32)>) -> Result<Self> {
        if dimensions < 1 {
            return Err(data_error("sparsevec must have at least 1 dimension"));
        }
        if dimensions > MAX_DIMENSIONS {
            pg_bail!(PROGRAM_LIMIT_EXCEEDED, "sparsevec cannot have more than {MAX_DIMENSIONS} dimensions");
        }

        let mut elements = BTreeMap::new();
        for (position, element) in entries.into_iter().filter(|(_, element)| *element != 0.0) {
            if !element.is_finite() {
                let problem = if element.is_nan() { "NaN" } else { "infinite value" };
                return Err(data_error(format!("{problem} not allowed in sparsevec")));
            }
            if !(0..dimensions).contains(&position) {
                return Err(data_error("sparsevec index out of bounds"));
            }
            if elements.insert(position as u32, element).is_some() {
                return Err(data_error("sparsevec indices must not contain duplicates"));
            }
            if elements.len() > MAX_ELEMENTS {
                pg_bail!(PROGRAM_LIMIT_EXCEEDED, "sparsevec cannot have more than {MAX_ELEMENTS} non-zero elements");
            }
        }

        Ok(SparseVector { dimensions: dimensions as u32, elements })
    }

    fn from_dense(elements: Vec<f32>) -> Result<Self> {
        SparseVector::new(elements.len() as i64, (0..).zip(elements))
    }

    /// Fails with 22P02 for bad syntax, with 22003 for an element out of range, and as [`SparseVector::new`] does.
    fn parse(text: &str) -> Result<Self> {
        let malformed =
            || pg_error!(INVALID_TEXT_REPRESENTATION, "invalid input syntax for type sparsevec: \"{text}\"");

        let (list, rest) =
            text.trim_ascii().strip_prefix('{').and_then(|rest| rest.split_once('}')).ok_or_else(malformed)?;
        let element = |pair: &str| -> Result<(i64, f32)> {
            let (position, word) = pair.split_once(':').ok_or_else(malformed)?;
            let position = parse_integer(position).ok_or_else(malformed)?;
            let word = word.trim_ascii();
            let number = word.parse::<f32>().map_err(|_| malformed())?;
            if !number.is_normal() && rupg_types::float4_in(word).is_err() {
                return Err(out_of_range_error(format!("\"{word}\" is out of range for type sparsevec")));
            }
            Ok((position.saturating_sub(1), number))
        };

        let pairs = list.split(',').filter(|_| !list.trim_ascii().is_empty());
        let elements = pairs
            .map(|pair| interrupt::allocate(2 * size_of::<(i64, f32)>()).and_then(|()| element(pair)))
            .collect::<Result<Vec<_>>>()?;
        let dimensions = rest.trim_ascii().strip_prefix('/').and_then(parse_integer).ok_or_else(malformed)?;
        SparseVector::new(dimensions, elements)
    }

    fn output(&self) -> String {
        let mut out = Vec::new();
        for (position, element) in &self.elements {
            let separator = if out.is_empty() { "" } else { "," };
            out.extend_from_slice(format!("{separator}{}:", position + 1).as_bytes());
            push_element(*element, &mut out);
        }
        format!("{{{}}}/{}", String::from_utf8_lossy(&out), self.dimensions)
    }

    /// Decodes the binary format, whose words have 32 bits: the dimensions, the number of elements, a zero, the
    /// ascending positions, and the elements.
    fn receive(bytes: &mut Recv<'_>) -> Result<Self> {
        let dimensions = bytes.i32()?;
        let count = bytes.i32()?;
        let unused = bytes.i32()?;
        let count = usize::try_from(count).ok().filter(|_| unused == 0);
        let length = count.ok_or_else(|| data_error("invalid header of a sparsevec"))? * size_of::<u32>();

        let positions = bytes.bytes(length)?.as_chunks::<4>().0.iter().map(|word| i64::from(i32::from_be_bytes(*word)));
        let elements = bytes.bytes(length)?.as_chunks::<4>().0.iter().copied().map(f32::from_be_bytes);
        if !positions.clone().is_sorted() {
            return Err(data_error("sparsevec indices must be in ascending order"));
        }
        if elements.clone().any(|element| element == 0.0) {
            return Err(data_error("binary representation of sparsevec cannot contain zero values"));
        }

        SparseVector::new(dimensions.into(), positions.zip(elements))
    }

    fn send(&self) -> Vec<u8> {
        let header = [self.dimensions, self.elements.len() as u32, 0];
        let elements = self.elements.values().map(|element| element.to_bits());
        header.into_iter().chain(self.elements.keys().copied()).chain(elements).flat_map(u32::to_be_bytes).collect()
    }

    /// Sorts like the dense vector, whose end is less than any element in that position.
    fn sort_key(&self) -> String {
        let mut key = String::new();
        push_sparse_key(self.elements.iter().map(|(position, element)| (*position, f64::from(*element))), &mut key);
        format!("{key}a{:08x}", self.dimensions)
    }

    fn norm(&self) -> f64 {
        super::norm(&Vec::from_iter(self.elements.values().copied())).abs()
    }
}

fn cast_array(array: &Value) -> Result<Value> {
    Ok(Value::Text(SparseVector::from_dense(array_elements(array)?)?.output()))
}

/// Returns whether the type is `sparsevec`, or a domain over it.
pub(in crate::functions::extensions) fn is_sparse(type_oid: u32) -> bool {
    base_type::find_through_domains(type_oid).is_some_and(|(_, base)| base.name == TYPE.name)
}

/// Casts between `sparsevec` and a dense type. Returns `None` for any other pair of types.
pub(in crate::functions::extensions) fn cast(from: u32, to: u32, text: &str) -> Option<Result<String>> {
    match (Precision::of_type(from), Precision::of_type(to)) {
        (Some(dense), None) if is_sparse(to) => {
            Some(dense.parse(text).and_then(SparseVector::from_dense).map(|sparse| sparse.output()))
        }
        (None, Some(dense)) if is_sparse(from) => Some(SparseVector::parse(text).and_then(|sparse| {
            // One dimension too many is enough for the error.
            let positions = 0..sparse.dimensions.min(super::MAX_DIMENSIONS as u32 + 1);
            interrupt::allocate(positions.len() * super::ELEMENT_TEXT_BYTES)?;
            dense.output(&Vec::from_iter(positions.map(|at| sparse.elements.get(&at).copied().unwrap_or(0.0))))
        })),
        _ => None,
    }
}

/// Returns the elements of two arguments in the positions where either is not zero.
pub(super) fn operands(arguments: &[Value]) -> Result<super::VectorPair> {
    let left = SparseVector::parse(text_argument(arguments, 0))?;
    let right = SparseVector::parse(text_argument(arguments, 1))?;
    if left.dimensions != right.dimensions {
        return Err(data_error(format!("different sparsevec dimensions {} and {}", left.dimensions, right.dimensions)));
    }
    let mut pairs = BTreeMap::from_iter(left.elements.into_iter().map(|(at, element)| (at, (element, 0.0_f32))));
    for (at, element) in right.elements {
        pairs.entry(at).or_default().1 = element;
    }
    Ok(pairs.into_values().unzip())
}

/// Implements `l2_norm`.
pub(super) fn norm(arguments: &[Value]) -> Result<Value> {
    Ok(Value::Float8(SparseVector::parse(text_argument(arguments, 0))?.norm()))
}

/// Implements `l2_normalize`.
pub(super) fn normalize(arguments: &[Value]) -> Result<Value> {
    let vector = SparseVector::parse(text_argument(arguments, 0))?;
    let norm = vector.norm();
    let scaled = vector.elements.iter().map(|(at, element)| (i64::from(*at), (f64::from(*element) / norm) as f32));
    Ok(Value::Text(SparseVector::new(vector.dimensions.into(), scaled)?.output()))
}
