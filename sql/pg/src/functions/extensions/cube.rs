//! `cube`: points and boxes of up to 100 dimensions (PostgreSQL manual, the module cube).
//!
//! Most operations take a missing dimension for 0. Cubes sort by their lower corners, then by their upper corners, and
//! then by their number of dimensions. PostgreSQL agrees, except for boxes with different numbers of dimensions, where
//! its order is not transitive.
//!
//! The script declares `cube(x)` for every type of number. The analyser would otherwise take `cube(1)` for a cast.

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Recv, Value};

use super::{Extension, base_type::BaseType, int_argument, push_hex, text_argument};

pub(super) const EXTENSION: Extension = Extension {
    name: "cube",
    version: "1.5",
    comment: "data type for multidimensional cubes",
    script: include_str!("cube.sql"),
    types: &[BaseType {
        name: "cube",
        is_text: false,
        input: |text| Ok(Cube::parse(text)?.output()),
        receive: |bytes| Ok(Cube::receive(bytes)?.output()),
        send: |text| Ok(Cube::parse(text)?.send()),
        sort_key: |text| Ok(Cube::parse(text)?.sort_key()),
        // Adding zero turns -0 into 0.
        canonical: |text| Ok(Cube::new(Cube::parse(text)?.bounds().map(|side| side.map(|end| end + 0.0))).output()),
        modifier: None,
        casts_from: &[],
        casts_to: &[],
    }],
    functions: &[
        ("cube_of_numbers", |_, given| extend(Cube::point(Vec::new()), given)),
        ("cube_extend", |_, given| extend(cube_argument(given, 0)?, given.get(1..).unwrap_or_default())),
        ("cube_of_arrays", |_, given| of_arrays(given)),
        ("cube_subset", |_, given| subset(given)),
        ("cube_dim", |_, given| Ok(Value::Int4(cube_argument(given, 0)?.sides.len() as i32))),
        ("cube_is_point", |_, given| Ok(Value::Bool(cube_argument(given, 0)?.is_point))),
        ("cube_size", |_, given| {
            let cube = cube_argument(given, 0)?;
            Ok(Value::Float8(if cube.is_point { 0.0 } else { cube.bounds().map(|[low, high]| high - low).product() }))
        }),
        ("cube_ll_coord", |_, given| bound(given, 0)),
        ("cube_ur_coord", |_, given| bound(given, 1)),
        ("cube_coord", |_, given| corner_coordinate(given)),
        ("cube_coord_llur", |_, given| ordered_coordinate(given)),
        ("cube_enlarge", |_, given| {
            let dimensions = usize::try_from(int_argument(given, 2)).unwrap_or(0);
            cube_argument(given, 0)?.enlarge(float_argument(given, 1), dimensions).into_value()
        }),
        ("cube_union", |_, given| {
            Cube::new(paired_bounds(given)?.into_iter().map(|[a, b]| [least(a[0], b[0]), greatest(a[1], b[1])]))
                .into_value()
        }),
        ("cube_inter", |_, given| {
            Cube::new(paired_bounds(given)?.into_iter().map(|[a, b]| [greatest(a[0], b[0]), least(a[1], b[1])]))
                .into_value()
        }),
        ("cube_overlap", |_, given| {
            Ok(Value::Bool(!paired_bounds(given)?.iter().any(|[a, b]| a[0] > b[1] || a[1] < b[0])))
        }),
        ("cube_contains", |_, given| Ok(Value::Bool(cube_argument(given, 0)?.contains(&cube_argument(given, 1)?)))),
        ("cube_contained", |_, given| Ok(Value::Bool(cube_argument(given, 1)?.contains(&cube_argument(given, 0)?)))),
        ("cube_distance", |_, given| euclidean_distance(given).map(Value::Float8)),
        ("distance_taxicab", |_, given| Ok(Value::Float8(gaps(given)?.fold(0.0, |sum, gap| sum + gap)))),
        ("distance_chebyshev", |_, given| Ok(Value::Float8(gaps(given)?.fold(0.0, f64::max)))),
    ],
    ..Extension::EMPTY
};

/// The most dimensions of a cube, as in PostgreSQL.
const MAX_DIMENSIONS: usize = 100;
/// The bit that marks a point in the first word of the binary format. The other bits count the dimensions.
const POINT_FLAG: u32 = 1 << 31;
/// The number of leading dimensions for which an index has terms.
const INDEXED_DIMENSIONS: u8 = 3;

/// The two ends of a cube in one dimension.
type Side = [f64; 2];

/// A point, or a box between two opposite corners.
pub(super) struct Cube {
    /// The coordinates of both corners in each dimension, in the order in which they were given.
    sides: Vec<Side>,
    is_point: bool,
}

