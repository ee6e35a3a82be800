//! Numbers, dates and times.

mod arithmetic;
pub(crate) mod currency;
mod powers;
mod scaled;
mod zones;

use rupg_func::Call;
use rupg_types::{Value, oid};

pub(crate) use self::{arithmetic::integer_root, scaled::Scaled};
use super::{Cost, Entry, Estimate, strings::text_at};

pub(super) const ENTRIES: &[Entry] = &[
    // The forms of values of a fixed size. An error repeats the text that it refuses.
    Entry::cost(
        Cost::Linear(3),
        "int2in int4in int8in float4in float8in cash_in interval_in bpchartypmodin varchartypmodin timetypmodin
         timestamptztypmodin intervaltypmodin timestamptypmodin timetztypmodin bittypmodin varbittypmodin
         numerictypmodin pg_size_bytes",
    ),
    Entry::cost(
        Cost::Constant,
        "int2out int4out int8out int2recv int4recv int8recv int2send int4send int8send float4out float8out float4recv
         float8recv float4send float8send cash_out cash_recv cash_send date_out date_recv date_send time_out
         timestamptz_out timestamp_out timetz_out time_recv timetz_recv timestamp_recv timestamptz_recv time_send
         timetz_send timestamp_send timestamptz_send interval_out interval_recv interval_send bpchartypmodout
         varchartypmodout timetypmodout timestamptztypmodout intervaltypmodout timestamptypmodout timetztypmodout
         bittypmodout varbittypmodout numerictypmodout",
    ),
    Entry::cost(
        Cost::Constant,
        "cash_words cash_numeric int4_numeric int8_numeric int2_numeric float4_numeric float8_numeric pg_size_pretty
         timeofday setseed numeric_sign numeric_scale pg_lsn_mi pg_wal_lsn_diff",
    ),
    // The states of aggregates are short arrays.
    Entry::cost(
        Cost::Linear(2),
        "float4_accum float8_accum float8_combine float8_avg float8_var_pop float8_var_samp
         float8_stddev_pop float8_stddev_samp float8_regr_accum float8_regr_combine float8_regr_sxx float8_regr_syy
         float8_regr_sxy float8_regr_avgx float8_regr_avgy float8_regr_r2 float8_regr_slope float8_regr_intercept
         float8_covar_pop float8_covar_samp float8_corr int2_avg_accum int4_avg_accum int8_avg int8inc_any",
    ),
    // numeric. The digits of a value are bounded, but a text or a sum also has the zeros that a value leaves out.
    Entry::cost(
        Cost::Linear(4),
        "numeric_eq numeric_ne numeric_gt numeric_ge numeric_lt numeric_le numeric_cmp numeric_smaller numeric_larger
         hash_numeric hash_numeric_extended numeric_abs numeric_uminus numeric_uplus numeric_min_scale
         numeric_trim_scale numeric_recv numeric_send numeric numeric_int4 numeric_int8 numeric_int2 numeric_ceil
         numeric_floor round trunc",
    ),
    Entry::cost(
        Cost::Estimated(digits_cost),
        "numeric_out numeric_add numeric_sub numeric_inc numeric_round numeric_trunc numeric_float4 numeric_float8
         numeric_cash numeric_random in_range_numeric_numeric width_bucket_numeric pg_size_pretty_numeric
         numeric_pg_lsn pg_lsn_pli pg_lsn_mii numeric_pl_pg_lsn",
    ),
    Entry::cost(Cost::Estimated(numeric_input_cost), "numeric_in"),
    Entry::own("numeric_mul", arithmetic::multiply),
    Entry::own("numeric_div", arithmetic::divide),
    Entry::own("numeric_div_trunc", arithmetic::divide_to_integer),
    Entry::own("numeric_mod", arithmetic::modulo),
    Entry::own("numeric_gcd", arithmetic::gcd),
    Entry::own("numeric_lcm", arithmetic::lcm),
    Entry::own("numeric_sqrt", arithmetic::square_root),
    Entry::own("numeric_fac", arithmetic::factorial),
    Entry::own("numeric_exp", powers::exp),
    Entry::own("numeric_ln", powers::ln),
    Entry::own("numeric_log", powers::log),
    Entry::own("numeric_power", powers::power),
    // These are defined in SQL, by other functions.
    Entry::cost(Cost::Checked, "log log10 date_part"),
    // Templates
    Entry::cost(
        Cost::Estimated(template_cost),
        "timestamptz_to_char interval_to_char timestamp_to_char numeric_to_number to_timestamp to_date",
    ),
    Entry::own("numeric_to_char", currency::to_char::<1772>).costing(Cost::Estimated(template_cost)),
    Entry::own("int4_to_char", currency::to_char::<1773>).costing(Cost::Estimated(template_cost)),
    Entry::own("int8_to_char", currency::to_char::<1774>).costing(Cost::Estimated(template_cost)),
    Entry::own("float4_to_char", currency::to_char::<1775>).costing(Cost::Estimated(template_cost)),
    Entry::own("float8_to_char", currency::to_char::<1776>).costing(Cost::Estimated(template_cost)),
    // Dates and times. An error repeats the name of a unit.
    Entry::cost(
        Cost::Linear(3),
        "timestamptz_part interval_part timetz_part time_part timestamp_part extract_timestamptz extract_interval
         extract_timetz extract_date extract_time extract_timestamp timestamp_trunc timestamptz_trunc interval_trunc",
    ),
    Entry::own("date_in", zones::input::<{ oid::DATE }>).costing(Cost::Linear(3)),
    Entry::own("time_in", zones::input::<{ oid::TIME }>).costing(Cost::Linear(3)),
    Entry::own("timetz_in", zones::input::<{ oid::TIMETZ }>).costing(Cost::Linear(3)),
    Entry::own("timestamp_in", zones::input::<{ oid::TIMESTAMP }>).costing(Cost::Linear(3)),
    Entry::own("timestamptz_in", zones::input::<{ oid::TIMESTAMPTZ }>).costing(Cost::Linear(3)),
    Entry::own("timestamptz_zone", zones::call_in_zone::<1159, 0>),
    Entry::own("timetz_zone", zones::call_in_zone::<2037, 0>),
    Entry::own("timestamp_zone", zones::call_in_zone::<2069, 0>),
    Entry::own("timestamptz_trunc_zone", zones::call_in_zone::<1284, 2>).costing(Cost::Linear(3)),
    Entry::own("timestamptz_pl_interval_at_zone", zones::call_in_zone::<6222, 2>),
    Entry::own("timestamptz_mi_interval_at_zone", zones::call_in_zone::<6273, 2>),
    Entry::own("make_timestamptz_at_timezone", zones::call_in_zone::<3463, 6>),
    // A statement reads a series in batches. This cost is that of all rows at once, as a function's alias returns them.
    Entry::own_set("generate_series_timestamptz_at_zone", zones::series_in_zone).costing(Cost::Estimated(series_cost)),
    Entry::cost(
        Cost::Estimated(series_cost),
        "generate_series_step_int4 generate_series_int4 generate_series_step_int8 generate_series_int8
         generate_series_step_numeric generate_series_numeric generate_series_timestamp generate_series_timestamptz",
    ),
];

