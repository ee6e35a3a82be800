//! Parses and formats the names and values of settings, and has the errors about them. Pure logic, without I/O.

use std::time::Duration;

use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
use pg::{DateFormat, DateOrder, DateStyle, IntervalStyle};

use super::descriptions::{is_boolean, with_valid_units_hint};

pub(crate) use catalog::configuration::units::duration;

/// The values of `synchronous_commit`. Every commit waits for a majority of its replicas, whichever is set.
pub(super) const SYNCHRONOUS_COMMIT_LEVELS: &[&str] = &["local", "remote_write", "remote_apply", "on", "off"];

/// The settings of PL/pgSQL, without their prefix.
const PLPGSQL_SETTINGS: [&str; 5] =
    ["check_asserts", "extra_errors", "extra_warnings", "print_strict_params", "variable_conflict"];

/// Returns the error 42704 for an unknown setting.
pub(crate) fn unknown_setting_error(name: &str) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "unrecognized configuration parameter \"{name}\"")
}

/// Returns whether `name` is the C library's for a locale whose numbers, amounts and dates FlareDB writes as PostgreSQL
/// does. That library ignores the case and the dashes of the encoding.
pub(super) fn is_supported_locale(name: &str) -> bool {
    let Some((locale, encoding)) = name.split_once('.') else { return matches!(name, "C" | "POSIX" | "en_US") };
    matches!(locale, "C" | "en_US") && encoding.replace('-', "").eq_ignore_ascii_case("utf8")
}

/// Returns whether `name` consists of two or more identifiers with dots between them.
pub(crate) fn is_custom_name(name: &str) -> bool {
    let is_word = |part: &str| {
        part.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && part.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '$')
    };
    name.contains('.') && name.split('.').all(is_word)
}

/// Fails with 42602 if a name with a dot is malformed, or is an unknown one among the settings of an extension. With
/// `reserves_plpgsql`, PL/pgSQL counts as an extension.
pub(crate) fn check_custom_name(name: &str, reserves_plpgsql: bool) -> SqlResult<()> {
    let lower = if name.contains('.') { name.to_lowercase() } else { String::new() };
    let Some((prefix, rest)) = lower.split_once('.') else { return Ok(()) };
    let is_reserved = match prefix {
        "plpgsql" => reserves_plpgsql && !PLPGSQL_SETTINGS.contains(&rest),
        _ => {
            pg::extensions::settings().any(|(setting, _)| setting.split('.').next() == Some(prefix))
                && pg::extensions::default_setting(&lower).is_none()
        }
    };

    let detail = if !is_custom_name(name) {
        "Custom parameter names must be two or more simple identifiers separated by dots.".to_owned()
    } else if is_reserved {
        format!("\"{prefix}\" is a reserved prefix.")
    } else {
        return Ok(());
    };
    Err(sql_error!(INVALID_NAME, "invalid configuration parameter name \"{name}\"").with_detail(detail))
}

/// Parses a value of `seed`. Fails with 22023 unless it is a number from -1 to 1.
pub(crate) fn parse_seed(value: &str) -> SqlResult<f64> {
    parse_fraction("seed", value, -1.0)
}

/// Returns the error 55P02 for a setting that no session can change.
pub(crate) fn read_only_setting_error(name: &str) -> SqlError {
    let when = match super::descriptions::guc_context_of(name) {
        "postmaster" => " without restarting the server",
        "sighup" => " now",
        _ => "",
    };
    sql_error!(CANT_CHANGE_RUNTIME_PARAM, "parameter \"{name}\" cannot be changed{when}")
}

/// Returns the error 22023 for a value that the setting does not take.
pub(crate) fn invalid_value_error(name: &str, value: &str) -> SqlError {
    let message = if is_boolean(name) {
        format!("parameter \"{name}\" requires a Boolean value")
    } else {
        format!("invalid value for parameter \"{name}\": \"{value}\"")
    };
    with_valid_units_hint(name, value, SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

/// Returns a DateStyle value as SHOW prints it, such as `Postgres, DMY`. An omitted part keeps its value from `before`.
pub(crate) fn canonical_date_style(value: &str, before: &str) -> Option<String> {
    let (mut style, mut order) = before.split_once(", ").unwrap_or(("ISO", "MDY"));
    for word in value.split(',').map(|word| word.trim().to_lowercase()) {
        match word.as_str() {
            "iso" => style = "ISO",
            "sql" => style = "SQL",
            "german" => style = "German",
            word if word.starts_with("postgres") => style = "Postgres",
            "mdy" | "us" | "noneuro" | "noneuropean" => order = "MDY",
            "dmy" | "euro" | "european" => order = "DMY",
            "ymd" => order = "YMD",
            "default" => {
                style = "ISO";
                order = "MDY";
            }
            _ => return None,
        }
    }

    // German implies the order day, month, year unless another is given.
    if value.to_lowercase().contains("german") && !value.contains(',') {
        order = "DMY";
    }
    Some(format!("{style}, {order}"))
}

/// Parses a value of the setting `name`. Fails with 22023 unless it is a number from `min` to 1.
pub(crate) fn parse_fraction(name: &str, value: &str, min: f64) -> SqlResult<f64> {
    match value.trim().parse::<f64>() {
        Ok(number) if (min..=1.0).contains(&number) => Ok(number),
        Ok(number) => {
            let message = format!("{number} is outside the valid range for parameter \"{name}\" ({min} .. 1)");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
        }
        Err(_) => Err(invalid_value_error(name, value)),
    }
}

pub(crate) fn parse_date_style(value: &str) -> DateFormat {
    let (style, order) = value.split_once(", ").unwrap_or_default();
    let style = match style {
        "SQL" => DateStyle::Sql,
        "German" => DateStyle::German,
        "Postgres" => DateStyle::Postgres,
        _ => DateStyle::Iso,
    };
    let order = match order {
        "DMY" => DateOrder::Dmy,
        "YMD" => DateOrder::Ymd,
        _ => DateOrder::Mdy,
    };
    DateFormat { style, order }
}

pub(crate) fn interval_style(value: &str) -> IntervalStyle {
    match value {
        "postgres_verbose" => IntervalStyle::PostgresVerbose,
        "sql_standard" => IntervalStyle::SqlStandard,
        "iso_8601" => IntervalStyle::Iso8601,
        _ => IntervalStyle::Postgres,
    }
}

/// Formats a duration as SHOW does: in the largest unit that divides it, such as `2s` for 2000 ms.
pub(crate) fn format_duration(milliseconds: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s"), (1, "ms")];
    let unit = units.iter().find(|(size, _)| milliseconds > 0 && milliseconds.is_multiple_of(*size));
    unit.map_or_else(|| "0".to_owned(), |(size, name)| format!("{}{name}", milliseconds / size))
}

/// Parses a timeout setting. 0 means no timeout, and gives `None`.
pub(crate) fn parse_timeout(value: &str) -> Option<Duration> {
    duration(value).filter(|milliseconds| *milliseconds > 0).map(Duration::from_millis)
}

/// Returns true if `value` is empty, or lists only `words`, separated by commas and in any case.
pub(super) fn is_list_of_allowed_words(words: &[&str], value: &str) -> bool {
    value.trim().is_empty() || value.split(',').all(|word| words.contains(&word.trim().to_lowercase().as_str()))
}
