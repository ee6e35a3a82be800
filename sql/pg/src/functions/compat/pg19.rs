//! Hides what the rupg library has from PostgreSQL 19, because FlareDB follows 18.

use rupg_common::Result;
use rupg_types::{NumericSign, Value};

pub use crate::catalog::builtin::{later_function, later_type};

/// Fails with 2201G if an argument of `width_bucket` is NaN.
pub(crate) fn check_bucket_arguments(arguments: &[Value]) -> Result<()> {
    let is_nan = |value: &Value| match value {
        Value::Float8(value) => value.is_nan(),
        other => matches!(other, Value::Numeric(value) if value.sign() == NumericSign::NaN),
    };
    if matches!(arguments.last(), Some(Value::Int4(1..))) && arguments.iter().any(is_nan) {
        pg_bail!(INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, "operand, lower bound, and upper bound cannot be NaN");
    }
    Ok(())
}
