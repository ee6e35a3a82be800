//! A guard on the argument of `sum` and `avg` of double precision and of wide decimals.
//!
//! DataFusion's sums of floats overflow to infinity, whereas PostgreSQL fails with 22003, and those of decimals wrap
//! around. So if a value is large enough to risk
//! an overflow, the query falls back to the row executor.

use std::sync::Arc;

use arrow::{
    array::AsArray,
    datatypes::{DataType, Decimal128Type, Float64Type},
};
use catalog::error::SqlError;
use datafusion::{
    common::{Result, ScalarValue},
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility},
};

use crate::failure::{external, too_wide};

/// A decimal that is summed has at most this many digits. DataFusion gives the sum 10 more, so it cannot overflow within
/// 10^9 rows.
pub const SUMMAND_DIGITS: u8 = 28;

/// A float of this magnitude or more makes the query fall back to the row executor. PostgreSQL's `avg` also sums the
/// squares and reports their overflow; below this limit, even 10^9 squares cannot overflow.
const LIMIT: f64 = 1e144;

/// A function that checks a float before DataFusion sums it, and returns it unchanged. It fails with 0A000 if the sum
/// might differ from PostgreSQL's. That applies to finite magnitudes of 1e144 or more, which may overflow, and to −0,
/// which DataFusion sums to 0. A decimal gets the precision [`SUMMAND_DIGITS`], and must fit that.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Summand(Signature);

impl Summand {
    /// Returns a DataFusion scalar function that checks each value before it is summed.
    pub fn function() -> ScalarUDF {
        ScalarUDF::new_from_impl(Summand(Signature::any(1, Volatility::Immutable)))
    }
}

impl ScalarUDFImpl for Summand {
    fn name(&self) -> &str {
        "summand"
    }
    fn signature(&self) -> &Signature {
        &self.0
    }
    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(match arguments[0] {
            DataType::Decimal128(_, scale) => DataType::Decimal128(SUMMAND_DIGITS.max(scale.unsigned_abs()), scale),
            _ => DataType::Float64,
        })
    }
    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let column = arguments.args[0].to_array(1)?;
        if let Some(decimals) = column.as_primitive_opt::<Decimal128Type>() {
            let is_unfit = |value: i128| value.unsigned_abs() >= 10_u128.pow(SUMMAND_DIGITS.into());
            if decimals.values().iter().fold(false, |any_unfit, value| any_unfit | is_unfit(*value))
                && decimals.iter().flatten().any(is_unfit)
            {
                return Err(external(too_wide()));
            }

            let decimals = decimals.clone().with_data_type(arguments.return_type().clone());
            return Ok(match arguments.args[0] {
                ColumnarValue::Scalar(_) => ColumnarValue::Scalar(ScalarValue::try_from_array(&decimals, 0)?),
                ColumnarValue::Array(_) => ColumnarValue::Array(Arc::new(decimals)),
            });
        }

        let column = column.as_primitive::<Float64Type>();
        let is_unfit =
            |value: f64| (LIMIT..f64::INFINITY).contains(&value.abs()) | (value.to_bits() == (-0.0_f64).to_bits());
        // Check all slots first, including NULL ones, because that is branch-free and fast. Only after a hit, check
        // again without the NULL slots, whose contents are arbitrary.
        if column.values().iter().fold(false, |any_unfit, value| any_unfit | is_unfit(*value))
            && column.iter().flatten().any(is_unfit)
        {
            let error = SqlError::unsupported("a sum of such floats, over columns,");
            return Err(external(error));
        }
        Ok(arguments.args[0].clone())
    }
}
