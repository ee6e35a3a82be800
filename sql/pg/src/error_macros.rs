//! Macros that build an [`Error`](crate::Error) from the name of a SQLSTATE and a format string.

/// Builds an [`Error`](crate::Error). The first argument names a constant of [`SqlState`](crate::SqlState), and the
/// others are those of `format!`.
#[macro_export]
macro_rules! pg_error {
    ($state:ident, $($message:tt)+) => {
        $crate::Error::new($crate::SqlState::$state, format!($($message)+))
    };
}

/// Returns the error of [`pg_error!`](crate::pg_error) from the calling function.
#[macro_export]
macro_rules! pg_bail {
    ($($error:tt)+) => {
        return Err($crate::pg_error!($($error)+))
    };
}
