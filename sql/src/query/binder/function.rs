//! PostgreSQL's functions in DataFusion's expressions: computed by `pg`, a batch of rows at a time.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, BinaryBuilder, Float64Array, Int64Array},
    datatypes::{DataType, FieldRef, Float32Type, Float64Type, Int32Type, Int64Type},
    row::{RowConverter, SortField},
};
use catalog::{
    error::{SqlError, SqlResult},
    types::{
        ColumnType, Datum, PgType,
        arrow::{ColumnBuilder, datum_at},
        values,
    },
};
use datafusion::{
    common::{Result, ScalarValue, tree_node::TreeNode},
    logical_expr::{
        ColumnarValue, Expr as Df, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
    },
};
use pg::{Computation, Value};

use super::held::{Held, field};
use crate::{
    codec::{
        TableCodec,
        locator::{self, Locator},
    },
    memory,
    query::{failure::external, run::HoleFunction},
};

/// What a function does.
#[derive(Clone, Debug)]
pub(super) enum Work {
    /// `pg` computes an expression; the text tells it from others.
    Computed(Arc<Computation>, String),
    /// An extension computes a number from the stored bytes of two values.
    Distance(pg::extensions::Distance),
    /// The `ctid` of a row, from its key columns. `exact`: a hashed locator is 54000.
    Locator { codec: Arc<TableCodec>, exact: bool },
    /// The same column, which the optimizer does not recognise.
    Same,
    /// The same value in another form.
    Held,
    /// Bytes that compare as the value does.
    Key,
    /// Bytes that are equal when Arrow finds the values equal, or both are NULL.
    NullSafe,
    /// A number that compares as a float does: −0 is 0, NaN the greatest.
    FloatKey,
    /// The float of such a number.
    FloatOfKey,
}

/// A call of a function whose value has this form.
pub(super) fn call(name: &str, work: Work, arguments: Vec<Held>, form: ColumnType) -> Df {
    called(name, work, arguments, form, Volatility::Immutable)
}

/// The same for one that may give another value each time.
pub(super) fn called(name: &str, work: Work, arguments: Vec<Held>, form: ColumnType, volatility: Volatility) -> Df {
    let signature =
        if arguments.is_empty() { Signature::nullary(volatility) } else { Signature::any(arguments.len(), volatility) };
    let (exprs, forms) = arguments.into_iter().map(|argument| (argument.expr, argument.form)).unzip();
    let gives = match work {
        Work::Key | Work::NullSafe => Arc::new(arrow::datatypes::Field::new("", DataType::Binary, true)),
        _ => field("", form),
    };
    ScalarUDF::new_from_impl(PgFunction { name: name.to_owned(), work, forms, form, gives, signature }).call(exprs)
}

/// Whether an expression may raise an error for some row, or has an effect.
pub fn may_fail(expr: &Df) -> bool {
    let is_harmless = |function: &dyn ScalarUDFImpl| match function.downcast_ref::<PgFunction>() {
        Some(own) => !matches!(own.work, Work::Computed(..) | Work::Distance(_) | Work::Locator { .. }),
        None => function.is::<HoleFunction>(),
    };
    let fails = |expr: &Df| matches!(expr, Df::ScalarFunction(call) if !is_harmless(call.func.inner().as_ref()));
    expr.exists(|expr| Ok(fails(expr))).unwrap_or(true)
}

#[derive(Debug)]
struct PgFunction {
    name: String,
    work: Work,
    forms: Vec<ColumnType>,
    form: ColumnType,
    gives: FieldRef,
    signature: Signature,
}

impl PgFunction {
    fn identity(&self) -> (&str, &str, &[ColumnType], ColumnType) {
        let text = if let Work::Computed(_, text) = &self.work { text } else { "" };
        (&self.name, text, &self.forms, self.form)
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
        Ok(self.gives.data_type().clone())
    }
    fn return_field_from_args(&self, _arguments: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::clone(&self.gives))
    }
    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let one = arguments.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)))
            && self.signature.volatility != Volatility::Volatile;
        let rows = if one { 1 } else { arguments.number_rows };
        let arrays =
            arguments.args.into_iter().map(|argument| argument.into_array(rows)).collect::<Result<Vec<_>>>()?;
        let result = self.rows(&arrays, rows).map_err(external)?;
        Ok(if one {
            ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?)
        } else {
            ColumnarValue::Array(result)
        })
    }
}

impl PgFunction {
    fn locators(&self, codec: &TableCodec, exact: bool, key: &[ArrayRef], rows: usize) -> SqlResult<ArrayRef> {
        let mut builder = ColumnBuilder::stored(self.form, rows);
        for row in 0..rows {
            let key = key.iter().map(|column| datum_at(column, row)).collect::<SqlResult<Vec<_>>>()?;
            // An outer join has found no row.
            let locator = (!key.iter().any(Datum::is_null)).then(|| Locator::of(codec, &key)).transpose()?;
            if exact && locator.is_some_and(|locator| !locator.is_exact()) {
                return Err(locator::ambiguous());
            }
            builder.push(&values::datum(locator.map_or(Value::Null, Locator::value), self.form)?)?;
        }
        Ok(builder.finish())
    }