/// Unlike [`f64::min`], returns `right` if either number is NaN.
fn least(left: f64, right: f64) -> f64 {
    if left < right { left } else { right }
}

/// Unlike [`f64::max`], returns `right` if either number is NaN.
fn greatest(left: f64, right: f64) -> f64 {
    if left > right { left } else { right }
}

/// Returns an integer that sorts like the number. Both zeros have the same.
fn ordered_bits(number: f64) -> u64 {
    if number < 0.0 { !number.to_bits() } else { number.to_bits() | 1 << 63 }
}

/// Appends to a sort key the numbers of a list, given with their positions. Keys then compare as if their lists went
/// on with zeros, provided that the next character is `b`.
pub(super) fn push_sparse_key(numbers: impl Iterator<Item = (u32, f64)>, key: &mut String) {
    for (at, number) in numbers.filter(|(_, number)| *number != 0.0) {
        let (sign, position) = if number < 0.0 { ('a', at) } else { ('c', !at) };
        key.push(sign);
        push_hex(position, key);
        push_hex(ordered_bits(number), key);
    }
}

fn syntax_error() -> Error {
    pg_error!(INVALID_TEXT_REPRESENTATION, "invalid input syntax for cube")
}

fn element_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message.into())
}

fn dimensions_error() -> Error {
    pg_error!(PROGRAM_LIMIT_EXCEEDED, "A cube cannot have more than {MAX_DIMENSIONS} dimensions.")
}

/// Parses numbers with commas between them.
fn parse_list(list: &str) -> Result<Vec<f64>> {
    let number = |word: &str| -> Result<f64> {
        match word.parse::<f64>() {
            Ok(number) if number.is_nan() && word.starts_with(['+', '-']) => Err(syntax_error()),
            Ok(number) if number.is_normal() => Ok(number),
            Ok(_) => Ok(rupg_types::float8_in(word)?),
            Err(_) => Err(syntax_error()),
        }
    };
    let all = list.split(',').take(MAX_DIMENSIONS + 1).map(str::trim_ascii).map(number).collect::<Result<Vec<_>>>()?;
    if all.len() > MAX_DIMENSIONS { Err(syntax_error()) } else { Ok(all) }
}

/// Parses a corner in parentheses. Returns its coordinates and the text after it.
fn parse_corner(text: &str) -> Result<(Vec<f64>, &str)> {
    let (list, rest) =
        text.trim_ascii().strip_prefix('(').and_then(|text| text.split_once(')')).ok_or_else(syntax_error)?;
    Ok((if list.trim_ascii().is_empty() { Vec::new() } else { parse_list(list)? }, rest.trim_ascii()))
}

impl Cube {
    fn new(sides: impl IntoIterator<Item = Side>) -> Self {
        let sides = Vec::from_iter(sides);
        Cube { is_point: sides.iter().all(|[first, second]| first == second), sides }
    }

    pub(super) fn point(coordinates: Vec<f64>) -> Self {
        Cube { sides: coordinates.into_iter().map(|coordinate| [coordinate; 2]).collect(), is_point: true }
    }

    fn between(first: Vec<f64>, second: Vec<f64>) -> Option<Self> {
        (first.len() == second.len()).then(|| Cube::new(first.into_iter().zip(second).map(|(a, b)| [a, b])))
    }

