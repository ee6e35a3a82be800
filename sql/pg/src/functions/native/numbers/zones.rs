//! The functions that take the name of a time zone. rupg never frees a zone that it has loaded, so they let
//! [`admit_zone`] see the name first.

use std::{cell::Cell, sync::Arc};

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{DateTimeInput, TimeZone, Value, ZoneAbbrevs, ZoneLookup, oid, tz};

use crate::{catalog::zone_names::admit_zone, functions::native};

/// Calls rupg's kernel of the function with this oid, whose argument at `AT` names a zone.
pub(super) fn call_in_zone<const OID: u32, const AT: usize>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    admit_zone(arguments.get(AT).and_then(Value::as_str).unwrap_or_default(), call.session.session_user())?;
    native::borrowed(OID).kernel.ok_or_else(native::no_body_error)?(call, arguments)
}

/// Implements `generate_series` of `timestamptz` in a named zone.
pub(super) fn series_in_zone(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    const OID: u32 = 6274;
    admit_zone(arguments.last().and_then(Value::as_str).unwrap_or_default(), call.session.session_user())?;
    native::borrowed(OID).set_kernel.ok_or_else(native::no_body_error)?(call, arguments)
}

/// Loads the zones that [`admit_zone`] admits, and keeps its error for any other.
struct AdmittedZones<'a> {
    role: &'a str,
    refusal: Cell<Option<Error>>,
}

impl ZoneLookup for AdmittedZones<'_> {
    fn zone(&self, name: &str) -> Option<Arc<dyn TimeZone + Send + Sync>> {
        admit_zone(name, self.role).map_err(|error| self.refusal.set(Some(error))).ok()?;
        tz::TzDatabase.zone(name)
    }
}

/// The input function of the type of dates or times with this oid.
pub(super) fn input<const TYPE: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let text = arguments.first().and_then(Value::as_str).unwrap_or_default();
    let type_mod = arguments.get(2).and_then(Value::as_i64).unwrap_or(-1) as i32;
    let zones = AdmittedZones { role: call.session.session_user(), refusal: Cell::new(None) };
    let context = DateTimeInput {
        order: call.session.date_format().order,
        zone: &*call.session.zone()?,
        zones: &zones,
        abbrevs: ZoneAbbrevs::postgres_default(),
        now: call.session.transaction_start(),
    };

    let value = match TYPE {
        oid::DATE => rupg_types::date_in(text, &context).map(Value::Date),
        oid::TIME => rupg_types::time_in(text, type_mod, &context).map(Value::Time),
        oid::TIMETZ => rupg_types::timetz_in(text, type_mod, &context).map(|(time, zone)| Value::TimeTz(time, zone)),
        oid::TIMESTAMP => rupg_types::timestamp_in(text, type_mod, &context).map(Value::Timestamp),
        _ => rupg_types::timestamptz_in(text, type_mod, &context).map(Value::TimestampTz),
    };
    zones.refusal.take().map_or_else(|| value.map_err(rupg_func::type_error), Err)
}
