//! FlareDB's own scalar functions (UDFs) in DataFusion expressions.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, BinaryBuilder, Float64Array, Int64Array},
    compute::SortOptions,
    datatypes::{DataType, Field, FieldRef, Float32Type, Float64Type, Int64Type},
    row::{RowConverter, SortField},
};
use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType},
};
use datafusion::{
    common::{
        Result, ScalarValue,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    logical_expr::{
        ColumnarValue, Expr as Df, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
    },
};
use table::read::arrow_values::{column_of, values_of};

use super::{
    encoding::{BoundExpr, field, is_enum},
    interpreter::Interpreter,
};
use crate::{
    failure::{external, from_datafusion, several_rows},
    kernel::{
        float_key::{exact_float_key, float_key, float_of_key},
        jsonb,
        memo::MemoKey,
        wide_sum,
    },
    query_lease::QueryLease,
};

/// The computation that a `PgFunction` performs.
#[derive(Clone, Debug)]
pub(super) enum Kernel {
    /// Evaluates an expression row by row with the `pg::eval` interpreter.
    Interpret(Arc<Interpreter>),
    /// Computes an extension's distance function from the stored bytes of two values.
    Distance(pg::extensions::Distance),
    /// Extracts the field with this key from jsonb documents: as jsonb for `->`, or as text for `->>`.
    JsonbField(String),
    /// Packs all arguments into Arrow's row format, whose bytes sort like the rows.
    Pack(Arc<RowFormat>),
    /// Extracts the column at this position from rows made by `Pack`.
    Unpack(Arc<RowFormat>, usize),
    /// Converts numerics to 256-bit decimals for summing; see [`wide_sum::decimals`].
    WideDecimal,
    /// Returns the display scale of each numeric; see [`wide_sum::scales`].
    Scale,
    /// Converts sums of 256-bit decimals back to numerics; see [`wide_sum::numerics`].
    WideSum,
    /// Returns its argument unchanged.
    Same,
    /// Returns the first value of a scalar subquery. Fails with 21000 if the second argument, its row count, exceeds 1.
    OnlyRow,
    /// Converts a value to another representation of the same SQL type.
    Convert,
    /// Encodes a value as a byte key that sorts like the value.
    Key,
    /// Encodes a value as bytes that are equal exactly if the values are equal or both NULL.
    NullSafe,
    /// Maps a float to an integer with PostgreSQL's float order: −0 equals 0, and NaN is the greatest.
    FloatKey,
    /// Like `FloatKey`, but keeps −0 distinct from 0.
    ExactFloatKey,
    /// The inverse of `ExactFloatKey`.
    FloatOfKey,
}

/// The columns of rows in Arrow's row format.
#[derive(Debug)]
pub(super) struct RowFormat {
    pub fields: Vec<(DataType, SortOptions)>,
    converter: RowConverter,
}

impl RowFormat {
    pub fn new(fields: Vec<(DataType, SortOptions)>) -> SqlResult<Arc<Self>> {
        let sort_fields =
            fields.iter().map(|(data_type, order)| SortField::new_with_options(data_type.clone(), *order));
        Ok(Arc::new(RowFormat {
            converter: RowConverter::new(sort_fields.collect()).map_err(from_datafusion)?,
            fields,
        }))
    }
}

/// Returns a call of `kernel` whose result has the column type `form`.
pub(super) fn call(name: &str, kernel: Kernel, arguments: Vec<BoundExpr>, form: ColumnType) -> Df {
    let (exprs, forms) = arguments.into_iter().map(|argument| (argument.expr, argument.form)).unzip();
    PgFunction::udf(name, kernel, forms, form).call(exprs)
}

/// Returns the expression that EXPLAIN shows for a subquery that has not run. `null` has the subquery's type.
pub fn placeholder(null: ScalarValue) -> Df {
    let form = catalog::types::arrow::column_type_of(&null.data_type()).unwrap_or(PgType::Text.plain());
    let name = "InitPlan".to_owned();
    let result_field = Arc::new(Field::new("", null.data_type(), true));
    let argument_types = vec![form];
    let signature = Signature::any(1, Volatility::Immutable);
    let function = PgFunction {
        name,
        kernel: Kernel::Same,
        argument_types,
        result_type: form,
        result_field,
        signature,
        lease: None,
    };
    ScalarUDF::new_from_impl(function).call(vec![Df::Literal(null, None)])
}

/// Whether an expression may raise an error for some row.
pub fn may_fail(expr: &Df) -> bool {
    let is_harmless = |function: &dyn ScalarUDFImpl| {
        function.downcast_ref::<PgFunction>().is_some_and(|pg_function| {
            !matches!(pg_function.kernel, Kernel::Interpret(_) | Kernel::Distance(_) | Kernel::OnlyRow)
        })
    };
    let fails = |expr: &Df| matches!(expr, Df::ScalarFunction(call) if !is_harmless(call.func.inner().as_ref()));
    expr.exists(|expr| Ok(fails(expr))).unwrap_or(true)
}

/// Returns the value that `expr` widens or encodes for a comparison, or else `expr`. Either both are NULL or neither.
pub fn key_operand(expr: &Df) -> &Df {
    let is_key = |function: &PgFunction| matches!(function.kernel, Kernel::Key | Kernel::FloatKey | Kernel::Same);
    match expr {
        Df::Cast(cast) => key_operand(&cast.expr),
        Df::ScalarFunction(call) if call.func.inner().downcast_ref::<PgFunction>().is_some_and(is_key) => {
            key_operand(&call.args[0])
        }
        _ => expr,
    }
}

/// Writes a call for EXPLAIN; `None` unless `function` is one of these. Functions that only encode a value are left out.
pub fn call_text(function: &ScalarUDF, arguments: &[String]) -> Option<String> {
    let function = function.inner().downcast_ref::<PgFunction>()?;
    Some(match &function.kernel {
        Kernel::Interpret(interpreter) => interpreter.explain(arguments)?,
        Kernel::Distance(_) => format!("{}({})", function.name, arguments.join(", ")),
        Kernel::JsonbField(key) => {
            let operator = if function.result_type.pg_type == PgType::Text { "->>" } else { "->" };
            format!("({} {operator} {}::text)", arguments.first()?, analyzer::deparse::literal(key))
        }
        Kernel::Pack(_) => format!("ROW({})", arguments.join(", ")),
        Kernel::Unpack(_, at) => format!("({}).f{}", arguments.first()?, at + 1),
        Kernel::Same if function.name == "InitPlan" => "(InitPlan)".to_owned(),
        _ => arguments.first()?.clone(),
    })
}

/// Returns whether `function` turns a value into a key that EXPLAIN cannot turn back.
pub fn is_key_encoder(function: &ScalarUDF) -> bool {
    let kernel = function.inner().downcast_ref::<PgFunction>().map(|function| &function.kernel);
    matches!(kernel, Some(Kernel::Key | Kernel::NullSafe | Kernel::FloatKey))
}

/// Returns the time that one row takes in the parts of `expr` that are computed value by value, in microseconds.
pub fn row_cost(expr: &Df) -> f64 {
    /// The cost of one call of the interpreter or of a key encoder.
    const CALL: f64 = 0.03;
    /// The cost of converting one value from Arrow.
    const VALUE: f64 = 0.02;

    let mut cost = 0.0;
    _ = expr.apply(|part| {
        if let Df::ScalarFunction(call) = part
            && let Some(function) = call.func.inner().downcast_ref::<PgFunction>()
        {
            cost += match &function.kernel {
                Kernel::Interpret(interpreter) if interpreter.memo.is_some() => 0.0,
                Kernel::Interpret(_) | Kernel::Convert | Kernel::Key => CALL + VALUE * call.args.len() as f64,
                _ => 0.0,
            };
        }
        Ok(TreeNodeRecursion::Continue)
    });
    cost
}

#[derive(Clone, Debug)]
pub(super) struct PgFunction {
    pub name: String,
    pub kernel: Kernel,
    pub argument_types: Vec<ColumnType>,
    pub result_type: ColumnType,
    result_field: FieldRef,
    signature: Signature,
    /// Set on a worker, whose tasks are spawned outside of their query's lease.
    lease: Option<Arc<QueryLease>>,
}

/// Returns `function`, which from now on stops when `lease` ends.
pub fn with_lease(function: Arc<ScalarUDF>, lease: Option<&Arc<QueryLease>>) -> Arc<ScalarUDF> {
    match function.inner().downcast_ref::<PgFunction>() {
        Some(own) => Arc::new(ScalarUDF::new_from_impl(PgFunction { lease: lease.cloned(), ..own.clone() })),
        None => function,
    }
}

impl PgFunction {
    /// Returns the DataFusion function that runs `kernel`.
    pub fn udf(name: &str, kernel: Kernel, argument_types: Vec<ColumnType>, result_type: ColumnType) -> ScalarUDF {
        let signature = match argument_types.len() {
            0 => Signature::nullary(Volatility::Immutable),
            count => Signature::any(count, Volatility::Immutable),
        };
        let result_field = match kernel {
            Kernel::Key | Kernel::NullSafe => Arc::new(Field::new("", DataType::Binary, true)),
            Kernel::WideDecimal => Arc::new(Field::new("", wide_sum::DECIMAL, true)),
            _ => field("", result_type),
        };

        let name = name.to_owned();
        ScalarUDF::new_from_impl(PgFunction {
            name,
            kernel,
            argument_types,
            result_type,
            result_field,
            signature,
            lease: None,
        })
    }

    fn identity(&self) -> (&str, (&str, usize), &[ColumnType], ColumnType) {
        let detail = match &self.kernel {
            Kernel::Interpret(interpreter) => (interpreter.text.as_str(), 0),
            Kernel::JsonbField(key) => (key.as_str(), 0),
            Kernel::Unpack(_, at) => ("", *at),
            _ => ("", 0),
        };
        (&self.name, detail, &self.argument_types, self.result_type)
    }
}

impl PartialEq for PgFunction {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for PgFunction {}

impl Hash for PgFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl ScalarUDFImpl for PgFunction {
    fn name(&self) -> &str {
        &self.name
    }
    fn signature(&self) -> &Signature {
        &self.signature
    }
    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(self.result_field.data_type().clone())
    }
    fn return_field_from_args(&self, _arguments: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::clone(&self.result_field))
    }
    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(lease) = self.lease.clone().or_else(QueryLease::current) else { return self.invoke(arguments) };
        // In a join's condition, a function may run for millions of left rows before the join takes its next right row.
        lease.check()?;
        lease.enter(|| self.invoke(arguments))
    }
}

