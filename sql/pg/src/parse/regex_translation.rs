//! Translates the common features of regular expressions (manual, 9.7.3) to the syntax of the crate `regex`.
//!
//! A translation matches the same ASCII strings as its pattern, but may prefer another match. It has no captures, and
//! all its quantifiers are greedy. Each literal character is written as `\xNN`.

use std::fmt::Write;

/// The POSIX character classes, as in `[[:alpha:]]`, that both PostgreSQL and the crate `regex` support.
const CLASSES: [&str; 12] =
    ["alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "xdigit"];

/// Translates a pattern to the syntax of the crate `regex`. Returns `None` for unsupported syntax. Unbalanced
/// parentheses are not detected here, because that crate rejects them.
pub(crate) fn translate(pattern: &str) -> Option<String> {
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
