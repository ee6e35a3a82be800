//! Set-returning functions, and functions in FROM (manual, 7.2.1.4 and 38.5.9).
//!
//! `generate_series`, `string_to_table` and SQL functions produce their values on demand. Any other call computes all
//! values up front.

use std::{sync::Arc, vec};

use rupg_common::Result;
use rupg_func::{Call, SetKernel};
use rupg_types::{Value, oid};

use super::{Environment, LazyCompiledExpr, Scalar, function::Function};
use crate::{
    functions::{
        column_definitions::{self, ResultColumn},
        native, overrides,
    },
    runtime::ValueStream,
    tree::{Column, Expr, ExprKind},
};

/// The batch size of `generate_series` over timestamps or numerics: the number of values that one call into the rupg
/// library computes.
const SERIES_BATCH: usize = 64;
/// The number of rows that a user-defined function in FROM computes at a time. The function's SET clauses and result
/// casts are set up once per batch rather than once per row.
const FUNCTION_BATCH: usize = 256;
/// The oids of `generate_series`.
const GENERATE_SERIES: [u32; 9] = [938, 939, 1066, 1067, 1068, 1069, 3259, 3260, 6274];
/// The oids of `string_to_table`, without and with the null-string argument.
const STRING_TO_TABLE: [u32; 2] = [6160, 6161];

/// A function call that returns any number of rows.
#[derive(Clone, Debug, PartialEq)]
pub struct SetCall {
    program: LazyCompiledExpr<CompiledCall>,
    /// The number of output columns, if each returned row is expanded into columns. `None` if each value is one column.
    column_count: Option<usize>,
    /// True if the call is in FROM rather than in a select list. In FROM, PostgreSQL always runs a function to
    /// completion.
    is_in_from: bool,
    /// The columns with their base types, if the call may return anonymous rows with other fields.
    checked_columns: Option<Arc<[ResultColumn]>>,
}

enum CompiledCall {
    Set(Box<Function>, Vec<Scalar>),
    Single(Scalar),
    /// JSON_TABLE or XMLTABLE, which evaluates to the array of its rows.
    Table(Scalar),
}

impl SetCall {
    /// Creates a call in a select list. Its rows have one column, which may be a record.
    pub fn in_select_list(expr: Expr) -> Self {
        SetCall { program: LazyCompiledExpr::new(expr), column_count: None, is_in_from: false, checked_columns: None }
    }

    /// Creates a call in FROM with these columns. An expression that is not set-returning yields one row.
    pub fn in_from(expr: Expr, columns: &[Column]) -> Self {
        let is_scalar = matches!(columns, [only] if only.ty == expr.ty);
        // A function's rows already have the types of its columns.
        let returns_any_row = !is_scalar
            && expr.ty == oid::RECORD
            && !matches!(expr.kind, ExprKind::Func(_) | ExprKind::JsonTable(_) | ExprKind::XmlTable(_));
        let field = |column: &Column| ResultColumn {
            name: String::new(),
            oid: crate::tree::base_type(column.ty),
            type_mod: -1,
        };
        let checked_columns = returns_any_row.then(|| columns.iter().map(field).collect());

        let width = (!is_scalar).then_some(columns.len());
        SetCall { program: LazyCompiledExpr::new(expr), column_count: width, is_in_from: true, checked_columns }
    }

    /// Returns the function call as an expression.
    pub fn expr(&self) -> &Expr {
        self.program.expr()
    }