impl PgFunction {
    fn invoke(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = arguments.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let rows = if is_scalar { 1 } else { arguments.number_rows };
        let arrays =
            arguments.args.into_iter().map(|argument| argument.into_array(rows)).collect::<Result<Vec<_>>>()?;

        let result = self.evaluate_rows(&arrays, rows).map_err(external)?;
        if is_scalar {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }

    fn encode_keys(&self, column: ArrayRef) -> SqlResult<ArrayRef> {
        let mut keys = BinaryBuilder::with_capacity(column.len(), column.len() * 8);
        let mut key = Vec::new();
        let type_oid = self.result_type.pg_type.oid();
        let uses_stored_key = pg::eval::has_stored_sort_key(type_oid) && !pg::keys::has(type_oid);
        for value in values_of(&column, self.result_type)? {
            key.clear();
            if !uses_stored_key {
                pg::keys::write(type_oid, &value, &mut key)?;
            } else if !value.is_null() {
                key = pg::eval::stored_sort_key(type_oid, &value)?;
            }
            keys.append_option((!value.is_null()).then_some(&key));
        }
        Ok(Arc::new(keys.finish()))
    }

    fn evaluate_rows(&self, arguments: &[ArrayRef], rows: usize) -> SqlResult<ArrayRef> {
        match &self.kernel {
            Kernel::Interpret(interpreter) => interpreter.run(arguments, &self.argument_types, rows, self.result_type),
            Kernel::Distance(distance) => {
                let pairs = arguments[0].as_binary::<i32>().iter().zip(arguments[1].as_binary::<i32>());
                let distances = pairs.map(|(left, right)| left.zip(right).map(|(left, right)| distance(left, right)));
                Ok(Arc::new(distances.map(Option::transpose).collect::<pg::Result<Float64Array>>()?))
            }
            Kernel::JsonbField(key) if self.result_type.pg_type == PgType::Text => {
                jsonb::field_texts(arguments[0].as_binary(), key)
            }
            Kernel::JsonbField(key) => Ok(jsonb::fields(arguments[0].as_binary(), key)),
            Kernel::Pack(format) => pack(&format.converter, arguments),
            Kernel::Unpack(format, at) => {
                let converter = &format.converter;
                let rows = converter.from_binary(arguments[0].as_binary::<i32>().clone());
                Ok(converter.convert_rows(&rows).map_err(from_datafusion)?.swap_remove(*at))
            }
            Kernel::WideDecimal => wide_sum::decimals(arguments[0].as_binary()),
            Kernel::Scale => Ok(wide_sum::scales(arguments[0].as_binary())),
            Kernel::WideSum => wide_sum::numerics(arguments[0].as_primitive(), arguments[1].as_primitive()),
            Kernel::OnlyRow if arguments[1].as_primitive::<Int64Type>().iter().any(|rows| rows > Some(1)) => {
                Err(several_rows())
            }
            Kernel::Same | Kernel::OnlyRow => Ok(Arc::clone(&arguments[0])),
            Kernel::Convert => column_of([values_of(&arguments[0], self.argument_types[0])], self.result_type),
            Kernel::Key if is_enum(self.result_type) => {
                MemoKey::Bytes.apply(&arguments[0], &pg::Zone::utc(), |labels| self.encode_keys(labels))
            }
            Kernel::Key => self.encode_keys(Arc::clone(&arguments[0])),
            Kernel::NullSafe => {
                let converter = RowConverter::new(vec![SortField::new(arguments[0].data_type().clone())]);
                pack(&converter.map_err(from_datafusion)?, arguments)
            }
            Kernel::FloatKey | Kernel::ExactFloatKey => {
                let floats: Float64Array = match arguments[0].data_type() {
                    DataType::Float32 => arguments[0].as_primitive::<Float32Type>().unary(f64::from),
                    _ => arguments[0].as_primitive::<Float64Type>().clone(),
                };
                let keys: Int64Array = if let Kernel::FloatKey = self.kernel {
                    floats.unary(float_key)
                } else {
                    floats.unary(exact_float_key)
                };
                Ok(Arc::new(keys))
            }
            Kernel::FloatOfKey => {
                let floats: Float64Array = arguments[0].as_primitive::<Int64Type>().unary(float_of_key);
                Ok(Arc::new(floats))
            }
        }
    }
}

fn pack(converter: &RowConverter, columns: &[ArrayRef]) -> SqlResult<ArrayRef> {
    Ok(Arc::new(converter.convert_columns(columns).and_then(|rows| rows.try_into_binary()).map_err(from_datafusion)?))
}
