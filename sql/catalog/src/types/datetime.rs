//! Dates and timestamps as FlareDB keeps them: days and microseconds since 1970, where PostgreSQL counts from 2000. PURE.
//!
//! `i64::MAX` and `i64::MIN` are the infinities. Texts are the crate `pg`'s.

use pg::Zone;

/// Microseconds of a day.
pub const DAY_US: i64 = 86_400_000_000;
/// Days from 1970-01-01 to 2000-01-01, where PostgreSQL's binary forms start.
pub const POSTGRES_EPOCH_DAYS: i32 = 10_957;
const SECOND_US: i64 = 1_000_000;

/// The instant at which clocks in `zone` show `local`.
pub fn local_to_utc(local: i64, zone: &Zone) -> i64 {
    if local == i64::MAX || local == i64::MIN {
        return local;
    }
    zone.instant(local.div_euclid(SECOND_US)).saturating_mul(SECOND_US).saturating_add(local.rem_euclid(SECOND_US))
}

/// What clocks in `zone` show at an instant.
pub fn utc_to_local(utc: i64, zone: &Zone) -> i64 {
    if utc == i64::MAX || utc == i64::MIN {
        return utc;
    }
    utc.saturating_add(i64::from(zone.offset(utc.div_euclid(SECOND_US))) * SECOND_US)
}
