//! What `pg_settings` says of each setting: its unit, its range and who may change it. Pure logic, without I/O.

use std::{collections::HashMap, sync::LazyLock};

use catalog::error::{SqlError, SqlResult, SqlState};

/// PostgreSQL's description of a setting in `pg_settings`.
pub(crate) struct SettingDescription {
    pub unit: &'static str,
    pub vartype: &'static str,
    /// The remaining `pg_settings` columns as (column name, value), such as `context`, `category` and `short_desc`.
    pub rest: [(&'static str, &'static str); 7],
}

/// The descriptions by the settings' names in lower case.
pub(crate) static DESCRIBED: LazyLock<HashMap<String, SettingDescription>> = LazyLock::new(|| {
    let line = |line: &'static str| {
        let mut fields = line.split('|');
        let name = fields.next()?;
        let unit = fields.next()?;
        let vartype = fields.next()?;
        let columns = ["context", "category", "min_val", "max_val", "enumvals", "short_desc", "extra_desc"];
        let rest = columns.map(|column| (column, fields.next().unwrap_or_default()));
        Some((name.to_lowercase(), SettingDescription { unit, vartype, rest }))
    };

    let lines = include_str!("settings.txt").lines().chain(include_str!("extension_settings.txt").lines());
    lines.filter(|line| !line.starts_with('#')).filter_map(line).collect()
});

/// The flags of each setting that has any, by its name in lower case.
static FLAGS: LazyLock<HashMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let mut flags_by_name = HashMap::<_, Vec<_>>::new();
    let lines = include_str!("setting_flags.txt").lines();
    for (flag, names) in lines.filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' ')) {
        for name in names.split(' ') {
            flags_by_name.entry(name).or_default().push(flag);
        }
    }
    flags_by_name
});

/// Returns a setting's flags, as `pg_settings_get_flags` lists them.
pub(crate) fn guc_flags_of(name: &str) -> impl Iterator<Item = &'static str> + use<> {
    FLAGS.get(name.to_lowercase().as_str()).into_iter().flatten().copied()
}

/// Returns whether a setting is either on or off.
pub(crate) fn is_boolean(name: &str) -> bool {
    DESCRIBED.get(&name.to_lowercase()).is_some_and(|description| description.vartype == "bool")
}

/// Returns a setting's `pg_settings.short_desc`.
pub(crate) fn short_description(name: &str) -> Option<&'static str> {
    DESCRIBED.get(&name.to_lowercase()).map(|description| description.rest[5].1)
}

/// The units of settings, each with its size in bytes (memory units) or in milliseconds (time units).
const SETTING_UNITS: [(&str, f64); 13] = [
    ("B", 1.0),
    ("kB", 1024.0),
    ("8kB", 8192.0),
    ("MB", 1_048_576.0),
    ("GB", 1_073_741_824.0),
    ("TB", 1_099_511_627_776.0),
    ("us", 0.001),
    ("ms", 1.0),
    ("s", 1000.0),
    ("min", 60_000.0),
    ("h", 3_600_000.0),
    ("d", 86_400_000.0),
    ("", 1.0),
];

/// Converts a value as SHOW prints it into a number in the setting's `unit`: `4MB` is 4096 `kB`.
pub(crate) fn convert_to_unit(value: &str, unit: &str) -> String {
    let size = |unit: &str| SETTING_UNITS.iter().find(|(unit_name, _)| *unit_name == unit).map(|(_, size)| size);
    let digits = value.trim_end_matches(|letter: char| letter.is_ascii_alphabetic()).trim_end();
    let value_unit = value[digits.len()..].trim();
    let setting_unit = size(unit);
    match (digits.parse::<f64>(), size(value_unit), setting_unit) {
        (Ok(number), Some(value_unit), Some(setting_unit)) if !unit.is_empty() && value.len() > digits.len() => {
            // A fraction of a second must not read as 0, which means off.
            let least = if unit == "s" && number > 0.0 { 1.0 } else { f64::MIN };
            (number * value_unit / setting_unit).round().max(least).to_string()
        }
        _ => value.to_owned(),
    }
}

/// Returns a setting's `pg_settings.context`, which says who may change it and when. Returns an empty string for a
/// setting that PostgreSQL does not have.
pub(crate) fn guc_context_of(name: &str) -> &'static str {
    DESCRIBED.get(&name.to_lowercase()).map_or("", |description| description.rest[0].1)
}

/// The units in which SHOW prints amounts of memory and of time, greatest first.
const DISPLAY_UNITS: [&[&str]; 2] = [&["TB", "GB", "MB", "kB", "B"], &["d", "h", "min", "s", "ms", "us"]];

