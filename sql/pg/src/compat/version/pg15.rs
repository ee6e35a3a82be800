//! Hides the features and behaviour that the rupg library takes from PostgreSQL versions after 15.
//!
//! The oid lists name the `pg_proc` and `pg_type` rows that a real PostgreSQL 15 server lacks.

use std::borrow::Cow;

use bigdecimal::{Signed, Zero, num_bigint::BigInt};
use rupg_analyze::{Expr, ExprKind, FuncForm, Query};
use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::Node;
use rupg_types::{Numeric, NumericSign, Value, numeric_in, numeric_out};

use crate::parse::{input_values, number_syntax, parsed::not_yet, walk::each_node};

/// The oids of the types that PostgreSQL 15 lacks, ascending.
const LATER_TYPES: [u32; 4] = [6437, 6442, 6490, 6491];

/// The function oids that PostgreSQL 15 lacks or uses for a different function, ascending.
const LATER_FUNCTIONS: [u32; 229] = [
    1843, 2599, 2769, 2770, 2771, 3160, 3161, 3325, 3549, 3813, 4099, 4100, 4549, 6099, 6105, 6107, 6208, 6209, 6210,
    6211, 6212, 6213, 6214, 6215, 6216, 6217, 6218, 6219, 6220, 6221, 6222, 6223, 6273, 6274, 6275, 6276, 6277, 6278,
    6279, 6280, 6281, 6282, 6283, 6284, 6285, 6286, 6287, 6288, 6289, 6290, 6291, 6292, 6293, 6294, 6295, 6296, 6297,
    6298, 6299, 6300, 6301, 6305, 6306, 6307, 6308, 6309, 6310, 6311, 6312, 6313, 6314, 6315, 6316, 6317, 6318, 6319,
    6320, 6321, 6322, 6323, 6324, 6325, 6326, 6327, 6328, 6329, 6330, 6331, 6332, 6333, 6334, 6335, 6336, 6338, 6339,
    6340, 6341, 6342, 6343, 6344, 6345, 6346, 6347, 6348, 6349, 6350, 6353, 6354, 6355, 6356, 6357, 6358, 6359, 6360,
    6361, 6362, 6363, 6364, 6365, 6366, 6367, 6368, 6369, 6370, 6371, 6372, 6373, 6374, 6375, 6376, 6377, 6378, 6379,
    6380, 6381, 6382, 6383, 6384, 6385, 6386, 6387, 6388, 6389, 6390, 6391, 6393, 6394, 6395, 6396, 6397, 6398, 6399,
    6400, 6401, 6402, 6403, 6404, 6405, 6406, 6407, 6408, 6409, 6410, 6412, 6413, 6414, 6415, 6416, 6417, 6418, 6419,
    6420, 6421, 6422, 6423, 6424, 6425, 6426, 6427, 6428, 6429, 6430, 6431, 6432, 6433, 6434, 6435, 6436, 6438, 6439,
    6440, 6441, 6449, 6450, 6451, 6452, 6453, 6454, 6455, 6456, 6457, 6458, 6461, 6462, 6463, 6464, 6465, 6485, 6486,
    6487, 6488, 6489, 6494, 6495, 6496, 6497, 6498, 6503, 6504, 6505, 6508, 6509, 6510, 6511, 6512, 6513, 6514, 6515,
    6516,
];

const UNMATCHED_FUNCTION: &str =
    "No function matches the given name and argument types. You might need to add explicit type casts.";

/// Returns true if the type was added after PostgreSQL 15.
pub fn later_type(oid: u32) -> bool {
    LATER_TYPES.binary_search(&oid).is_ok()
}

/// Returns true if `pg_proc` lists a built-in function: PostgreSQL 15 has it, or `sum` or `avg` of intervals uses it.
pub fn is_listed_function(oid: u32) -> bool {
    const INTERVAL_SUPPORT: [u32; 3] = [1843, 3549, 6326];
    !later_function(oid) || INTERVAL_SUPPORT.contains(&oid)
}

