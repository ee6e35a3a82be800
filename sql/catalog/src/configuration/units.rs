//! The units in which the values of settings are written. Pure logic, without I/O.

/// Parses a duration such as `250`, `250ms`, `2s`, `1min`, `1h` or `1d` into milliseconds, rounded.
pub fn duration(value: &str) -> Option<u64> {
    let ms = exact_milliseconds(value)?.round_ties_even();
    (ms <= f64::from(i32::MAX)).then_some(ms as u64)
}

fn exact_milliseconds(value: &str) -> Option<f64> {
    let value = value.trim();
    let digits = value.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let number = digits.trim_end().parse::<f64>().ok().filter(|number| *number >= 0.0)?;
    let unit = match &value[digits.len()..] {
        "us" => 0.001,
        "" | "ms" => 1.0,
        "s" => 1000.0,
        "min" => 60_000.0,
        "h" => 3_600_000.0,
        "d" => 86_400_000.0,
        _ => return None,
    };
    Some(number * unit)
}

/// Parses a size such as `512`, `512kB`, `1.5MB` or `1GiB` into kB, rounded. Returns `None` for -1, which means no limit.
pub fn kilobytes(value: &str) -> Option<u64> {
    let value = value.trim();
    let digits = value.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let number = digits.trim_end().parse::<f64>().ok()?;
    let unit = match &value[digits.len()..] {
        "B" => 1.0 / 1024.0,
        "" | "kB" => 1.0,
        "MB" => 1024.0,
        "GB" => 1_048_576.0,
        "TB" => 1_073_741_824.0,
        // FlareDB's own sizes also take the units of its flags.
        _ => return Some(proto::units::parse_size(value, None, 0..=u64::MAX).ok()?.saturating_add(512) / 1024),
    };

    let kilobytes = (number * unit).round();
    (kilobytes >= 0.0).then_some(kilobytes as u64)
}
