//! Vectorised `+ - * / %` with PostgreSQL's result types and errors. Overflow and underflow fail with 22003, and
//! division by zero with 22012.
//!
//! Mixed operands are first cast as in PostgreSQL. Two integers use the wider type, an integer and a numeric use
//! numeric, and a float with any other type uses double precision.
//!
//! Numerics are computed as 128-bit decimals. So a result has one scale for the whole column, whereas PostgreSQL
//! chooses one per value. A quotient gets at least [`DIVISION_SCALE`] fractional digits.

use std::{cell::Cell, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Datum as ArrowDatum, Decimal128Array},
    compute::kernels::{arity, numeric},
    datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Float32Type, Float64Type, i256},
    error::ArrowError,
};
use catalog::error::{SqlError, sql_error};
use datafusion::{
    common::{Result, ScalarValue},
    logical_expr::{
        ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
    },
};

use crate::failure::{external, too_wide};

/// The minimum number of fractional digits of a numeric quotient. It mirrors PostgreSQL's minimum of 16 significant
/// digits.
pub const DIVISION_SCALE: i8 = 16;

/// An overflow-checked arithmetic operator on two operands of one type. Numerics may differ in precision and scale.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Arithmetic {
    op: Operator,
    signature: Signature,
}

/// Returns `left op right` for two numbers, with the operands cast as PostgreSQL would cast them.
pub fn call(op: Operator, left: Expr, right: Expr, left_type: &DataType, right_type: &DataType) -> Result<Expr> {
    let (to_left, to_right) = operand_types(left_type, right_type);
    let to = |expr: Expr, from: &DataType, to: &DataType| match (from, to) {
        (from, to) if from == to => expr,
        _ => cast(expr, to.clone()),
    };
    let arguments = vec![to(left, left_type, &to_left), to(right, right_type, &to_right)];
    Ok(Arithmetic::function(op).call(arguments))
}

/// Returns the types that two numeric operands are cast to before the operation.
fn operand_types(left: &DataType, right: &DataType) -> (DataType, DataType) {
    use arrow::datatypes::DataType as D;
    let decimal = |from: &DataType| match from {
        D::Int16 => D::Decimal128(5, 0),
        D::Int32 => D::Decimal128(10, 0),
        D::Int64 => D::Decimal128(19, 0),
        other => other.clone(),
    };

    match (left, right) {
        (a, b) if a == b => (a.clone(), b.clone()),
        (D::Float32 | D::Float64, _) | (_, D::Float32 | D::Float64) => (D::Float64, D::Float64),
        (D::Decimal128(..), _) | (_, D::Decimal128(..)) => (decimal(left), decimal(right)),
        (D::Int64, _) | (_, D::Int64) => (D::Int64, D::Int64),
        (D::Int32, _) | (_, D::Int32) => (D::Int32, D::Int32),
        _ => (left.clone(), right.clone()),
    }
}