/// Returns true if the function was added after PostgreSQL 15.
pub fn later_function(oid: u32) -> bool {
    LATER_FUNCTIONS.binary_search(&oid).is_ok()
}

/// Changes a run-time error to match PostgreSQL 15, like [`worded`]. `functions` are the oids of the functions that the
/// statement calls, on which the SQLSTATE may depend.
pub(crate) fn adapt_runtime_error(error: Error, functions: &[u32]) -> Error {
    /// The oids of `json_object` and `jsonb_object`. The SQLSTATE of the "NULL key" error is changed to PostgreSQL 15's
    /// 22023 for all functions except these.
    const FROM_ARRAYS: [u32; 4] = [3202, 3203, 3263, 3264];
    if error.message() == "null value not allowed for object key"
        && !FROM_ARRAYS.iter().any(|oid| functions.contains(oid))
    {
        return Error::new(SqlState::INVALID_PARAMETER_VALUE, error.message()).with_position(error.position());
    }
    worded(error)
}

/// Rewords an error to match PostgreSQL 15. For example, later versions put into DETAIL what version 15 puts into HINT.
pub fn worded(error: Error) -> Error {
    if let Some(refusal) = crate::extensions::base_type::catalog::translate_error(&error) {
        return refusal;
    }
    if let Some(refusal) = crate::compat::rows::anonymous_rows::unsupported_error(&error)
        .or_else(|| crate::compat::any_array::unsupported_error(&error))
    {
        return refusal;
    }
    if let Some(older) = super::older_wording::to_pg15_wording(&error) {
        return older;
    }
    if error.message() == "failed to coerce array element type as expected" {
        return not_yet("such a cast of an array whose elements are domains over arrays");
    }
    if error.message() == "cannot create extended statistics on a single non-virtual column" {
        return Error::new(SqlState::INVALID_OBJECT_DEFINITION, "extended statistics require at least 2 columns");
    }
    let detail = error.detail().unwrap_or_default();
    if detail.contains("INSERT/UPDATE/DELETE/MERGE RETURNING") {
        let detail = detail.replace("/MERGE", "");
        return error.with_detail(detail);
    }
    if detail == "Incorrectly quoted array element." {
        return error.with_detail("Unexpected array element.".to_owned());
    }
    let hinted =
        |hint: String| Error::new(error.state(), error.message()).with_hint(hint).with_position(error.position());
    if ["There is an entry", "There is a column named", "To use the hypothetical-set", "There is an ordered-set"]
        .iter()
        .any(|begin| detail.starts_with(begin))
    {
        return hinted(detail.to_owned());
    }
    if ["Could not choose a best", "No aggregate function matches"].iter().any(|begin| detail.starts_with(begin)) {
        return hinted(format!("{detail} {}", error.hint().unwrap_or_default()));
    }
    if let Some((kind, rest)) = error.message().split_once(" constraint on partitioned table must include")
        && matches!(kind, "PRIMARY KEY" | "UNIQUE")
    {
        let message = format!("unique constraint on partitioned table must include{rest}");
        return Error::new(error.state(), message).with_detail(error.detail().unwrap_or_default().to_owned());
    }
    // A missing `=` operator without a source position comes from USING or NATURAL JOIN.
    if error.position().is_none()
        && detail.starts_with("No operator of that name")
        && let Some(types) = error.message().strip_prefix("operator does not exist: ")
        && let Some((left, right)) = types.split_once(" = ")
        && left != right
    {
        let message = format!("JOIN/USING types {left} and {right} cannot be matched");
        return Error::new(SqlState::DATATYPE_MISMATCH, message);
    }
    with_call_hint(error)
}

