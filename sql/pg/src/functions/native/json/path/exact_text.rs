//! The text in which a path is stored and passed on.
//!
//! PostgreSQL prints no parentheses around some operations that an accessor follows: `$ ? ((@ + 1).abs() > 2)` becomes
//! `$?(@ + 1.abs() > 2)`. That text is another path, or none, so such a path is written with all parentheses.
//!
//! The parser cannot make up for them: `(@ + 2 * 1).abs()` and `@ + (2 * 1).abs()` have the same usual text.

use std::borrow::Cow;

use rupg_types::{Chain, JsonPath, PathItem, PathOp, Range, Value};

use crate::size::path_items;

/// Returns a text that [`parse`](super::parse) reads as `path`. For most paths, that is their usual text.
pub(crate) fn exact_text(path: &JsonPath) -> Vec<u8> {
    let mut out = Vec::new();
    if has_wrong_text(path) {
        out.extend(if path.lax { "" } else { "strict " }.bytes());
        write_chain(&path.expr, &mut out);
    } else {
        rupg_types::jsonpath_deparse(path, &mut out);
    }
    out
}

/// Replaces each path within a value whose usual text is wrong with what `stand_in` makes of its [`exact_text`].
pub(crate) fn with_exact_texts(value: &Value, stand_in: fn(Vec<u8>) -> Value) -> Cow<'_, Value> {
    if !holds_wrong_text(value) {
        return Cow::Borrowed(value);
    }
    let mut value = value.clone();
    replace_paths(&mut value, stand_in);
    Cow::Owned(value)
}

fn holds_wrong_text(value: &Value) -> bool {
    let may_hold_path = |element: &&Value| {
        matches!(
            element,
            Value::JsonPath(_) | Value::Array(_) | Value::Record(_) | Value::Range(_) | Value::Multirange(_)
        )
    };
    let in_bounds = |range: &Range| holds_wrong_text(&range.lower) || holds_wrong_text(&range.upper);

    match value {
        Value::JsonPath(path) => has_wrong_text(path),
        // The elements have one type, so the first one ends the search in an array of other scalars.
        Value::Array(array) => array.values.iter().flatten().take_while(may_hold_path).any(holds_wrong_text),
        Value::Record(row) => row.values.iter().any(holds_wrong_text),
        Value::Range(range) => in_bounds(range),
        Value::Multirange(ranges) => ranges.iter().any(in_bounds),
        _ => false,
    }
}

fn replace_paths(value: &mut Value, stand_in: fn(Vec<u8>) -> Value) {
    let replace = |part: &mut Value| replace_paths(part, stand_in);
    let in_bounds = |range: &mut Range| [&mut range.lower, &mut range.upper].into_iter().for_each(replace);

    match value {
        Value::JsonPath(path) => *value = stand_in(exact_text(path)),
        Value::Array(array) => array.values.iter_mut().flatten().for_each(replace),
        Value::Record(row) => row.values.iter_mut().for_each(replace),
        Value::Range(range) => in_bounds(range),
        Value::Multirange(ranges) => ranges.iter_mut().for_each(in_bounds),
        _ => {}
    }
}

fn has_wrong_text(path: &JsonPath) -> bool {
    needs_parentheses(&path.expr) || path_items(path).any(has_operand_that_needs_parentheses)
}

fn needs_parentheses(chain: &Chain) -> bool {
    matches!(chain[..], [PathItem::Binary(..) | PathItem::Unary(..) | PathItem::LikeRegex { .. }, _, ..])
}

fn has_operand_that_needs_parentheses(item: &PathItem) -> bool {
    match item {
        PathItem::Binary(_, left, right) => needs_parentheses(left) || needs_parentheses(right),
        PathItem::Unary(_, expr) | PathItem::LikeRegex { expr, .. } => needs_parentheses(expr),
        PathItem::IndexArray(ranges) => ranges.iter().any(|(from, to)| to.iter().chain([from]).any(needs_parentheses)),
        _ => false,
    }
}

