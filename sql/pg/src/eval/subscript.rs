//! Subscripts: elements and slices of arrays, read and assigned (manual, 8.15.3 and 8.15.4).
//!
//! `name`, `point`, `lseg`, `box` and `line` act as fixed-length arrays, which are 0-based and cannot be sliced.

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Array, ArrayDim, MAX_ARRAY_SIZE, NAME_MAX_BYTES, Value, oid};

use super::{
    compiler::Compiler,
    constructor::as_element,
    copy_of,
    node::{CompiledExpr, EvalScope, malformed_expr_error},
};
use crate::{
    functions::native::arrays::ELEMENT_BYTES,
    interrupt,
    parse::parsed::not_yet,
    tree::{Expr, ExprKind, Subscript},
};

/// The subscripts of an array access, with one bound per dimension. A bound is `None` where a slice omits it, as in
/// `a[:3]`.
struct Subscripts<T> {
    upper: Vec<Option<T>>,
    /// The lower bounds of a slice; `None` for a single element.
    lower: Option<Vec<Option<T>>>,
}

impl Subscripts<CompiledExpr> {
    /// Evaluates the subscripts. Returns `None` if one is NULL.
    fn evaluate(&self, scope: &mut EvalScope<'_>) -> Result<Option<Subscripts<i32>>> {
        let mut has_null = false;
        let mut bound = |node: &Option<CompiledExpr>| -> Result<Option<i32>> {
            let value = node.as_ref().map(|node| node.value(scope)).transpose()?;
            has_null |= matches!(value, Some(Value::Null));
            Ok(value.and_then(|value| value.as_i64()).map(|number| number as i32))
        };
        let upper = self.upper.iter().map(&mut bound).collect::<Result<_>>()?;
        let lower = self.lower.as_ref().map(|lower| lower.iter().map(&mut bound).collect::<Result<_>>()).transpose()?;
        Ok((!has_null).then_some(Subscripts { upper, lower }))
    }
}

impl Subscripts<i32> {
    fn fetch(&self, container: &Value) -> Result<Value> {
        match (container, &self.lower) {
            (Value::Null, _) => Ok(Value::Null),
            (Value::Array(array), Some(lower)) => Ok(Value::Array(Box::new(slice(array, lower, &self.upper)?))),
            (Value::Array(array), None) => element(array, &self.upper).map_or(Ok(Value::Null), copy_of),
            (_, Some(_)) => Err(pg_error!(FEATURE_NOT_SUPPORTED, "slices of fixed-length arrays not implemented")),
            (fixed, None) => Ok(element(&fixed_length_to_array(fixed), &self.upper).cloned().unwrap_or(Value::Null)),
        }
    }

    fn assign(&self, array: Array<Value>, source: Value) -> Result<Value> {
        let first_bounds = self.lower.iter().chain([&self.upper]).filter_map(|bounds| *bounds.first()?);
        reserve_growth(&array, first_bounds)?;

        Ok(Value::Array(Box::new(match (&self.lower, source) {
            (Some(lower), Value::Array(source)) => array.set_slice(lower, &self.upper, *source)?,
            (Some(_), _) => array,
            (None, source) => {
                array.set_element(&Vec::from_iter(self.upper.iter().flatten().copied()), as_element(source))?
            }
        })))
    }