/// Adds PostgreSQL 15's hint to the error for a call of an unknown function, procedure or operator.
fn with_call_hint(error: Error) -> Error {
    // PostgreSQL 15 adds a hint to "function does not exist" only for a call, not for a name in CREATE or DROP. Only
    // the error for a call has a source position.
    let is_call = error.state() == SqlState::UNDEFINED_FUNCTION && error.position().is_some();
    if !is_call || error.hint().is_some_and(|hint| hint.starts_with("No ")) {
        return error;
    }
    let hint = match error.message() {
        // The input functions of `regproc` and `regoper` quote the name, or give no operands.
        message if message.starts_with("function \"") => return error,
        message if message.strip_prefix("operator does not exist: ").is_some_and(|rest| !rest.contains(' ')) => {
            return error;
        }
        message if message.starts_with("function") => UNMATCHED_FUNCTION,
        message if message.starts_with("procedure") => {
            "No procedure matches the given name and argument types. You might need to add explicit type casts."
        }
        // The hint says "argument type" for a prefix operator, and "argument types" for a binary one.
        message if message.starts_with("operator does not exist: ") => {
            match message["operator does not exist: ".len()..].starts_with(|first: char| first.is_ascii_punctuation()) {
                true => {
                    "No operator matches the given name and argument type. You might need to add an explicit type cast."
                }
                false => {
                    "No operator matches the given name and argument types. You might need to add explicit type casts."
                }
            }
        }
        _ => return error,
    };
    Error::new(error.state(), error.message()).with_hint(hint).with_position(error.position())
}

/// Builds the "function does not exist" error (42883) for a function added after PostgreSQL 15.
pub fn undefined(oid: u32) -> Error {
    let text = match builtin::proc_by_oid(oid) {
        Some(row) => {
            let arguments: Vec<_> = row.argtypes.iter().map(|oid| rupg_types::format_type(*oid)).collect();
            format!("{}({})", row.name, arguments.join(", "))
        }
        None => oid.to_string(),
    };
    let message = format!("function {text} does not exist");
    Error::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(UNMATCHED_FUNCTION)
}

/// Returns the error 42846 if the query casts between `bytea` and an integer type. PostgreSQL 15 has no such casts.
/// Returns 42804 for a cast of an empty or nested ARRAY to `oidvector` or `int2vector`.
pub(crate) fn newer_cast_error(query: &Query) -> Option<Error> {
    let is_later = |expr: &Expr, _| match &expr.kind {
        ExprKind::Func(call) if later_function(call.oid) && matches!(call.form, FuncForm::ExplicitCast) => {
            let [from, to] = [call.args.first()?.ty, expr.ty].map(rupg_types::format_type);
            let message = format!("cannot cast type {from} to {to}");
            Some(Error::new(SqlState::CANNOT_COERCE, message).with_position(expr.location))
        }
        ExprKind::Array { elements, multidims, .. }
            if matches!(expr.ty, rupg_types::oid::OIDVECTOR | rupg_types::oid::INT2VECTOR)
                && (elements.is_empty() || *multidims) =>
        {
            let message = format!("array is not a valid {}", rupg_types::format_type(expr.ty));
            Some(Error::new(SqlState::DATATYPE_MISMATCH, message))
        }
        _ => None,
    };
    query.all_exprs(0).into_iter().find_map(|(expr, depth)| expr.find(depth, &mut |expr, depth| is_later(expr, depth)))
}

/// For a statement whose analysis has failed, looks for a cast between `bytea` and an integer type before the point of
/// failure. Returns 42846 for it, because PostgreSQL 15 lacks such casts and would have failed there first.
///
/// A failed analysis does not reveal the type of a cast's operand. So each cast in turn is changed to the impossible
/// `x::circle`, and the type is read from the error "cannot cast type … to circle".
pub(crate) fn find_preceding_newer_cast(node: &Node, fails: impl Fn(&Node) -> Option<Error>) -> Option<Error> {
    /// The maximum number of casts to examine. Each one costs a full analysis.
    const MAX_TRIALS: usize = 16;
    const TARGETS: [(&str, &str); 4] =
        [("int2", "smallint"), ("int4", "integer"), ("int8", "bigint"), ("bytea", "bytea")];
    for trial in 1..=MAX_TRIALS {
        let (mut node, mut casts, mut target) = (node.clone(), 0, None);
        each_node(&mut node, &mut |node| {
            if let Node::TypeCast(cast) = node
                && !matches!(cast.arg, Some(Node::A_Const(_)))
                && let Some(name) = cast.typeName.as_mut().filter(|name| name.arrayBounds.is_empty())
                && let Some(Some(Node::String(word))) = name.names.last_mut()
                && let Some((_, target_name)) = TARGETS.iter().find(|(candidate, _)| *candidate == &**word)
            {
                casts += 1;
                if casts == trial {
                    (*word, target) = ("circle".into(), Some(*target_name));
                }
            }
        });
        let target = target?;
        let Some(error) = fails(&node) else { continue };
        let source = error.message().strip_prefix("cannot cast type ").and_then(|rest| rest.strip_suffix(" to circle"));
        let source =
            TARGETS.iter().map(|(_, target_name)| *target_name).find(|target_name| Some(*target_name) == source);
        if let Some(source) = source.filter(|source| (*source == "bytea") != (target == "bytea")) {
            let message = format!("cannot cast type {source} to {target}");
            return Some(Error::new(SqlState::CANNOT_COERCE, message).with_position(error.position()));
        }
    }
    None
}

