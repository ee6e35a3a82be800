//! Bounds the depth of a `jsonpath` and of a regular expression before the rupg library parses them. Pure logic,
//! without I/O.
//!
//! Both parsers (version 0.1.84) can overflow the stack, which aborts the process.

use rupg_common::{Error, Result, SqlState};
use rupg_types::Value;

use super::back_references::skip_bracket_expression;
use crate::stack::{MAX_DEPTH, MAX_PARSE_DEPTH, too_deep};

/// Fails with 54001 if the text of a `jsonpath` has more than [`MAX_PARSE_DEPTH`] arithmetic and logical operators.
pub(crate) fn check_jsonpath(text: &[u8]) -> Result<()> {
    if text.len() > MAX_PARSE_DEPTH && count_jsonpath_operators(text) > MAX_PARSE_DEPTH {
        return Err(too_deep());
    }
    Ok(())
}

/// Fails with 2201B if the pattern, which is a function's second argument, nests more than [`MAX_DEPTH`] groups.
pub(crate) fn check_regex(arguments: &[Value]) -> Result<()> {
    let pattern = arguments.get(1).and_then(Value::as_str).unwrap_or_default();
    if pattern.len() > MAX_DEPTH && regex_depth(pattern.as_bytes()) > MAX_DEPTH {
        let message = "invalid regular expression: regular expression is too complex";
        return Err(Error::new(SqlState::INVALID_REGULAR_EXPRESSION, message));
    }
    Ok(())
}

/// Counts the arithmetic and logical operators outside of strings and comments.
fn count_jsonpath_operators(mut rest: &[u8]) -> usize {
    let mut operators = 0;
    let mut is_in_string = false;
    loop {
        rest = match rest {
            [] => return operators,
            [b'\\', _, after @ ..] => after,
            [b'"', after @ ..] => {
                is_in_string = !is_in_string;
                after
            }
            [_, after @ ..] if is_in_string => after,
            [b'/', b'*', comment @ ..] => {
                let end = comment.windows(2).position(|pair| pair == b"*/");
                &comment[end.map_or(comment.len(), |at| at + 2)..]
            }
            [b'&', b'&', after @ ..] | [b'|', b'|', after @ ..] | [b'+' | b'-' | b'*' | b'/' | b'%', after @ ..] => {
                operators += 1;
                after
            }
            [_, after @ ..] => after,
        };
    }
}

/// Returns the deepest nesting of groups in an advanced regular expression.
fn regex_depth(mut rest: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    while let Some(first) = rest.split_off_first() {
        match first {
            b'\\' => rest = rest.get(1..).unwrap_or_default(),
            b'[' => rest = skip_bracket_expression(rest),
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_comments_of_a_jsonpath_have_no_operators() {
        assert_eq!(count_jsonpath_operators(br#"$.a + 1 > 2 && $.b == "-\"-" /* " - */ || $.c\" * 2 == 4"#), 4);
    }

    #[test]
    fn a_regex_is_refused_from_the_first_level_beyond_the_limit() {
        let check = |levels: usize| check_regex(&[Value::Null, Value::Text("(".repeat(levels))]);
        assert!(check(MAX_DEPTH).is_ok());
        assert!(check(MAX_DEPTH + 1).is_err());
    }

    #[test]
    fn only_groups_within_groups_deepen_a_regex() {
        assert_eq!(regex_depth(br"(a)(b)\(\([((]"), 1);
        assert_eq!(regex_depth(br"(\)([)](?:a)))"), 3);
    }
}
