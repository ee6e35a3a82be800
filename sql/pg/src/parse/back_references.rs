//! Skips a bracket expression of a regular expression.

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
