//! A fast path for the operators `~` and `~*` using the crate `regex`, for patterns that a thread matches often.
//!
//! Regex engines differ in which match they prefer, but these operators only ask whether there is one. So a pattern is
//! translated to that crate's syntax if it uses only common features (manual, 9.7.3), and both it and the searched
//! string are ASCII. Everything else, including invalid patterns, is left to the rupg library's regex engine.

use std::{cell::RefCell, collections::VecDeque, fmt::Write};

use regex::bytes::{Regex, RegexBuilder};

/// The number of uses after which a pattern is compiled with the crate `regex`. Compiling costs about as much as this
/// many matches with the rupg library's slower engine.
const USES_BEFORE_COMPILING: u32 = 32;
/// The number of patterns cached per thread.
const CACHED_PATTERNS: usize = 8;
/// The maximum length of a cached pattern. Longer patterns are left to the rupg library's regex engine, so that the
/// cache stays small.
const MAX_PATTERN_BYTES: usize = 1024;
/// The memory limit for a compiled pattern, and separately for its DFA cache.
const MAX_COMPILED_BYTES: usize = 256 << 10;
/// The POSIX character classes, as in `[[:alpha:]]`, that both PostgreSQL and the crate `regex` support.
const CLASSES: [&str; 12] =
    ["alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "xdigit"];

struct CachedPattern {
    text: String,
    ignores_case: bool,
    use_count: u32,
    /// The compiled pattern. `None` before it is compiled, and if it cannot be translated for the crate `regex`.
    regex: Option<Regex>,
}

thread_local! {
    /// The cached patterns, newest first.
    static PATTERNS: RefCell<VecDeque<CachedPattern>> = const { RefCell::new(VecDeque::new()) };
}

/// Returns whether `pattern` matches somewhere in `subject`, or `None` if the rupg library's regex engine must decide.
pub(super) fn is_match(subject: &str, pattern: &str, ignores_case: bool) -> Option<bool> {
    if !subject.is_ascii() || pattern.len() > MAX_PATTERN_BYTES {
        return None;
    }

    PATTERNS.with_borrow_mut(|patterns| {
        let Some(cached) =
            patterns.iter_mut().find(|candidate| candidate.text == pattern && candidate.ignores_case == ignores_case)
        else {
            patterns.truncate(CACHED_PATTERNS - 1);
            patterns.push_front(CachedPattern { text: pattern.to_owned(), ignores_case, use_count: 1, regex: None });
            return None;
        };

        cached.use_count = cached.use_count.saturating_add(1);
        if cached.use_count == USES_BEFORE_COMPILING {
            cached.regex = compile(pattern, ignores_case);
        }
        Some(cached.regex.as_ref()?.is_match(subject.as_bytes()))
    })
}

fn compile(pattern: &str, ignores_case: bool) -> Option<Regex> {
    let mut builder = RegexBuilder::new(&translate(pattern)?);
    builder.unicode(false).dot_matches_new_line(true).case_insensitive(ignores_case);
    builder.size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES).build().ok()
}

/// Translates a pattern to the syntax of the crate `regex`. Returns `None` for unsupported syntax. Unbalanced
/// parentheses are not detected here, because that crate rejects them.
fn translate(pattern: &str) -> Option<String> {
    let mut translation = String::new();
    let mut rest = pattern.as_bytes();
    let mut follows_atom = false;
    while let Some((&first, behind)) = rest.split_first() {
        let whole = std::mem::replace(&mut rest, behind);
        match first {
            b'*' | b'+' | b'?' | b'{' => {
                let length = quantifier_length(whole).filter(|_| follows_atom)?;
                translation.extend(whole[..length].iter().copied().map(char::from));
                rest = whole[length..].strip_prefix(b"?").unwrap_or(&whole[length..]);
            }
            b'(' => {
                rest = rest.strip_prefix(b"?:").unwrap_or(rest);
                translation += "(?:";
            }
            b')' | b'|' | b'^' | b'$' | b'.' => translation.push(first.into()),
            b'[' => rest = translate_bracket(rest, &mut translation)?,
            _ => {
                rest = translate_class_escape(whole, &mut translation)
                    .or_else(|| translate_letter(whole, &mut translation))?
            }
        }
        follows_atom = !b"*+?{(|^$".contains(&first);
    }
    Some(translation)
}