    /// Assigns `source` to one element of `container`, a value of a fixed-length type such as `point` (`p[0] = 1`). If
    /// either is NULL, `container` is returned unchanged.
    fn assign_fixed_length(&self, container: Value, source: Value) -> Result<Value> {
        let (mut bytes, new) = match (container, source) {
            (container @ Value::Null, _) | (container, Value::Null) => return Ok(container),
            _ if self.lower.is_some() => {
                pg_bail!(FEATURE_NOT_SUPPORTED, "updates on slices of fixed-length arrays not implemented");
            }
            (Value::Bytea(bytes), Value::Float8(number)) => (bytes, number.to_be_bytes().to_vec()),
            (Value::Bytea(bytes), Value::Bytea(point)) if !point.is_empty() => (bytes, point),
            _ => return Err(not_yet("an assignment to a character of a name")),
        };

        let refuse = |message| Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message);
        let [Some(at)] = self.upper[..] else { return Err(refuse("wrong number of array subscripts")) };
        let old = usize::try_from(at).ok().and_then(|at| bytes.chunks_exact_mut(new.len()).nth(at));
        old.ok_or_else(|| refuse("array subscript out of range"))?.copy_from_slice(&new);
        Ok(Value::Bytea(bytes))
    }
}

/// Converts a subscriptable fixed-length value to an array. A `name` becomes an array of `"char"`, a `point` or `line`
/// an array of doubles, and an `lseg` or `box` an array of two points.
fn fixed_length_to_array(value: &Value) -> Array<Value> {
    let elements: Vec<Value> = match value {
        Value::Text(name) => {
            name.bytes().chain(std::iter::repeat(0)).take(NAME_MAX_BYTES + 1).map(Value::Char).collect()
        }
        Value::Bytea(bytes) if bytes.len() == 32 => {
            bytes.chunks(16).map(|point| Value::Bytea(point.to_vec())).collect()
        }
        Value::Bytea(bytes) => {
            bytes.as_chunks().0.iter().map(|bits| Value::Float8(f64::from_be_bytes(*bits))).collect()
        }
        _ => Vec::new(),
    };
    Array::vector(elements.into_iter().map(Some).collect())
}

/// Checks that there is memory for a one-dimensional array to grow up to these subscripts. Returns false if it cannot
/// grow so.
fn reserve_growth(array: &Array<Value>, subscripts: impl Iterator<Item = i32>) -> Result<bool> {
    let [dimension] = array.dims[..] else { return Ok(false) };
    let mut first = i64::from(dimension.lower);
    let mut end = first + i64::from(dimension.len);
    for subscript in subscripts.map(i64::from) {
        first = first.min(subscript);
        end = end.max(subscript + 1);
    }

    let count = (end - first) as usize;
    if count > MAX_ARRAY_SIZE || end > i32::MAX.into() {
        return Ok(false);
    }
    if count > array.values.capacity() {
        interrupt::allocate(count.max(2 * array.values.len()) * ELEMENT_BYTES)?;
    }
    Ok(true)
}

/// Assigns one element of an array in place, and extends a one-dimensional array as far as needed. If it fails, as
/// `SET a[i] = x` does, the array is unchanged.
pub fn assign_element(array: &mut Array<Value>, subscripts: &[i32], element: Option<Value>) -> Result<()> {
    let is_sure = subscripts.len() == 1 && reserve_growth(array, subscripts.iter().copied())?;
    if subscripts.first() < array.dims.first().map(|dimension| &dimension.lower) {
        // All elements move.
        interrupt::step(array.values.len() / 16)?;
    }
    let old = if is_sure { std::mem::replace(array, Array::empty()) } else { array.clone() };
    *array = old.set_element(subscripts, element)?;
    Ok(())
}

fn element<'a>(array: &'a Array<Value>, subscripts: &[Option<i32>]) -> Option<&'a Value> {
    let offset = array.dims.iter().zip(subscripts).try_fold(0, |offset, (dimension, subscript)| {
        let step = subscript.as_ref()?.checked_sub(dimension.lower).filter(|step| (0..dimension.len).contains(step))?;
        Some(offset * dimension.len as usize + step as usize)
    })?;
    array.values.get(offset).filter(|_| subscripts.len() == array.dims.len())?.as_ref()
}

