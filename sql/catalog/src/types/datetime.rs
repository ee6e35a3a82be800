//! FlareDB stores dates and timestamps as days and microseconds since 1970, whereas PostgreSQL counts from 2000. Pure
//! logic, without I/O.
//!
//! `i64::MAX` and `i64::MIN` are the infinities. The crate `pg` handles the text formats.

/// Microseconds of a day.
pub const DAY_US: i64 = 86_400_000_000;
/// Days from 1970-01-01 to 2000-01-01, where PostgreSQL's binary forms start.
pub const POSTGRES_EPOCH_DAYS: i32 = 10_957;