/// Returns a valid number with an optional unit as SHOW prints it: in the greatest unit that divides it. Returns the
/// value of a setting that is no number as it is. Fails with 22023 for a number outside of the setting's range.
pub(crate) fn format_with_largest_unit(name: &str, value: &str) -> SqlResult<String> {
    let description =
        DESCRIBED.get(&name.to_lowercase()).filter(|description| matches!(description.vartype, "integer" | "real"));
    let Some(description) = description else { return Ok(value.to_owned()) };

    let invalid = |message: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let size =
        |unit: &str| SETTING_UNITS.iter().find(|(unit_name, _)| *unit_name == unit).map_or(1.0, |(_, size)| *size);
    // The units of the same kind as the setting's own. A setting in pages, `8kB`, has those of memory.
    let family = DISPLAY_UNITS.into_iter().find(|units| units.contains(&description.unit.trim_start_matches('8')));
    let digits = value.trim_end_matches(|letter: char| letter.is_ascii_alphabetic()).trim_end();
    let number = match (digits.parse::<f64>(), value[digits.len()..].trim()) {
        (Ok(number), "") => number,
        (Ok(number), unit) if family.is_some_and(|units| units.contains(&unit)) => {
            number * size(unit) / size(description.unit)
        }
        // FlareDB's own sizes also take the units of its flags.
        _ if name.starts_with("flaredb.")
            && let Ok(bytes) = proto::units::parse_size(value, None, 0..=u64::MAX) =>
        {
            bytes as f64 / size(description.unit)
        }
        _ => return Err(super::values::invalid_value_error(name, value)),
    };
    let number = if description.vartype == "integer" { number.round() } else { number };

    let min = description.rest[2].1;
    let max = description.rest[3].1;
    if min.parse().is_ok_and(|min: f64| number < min) || max.parse().is_ok_and(|max: f64| number > max) {
        let unit = if description.unit.is_empty() { String::new() } else { format!(" {}", description.unit) };
        let range = format!("the valid range for parameter \"{name}\" ({min}{unit} .. {max}{unit})");
        return Err(invalid(format!("{number}{unit} is outside {range}")));
    }

    let in_whole_units = |unit: &&str| {
        let count = number * size(description.unit) / size(unit);
        ((count.round() / count - 1.0).abs() <= 1e-8).then(|| format!("{}{unit}", count.round()))
    };
    Ok(match family.filter(|_| number > 0.0) {
        Some(units) => units.iter().find_map(in_whole_units).unwrap_or_else(|| format!("{number}{}", description.unit)),
        None => number.to_string(),
    })
}

/// Adds the units that a setting takes to the error about a `value` that is a number with another unit.
pub(crate) fn with_valid_units_hint(name: &str, value: &str, error: SqlError) -> SqlError {
    let own_unit =
        DESCRIBED.get(&name.to_lowercase()).map_or("", |description| description.unit.trim_start_matches('8'));
    let Some(units) = DISPLAY_UNITS.into_iter().find(|units| units.contains(&own_unit)) else { return error };

    let value = value.trim();
    let (number, unit) = value.split_at(value.find(|letter: char| !"+-.0123456789".contains(letter)).unwrap_or(0));
    if number.parse::<f64>().is_err() || units.contains(&unit.trim()) {
        return error;
    }

    let smaller = Vec::from_iter(units[1..].iter().rev().map(|unit| format!("\"{unit}\", ")));
    error.with_hint(format!("Valid units for this parameter are {}and \"{}\".", smaller.concat(), units[0]))
}

/// Adds the values that an enum setting accepts to the error about an invalid one.
pub(crate) fn with_allowed_values_hint(name: &str, error: SqlError) -> SqlError {
    match DESCRIBED.get(&name.to_lowercase()).map(|description| description.rest[4].1.trim_matches(['{', '}'])) {
        None | Some("") => error,
        Some(choices) => error.with_hint(format!("Available values: {}.", choices.replace(',', ", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_shown_in_their_greatest_unit() {
        for (name, value, shown) in [
            ("work_mem", "65536", "64MB"),
            ("work_mem", "1.5MB", "1536kB"),
            ("temp_buffers", "1024", "8MB"),
            ("vacuum_cost_delay", "2.5", "2500us"),
            ("log_temp_files", "-1", "-1"),
            ("random_page_cost", "1.10", "1.1"),
        ] {
            assert_eq!(format_with_largest_unit(name, value).unwrap(), shown);
        }
        assert!(
            format_with_largest_unit("work_mem", "1").is_err() && format_with_largest_unit("work_mem", "5s").is_err()
        );
    }
}