/// Prepares `text` for the input function of type `oid`, so that the rupg library parses it as PostgreSQL 15 would.
///
/// Fails with 22P02 for newer number formats such as `0x1F` and `1_000`. Strips the leading zeros of an `oid` value,
/// which later versions read as octal.
pub(crate) fn adapt_input_text(oid: u32, text: &str) -> Result<Cow<'_, str>> {
    let word = || text.trim().trim_start_matches(['+', '-']);
    number_syntax::check_number(oid, text)?;
    if oid == rupg_types::oid::OID
        && word().starts_with('0')
        && let Ok(number) = text.trim().parse::<i128>()
    {
        return Ok(number.to_string().into());
    }
    Ok(match oid {
        rupg_types::oid::XID | rupg_types::oid::CID => (input_values::leading_integer(text) as u32).to_string().into(),
        rupg_types::oid::XID8 => input_values::leading_integer(text).to_string().into(),
        _ => text.into(),
    })
}

/// Calls the input function of the type `oid`, with the syntax of PostgreSQL 15.
pub(crate) fn parse_input(oid: u32, text: &str, session: &dyn rupg_func::Session) -> Result<Value> {
    if crate::extensions::object_names::type_has_reg_oids(oid, session.catalog()) {
        return crate::extensions::base_type::forms::input(oid, text, -1, session);
    }
    input_values::validate_parsed(oid, text, rupg_func::input(oid, &adapt_input_text(oid, text)?, -1, session)?)
}

/// Changes the error for an unknown name of `regclass` or its kin to 3F000 if its schema is unknown too.
pub(crate) fn with_missing_schema(error: Error, type_oid: u32, text: &str, env: &dyn rupg_analyze::Env) -> Error {
    use rupg_types::oid::{REGCLASS, REGCOLLATION, REGCONFIG, REGDICTIONARY, REGOPER, REGPROC, REGPROCEDURE};
    let name = match type_oid {
        REGPROCEDURE => text.split('(').next().unwrap_or(text),
        REGCLASS | REGCOLLATION | REGCONFIG | REGDICTIONARY | REGOPER | REGPROC => text,
        _ => return error,
    };
    let parts = rupg_types::qualified_name_list(name).unwrap_or_default();
    match &parts[..] {
        [schema, _] if env.namespace(schema).is_none() => {
            Error::new(SqlState::UNDEFINED_SCHEMA, format!("schema \"{schema}\" does not exist"))
        }
        _ => error,
    }
}

/// Casts text to the call's result type, with the input syntax of PostgreSQL 15.
pub(crate) fn number_input(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Text(text)] = arguments else { return Err(Error::internal("a cast without its text")) };
    number_syntax::check_input(call.ret, text, call.session)?;
    let value = parse_input(call.ret, text, call.session)?;
    if call.ret >= rupg_catalog::FIRST_NORMAL_OID {
        rupg_exec::check_input(call.ret, &value, call.session)?;
    }
    Ok(value)
}

