//! The dates and times of a path, and the values of PASSING.
//!
//! rupg parses dates as the SQL standard demands only inside of its own executor. So that runs one step on one scalar
//! here, which takes linear time.

use std::cmp::Ordering;

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, PathVar, SqlJsonItem};
use rupg_types::{Chain, JsonPath, PathItem, PathOp, Value, oid};

use super::{
    executor::{Executor, Flow, Scope, Stop},
    item::{Item, Scalar},
    methods::wrong_item,
};
use crate::{functions::value::value_bytes, interrupt};

/// A type of dates or times.
#[derive(Clone, Copy)]
pub(crate) struct DatetimeType {
    pub oid: u32,
    name: &'static str,
    pub long_name: &'static str,
}

const DATE: DatetimeType = DatetimeType { oid: oid::DATE, name: "date", long_name: "date" };
const TIME: DatetimeType = DatetimeType { oid: oid::TIME, name: "time", long_name: "time without time zone" };
const TIMETZ: DatetimeType = DatetimeType { oid: oid::TIMETZ, name: "timetz", long_name: "time with time zone" };
const TIMESTAMP: DatetimeType =
    DatetimeType { oid: oid::TIMESTAMP, name: "timestamp", long_name: "timestamp without time zone" };
const TIMESTAMPTZ: DatetimeType =
    DatetimeType { oid: oid::TIMESTAMPTZ, name: "timestamptz", long_name: "timestamp with time zone" };

/// Returns the type of the value of a datetime item.
pub(crate) fn datetime_type(value: &Value) -> DatetimeType {
    match value {
        Value::Date(_) => DATE,
        Value::Time(_) => TIME,
        Value::TimeTz(..) => TIMETZ,
        Value::Timestamp(_) => TIMESTAMP,
        _ => TIMESTAMPTZ,
    }
}

impl<'a> Executor<'a> {
    /// Has rupg compute a path that has one result. Returns `None` if it fails silently.
    fn run_borrowed(&self, expr: Chain, variables: &[PathVar], is_silent: bool) -> Result<Option<SqlJsonItem>> {
        let call = Call { session: self.session, args: &[], ret: oid::JSONB, variadic: false, want: None };
        let path = Value::JsonPath(Box::new(JsonPath { lax: true, expr }));
        let outcome = rupg_func::sql_json_path(&call, &Value::text("null"), &path, variables, !is_silent, true)?;
        Ok(outcome.and_then(|(_, mut items)| items.pop()))
    }

    /// Converts an argument of PASSING that is not JSON. Fails with 22023 if paths lack its type.
    pub fn convert_scalar(&self, argument: &PathVar) -> Result<SqlJsonItem> {
        interrupt::allocate(value_bytes(&argument.value))?;
        let variable = vec![PathItem::Variable(argument.name.clone())];
        Ok(self.run_borrowed(variable, std::slice::from_ref(argument), false)?.unwrap_or(SqlJsonItem::Null))
    }

    /// Runs `.datetime()`, `.date()` or one of their kin.
    pub fn parse_datetime(
        &self,
        method: PathOp,
        arguments: &[PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
    ) -> Flow<SqlJsonItem> {
        /// Without a template, a dozen are tried.
        const STEPS: usize = 1000;
        /// The memory for a byte of the template, which is parsed, and of the string, which errors quote.
        const TEMPLATE_BYTES: usize = 128;
        const STRING_BYTES: usize = 8;

        let Scalar::String(text) = item.scalar()? else {
            let state = SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;
            return Err(scope.fail(state, wrong_item(method, "a string")));
        };
        let template_length = if let [PathItem::String(template)] = arguments { template.len() } else { 0 };
        interrupt::step(STEPS)?;
        interrupt::allocate(template_length * TEMPLATE_BYTES + text.len() * STRING_BYTES)?;

        let run = |method, arguments: &[PathItem], is_silent| {
            let steps = vec![PathItem::String(text.to_string()), PathItem::Method(method, arguments.to_vec())];
            self.run_borrowed(steps, &[], is_silent)
        };
        // rupg always uses the session's time zone here, so see first what it would convert from.
        if method != PathOp::Datetime
            && !self.uses_time_zone
            && let Some(SqlJsonItem::Datetime(value, _)) = run(PathOp::Datetime, &[], true)?
        {
            let from = datetime_type(&value);
            match (from.oid, method) {
                (oid::TIMESTAMPTZ, PathOp::Date) => self.check_time_zone(from, DATE)?,
                (oid::TIMESTAMPTZ | oid::TIMETZ, PathOp::Time) => self.check_time_zone(from, TIME)?,
                (oid::TIME, PathOp::TimeTz) => self.check_time_zone(from, TIMETZ)?,
                (oid::TIMESTAMPTZ, PathOp::Timestamp) => self.check_time_zone(from, TIMESTAMP)?,
                (oid::DATE | oid::TIMESTAMP, PathOp::TimestampTz) => self.check_time_zone(from, TIMESTAMPTZ)?,
                _ => {}
            }
        }
        run(method, arguments, scope.is_silent)?.ok_or(Stop::Failed)
    }

    /// Fails with 0A000 if the function may not use the session's time zone for a conversion.
    fn check_time_zone(&self, from: DatetimeType, to: DatetimeType) -> Result<()> {
        if self.uses_time_zone {
            return Ok(());
        }
        let message = format!("cannot convert value from {} to {} without time zone usage", from.name, to.name);
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Use *_tz() function for time zone support."))
    }

    /// Returns `None` for a time of day and a value with a date.
    pub fn compare_datetimes(&self, left: &Value, right: &Value) -> Result<Option<Ordering>> {
        const TIME_TO_TIMETZ: u32 = 2047;
        const DATE_CMP_TIMESTAMP: u32 = 2344;
        const DATE_CMP_TIMESTAMPTZ: u32 = 2357;
        const TIMESTAMP_CMP_TIMESTAMPTZ: u32 = 2526;

        let types = [left, right].map(|value| datetime_type(value).oid);
        let function = match types {
            [left_type, right_type] if left_type == right_type => {
                return rupg_func::compare(left_type, left, right_type, right).map(Some);
            }
            [oid::TIMETZ, oid::TIME]
            | [oid::TIMESTAMP | oid::TIMESTAMPTZ, oid::DATE]
            | [oid::TIMESTAMPTZ, oid::TIMESTAMP] => {
                return Ok(self.compare_datetimes(right, left)?.map(Ordering::reverse));
            }
            [oid::TIME, oid::TIMETZ] => {
                self.check_time_zone(TIME, TIMETZ)?;
                let zoned = self.call(TIME_TO_TIMETZ, &[oid::TIME], oid::TIMETZ, std::slice::from_ref(left))?;
                return rupg_func::compare(oid::TIMETZ, &zoned, oid::TIMETZ, right).map(Some);
            }
            [oid::DATE, oid::TIMESTAMP] => DATE_CMP_TIMESTAMP,
            [oid::DATE, oid::TIMESTAMPTZ] => DATE_CMP_TIMESTAMPTZ,
            [oid::TIMESTAMP, oid::TIMESTAMPTZ] => TIMESTAMP_CMP_TIMESTAMPTZ,
            _ => return Ok(None),
        };

        if types[1] == oid::TIMESTAMPTZ {
            self.check_time_zone(datetime_type(left), TIMESTAMPTZ)?;
        }
        let order = self.call(function, &types, oid::INT4, &[left.clone(), right.clone()])?;
        Ok(order.as_i64().map(|order| order.cmp(&0)))
    }
}
