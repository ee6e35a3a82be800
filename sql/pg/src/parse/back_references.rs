//! Refuses the back references that the rupg library's regular expressions match otherwise than PostgreSQL's:
//!
//! - one to a group that can be empty, if the group is repeated or is in an alternative, as in `(a*)*\1`;
//! - an optional one to a group that may have taken no part in the match, as in `(a)?\1*`.

use rupg_common::Result;
use rupg_types::Value;

use crate::parse::parsed::not_yet;

/// What is known of a capturing group at some position of the pattern.
#[derive(Clone, Copy, Default)]
struct CaptureGroup {
    can_be_empty: bool,
    is_repeated: bool,
    is_optional: bool,
    is_in_alternative: bool,
}

/// A pair of parentheses whose end has not been read yet, or the whole pattern.
#[derive(Default)]
struct OpenGroup {
    /// The number of capturing groups that begin before it.
    earlier_groups: usize,
    captures: bool,
    is_lookaround: bool,
    has_alternatives: bool,
    /// One of the finished alternatives can match the empty string.
    can_be_empty: bool,
    /// The current alternative needs at least one character.
    needs_character: bool,
}

/// Fails with 0A000 if the pattern, which is a function's second argument, has such a back reference.
pub(crate) fn check(arguments: &[Value]) -> Result<()> {
    let pattern = arguments.get(1).and_then(Value::as_str).unwrap_or_default().as_bytes();
    if pattern.windows(2).any(|pair| matches!(pair, [b'\\', b'1'..=b'9'])) && is_unsupported(pattern) {
        Err(not_yet("a back reference to a group that may be absent, or empty and repeated,"))
    } else {
        Ok(())
    }
}

fn is_unsupported(mut rest: &[u8]) -> bool {
    let mut groups = Vec::<CaptureGroup>::new();
    let mut outer = Vec::new();
    let mut open = OpenGroup::default();

    while let Some(first) = rest.split_off_first() {
        // The position in `groups` of the first group inside this atom, and the group to which the atom refers.
        let mut inside = groups.len();
        let mut referenced = None;
        let can_be_empty = match first {
            b'(' => {
                let captures = !rest.starts_with(b"?");
                let is_lookaround = matches!(rest, [b'?', b'=' | b'!' | b'<', ..]);
                if !captures {
                    rest = rest.get(2..).unwrap_or_default();
                }

                let inner = OpenGroup { earlier_groups: inside, captures, is_lookaround, ..OpenGroup::default() };
                if captures {
                    groups.push(CaptureGroup::default());
                }
                outer.push(std::mem::replace(&mut open, inner));
                continue;
            }
            b'|' | b')' => {
                open.can_be_empty |= !std::mem::take(&mut open.needs_character);
                open.has_alternatives |= *first == b'|';
                let inner = &mut groups[open.earlier_groups + usize::from(open.captures)..];
                for group in inner {
                    group.is_in_alternative |= open.has_alternatives;
                }

                let Some(around) = outer.pop_if(|_| *first == b')') else { continue };
                let closed = std::mem::replace(&mut open, around);
                inside = closed.earlier_groups;
                if closed.captures {
                    groups[inside].can_be_empty = closed.can_be_empty;
                }
                closed.can_be_empty || closed.is_lookaround
            }
            b'\\' => match rest.split_off_first() {
                Some(digit @ b'1'..=b'9') => {
                    referenced = groups.get(usize::from(digit - b'1')).copied();
                    referenced.is_some_and(|group| group.can_be_empty)
                }
                letter => letter.is_some_and(|letter| b"AZmMyY".contains(letter)),
            },
            b'[' => {
                rest = skip_bracket_expression(rest);
                false
            }
            other => b"^$".contains(other),
        };

        let (is_optional, is_unbounded) = take_quantifier(&mut rest);
        if let Some(group) = referenced
            && (group.can_be_empty && (group.is_repeated || group.is_in_alternative)
                || is_optional && (group.is_optional || group.is_in_alternative))
        {
            return true;
        }

        for group in &mut groups[inside..] {
            group.is_optional |= is_optional;
            group.is_repeated |= is_unbounded;
        }
        open.needs_character |= !can_be_empty && !is_optional;
    }
    false
}

/// Consumes a quantifier, if there is one. Returns whether it allows zero repetitions, and whether any number.
fn take_quantifier(rest: &mut &[u8]) -> (bool, bool) {
    let text = *rest;
    let (length, limits) = match text {
        [b'*', ..] => (1, (true, true)),
        [b'+', ..] => (1, (false, true)),
        [b'?', ..] => (1, (true, false)),
        [b'{', least @ b'0'..=b'9', ..] if let Some(end) = text.iter().position(|byte| *byte == b'}') => {
            (end + 1, (*least == b'0', text[end - 1] == b','))
        }
        _ => return (false, false),
    };

    *rest = text[length..].strip_prefix(b"?").unwrap_or(&text[length..]);
    limits
}

/// Returns the text after a bracket expression. `text` starts after the `[`.
pub(super) fn skip_bracket_expression(text: &[u8]) -> &[u8] {
    let text = text.strip_prefix(b"^").unwrap_or(text);
    let mut rest = text.strip_prefix(b"]").unwrap_or(text);
    loop {
        rest = match rest {
            [] => return rest,
            [b']', after @ ..] => return after,
            [b'[', b':' | b'.' | b'=', name @ ..] => name.splitn(2, |byte| *byte == b']').nth(1).unwrap_or_default(),
            [b'\\', _, after @ ..] | [_, after @ ..] => after,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_doubtful_references_are_refused() {
        for pattern in [r"(.)\1+", r#"(['"]?)\w*\1"#, r"(\w+)(\s\1)*", r"(a|b*)\1", r"(a)?\1", r"[(]*(a)\1*", r")\1("] {
            assert!(!is_unsupported(pattern.as_bytes()), "{pattern}");
        }
        for pattern in [r"()*\1", r"(?:x(b*))+\1", r"$()|^\1", r"(b)?\1*", r"(b)|\1{0,2}"] {
            assert!(is_unsupported(pattern.as_bytes()), "{pattern}");
        }
    }
}