/// Fails with 22008 where later versions return an infinite interval: timestamp subtraction and interval
/// multiplication.
pub(crate) fn check_finite(arguments: &[Value]) -> Result<Option<Value>> {
    let message = arguments.iter().find_map(|argument| match argument {
        Value::Timestamp(i64::MIN | i64::MAX) | Value::TimestampTz(i64::MIN | i64::MAX) => {
            Some("cannot subtract infinite timestamps")
        }
        Value::Float8(factor) if factor.is_infinite() => Some("interval out of range"),
        _ => None,
    });
    message.map_or(Ok(None), |message| Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message)))
}

/// Rejects the `jsonb` value `null` in a cast to `target`, as PostgreSQL 15 does. Later versions return NULL.
pub(crate) fn check_json_null(arguments: &[Value], target: &str) -> Result<Option<Value>> {
    match arguments {
        [Value::Text(text)] if text == "null" => {
            let message = format!("cannot cast jsonb null to type {target}");
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
        }
        _ => Ok(None),
    }
}

/// Computes `width_bucket` as PostgreSQL 15 does. Unlike later versions, it rejects a NaN operand. For floats it
/// multiplies before dividing, which rounds differently.
pub(crate) fn width_bucket(arguments: &[Value]) -> Result<Option<Value>> {
    let [values @ .., Value::Int4(count @ 1..)] = arguments else { return Ok(None) };
    let is_nan = |value: &Value| match value {
        Value::Float8(value) => value.is_nan(),
        other => matches!(other, Value::Numeric(value) if value.sign() == NumericSign::NaN),
    };
    if values.iter().any(is_nan) {
        let message = "operand, lower bound, and upper bound cannot be NaN";
        return Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, message));
    }
    let &[Value::Float8(operand), Value::Float8(from), Value::Float8(to)] = values else { return Ok(None) };
    let is_inside = if from < to { from <= operand && operand < to } else { to < operand && operand <= from };
    let bucket = f64::from(*count) * (operand - from) / (to - from) + 1.0;
    // If the operand is out of bounds or the arithmetic overflowed, return `None` so that the rupg library's result is
    // used. On overflow, PostgreSQL 15's own result is not a valid bucket.
    Ok((is_inside && (to - from).is_finite() && bucket.is_finite()).then_some(Value::Int4(bucket as i32)))
}

