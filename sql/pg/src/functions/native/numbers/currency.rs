//! The currency symbol in `to_char` of numbers. rupg knows only the locale "C", where the pattern `L` is a space.
//!
//! The settings `lc_monetary`, `lc_numeric` and `lc_time` take "C" and `en_US`. This symbol is the only result in which
//! the two differ: "C" already has the separators, the form of `money` and the names of days and months of `en_US`.

use rupg_common::Result;
use rupg_func::{Call, Session};
use rupg_types::Value;

use crate::functions::native::{self, strings::text_at};

const SETTING: &str = "lc_monetary";

fn has_dollars(locale: &str) -> bool {
    locale.starts_with("en_US")
}

fn writes_dollars(session: &dyn Session) -> bool {
    session.setting(SETTING).is_some_and(|locale| has_dollars(&locale))
}

/// Returns whether the session would have another symbol if the setting `name` were `value`.
pub(crate) fn changes_symbol(session: &dyn Session, name: &str, value: &str) -> bool {
    name == SETTING && has_dollars(value) != writes_dollars(session)
}

/// Calls rupg's `to_char` with this oid, and gives `L` the symbol of `lc_monetary`.
pub(super) fn to_char<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let kernel = native::borrowed(OID).kernel.ok_or_else(native::no_body_error)?;
    let template = text_at(arguments, 1);
    match arguments {
        [number, _] if template.contains(['L', 'l']) && writes_dollars(call.session) => {
            kernel(call, &[number.clone(), Value::Text(with_dollar_signs(template))])
        }
        _ => kernel(call, arguments),
    }
}

/// Replaces each pattern `L` of a template by `$`, which is no pattern and so is copied.
fn with_dollar_signs(template: &str) -> String {
    /// What the `L` of `PL` is part of, what takes the `P` before an `L`, and a quote that begins no text.
    const PAIRS: [&str; 5] = ["PL", "pl", "SP", "sp", "\\\""];

    let mut replaced = String::with_capacity(template.len());
    let mut rest = template;
    // A pattern after `EEEE` is an error, and must stay one.
    while let Some(first) = rest.chars().next().filter(|_| !rest.starts_with("EEEE") && !rest.starts_with("eeee")) {
        let length = match first {
            '"' => quoted_length(rest),
            _ if PAIRS.iter().any(|pair| rest.starts_with(pair)) => 2,
            _ => first.len_utf8(),
        };
        let (part, after) = rest.split_at(length);
        replaced.push_str(if matches!(part, "L" | "l") { "$" } else { part });
        rest = after;
    }
    replaced + rest
}

/// Returns the bytes of the text in double quotes with which `template` begins. A backslash escapes any character.
fn quoted_length(template: &str) -> usize {
    let mut characters = template.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        if character == '"' {
            return at + 1;
        }
        if character == '\\' {
            characters.next();
        }
    }
    template.len()
}