/// Returns the length of the quantifier at the start of `text`. PostgreSQL allows bounds up to 255.
fn quantifier_length(text: &[u8]) -> Option<usize> {
    let Some(bounds) = text.strip_prefix(b"{") else { return Some(1) };
    let bounds = str::from_utf8(&bounds[..bounds.iter().position(|byte| *byte == b'}')?]).ok()?;
    let number = |text: &str| text.parse::<u8>().ok().filter(|_| !text.starts_with('+'));
    let (least, most) = bounds.split_once(',').unwrap_or((bounds, ""));
    let least = number(least)?;
    let most = if most.is_empty() { u8::MAX } else { number(most)? };
    (least <= most).then_some(bounds.len() + 2)
}

/// Translates a class escape such as `\d` at the start of `text`, and returns the rest.
fn translate_class_escape<'t>(text: &'t [u8], translation: &mut String) -> Option<&'t [u8]> {
    let [b'\\', class @ (b'd' | b's' | b'w' | b'D' | b'S' | b'W'), rest @ ..] = text else { return None };
    translation.extend(['\\', char::from(*class)]);
    Some(rest)
}

/// Translates the literal character at the start of the pattern `text` to the syntax of the crate `regex`, and appends
/// it to `translation`. Returns the rest of the pattern.
fn translate_letter<'t>(text: &'t [u8], translation: &mut String) -> Option<&'t [u8]> {
    let (letter, rest) = match text {
        [b'\\', letter, rest @ ..] if letter.is_ascii_punctuation() => (letter, rest),
        [letter, rest @ ..] if letter.is_ascii() && *letter != b'\\' => (letter, rest),
        _ => return None,
    };
    write!(translation, "\\x{letter:02x}").ok().map(|()| rest)
}

/// Translates a bracket expression such as `[a-z]` into `translation`. `text` starts after the `[`, and the text after
/// the `]` is returned. Returns `None` for unsupported syntax, such as a hyphen that is neither in a range nor last.
fn translate_bracket<'t>(text: &'t [u8], translation: &mut String) -> Option<&'t [u8]> {
    let mut rest = text.strip_prefix(b"^").unwrap_or(text);
    *translation += if rest.len() < text.len() { "[^" } else { "[" };
    let is_plain = |text: &[u8]| !matches!(text, [b'[' | b']', ..] | [b'-', ..]) || text.starts_with(b"-]");
    loop {
        if let Some(class) = rest.strip_prefix(b"[:") {
            let name = CLASSES.into_iter().find(|name| class.starts_with(name.as_bytes()))?;
            rest = class[name.len()..].strip_prefix(b":]")?;
            translation.extend(["[:", name, ":]"]);
        } else if let Some(behind) = translate_class_escape(rest, translation) {
            rest = behind;
        } else {
            rest = translate_letter(Some(rest).filter(|text| is_plain(text))?, translation)?;
            if let Some(end) = rest.strip_prefix(b"-").filter(|end| !matches!(end, [b'[' | b']' | b'-', ..])) {
                translation.push('-');
                rest = translate_letter(end, translation)?;
            }
        }

        if let Some(behind) = rest.strip_prefix(b"]") {
            translation.push(']');
            return Some(behind);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_patterns_are_compiled() {
        for pattern in ["abc[0-9]{2}", r"^\w+@(?:[a-z-]+\.)+org$", "(a|b)*?c{2,}", r"[^[:space:]\]]", ""] {
            assert!(compile(pattern, false).is_some(), "{pattern}");
        }
    }

    #[test]
    fn what_postgresql_refuses_or_reads_otherwise_is_not() {
        let invalid =
            ["a**", "^*", "(*a)", "a{256}", "a{2,1}", "a{1", "(a", "a)", "[a", "[b-a]", "[a-c-e]", r"[\d-z]", "\\"];
        let different = [r"\b", r"(a)\1", "(?i)a", "(?=a)", "***=a", "a{,2}", "[]a]", "[[.a.]]", "[[:<:]]", "é"];
        for pattern in invalid.into_iter().chain(different) {
            assert!(compile(pattern, false).is_none(), "{pattern}");
        }
    }
}