fn write_chain(chain: &Chain, out: &mut Vec<u8>) {
    for (at, item) in chain.iter().enumerate() {
        let is_wrapped = match item {
            PathItem::Binary(..) | PathItem::LikeRegex { .. } => true,
            PathItem::Unary(..) | PathItem::Numeric(_) => at == 0 && chain.len() > 1,
            _ => false,
        };
        out.extend(is_wrapped.then_some(b'('));
        write_item(item, at > 0, out);
        out.extend(is_wrapped.then_some(b')'));
    }
}

fn write_between(before: &str, chain: &Chain, after: &str, out: &mut Vec<u8>) {
    out.extend(before.bytes());
    write_chain(chain, out);
    out.extend(after.bytes());
}

fn write_item(item: &PathItem, is_accessor: bool, out: &mut Vec<u8>) {
    match item {
        PathItem::Binary(operator, left, right) => {
            write_chain(left, out);
            write_between(&format!(" {} ", operator.name()), right, "", out);
        }
        PathItem::Unary(PathOp::IsUnknown, operand) => write_between("(", operand, ") is unknown", out),
        PathItem::Unary(operator, operand) => write_between(&format!("{}(", operator.name()), operand, ")", out),
        PathItem::IndexArray(ranges) => {
            for (at, (from, to)) in ranges.iter().enumerate() {
                write_between(if at == 0 { "[" } else { "," }, from, "", out);
                if let Some(to) = to {
                    write_between(" to ", to, "", out);
                }
            }
            out.push(b']');
        }
        PathItem::LikeRegex { expr, pattern, flags } => {
            write_chain(expr, out);
            let test = PathItem::LikeRegex { expr: vec![PathItem::Root], pattern: pattern.clone(), flags: *flags };
            let text = usual_text(vec![test]);
            out.extend(&text["($".len()..text.len() - ")".len()]);
        }
        _ if is_accessor => out.extend(&usual_text(vec![PathItem::Root, item.clone()])["$".len()..]),
        _ => out.extend(usual_text(vec![item.clone()])),
    }
}

fn usual_text(expr: Chain) -> Vec<u8> {
    let mut text = Vec::new();
    rupg_types::jsonpath_deparse(&JsonPath { lax: true, expr }, &mut text);
    text
}

#[cfg(test)]
mod tests {
    use super::{super::parse, *};

    fn stored(text: &str) -> String {
        let path = parse(text).unwrap();
        let stored = String::from_utf8(exact_text(&path)).unwrap();
        assert_eq!(parse(&stored).unwrap(), path, "{text} is stored as {stored}");
        stored
    }

    #[test]
    fn only_a_path_whose_usual_text_is_wrong_gets_another() {
        assert_eq!(stored("lax $.a ? (@ + 1 > 2)"), r#"$."a"?(@ + 1 > 2)"#);
        assert_eq!(stored("strict $ ? ((@ + 1).abs() > 2)"), "strict $?(((@ + 1).abs() > 2))");
    }

    #[test]
    fn each_operation_is_read_back_in_each_place() {
        let operands = [
            "$.a.**{1 to last}.*[*]",
            "(-1.50).decimal(4, -2)",
            "$\"x y\"[0, last - 1 to last]",
            "-(-$).abs()",
            "($ * 2 - -1).floor()",
            "($ starts with $x).type()",
            "(!($ == null || $ != true)).type()",
            "(exists ($ ? (@ < 1))).type()",
            "(($ > 1) is unknown).type()",
            r#"($ + 1 like_regex "\\d\"" flag "qi").type()"#,
        ];
        for left in operands {
            for right in operands {
                stored(&format!("{left} % {right}"));
                stored(&format!("$[{left} to {right}]"));
                stored(&format!("strict $ ? (!exists ({left}) && {right} like_regex \"a\")"));
            }
        }
    }
}