/// Returns the length of the texts of the numerics among the arguments.
fn decimal_digits(arguments: &[Value]) -> f64 {
    let length = |argument: &Value| match argument {
        Value::Numeric(number) => 4 * (i32::from(number.weight().max(0)) + 1) + i32::from(number.dscale()),
        _ => 0,
    };
    arguments.iter().map(length).sum::<i32>().into()
}

fn digits_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    let digits = decimal_digits(arguments);
    Estimate { steps: digits, bytes: 4.0 * digits }
}

/// A number in base 2, 8 or 16 is converted in quadratic time.
fn numeric_input_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    let text = text_at(arguments, 0).trim_ascii_start().trim_start_matches(['\x0b', '+', '-']);
    let bits_per_digit = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => 4.0,
        [b'0', b'o' | b'O', ..] => 3.0,
        [b'0', b'b' | b'B', ..] => 1.0,
        _ => 0.0,
    };
    let length = text.len() as f64;
    let bits = bits_per_digit * length;
    Estimate { steps: bits * bits / 1000.0, bytes: 3.0 * length }
}

/// Each character of a template is compared with a hundred keywords, and `TZ` may print a name of 255 bytes.
fn template_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    /// Rust's formatting of floats panics beyond so many decimal places.
    const MAX_FLOAT_PLACES: usize = u16::MAX as usize;

    let template = text_at(arguments, 1);
    let is_float = matches!(arguments.first(), Some(Value::Float4(_) | Value::Float8(_) | Value::Int4(_)));
    let has_exponent = || template.contains("EEEE") || template.contains("eeee");
    if template.len() > MAX_FLOAT_PLACES && is_float && has_exponent() {
        return Estimate { steps: f64::INFINITY, bytes: 0.0 };
    }

    let length = template.len() as f64;
    let value_length = decimal_digits(arguments) + text_at(arguments, 0).len() as f64;
    Estimate { steps: 200.0 * length, bytes: 320.0 * length + 4.0 * value_length }
}

fn series_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    const ROW_BYTES: f64 = (2 * size_of::<Vec<Value>>() + 2 * size_of::<Value>()) as f64;
    const DAY_US: f64 = 864e8;

    let number = |at: usize| match arguments.get(at) {
        Some(Value::Timestamp(time) | Value::TimestampTz(time)) => *time as f64,
        Some(Value::Interval(span)) => (f64::from(span.month) * 30.0 + f64::from(span.day)) * DAY_US + span.time as f64,
        Some(Value::Numeric(number)) => number.to_f64(),
        integer => integer.and_then(Value::as_i64).unwrap_or(1) as f64,
    };
    let rows = if number(2) == 0.0 { 0.0 } else { ((number(1) - number(0)) / number(2)).max(0.0) };
    Estimate::of_bytes(rows * (ROW_BYTES + decimal_digits(arguments)))
}