    /// Parses `1, 2`, `(1, 2)`, `(1, 2),(3, 4)` or `[(1, 2),(3, 4)]`. Fails with 22P02, or 22003 for a number.
    fn parse(text: &str) -> Result<Self> {
        let text = text.trim_ascii();
        if !text.starts_with(['(', '[']) {
            return parse_list(text).map(Cube::point);
        }
        let bracketed = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']'));
        let (first, rest) = parse_corner(bracketed.unwrap_or(text))?;
        if rest.is_empty() && bracketed.is_none() {
            return Ok(Cube::point(first));
        }
        let (second, rest) = parse_corner(rest.strip_prefix(',').ok_or_else(syntax_error)?)?;
        Cube::between(first, second).filter(|_| rest.is_empty()).ok_or_else(syntax_error)
    }

    fn corner_count(&self) -> usize {
        if self.is_point { 1 } else { 2 }
    }

    fn output(&self) -> String {
        let mut out = Vec::with_capacity(32);
        for corner in 0..self.corner_count() {
            out.extend_from_slice(if corner == 0 { "(" } else { ",(" }.as_bytes());
            for (at, side) in self.sides.iter().enumerate() {
                out.extend_from_slice(if at == 0 { "" } else { ", " }.as_bytes());
                rupg_types::float8_out(side[corner], 1, &mut out);
            }
            out.push(b')');
        }
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Fails with 54000 if the cube has too many dimensions.
    pub(super) fn into_value(self) -> Result<Value> {
        if self.sides.len() > MAX_DIMENSIONS { Err(dimensions_error()) } else { Ok(Value::Text(self.output())) }
    }

    fn receive(bytes: &mut Recv<'_>) -> Result<Self> {
        let header = bytes.u32()?;
        let dimensions = (header & !POINT_FLAG) as usize;
        if dimensions > MAX_DIMENSIONS {
            return Err(dimensions_error());
        }
        let mut corner = || (0..dimensions).map(|_| bytes.f64().map_err(Error::from)).collect::<Result<Vec<f64>>>();
        let first = corner()?;
        match header & POINT_FLAG {
            0 => Cube::between(first, corner()?).ok_or_else(syntax_error),
            _ => Ok(Cube::point(first)),
        }
    }

    fn send(&self) -> Vec<u8> {
        let header = self.sides.len() as u32 | if self.is_point { POINT_FLAG } else { 0 };
        let numbers = (0..self.corner_count()).flat_map(|corner| self.sides.iter().map(move |side| side[corner]));
        header.to_be_bytes().into_iter().chain(numbers.flat_map(f64::to_be_bytes)).collect()
    }

    fn sort_key(&self) -> String {
        let mut key = String::with_capacity(50 * self.sides.len() + 4);
        for end in 0..2 {
            push_sparse_key((0..).zip(self.bounds().map(|side| side[end])), &mut key);
            key.push('b');
        }
        push_hex(self.sides.len() as u8, &mut key);
        key
    }

    /// Returns the lower and the upper bound in the dimension `at`, which counts from 0.
    pub(super) fn bounds_at(&self, at: usize) -> Side {
        self.sides.get(at).map_or([0.0; 2], |[first, second]| [least(*first, *second), greatest(*first, *second)])
    }

    fn bounds(&self) -> impl Iterator<Item = Side> {
        (0..self.sides.len()).map(|at| self.bounds_at(at))
    }

    /// The dimensions that `inner` lacks do not count.
    fn contains(&self, inner: &Cube) -> bool {
        !inner.bounds().enumerate().any(|(at, [low, high])| {
            let outer = self.bounds_at(at);
            outer[0] > low || outer[1] < high
        })
    }

    /// Moves each bound outwards by `radius`. With a positive radius, the result has at least `dimensions` dimensions.
    pub(super) fn enlarge(&self, radius: f64, dimensions: usize) -> Cube {
        let count = self.sides.len().max(if radius > 0.0 { dimensions.min(MAX_DIMENSIONS) } else { 0 });
        Cube::new((0..count).map(|at| {
            let [low, high] = self.bounds_at(at);
            let low = low - radius;
            let high = high + radius;
            if low > high { [(low + high) / 2.0; 2] } else { [low, high] }
        }))
    }
}

pub(super) fn cube_argument(arguments: &[Value], at: usize) -> Result<Cube> {
    Cube::parse(text_argument(arguments, at))
}

/// Converts a number of any type.
fn to_float(value: &Value) -> Option<f64> {
    match value {
        Value::Float8(number) => Some(*number),
        Value::Float4(number) => Some(f64::from(*number)),
        Value::Numeric(number) => Some(number.to_f64()),
        other => other.as_i64().map(|number| number as f64),
    }
}

pub(super) fn float_argument(arguments: &[Value], at: usize) -> f64 {
    arguments.get(at).and_then(to_float).unwrap_or_default()
}

/// Fails with 22003 if one of the values is a `numeric` outside the range of `double precision`.
fn check_float_range<'a>(values: impl Iterator<Item = &'a Value>) -> Result<()> {
    for value in values {
        if let Value::Numeric(number) = value
            && !number.to_f64().is_normal()
        {
            let mut text = Vec::new();
            rupg_types::numeric_out(number, &mut text);
            rupg_types::float8_in(&String::from_utf8_lossy(&text))?;
        }
    }
    Ok(())
}

/// The elements of an argument that is an array of numbers.
fn array_argument(arguments: &[Value], at: usize) -> Result<Vec<f64>> {
    let Some(Value::Array(array)) = arguments.get(at) else { return Ok(Vec::new()) };
    check_float_range(array.values.iter().flatten())?;
    let numbers: Option<Vec<f64>> = array.values.iter().map(|element| to_float(element.as_ref()?)).collect();
    numbers.ok_or_else(|| element_error("cannot work with arrays containing NULLs"))
}

/// Adds a dimension, whose one or two coordinates are `ends`.
fn extend(mut cube: Cube, ends: &[Value]) -> Result<Value> {
    check_float_range(ends.iter())?;
    let side = [float_argument(ends, 0), float_argument(ends, ends.len().saturating_sub(1))];
    cube.is_point &= ends.len() == 1 || side[0] == side[1];
    cube.sides.push(side);
    cube.into_value()
}

