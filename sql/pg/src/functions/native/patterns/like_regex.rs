//! The predicate `like_regex` of a `jsonpath` (manual, 9.16.2.4). Flags are the bits `JSONPATH_REGEX_…`.

use regexp::{Locale, Options, Pattern};
use rupg_common::Result;
use rupg_types::{JSONPATH_REGEX_DOTALL, JSONPATH_REGEX_ICASE, JSONPATH_REGEX_MLINE, JSONPATH_REGEX_QUOTE};

use super::sql_error;

/// Fails with 2201B if the pattern is invalid, and with 0A000 for the flag `x`.
pub(crate) fn check(pattern: &str, flags: u8) -> Result<()> {
    rupg_types::jsonpath_regex_flags(flags).map_err(rupg_func::type_error)?;
    with_flags(pattern, flags).group_count().map(drop).map_err(sql_error)
}

/// Returns true if the pattern matches somewhere in the text.
pub(crate) fn is_match(text: &str, pattern: &str, flags: u8) -> Result<bool> {
    with_flags(pattern, flags).is_match(text).map_err(sql_error)
}

fn with_flags(pattern: &str, flags: u8) -> Pattern<'_> {
    let has = |flag: u8| flags & flag != 0;
    let letter = match (has(JSONPATH_REGEX_DOTALL), has(JSONPATH_REGEX_MLINE)) {
        _ if has(JSONPATH_REGEX_QUOTE) => 'q',
        (false, false) => 'p',
        (false, true) => 'n',
        (true, false) => 's',
        (true, true) => 'w',
    };

    let plain = Options::new(Locale::Libc);
    let options = plain.with_flag(letter).unwrap_or(plain);
    let options = if has(JSONPATH_REGEX_ICASE) { options.ignoring_case() } else { options };
    Pattern { source: pattern, options, check: super::check }
}
