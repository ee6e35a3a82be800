//! Converts between DataFusion errors and SQL errors. A [`SqlError`] raised by one of FlareDB's own functions passes
//! through DataFusion unchanged.

use std::error::Error;

use arrow::error::ArrowError;
use catalog::error::{SqlError, SqlState, sql_error};
use datafusion::common::DataFusionError;

/// Wraps a `SqlError` so that it can be raised inside DataFusion.
pub fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// Converts a DataFusion error, using its first cause that maps to a SQLSTATE. Without one it is an internal error.
pub fn from_datafusion(error: impl Into<DataFusionError>) -> SqlError {
    let error = error.into();
    let mut causes = std::iter::successors(Some(&error as &(dyn Error + 'static)), |cause| (*cause).source());
    causes.find_map(to_sql_error).unwrap_or_else(|| SqlError::internal(error.strip_backtrace()))
}

fn to_sql_error(cause: &(dyn Error + 'static)) -> Option<SqlError> {
    // The `source` of an I/O error skips the error that it wraps.
    if let Some(error) = cause.downcast_ref::<std::io::Error>() {
        return error.get_ref()?.downcast_ref::<SqlError>().cloned();
    }

    match (cause.downcast_ref(), cause.downcast_ref()) {
        (Some(DataFusionError::ResourcesExhausted(detail)), _) => {
            Some(sql_error!(OUT_OF_MEMORY, "out of memory").with_detail(detail.clone()))
        }
        (Some(DataFusionError::NotImplemented(feature)), _) => Some(SqlError::unsupported(feature.clone())),
        (_, Some(ArrowError::DivideByZero)) => Some(SqlError::division_by_zero()),
        (_, Some(ArrowError::ArithmeticOverflow(_))) => Some(SqlError::out_of_range("value")),
        _ => cause.downcast_ref::<SqlError>().cloned(),
    }
}

/// Returns the error (0A000) for a numeric that is too wide for Arrow's decimals. PostgreSQL has no such limit.
pub fn too_wide() -> SqlError {
    SqlError::unsupported("a numeric of more than 38 digits, over columns,")
}

/// Returns the error (21000) for a scalar subquery with several rows.
pub fn several_rows() -> SqlError {
    SqlError::new(SqlState("21000"), "a scalar subquery has several rows")
}

/// Returns whether a query that failed with `error` on the columnar engine should be retried on the row executor. That
/// covers the engine's own limits. It also covers expression errors such as division by zero, because the engine may
/// evaluate rows that PostgreSQL would skip.
pub fn is_of_engine(error: &SqlError) -> bool {
    ["0A", "21", "22", "53100", "53200", "XX000"].iter().any(|start| error.sqlstate.0.starts_with(start))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn an_error_is_found_in_any_wrapping() {
        let inner = ArrowError::ExternalError(Box::new(external(SqlError::canceled())));
        let error = from_datafusion(DataFusionError::Shared(Arc::new(DataFusionError::from(inner).context("a join"))));
        assert_eq!((&error, is_of_engine(&error)), (&SqlError::canceled(), false));
    }
}
