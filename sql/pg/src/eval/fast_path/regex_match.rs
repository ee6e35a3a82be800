//! A fast path for the operators `~` and `~*` using the crate `regex`, for patterns that a thread matches often.
//!
//! Regex engines differ in which match they prefer, but these operators only ask whether there is one. So a pattern is
//! translated to that crate's syntax if it uses only common features (manual, 9.7.3), and both it and the searched
//! string are ASCII. Everything else, including invalid patterns, is left to the rupg library's regex engine.

use std::{cell::RefCell, collections::VecDeque};

use regex::bytes::{Regex, RegexBuilder};

use crate::parse::regex_translation::translate;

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
