//! Constructors of rows and arrays, and the fields of rows (manual, 4.2.4, 4.2.12 and 4.2.13).

use std::sync::Arc;

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Array, ArrayDim, MAXDIM, Record, Value};

use super::{
    compiler::Compiler,
    copy_of,
    node::{CompiledExpr, eval_all, malformed_expr_error},
};
use crate::{
    catalog,
    functions::native::arrays::ELEMENT_BYTES,
    interrupt, kernel,
    oids::FIRST_USER,
    tree::{Expr, FieldStore},
};

/// Converts a value to an array element, where NULL is `None`.
pub(super) fn as_element(value: Value) -> Option<Value> {
    Some(value).filter(|value| !value.is_null())
}

/// Builds a value of type `record` from the type oids and the values of its fields.
pub fn record_of(types: Vec<u32>, values: Vec<Value>) -> Value {
    Value::Record(Box::new(Record::new(types, values)))
}

/// Builds the result of `ARRAY(SELECT …)` from values of one type. If the values are arrays, they become subarrays.
/// That fails with 22004 if one is NULL, and with 2202E if their dimensions differ.
pub fn array_of(values: Vec<Value>, type_oid: u32) -> Result<Value> {
    if !catalog::type_of(type_oid).is_some_and(|row| row.element != 0 && row.array == 0) {
        return Ok(make_array(values));
    }
    let mut stack = Box::new(Array::empty());
    values.into_iter().try_for_each(|value| append_subarray(&mut stack, value))?;
    Ok(Value::Array(stack))
}

fn make_array(values: Vec<Value>) -> Value {
    Value::Array(Box::new(Array::one(values.into_iter().map(as_element).collect())))
}

/// Appends an array as a subarray of `stack`, which has one more dimension.
pub(crate) fn append_subarray(stack: &mut Array<Value>, value: Value) -> Result<()> {
    let Value::Array(array) = value else {
        pg_bail!(NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays");
    };

    let refuse = |message| Err(pg_error!(ARRAY_SUBSCRIPT_ERROR, "cannot accumulate {message}"));
    match stack.dims.split_first_mut() {
        Some((outer, inner)) if *inner == *array.dims => outer.len += 1,
        Some(_) => return refuse("arrays of different dimensionality"),
        None if array.dims.is_empty() => return refuse("empty arrays"),
        None if array.dims.len() >= MAXDIM => {
            let message = format!("number of array dimensions ({}) exceeds the maximum allowed ({MAXDIM})", MAXDIM + 1);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        None => stack.dims = [ArrayDim { len: 1, lower: 1 }].into_iter().chain(array.dims).collect(),
    }

    let count = stack.values.len() + array.values.len();
    if count > stack.values.capacity() {
        interrupt::allocate(count.max(2 * stack.values.len()) * ELEMENT_BYTES)?;
    }
    stack.values.extend(array.values);
    Ok(())
}

/// Evaluates `ARRAY[…]` whose elements are arrays. NULL counts as an empty array.
fn make_nested_array(arrays: Vec<Value>) -> Result<Value> {
    fn shape(value: &Value) -> &[ArrayDim] {
        if let Value::Array(array) = value { &array.dims } else { &[] }
    }

    if arrays.windows(2).any(|pair| shape(&pair[0]) != shape(&pair[1])) {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "multidimensional arrays must have array expressions with matching dimensions");
    }

    let mut stack = Box::new(Array::empty());
    for array in arrays {
        if !shape(&array).is_empty() {
            append_subarray(&mut stack, array)?;
        }
    }
    Ok(Value::Array(stack))
}

impl Compiler<'_> {
    pub fn array(self, elements: &[Expr], is_nested: bool) -> Result<CompiledExpr> {
        let elements = self.compile_all(elements)?;
        Ok(CompiledExpr::computation(move |scope| {
            let elements = eval_all(&elements, scope)?;
            if is_nested { make_nested_array(elements) } else { Ok(make_array(elements)) }
        }))
    }

    pub fn row(self, fields: &[Expr], names: Option<Arc<[String]>>) -> Result<CompiledExpr> {
        let types = Vec::from_iter(fields.iter().map(|field| field.ty));
        let fields = self.compile_all(fields)?;
        Ok(CompiledExpr::computation(move |scope| {
            // The type `record` does not lead a kernel to the types of these fields.
            types.iter().filter(|ty| **ty >= FIRST_USER).for_each(|ty| kernel::register_type(*ty));
            Ok(Value::Record(Box::new(Record {
                values: eval_all(&fields, scope)?,
                types: types.clone(),
                names: names.clone(),
            })))
        }))
    }

    pub fn field(self, row: &Expr, at: usize) -> Result<CompiledExpr> {
        let row = self.compile(row)?;
        Ok(CompiledExpr::computation(move |scope| {
            row.inspect(scope, |row, _| match row {
                Value::Record(row) if at < row.values.len() => copy_of(&row.values[at]),
                _ => Ok(Value::Null),
            })
        }))
    }

    /// Compiles an assignment to fields of a composite value, as in `SET row.field = …`. The assigned expression can
    /// read the field's old value through the placeholder node `CaseTest`.
    pub fn field_store(self, store: &FieldStore) -> Result<CompiledExpr> {
        let row = self.compile(&store.arg)?;
        let types = store.types.clone();
        let positions = Vec::from_iter(store.fields.iter().map(|(at, _)| *at));
        let sources = self.compile_all(store.fields.iter().map(|(_, source)| source))?;

        Ok(CompiledExpr::computation(move |scope| {
            let mut row = match row.value(scope)? {
                Value::Record(row) => row,
                _ => Box::new(Record::new(types.clone(), vec![Value::Null; types.len()])),
            };
            for (at, source) in positions.iter().zip(&sources) {
                let field =
                    row.values.get_mut(*at).ok_or_else(|| malformed_expr_error("an assignment to a missing field"))?;
                *field = scope.with_placeholder(std::mem::replace(field, Value::Null), |scope| source.value(scope))?;
            }
            Ok(Value::Record(row))
        }))
    }

    /// Compiles the cast of a table's row to the row type `to` of an ancestor.
    pub fn convert_row(self, row: &Expr, to: u32) -> Result<CompiledExpr> {
        let [Some(source), Some(target)] = [row.ty, to].map(catalog::fields) else {
            return Err(malformed_expr_error("a conversion of a value that is no row"));
        };
        let position = |name: &str| source.columns.iter().position(|column| column.name == name);
        let positions = Vec::from_iter(target.columns.iter().map(|column| position(&column.name)));

        let row = self.compile(row)?;
        let types = Vec::from_iter(target.columns.iter().map(|column| column.ty));
        Ok(CompiledExpr::computation(move |scope| {
            let Value::Record(row) = row.value(scope)? else { return Ok(Value::Null) };
            let field = |at: &Option<usize>| at.and_then(|at| row.values.get(at).cloned()).unwrap_or(Value::Null);
            Ok(record_of(types.clone(), positions.iter().map(field).collect()))
        }))
    }
}