    fn rows(&self, arguments: &[ArrayRef], rows: usize) -> SqlResult<ArrayRef> {
        match &self.work {
            Work::Computed(computation, _) => {
                let mut given = Vec::with_capacity(rows);
                for row in 0..rows {
                    let values = arguments.iter().zip(&self.forms).map(|(column, form)| value_at(column, row, *form));
                    given.push(values.collect::<SqlResult<Vec<Value>>>()?);
                }
                let mut builder = ColumnBuilder::stored(self.form, rows);
                for row in memory::bounded(None, || computation.run(given))? {
                    let value = row.into_iter().next().unwrap_or(Value::Null);
                    builder.push(&values::datum(value, self.form)?)?;
                }
                Ok(builder.finish())
            }
            Work::Distance(distance) => {
                let pairs = arguments[0].as_binary::<i32>().iter().zip(arguments[1].as_binary::<i32>());
                let each = pairs.map(|(left, right)| left.zip(right).map(|(left, right)| distance(left, right)));
                Ok(Arc::new(each.map(Option::transpose).collect::<pg::Result<Float64Array>>()?))
            }
            Work::Locator { codec, exact } => self.locators(codec, *exact, arguments, rows),
            Work::Same => Ok(Arc::clone(&arguments[0])),
            Work::Held => {
                let mut builder = ColumnBuilder::stored(self.form, rows);
                for row in 0..rows {
                    let value = value_at(&arguments[0], row, self.forms[0])?;
                    builder.push(&values::datum(value, self.form)?)?;
                }
                Ok(builder.finish())
            }
            Work::Key => {
                let (mut keys, mut key) = (BinaryBuilder::with_capacity(rows, rows * 8), Vec::new());
                for row in 0..rows {
                    match value_at(&arguments[0], row, self.forms[0])? {
                        Value::Null => keys.append_null(),
                        value => {
                            key.clear();
                            pg::keys::write(self.forms[0].pg_type.oid(), &value, &mut key)?;
                            keys.append_value(&key);
                        }
                    }
                }
                Ok(Arc::new(keys.finish()))
            }
            Work::NullSafe => {
                let converter = RowConverter::new(vec![SortField::new(arguments[0].data_type().clone())]);
                let keys = converter.and_then(|converter| converter.convert_columns(arguments)?.try_into_binary());
                Ok(Arc::new(keys.map_err(|error| SqlError::internal(error.to_string()))?))
            }
            Work::FloatKey => {
                let floats: Float64Array = match arguments[0].data_type() {
                    DataType::Float32 => arguments[0].as_primitive::<Float32Type>().unary(f64::from),
                    _ => arguments[0].as_primitive::<Float64Type>().clone(),
                };
                let keys: Int64Array = floats.unary(float_key);
                Ok(Arc::new(keys))
            }
            Work::FloatOfKey => {
                let floats: Float64Array = arguments[0].as_primitive::<Int64Type>().unary(float_of_key);
                Ok(Arc::new(floats))
            }
        }
    }
}

fn float_key(value: f64) -> i64 {
    let value = if value.is_nan() { f64::NAN.abs() } else { value + 0.0 };
    let bits = value.to_bits() as i64;
    if bits < 0 { !bits ^ i64::MIN } else { bits }
}

fn float_of_key(key: i64) -> f64 {
    f64::from_bits(if key < 0 { !(key ^ i64::MIN) } else { key } as u64)
}

/// A value of a column that has this form.
pub fn value_at(column: &ArrayRef, row: usize, form: ColumnType) -> SqlResult<Value> {
    if column.is_null(row) {
        return Ok(Value::Null);
    }
    Ok(match (form.pg_type, column.data_type()) {
        (PgType::Int4, DataType::Int32) => Value::Int4(column.as_primitive::<Int32Type>().value(row)),
        (PgType::Int8, DataType::Int64) => Value::Int8(column.as_primitive::<Int64Type>().value(row)),
        (PgType::Float8, DataType::Float64) => Value::Float8(column.as_primitive::<Float64Type>().value(row)),
        (PgType::Text | PgType::Varchar | PgType::Name, DataType::Utf8) => {
            Value::Text(column.as_string::<i32>().value(row).to_owned())
        }
        _ => values::value(&datum_at(column, row)?, form)?,
    })
}

/// The rows of some columns.
pub fn rows_of(columns: &[ArrayRef], forms: &[ColumnType], count: usize) -> SqlResult<Vec<Vec<Value>>> {
    let row = |row: usize| columns.iter().zip(forms).map(|(column, form)| value_at(column, row, *form)).collect();
    (0..count).map(row).collect()
}

/// Columns of some rows.
pub(super) fn columns_of(rows: Vec<Vec<Value>>, forms: &[ColumnType]) -> SqlResult<Vec<ArrayRef>> {
    let mut builders: Vec<ColumnBuilder> = forms.iter().map(|form| ColumnBuilder::stored(*form, rows.len())).collect();
    for row in rows {
        if row.len() < forms.len() {
            return Err(SqlError::internal("a row has fewer values than columns"));
        }
        for ((value, form), builder) in row.into_iter().zip(forms).zip(&mut builders) {
            builder.push(&values::datum(value, *form)?)?;
        }
    }
    Ok(builders.iter_mut().map(ColumnBuilder::finish).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_compare_by_their_keys() {
        let ordered = [f64::NEG_INFINITY, -1.5, -1e-300, 0.0, 1e-300, 2.0, f64::INFINITY, f64::NAN];
        assert!(ordered.windows(2).all(|pair| float_key(pair[0]) < float_key(pair[1])));
        assert_eq!(float_key(-0.0), float_key(0.0));
        assert_eq!(float_key(-f64::NAN), float_key(f64::NAN));
        assert!(ordered.iter().all(|value| value.is_nan() || float_of_key(float_key(*value)) == *value));
    }
}