fn of_arrays(arguments: &[Value]) -> Result<Value> {
    let first = array_argument(arguments, 0)?;
    if arguments.len() == 1 {
        return Cube::point(first).into_value();
    }
    let cube = Cube::between(first, array_argument(arguments, 1)?);
    cube.ok_or_else(|| element_error("UR and LL arrays must be of same length"))?.into_value()
}

fn subset(arguments: &[Value]) -> Result<Value> {
    let cube = cube_argument(arguments, 0)?;
    let side = |number: f64| cube.sides.get((number as usize).checked_sub(1)?).copied();
    let sides: Option<Vec<Side>> = array_argument(arguments, 1)?.into_iter().map(side).collect();
    let mut part = Cube::new(sides.ok_or_else(|| element_error("Index out of bounds"))?);
    part.is_point |= cube.is_point;
    part.into_value()
}

/// Returns the lower (`end` is 0) or upper bound in the dimension that the second argument numbers.
fn bound(arguments: &[Value], end: usize) -> Result<Value> {
    let at = usize::try_from(i64::from(int_argument(arguments, 1)) - 1).unwrap_or(usize::MAX);
    Ok(Value::Float8(cube_argument(arguments, 0)?.bounds_at(at)[end]))
}

/// Implements `->`, which numbers the coordinates of the first corner, and then those of the second.
fn corner_coordinate(arguments: &[Value]) -> Result<Value> {
    let sides = cube_argument(arguments, 0)?.sides;
    let number = int_argument(arguments, 1);
    match usize::try_from(i64::from(number) - 1) {
        Ok(at) if at < 2 * sides.len() => Ok(Value::Float8(sides[at % sides.len()][at / sides.len()])),
        _ => Err(element_error(format!("cube index {number} is out of bounds"))),
    }
}

/// Implements `~>`, which numbers the lower and the upper bound of each dimension. A negative number negates the bound.
fn ordered_coordinate(arguments: &[Value]) -> Result<Value> {
    let number = int_argument(arguments, 1);
    let at = (number.unsigned_abs() as usize).checked_sub(1);
    let at = at.ok_or_else(|| element_error("zero cube index is not defined"))?;
    let coordinate = cube_argument(arguments, 0)?.bounds_at(at / 2)[at % 2];
    Ok(Value::Float8(if number < 0 { -coordinate } else { coordinate }))
}

/// Returns the bounds of two cubes in each dimension that either has.
fn paired_bounds(arguments: &[Value]) -> Result<Vec<[Side; 2]>> {
    let left = cube_argument(arguments, 0)?;
    let right = cube_argument(arguments, 1)?;
    Ok((0..left.sides.len().max(right.sides.len())).map(|at| [left.bounds_at(at), right.bounds_at(at)]).collect())
}

/// Returns the distance between two cubes in each dimension.
fn gaps(arguments: &[Value]) -> Result<impl Iterator<Item = f64>> {
    Ok(paired_bounds(arguments)?.into_iter().map(|pair| match pair {
        [[_, high], [low, _]] if high <= low => low - high,
        [[low, _], [_, high]] if high < low => low - high,
        _ => 0.0,
    }))
}

pub(super) fn euclidean_distance(arguments: &[Value]) -> Result<f64> {
    Ok(gaps(arguments)?.fold(0.0_f64, |sum, gap| sum + gap * gap).sqrt())
}

fn coordinate_term(axis: u8, coordinate: f64) -> Vec<u8> {
    [&[axis, 1][..], &ordered_bits(coordinate).to_be_bytes()].concat()
}

/// Returns the term that every search of this axis reads.
fn wildcard_term(axis: u8) -> Vec<u8> {
    vec![axis, 0]
}

/// Returns the index terms of a cube: for each indexed axis its coordinate, or a wildcard if it has no single one.
pub(crate) fn index_terms(text: &str) -> Result<Vec<Vec<u8>>> {
    let cube = Cube::parse(text)?;
    let term = |axis: u8| match cube.sides.get(usize::from(axis)) {
        Some([first, second]) if first == second => coordinate_term(axis, *first),
        _ => wildcard_term(axis),
    };
    Ok((0..INDEXED_DIMENSIONS).map(term).collect())
}

/// Returns the terms of the cubes that may overlap this one, contain it or lie in it: for each indexed axis its wildcard,
/// and the first and the last of a range of terms.
pub(crate) fn search_terms(text: &str) -> Option<Vec<[Vec<u8>; 3]>> {
    let cube = Cube::parse(text).ok().filter(|cube| !cube.sides.iter().flatten().any(|end| end.is_nan()))?;
    let axes = (0..INDEXED_DIMENSIONS).zip(cube.bounds());
    Some(
        axes.map(|(axis, [low, high])| [wildcard_term(axis), coordinate_term(axis, low), coordinate_term(axis, high)])
            .collect(),
    )
}