impl ScalarUDFImpl for Arithmetic {
    fn name(&self) -> &str {
        match self.op {
            Operator::Plus => "pg_add",
            Operator::Minus => "pg_sub",
            Operator::Multiply => "pg_mul",
            Operator::Divide => "pg_div",
            _ => "pg_mod",
        }
    }
    fn signature(&self) -> &Signature {
        &self.signature
    }
    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(match (&arguments[0], &arguments[1]) {
            (DataType::Decimal128(p, s), DataType::Decimal128(q, t)) => {
                let scale = result_scale(self.op, *s, *t);
                let digits = match self.op {
                    Operator::Plus | Operator::Minus => (*p as i8 - s).max(*q as i8 - t) + scale + 1,
                    Operator::Multiply => (p + q) as i8,
                    _ => i8::MAX,
                };
                DataType::Decimal128(digits.unsigned_abs().min(DECIMAL128_MAX_PRECISION), scale)
            }
            (same, _) => same.clone(),
        })
    }
    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result_type = arguments.return_field.data_type().clone();
        let [left, right] = <[ColumnarValue; 2]>::try_from(arguments.args)
            .map_err(|_| datafusion::common::DataFusionError::Internal("an operator takes two operands".into()))?;
        let is_scalar = matches!((&left, &right), (ColumnarValue::Scalar(_), ColumnarValue::Scalar(_)));

        let left = operand(left)?;
        let right = operand(right)?;
        let result = self.compute(left.as_ref(), right.as_ref(), &result_type)?;
        if is_scalar {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// An operand as Arrow's kernels take it: an array, or one value for all rows.
fn operand(value: ColumnarValue) -> Result<Box<dyn ArrowDatum>> {
    Ok(match value {
        ColumnarValue::Array(array) => Box::new(array),
        ColumnarValue::Scalar(scalar) => Box::new(scalar.to_scalar()?),
    })
}

fn result_scale(op: Operator, left: i8, right: i8) -> i8 {
    let max = DECIMAL128_MAX_PRECISION as i8;
    match op {
        Operator::Multiply => (left + right).min(max),
        Operator::Divide => left.max(right).max(DIVISION_SCALE),
        _ => left.max(right),
    }
}

impl Arithmetic {
    /// Returns the DataFusion function for one of `+ - * / %`.
    pub fn function(op: Operator) -> ScalarUDF {
        ScalarUDF::new_from_impl(Arithmetic { op, signature: Signature::any(2, Volatility::Immutable) })
    }

    /// Returns the operator that this function computes.
    pub fn operator(&self) -> Operator {
        self.op
    }

    fn compute(&self, left: &dyn ArrowDatum, right: &dyn ArrowDatum, result_type: &DataType) -> Result<ArrayRef> {
        match result_type {
            DataType::Decimal128(_, scale) => {
                let result = apply_to_decimals(self.op, left, right, *scale)?;
                Ok(Arc::new(result.as_primitive::<Decimal128Type>().clone().with_data_type(result_type.clone())))
            }
            DataType::Float32 | DataType::Float64 => apply_to_floats(self.op, left, right),
            integer => apply_arrow_kernel(self.op, left, right).map_err(|error| external(to_sql_error(error, integer))),
        }
    }
}

fn apply_arrow_kernel(op: Operator, left: &dyn ArrowDatum, right: &dyn ArrowDatum) -> Result<ArrayRef, ArrowError> {
    match op {
        Operator::Plus => numeric::add(left, right),
        Operator::Minus => numeric::sub(left, right),
        Operator::Multiply => numeric::mul(left, right),
        Operator::Divide => numeric::div(left, right),
        _ => numeric::rem(left, right),
    }
}

fn to_sql_error(error: ArrowError, data_type: &DataType) -> SqlError {
    match error {
        ArrowError::DivideByZero => SqlError::division_by_zero(),
        ArrowError::ArithmeticOverflow(_) => SqlError::out_of_range(match data_type {
            DataType::Int16 => "smallint",
            DataType::Int32 => "integer",
            _ => "bigint",
        }),
        other => SqlError::internal(other.to_string()),
    }
}

/// Applies `op` to floats. Raises PostgreSQL's errors (see its `float.h`) for overflow, underflow and division by zero.
fn apply_to_floats(op: Operator, left: &dyn ArrowDatum, right: &dyn ArrowDatum) -> Result<ArrayRef> {
    let out_of_range = |way: &str| Err(external(sql_error!(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: {way}")));

    let l = floats(left);
    let r = floats(right);
    let result =
        apply_arrow_kernel(op, left, right).map_err(|error| external(to_sql_error(error, &DataType::Float64)))?;

    let wide = arrow::compute::cast(&result, &DataType::Float64)?;
    let values = wide.as_primitive::<Float64Type>().values().iter().enumerate();
    for (row, value) in values.filter(|(_, value)| !value.is_normal()) {
        let (Some(a), Some(b)) = (l.get(row), r.get(row)) else { continue };
        if matches!(op, Operator::Divide | Operator::Modulo) && b == 0.0 && !a.is_nan() {
            return Err(external(SqlError::division_by_zero()));
        }
        if value.is_infinite() && a.is_finite() && b.is_finite() {
            return out_of_range("overflow");
        }
        if matches!(op, Operator::Multiply | Operator::Divide) && *value == 0.0 && a != 0.0 && b != 0.0 && b.is_finite()
        {
            return out_of_range("underflow");
        }
    }
    Ok(result)
}

/// Gives access to an operand by row index. A scalar operand has the same value in every row.
struct OperandRows<'a, T> {
    array: &'a dyn Array,
    scalar: bool,
    read: fn(&dyn Array, usize) -> T,
}

impl<T> OperandRows<'_, T> {
    fn get(&self, row: usize) -> Option<T> {
        let row = if self.scalar { 0 } else { row };
        (!self.array.is_null(row)).then(|| (self.read)(self.array, row))
    }
}

fn floats(operand: &dyn ArrowDatum) -> OperandRows<'_, f64> {
    let (array, scalar) = operand.get();
    let read = |array: &dyn Array, row: usize| match array.data_type() {
        DataType::Float32 => f64::from(array.as_primitive::<Float32Type>().value(row)),
        _ => array.as_primitive::<Float64Type>().value(row),
    };
    OperandRows { array, scalar, read }
}

fn decimals(operand: &dyn ArrowDatum) -> OperandRows<'_, i128> {
    let (array, scalar) = operand.get();
    OperandRows { array, scalar, read: |array, row| array.as_primitive::<Decimal128Type>().value(row) }
}