/// Extracts a field of an interval as PostgreSQL 15 does: `week` is unsupported, and `quarter` differs for negative
/// intervals.
pub(crate) fn interval_field(arguments: &[Value], exact: bool) -> Result<Option<Value>> {
    let [Value::Text(field), Value::Interval(interval)] = arguments else { return Ok(None) };
    match field.to_ascii_lowercase().as_str() {
        "week" | "weeks" => {
            let message = format!("unit \"{}\" not supported for type interval", field.to_ascii_lowercase());
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
        "quarter" | "qtr" => {
            let quarter = i64::from(interval.month % 12 / 3 + 1);
            Ok(Some(if exact {
                Value::Numeric(Numeric::from_integer(i128::from(quarter)))
            } else {
                Value::Float8(quarter as f64)
            }))
        }
        _ => Ok(None),
    }
}

/// The limits of the `places` argument of `round` and `trunc`. The rupg library supports only ±`THEIR_PLACES`, while
/// PostgreSQL supports the wider range `PLACES`.
const THEIR_PLACES: i32 = 2000;
const PLACES: (i32, i32) = (-131_073, 16_383);

/// Computes `round(numeric, places)` or `trunc` for more places than the rupg library supports.
pub(crate) fn round_or_trunc(arguments: &[Value], rounds: bool) -> Result<Option<Value>> {
    let [Value::Numeric(value), Value::Int4(places)] = arguments else { return Ok(None) };
    let digits = numeric_text(value).replace('.', "");
    let (true, Ok(number)) = (places.unsigned_abs() > THEIR_PLACES.unsigned_abs(), digits.parse::<BigInt>()) else {
        return Ok(None);
    };
    let (places, before) = ((*places).clamp(PLACES.0, PLACES.1), i32::from(value.dscale()));
    let ten = |places: i32| BigInt::from(10).pow(places.unsigned_abs());
    let (negative, number) = (number.is_negative(), number.abs());
    let rounded = match before - places {
        dropped if dropped <= 0 => number * ten(dropped),
        dropped if rounds => (number * 2 + ten(dropped)) / (ten(dropped) * 2),
        dropped => number / ten(dropped),
    };
    let rounded = if places < 0 { rounded * ten(places) } else { rounded };
    let scale = usize::try_from(places).unwrap_or(0);
    numeric_from_digits(&rounded, negative, scale).map(|value| Some(Value::Numeric(value)))
}

pub(crate) fn numeric_text(value: &Numeric) -> String {
    let mut out = Vec::new();
    numeric_out(value, &mut out);
    String::from_utf8(out).unwrap_or_default()
}

/// Builds a numeric from its digits, of which `scale` are after the decimal point.
pub(crate) fn numeric_from_digits(digits: &BigInt, negative: bool, scale: usize) -> Result<Numeric> {
    let text = format!("{digits:0>width$}", width = scale + 1);
    let (before, after) = text.split_at(text.len() - scale);
    let sign = if negative && !digits.is_zero() { "-" } else { "" };
    let point = if scale == 0 { "" } else { "." };
    numeric_in(&format!("{sign}{before}{point}{after}"), -1).map_err(rupg_func::type_error)
}

/// The maximum number of digits for which a power is computed exactly.
const MAX_POWER_DIGITS: u64 = 20_000;
/// The minimum and maximum scale of a power's result: PostgreSQL's `NUMERIC_MIN_SIG_DIGITS` and
/// `NUMERIC_MAX_DISPLAY_SCALE`.
const POWER_SCALES: (u16, u16) = (16, 1000);
/// The extra decimal places used for an inexact power, to avoid double rounding of its last place.
const GUARD_PLACES: u16 = 8;

/// Computes `numeric ^ integer` with the result scale of PostgreSQL 15: the scale of the base, but at least 16. Later
/// versions choose the scale by significant digits.
pub(crate) fn power(arguments: &[Value]) -> Result<Option<Value>> {
    let [Value::Numeric(base), Value::Numeric(exponent)] = arguments else { return Ok(None) };
    let whole = exponent.trunc(0).map_err(rupg_func::type_error)?;
    let exponent = numeric_text(&whole).parse::<i32>().ok().filter(|_| whole.compare(exponent).is_eq());
    let digits = numeric_text(base).replace('.', "");
    let (Some(exponent), Ok(number)) = (exponent, digits.parse::<BigInt>()) else { return Ok(None) };
    let times = exponent.unsigned_abs();
    if number.is_zero() && exponent < 0 {
        return Ok(None);
    }
    let scale = u32::from(base.dscale().clamp(POWER_SCALES.0, POWER_SCALES.1));
    // If the exact power would have too many digits, compute an approximation instead.
    if digits.len() as u64 * u64::from(times) > MAX_POWER_DIGITS {
        // Give the base extra decimal places, because the rupg library computes the power with at least the scale of
        // the base.
        let precise = base.round(i32::from(base.dscale().max(POWER_SCALES.0) + GUARD_PLACES))?.power(&whole)?;
        return Ok(Some(Value::Numeric(precise.round(scale.cast_signed())?)));
    }
    let ten = |places: u32| BigInt::from(10).pow(places);
    // The exact power is the fraction `above / below`. To round it half away from zero, compute `(2 * above + below) /
    // (2 * below)` on the absolute values.
    let (power, places) = (number.pow(times), ten(u32::from(base.dscale()) * times));
    let (above, below) = if exponent < 0 { (places, power) } else { (power, places) };
    let (negative, above, below) =
        (above.is_negative() != below.is_negative(), above.abs() * ten(scale) * 2, below.abs());
    let rounded: BigInt = (above + &below) / (below * 2);
    numeric_from_digits(&rounded, negative, scale as usize).map(|value| Some(Value::Numeric(value)))
}
