//! Regular expressions with the flag `i`. The crates behind the door fold only ASCII letters, so other letters are written in both cases.
//!
//! ```text
//!   é+[а-я]      →      [éÉ]+[а-яАБВ…Я]
//! ```

use std::borrow::Cow;

use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

/// The position of the flags among the arguments of a function `regexp_…`. `None` for a function without flags.
pub(crate) fn flags_place(function: u32) -> Option<usize> {
    let row = builtin::proc_by_oid(function).filter(|row| row.name.starts_with("regexp_"))?;
    let first = if row.name == "regexp_replace" { 3 } else { 2 };
    row.argtypes.iter().rposition(|of| *of == oid::TEXT).filter(|place| *place >= first)
}

/// The arguments of a function, with a pattern that matches both cases where the flags ask for that.
pub(crate) fn arguments(function: u32, arguments: &[Value]) -> Cow<'_, [Value]> {
    let pattern = arguments.get(1).and_then(Value::as_str).filter(|pattern| !pattern.is_ascii());
    let flags = pattern.and_then(|_| arguments.get(flags_place(function)?)?.as_str()).unwrap_or_default();
    // The last of `c` and `i` counts. With `q` the pattern is a literal.
    match pattern.filter(|_| flags.rfind('i') > flags.rfind('c') && !flags.contains('q')) {
        Some(pattern) => {
            Cow::Owned([&arguments[..1], &[Value::Text(in_both_cases(pattern))], &arguments[2..]].concat())
        }
        None => Cow::Borrowed(arguments),
    }
}

fn other_case(letter: char) -> Option<char> {
    let all = if letter.is_lowercase() {
        Vec::from_iter(letter.to_uppercase())
    } else {
        Vec::from_iter(letter.to_lowercase())
    };
    if let [other] = all[..] { Some(other).filter(|other| !letter.is_ascii() && *other != letter) } else { None }
}

fn in_both_cases(pattern: &str) -> String {
    let (mut written, mut rest) = (String::new(), pattern);
    while let Some(letter) = rest.chars().next() {
        let length = match letter {
            '\\' => 1 + rest[1..].chars().next().map_or(0, char::len_utf8),
            '[' => bracket_length(rest),
            _ => letter.len_utf8(),
        };
        let (item, behind) = rest.split_at(length);
        match (item.strip_prefix('[').and_then(|item| item.strip_suffix(']')), other_case(letter)) {
            // A `-` at the end of a list must stay there.
            (Some(list), _) => {
                let (list, end) = list.strip_suffix('-').map_or((list, ""), |list| (list, "-"));
                written += &format!("[{list}{}{end}]", other_cases(list));
            }
            (None, Some(other)) => written += &format!("[{letter}{other}]"),
            (None, None) => written += item,
        }
        rest = behind;
    }
    written
}

/// The bytes of the bracket expression at the beginning of a pattern; all bytes if it has no end.
fn bracket_length(pattern: &str) -> usize {
    let bytes = pattern.as_bytes();
    let mut at = 1 + usize::from(bytes.get(1) == Some(&b'^'));
    at += usize::from(bytes.get(at) == Some(&b']'));
    while at < bytes.len() {
        at += match bytes[at..] {
            [b']', ..] => return at + 1,
            [b'[', b':', ..] => pattern[at..].find(":]").map_or(1, |end| end + 2),
            [b'\\', ..] => 2,
            _ => 1,
        };
    }
    bytes.len()
}

/// The letters and ranges of a bracket expression's list, in the other case.
fn other_cases(list: &str) -> String {
    let (letters, mut others) = (Vec::from_iter(list.chars()), String::new());
    let mut rest = &letters[..];
    while let [first, behind @ ..] = rest {
        rest = match behind {
            ['-', last, behind @ ..] => {
                others.extend((*first..=*last).filter_map(other_case));
                behind
            }
            _ => {
                others.extend(other_case(*first));
                behind
            }
        };
    }
    others
}