fn scale_of(operand: &dyn ArrowDatum) -> i8 {
    match operand.get().0.data_type() {
        DataType::Decimal128(_, scale) => *scale,
        _ => 0,
    }
}

/// Applies `op` to numerics. Computes exactly in 256 bits, and fails if a result does not fit a 128-bit decimal.
fn apply_to_decimals(op: Operator, left: &dyn ArrowDatum, right: &dyn ArrowDatum, scale: i8) -> Result<ArrayRef> {
    if let Some(array) = decimal_fast_path(op, left, right, scale) {
        return Ok(Arc::new(array.with_precision_and_scale(DECIMAL128_MAX_PRECISION, scale)?));
    }

    let l = decimals(left);
    let r = decimals(right);
    let left_scale = scale_of(left);
    let right_scale = scale_of(right);
    let len = if l.scalar { r.array.len() } else { l.array.len() };
    let mut values = Vec::with_capacity(len);
    for row in 0..len {
        values.push(match (l.get(row), r.get(row)) {
            (Some(a), Some(b)) => Some(decimal_value(op, (a, left_scale), (b, right_scale), scale).map_err(external)?),
            _ => None,
        });
    }

    let array = Decimal128Array::from(values).with_precision_and_scale(DECIMAL128_MAX_PRECISION, scale)?;
    Ok(Arc::new(array))
}

/// The fast path of decimal `+`, `-` and `*`. It applies if the mantissas fit in 64 bits and no rounding is needed, so
/// the result cannot overflow. Returns `None` otherwise.
fn decimal_fast_path(
    op: Operator,
    left: &dyn ArrowDatum,
    right: &dyn ArrowDatum,
    scale: i8,
) -> Option<Decimal128Array> {
    let factor = |operand| 10_i64.checked_pow(u32::try_from(scale - scale_of(operand)).ok()?).map(i128::from);
    match op {
        Operator::Multiply if scale_of(left) + scale_of(right) == scale => {
            map_narrow_mantissas(left, right, |a, b| a * b)
        }
        Operator::Plus | Operator::Minus => {
            let left_factor = factor(left)?;
            let right_factor = factor(right)? * if op == Operator::Plus { 1 } else { -1 };
            map_narrow_mantissas(left, right, |a, b| a * left_factor + b * right_factor)
        }
        _ => None,
    }
}

/// Applies `compute` to each pair of mantissas. Returns `None` if a mantissa exceeds 64 bits, or if an operand is the
/// constant NULL.
fn map_narrow_mantissas(
    left: &dyn ArrowDatum,
    right: &dyn ArrowDatum,
    compute: impl Fn(i128, i128) -> i128,
) -> Option<Decimal128Array> {
    let (left, left_is_scalar) = left.get();
    let (right, right_is_scalar) = right.get();
    let left = left.as_primitive_opt::<Decimal128Type>()?;
    let right = right.as_primitive_opt::<Decimal128Type>()?;

    let all_fit = Cell::new(true);
    let one = |a: i128, b: i128| {
        let narrow = (i128::from(a as i64), i128::from(b as i64));
        all_fit.set(all_fit.get() & (narrow == (a, b)));
        compute(narrow.0, narrow.1)
    };

    let only = |array: &Decimal128Array| array.iter().next().flatten();
    let result = match (left_is_scalar, right_is_scalar) {
        (true, false) => only(left).map(|a| right.unary(|b| one(a, b)))?,
        (false, true) => only(right).map(|b| left.unary(|a| one(a, b)))?,
        _ => arity::binary(left, right, one).ok()?,
    };
    all_fit.get().then_some(result)
}

