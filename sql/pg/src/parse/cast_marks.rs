//! The marks around a user-defined cast that has been written out, by which a definition can show it as a cast again.
//!
//! ```text
//!   n::grade   →   pg_cast_result(grade_of(pg_cast_operand(n)), NULL::grade, false)::grade   →   (n)::grade
//! ```
//!
//! Both functions return their first argument, and their calls are removed before a statement is planned. The last
//! argument of the outer one says whether the cast is implicit.

use std::ops::Range;

use rupg_pgcatalog::builtin::ProcRow;
use rupg_types::oid;

use super::{collate::ParenthesesMode, json_subscripts, tokens::Tokens};

const OPERAND: &str = "pg_cast_operand";
const RESULT: &str = "pg_cast_result";
/// The made-up `pg_proc.oid` of the mark around the operand.
pub(crate) const OPERAND_OID: u32 = 9963;
/// The made-up `pg_proc.oid` of the mark around the result.
pub(crate) const RESULT_OID: u32 = 9964;

/// Returns the `pg_proc` rows of the marks.
pub(crate) fn proc_rows(offset: u32, lang: u32) -> [ProcRow; 2] {
    let like = ProcRow { rettype: oid::ANYELEMENT, leakproof: true, ..json_subscripts::proc_row(offset, lang) };
    [
        ProcRow { oid: offset + OPERAND_OID, name: OPERAND, nargs: 1, argtypes: &[oid::ANYELEMENT], ..like },
        ProcRow { oid: offset + RESULT_OID, name: RESULT, argtypes: &[oid::ANYELEMENT, oid::ANY, oid::BOOL], ..like },
    ]
}

/// Adds the marks to the texts that apply a cast to the type `target` when they stand before and after an expression.
pub(crate) fn add_marks((before, after): (String, String), target: &str, is_implicit: bool) -> (String, String) {
    (format!(" pg_catalog.{RESULT}({before}pg_catalog.{OPERAND}("), format!("){after}, NULL::{target}, {is_implicit})"))
}

/// Turns the marked calls of a text into casts. `parentheses` is [`ParenthesesMode::None`] unless the text was deparsed.
pub(crate) fn marks_to_casts(text: &str, parentheses: ParenthesesMode) -> String {
    let mut text = text.to_owned();
    while let Some((range, cast)) = text.contains(RESULT).then(|| last_cast(&text, parentheses)).flatten() {
        text.replace_range(range, &cast);
    }
    text
}

/// Returns the byte range of the last marked cast, which has no other within it, and the text to show for it.
fn last_cast(text: &str, parentheses: ParenthesesMode) -> Option<(Range<usize>, String)> {
    let tokens = Tokens::new(text);
    let is_call = |at: usize, name: &str| tokens.word(at) == name && tokens.word(at + 1) == "(";
    let name = (0..tokens.all.len()).rfind(|at| is_call(*at, RESULT))?;
    let first = if tokens.word(name.wrapping_sub(1)) == "." { name.checked_sub(2)? } else { name };
    let (comma, close) = (tokens.scan_until(name + 2, &[","]), tokens.scan_until(name + 2, &[]));
    let inner = (name..comma).find(|at| is_call(*at, OPERAND))? + 2;
    let end = tokens.scan_until(inner, &[]);
    // The other arguments are the tokens `, NULL :: type , flag`.
    let (operand, target) = (&text[tokens.span(inner..end)], &text[tokens.span(comma + 3..close.checked_sub(2)?)]);
    let (before, after) = (first.wrapping_sub(1), close + 1);
    let is_whole = first == 0 && after == tokens.all.len();
    let is_simple = inner + 1 == end || (tokens.word(inner + 1) == "(" && tokens.scan_until(inner + 2, &[]) + 1 == end);
    let is_bare = is_simple && matches!(parentheses, ParenthesesMode::Operands | ParenthesesMode::None);
    let grouped = if is_bare { operand.to_owned() } else { format!("({operand})") };
    let is_listed = tokens.is_any_of(before, &["(", ","]) && !tokens.is_any_of(after, &["::"]);
    let cast = match (tokens.is_any_of(close - 1, &["true"]), parentheses) {
        (true, _) if is_whole => operand.to_owned(),
        // The cast that the user has written is still there.
        (false, ParenthesesMode::None)
            if tokens.is_any_of(after, &["::"]) || tokens.is_any_of(before.wrapping_sub(1), &["cast"]) =>
        {
            grouped
        }
        (_, ParenthesesMode::None) if is_listed => format!("(({operand})::{target})"),
        (_, ParenthesesMode::ExceptKeys) if is_listed && is_in_first_list(&tokens, first) => {
            format!("({grouped}::{target})")
        }
        _ => format!("{grouped}::{target}"),
    };
    Some((tokens.span(first..after), cast))
}

/// Returns whether the token `at` begins an item of the first list in parentheses, such as the keys of an index.
fn is_in_first_list(tokens: &Tokens<'_>, at: usize) -> bool {
    let first = (0..at).find(|open| tokens.word(*open) == "(").map(|open| open + 1);
    let next = |start: &usize| {
        Some(tokens.scan_until(*start, &[","])).filter(|end| tokens.word(*end) == ",").map(|end| end + 1)
    };
    std::iter::successors(first, next).any(|start| start == at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marked_calls_become_casts() {
        let cast = |operand: &str, flag: bool| format!("{RESULT}(f({OPERAND}({operand})), NULL::grade, {flag})");
        assert_eq!(marks_to_casts(&cast(&cast("n", false), false), ParenthesesMode::All), "((n)::grade)::grade");
        assert_eq!(marks_to_casts(&cast("a + b", false), ParenthesesMode::Operands), "(a + b)::grade");
        assert_eq!(marks_to_casts(&cast("5", true), ParenthesesMode::All), "5");
        assert_eq!(marks_to_casts(&format!("{}::grade", cast("n", false)), ParenthesesMode::None), "n::grade");
    }
}