/// Returns the array slice `array[lower:upper]`. In the result, every dimension starts at subscript 1.
fn slice(array: &Array<Value>, lower: &[Option<i32>], upper: &[Option<i32>]) -> Result<Array<Value>> {
    if upper.len() > array.dims.len() {
        return Ok(Array::empty());
    }

    let mut dims = Vec::new();
    let mut offsets = vec![0];
    for (at, dimension) in array.dims.iter().enumerate() {
        let length = i64::from(dimension.len);
        let step = |bounds: &[Option<i32>]| Some(i64::from((*bounds.get(at)?)?) - i64::from(dimension.lower));
        let steps =
            step(lower).map_or(0, |first| first.max(0))..step(upper).map_or(length, |last| length.min(last + 1));
        if steps.is_empty() {
            return Ok(Array::empty());
        }

        interrupt::allocate(offsets.len() * (steps.end - steps.start) as usize * 2 * ELEMENT_BYTES)?;
        dims.push(ArrayDim { len: (steps.end - steps.start) as i32, lower: 1 });
        offsets =
            offsets.into_iter().flat_map(|outer: i64| steps.clone().map(move |step| outer * length + step)).collect();
    }

    let mut values = Vec::with_capacity(offsets.len());
    for offset in offsets {
        values.push(array.values.get(offset as usize).and_then(Option::as_ref).map(copy_of).transpose()?);
    }
    Ok(Array { dims, values })
}

/// Returns true if the assigned expression `source` needs the element's old value, as in `SET a[1].f = …`. It reads
/// that value through the placeholder node `CaseTest`.
fn reads_old_value(source: &Expr) -> bool {
    source.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::CaseTest).then_some(())).is_some()
}

impl Compiler<'_> {
    pub fn subscript(self, subscript: &Subscript) -> Result<CompiledExpr> {
        // Of the extensions' types only `hstore` has subscripts.
        if crate::types::is_of_extension(subscript.container.ty) {
            let operands = [&subscript.container].into_iter().chain(subscript.bounds()).chain(&subscript.assign);
            let operands = self.compile_all(operands)?;
            return Ok(CompiledExpr::computation(move |scope| {
                let values = super::node::eval_all(&operands, scope)?;
                crate::extensions::hstore::subscript(&values[0], &values[1], values.get(2))
            }));
        }

        let compile = |bounds: &Vec<Option<Expr>>| -> Result<Vec<Option<CompiledExpr>>> {
            bounds.iter().map(|bound| bound.as_ref().map(|bound| self.compile(bound)).transpose()).collect()
        };
        let bounds =
            Subscripts { upper: compile(&subscript.upper)?, lower: subscript.lower.as_ref().map(compile).transpose()? };

        let Some(source) = &subscript.assign else {
            let container = self.place(&subscript.container)?;
            return Ok(CompiledExpr::computation(move |scope| {
                let place = container.evaluate(scope)?;
                if place.read(scope)?.value.is_null() {
                    return Ok(Value::Null);
                }
                let Some(bounds) = bounds.evaluate(scope)? else { return Ok(Value::Null) };
                bounds.fetch(place.read(scope)?.value)
            }));
        };

        let is_fixed = matches!(
            crate::tree::base_type(subscript.container.ty),
            oid::NAME | oid::POINT | oid::LSEG | oid::BOX | oid::LINE
        );
        let container = self.compile(&subscript.container)?;
        let reads_old = reads_old_value(source);
        let source = self.compile(source)?;

        Ok(CompiledExpr::computation(move |scope| {
            let container = container.value(scope)?;
            let Some(bounds) = bounds.evaluate(scope)? else {
                pg_bail!(NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null");
            };

            let old = if reads_old { bounds.fetch(&container)? } else { Value::Null };
            let source = scope.with_placeholder(old, |scope| source.value(scope))?;
            match container {
                _ if is_fixed => bounds.assign_fixed_length(container, source),
                Value::Null => bounds.assign(Array::empty(), source),
                Value::Array(array) => bounds.assign(*array, source),
                _ => Err(malformed_expr_error("a subscript on a value that is no array")),
            }
        }))
    }
}