/// Applies `op` to two (mantissa, scale) pairs. Returns the result's mantissa at `scale`, rounded half away from zero.
fn decimal_value(op: Operator, left: (i128, i8), right: (i128, i8), scale: i8) -> Result<i128, SqlError> {
    let overflow = too_wide;
    let aligned = |(mantissa, from): (i128, i8), to: i8| {
        i256::from_i128(mantissa).checked_mul(power_of_ten(to - from)?).ok_or_else(overflow)
    };

    let exact = match op {
        Operator::Plus => aligned(left, scale)?.checked_add(aligned(right, scale)?).ok_or_else(overflow)?,
        Operator::Minus => aligned(left, scale)?.checked_sub(aligned(right, scale)?).ok_or_else(overflow)?,
        Operator::Multiply => {
            let product = i256::from_i128(left.0).checked_mul(i256::from_i128(right.0)).ok_or_else(overflow)?;
            divide_rounded(product, power_of_ten(left.1 + right.1 - scale)?)
        }
        Operator::Divide | Operator::Modulo if right.0 == 0 => return Err(SqlError::division_by_zero()),
        Operator::Divide => {
            let dividend =
                i256::from_i128(left.0).checked_mul(power_of_ten(scale - left.1 + right.1)?).ok_or_else(overflow)?;
            divide_rounded(dividend, i256::from_i128(right.0))
        }
        _ => aligned(left, scale)?.checked_rem(aligned(right, scale)?).ok_or_else(overflow)?,
    };

    let limit = 10_i128.pow(u32::from(DECIMAL128_MAX_PRECISION));
    exact.to_i128().filter(|value| value.abs() < limit).ok_or_else(overflow)
}

fn power_of_ten(exponent: i8) -> Result<i256, SqlError> {
    i256::from_i128(10).checked_pow(exponent.max(0) as u32).ok_or_else(too_wide)
}

fn divide_rounded(dividend: i256, divisor: i256) -> i256 {
    let quotient = dividend.wrapping_div(divisor);
    let rest = dividend.wrapping_rem(divisor).wrapping_abs();
    let half_reached = rest.wrapping_mul(i256::from_i128(2)) >= divisor.wrapping_abs();
    let negative = (dividend < i256::ZERO) != (divisor < i256::ZERO);
    match (half_reached, negative) {
        (false, _) => quotient,
        (true, false) => quotient.wrapping_add(i256::ONE),
        (true, true) => quotient.wrapping_sub(i256::ONE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_round_half_away_from_zero() {
        let div = |a, b| decimal_value(Operator::Divide, (a, 0), (b, 0), 2).unwrap();
        assert_eq!((div(1, 3), div(2, 3), div(-2, 3), div(1, 8), div(-1, 8)), (33, 67, -67, 13, -13));
        let err = decimal_value(Operator::Divide, (1, 0), (0, 0), 2).unwrap_err();
        assert_eq!(err, SqlError::division_by_zero());
        assert!(decimal_value(Operator::Multiply, (i128::MAX / 4, 0), (10, 0), 0).is_err());
    }

    proptest::proptest! {
        #[test]
        fn narrow_decimals_equal_wide_ones(a: i64, b: i64, shift in 0..3, scales in (0..20_i8, 0..20_i8), op in 0..3_usize) {
            let (op, a) = ([Operator::Plus, Operator::Minus, Operator::Multiply][op], i128::from(a) << shift);
            let array = |value: i128, scale| Decimal128Array::from(vec![value]).with_precision_and_scale(38, scale).unwrap();
            let scale = result_scale(op, scales.0, scales.1);
            let wide = decimal_value(op, (a, scales.0), (b.into(), scales.1), scale).ok();
            let got = apply_to_decimals(op, &array(a, scales.0), &array(b.into(), scales.1), scale).ok();
            assert_eq!(got.map(|array| array.as_primitive::<Decimal128Type>().value(0)), wide);
        }
    }

    #[test]
    fn operand_types_are_postgresqls() {
        use arrow::datatypes::DataType as D;
        assert_eq!(operand_types(&D::Int16, &D::Int32), (D::Int32, D::Int32));
        assert_eq!(operand_types(&D::Int64, &D::Float32), (D::Float64, D::Float64));
        assert_eq!(operand_types(&D::Float32, &D::Float32), (D::Float32, D::Float32));
        assert_eq!(operand_types(&D::Int32, &D::Decimal128(8, 2)), (D::Decimal128(10, 0), D::Decimal128(8, 2)));
    }
}