    /// Evaluates the arguments for the current row, and calls the function.
    pub fn start(&self, environment: &mut dyn Environment) -> Result<SetRows> {
        let program = self.program.get(|expr| match &expr.kind {
            ExprKind::Func(call) if call.retset => {
                let function = Function::of_call(call, expr.ty, environment.runtime())?;
                Ok(CompiledCall::Set(Box::new(function), call.args.iter().cloned().map(Scalar::new).collect()))
            }
            ExprKind::JsonTable(_) | ExprKind::XmlTable(_) => Ok(CompiledCall::Table(Scalar::new(expr.clone()))),
            _ => Ok(CompiledCall::Single(Scalar::new(expr.clone()))),
        })?;

        let source = match program {
            CompiledCall::Single(value) => ValueSource::Values(vec![value.eval(environment)?].into_iter()),
            CompiledCall::Table(rows) => match rows.eval(environment)? {
                Value::Array(rows) => ValueSource::Elements(rows.values.into_iter()),
                _ => ValueSource::Values(vec::IntoIter::default()),
            },
            CompiledCall::Set(function, arguments) => {
                let arguments =
                    arguments.iter().map(|argument| argument.eval(environment)).collect::<Result<Vec<_>>>()?;
                match function.stream(&arguments, self.is_in_from, environment.runtime())? {
                    Some(stream) => {
                        let batch_size = if self.is_in_from { FUNCTION_BATCH } else { 1 };
                        ValueSource::Stream { stream: Some(stream), batch_size, batch: vec::IntoIter::default() }
                    }
                    None => ValueSource::new(function, arguments, environment)?,
                }
            }
        };

        let is_running = matches!(&source, ValueSource::Stream { stream: Some(stream), .. } if !stream.is_complete());
        Ok(SetRows {
            must_be_stored: self.is_in_from && is_running,
            source,
            column_count: self.column_count,
            checked_columns: self.checked_columns.clone(),
        })
    }
}

/// An iterator over the rows that a set-returning call has yet to return.
pub struct SetRows {
    /// The rows come from a running function in FROM. The caller must read and store all of them before using any.
    pub must_be_stored: bool,
    source: ValueSource,
    column_count: Option<usize>,
    checked_columns: Option<Arc<[ResultColumn]>>,
}

impl SetRows {
    /// Replaces `row` by the next row; `false` at the end. Fails with 42804 for a row that does not fit the columns.
    pub fn next(&mut self, environment: &mut dyn Environment, row: &mut Vec<Value>) -> Result<bool> {
        row.clear();
        match self.source.next(environment)? {
            None => return Ok(false),
            Some(Value::Record(record)) if self.column_count.is_some() => {
                if let Some(columns) = &self.checked_columns
                    && !record.types.iter().eq(columns.iter().map(|column| &column.oid))
                {
                    environment.runtime().activate();
                    let types = Vec::from_iter(record.types.iter().copied().map(crate::tree::base_type));
                    column_definitions::check(&types, columns)?;
                }
                *row = record.values;
            }
            Some(value) => row.push(value),
        }

        if let Some(width) = self.column_count {
            row.resize(width, Value::Null);
        }
        Ok(true)
    }
}

enum ValueSource {
    /// A user-defined function that computes its values on demand. `batch` holds the values that are computed but not
    /// yet returned, and `stream` produces the rest.
    Stream {
        stream: Option<Box<dyn ValueStream>>,
        batch_size: usize,
        batch: vec::IntoIter<Value>,
    },
    Values(vec::IntoIter<Value>),
    Elements(vec::IntoIter<Option<Value>>),
    Fields(StringToTableIter),
    Integers {
        next: Option<i64>,
        last: i64,
        step: i64,
        is_int4: bool,
    },
    /// A `generate_series` that is computed in batches. `batch` holds the values that are computed but not yet
    /// returned. `arguments` holds the arguments for generating the rest of the series.
    Series {
        kernel: SetKernel,
        arguments: Option<Vec<Value>>,
        batch: vec::IntoIter<Vec<Value>>,
    },
}

impl ValueSource {
    fn new(function: &Function, mut arguments: Vec<Value>, environment: &dyn Environment) -> Result<Self> {
        if let (overrides::UNNEST, [Value::Array(array)]) = (function.row.oid, &mut arguments[..]) {
            return Ok(ValueSource::Elements(std::mem::take(&mut array.values).into_iter()));
        }

        if STRING_TO_TABLE.contains(&function.row.oid)
            && let [Value::Text(text), rest @ ..] = &mut arguments[..]
        {
            let [delimiter, null] = [0, 1].map(|at| rest.get(at).and_then(Value::as_str).map(str::to_owned));
            let start = (!text.is_empty()).then_some(0);
            return Ok(ValueSource::Fields(StringToTableIter {
                text: std::mem::take(text),
                delimiter,
                null_string: null,
                start,
            }));
        }

        if GENERATE_SERIES.contains(&function.row.oid) && !function.skips(&arguments) {
            let integer = |at: usize| arguments.get(at).map_or(Some(1), Value::as_i64);
            if let (next, Some(last), Some(step @ (..=-1 | 1..))) = (integer(0), integer(1), integer(2)) {
                return Ok(ValueSource::Integers {
                    next,
                    last,
                    step,
                    is_int4: function.row.result == rupg_types::oid::INT4,
                });
            }
            if let Some(kernel) = native::body(function.row.oid).set_kernel {
                return Ok(ValueSource::Series { kernel, arguments: Some(arguments), batch: vec::IntoIter::default() });
            }
        }

        Ok(ValueSource::Values(function.call_set(&arguments, environment.runtime())?.into_iter()))
    }

    fn next(&mut self, environment: &dyn Environment) -> Result<Option<Value>> {
        Ok(match self {
            ValueSource::Stream { stream, batch_size, batch } => {
                if let Some(mut rest) = stream.take_if(|_| batch.len() == 0) {
                    *batch = rest.next(*batch_size, environment.runtime())?.into_iter();
                    *stream = (batch.len() == *batch_size).then_some(rest);
                }
                batch.next()
            }
            ValueSource::Values(values) => values.next(),
            ValueSource::Elements(elements) => elements.next().map(|element| element.unwrap_or(Value::Null)),
            ValueSource::Fields(fields) => fields.next(),
            ValueSource::Integers { next, last, step, is_int4 } => {
                let current = next.filter(|current| if *step > 0 { *current <= *last } else { *current >= *last });
                *next = current.and_then(|current| current.checked_add(*step));
                current.map(|current| if *is_int4 { Value::Int4(current as i32) } else { Value::Int8(current) })
            }
            ValueSource::Series { kernel, arguments, batch } => {
                if let Some(mut rest) = arguments.take_if(|_| batch.len() == 0) {
                    let want = Some(SERIES_BATCH + 1);
                    let call = Call { session: environment.runtime(), args: &[], ret: 0, variadic: false, want };
                    let mut rows = kernel(&call, &rest)?;
                    // The row beyond the batch becomes the start of the next call.
                    if rows.len() > SERIES_BATCH {
                        rest.splice(..1, rows.pop().unwrap_or_default());
                        *arguments = Some(rest);
                    }
                    *batch = rows.into_iter();
                }
                batch.next().and_then(|mut row| row.pop())
            }
        })
    }
}

/// An iterator over the remaining fields of a `string_to_table` call.
struct StringToTableIter {
    text: String,
    /// The delimiter. With `None`, each character is a field.
    delimiter: Option<String>,
    null_string: Option<String>,
    /// The offset of the next field; `None` at the end.
    start: Option<usize>,
}

impl StringToTableIter {
    fn next(&mut self) -> Option<Value> {
        let rest = &self.text[self.start?..];
        let (field, behind) = match self.delimiter.as_deref() {
            None => {
                let (first, behind) = rest.split_at(rest.chars().next()?.len_utf8());
                (first, Some(behind))
            }
            Some(delimiter)
                if !delimiter.is_empty()
                    && let Some((field, behind)) = rest.split_once(delimiter) =>
            {
                (field, Some(behind))
            }
            Some(_) => (rest, None),
        };

        self.start = behind.map(|behind| self.text.len() - behind.len());
        Some(if self.null_string.as_deref() == Some(field) { Value::Null } else { Value::text(field) })
    }
}
