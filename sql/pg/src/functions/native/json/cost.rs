//! What the borrowed functions of `json` and `jsonb` allocate.

use rupg_func::Call;
use rupg_types::Value;

use super::path::MAX_TOKENS;
use crate::functions::native::{Estimate, cost::size_of_arguments};

/// A shorter text is charged for its worst case, and not read.
const MIN_COUNTED_BYTES: usize = 4096;
/// What rupg's tree takes for a value or a key: a node in a vector that doubles, its place in its parent, and a string.
const TREE_BYTES_PER_NODE: usize = 160;
/// The longest escape of one byte, `\u0001`.
const ESCAPE_BYTES: usize = 6;
/// The longest name of a field or label of an enum.
const NAME_BYTES: usize = 64;

/// Returns the memory of rupg's tree of a document. A comma in a string counts too, which errs on the safe side.
pub(super) fn tree_bytes(text: &str) -> usize {
    let nodes = if text.len() < MIN_COUNTED_BYTES {
        text.len()
    } else {
        text.bytes().filter(|byte| matches!(byte, b',' | b':' | b'[' | b'{')).count()
    };
    nodes * TREE_BYTES_PER_NODE + 3 * text.len()
}

/// A function that parses its first argument, and returns at most a part of it.
pub(super) fn parsing(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    let document = arguments.first().and_then(Value::as_str).unwrap_or_default();
    Estimate::of_bytes((tree_bytes(document) + size_of_arguments(arguments)) as f64)
}

/// The input and receive functions of `jsonpath`.
pub(super) fn parsing_path(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    /// An item in a vector that doubles, with the vectors of its operands.
    const TOKEN_BYTES: usize = 160;

    let length = size_of_arguments(arguments);
    Estimate::of_bytes((length.min(MAX_TOKENS) * TOKEN_BYTES + 3 * length) as f64)
}

/// A function that makes a document of its arguments.
pub(crate) fn building_cost(arguments: &[Value]) -> Estimate {
    // The result's buffer doubles, and each value is printed into one of its own first.
    Estimate::of_bytes(3.0 * arguments.iter().map(printed_bytes).sum::<f64>())
}

/// Returns an upper bound for the length of a value's JSON form.
fn printed_bytes(value: &Value) -> f64 {
    let escaped = |text: &str| {
        let escapes = if text.len() < MIN_COUNTED_BYTES {
            text.len()
        } else {
            text.bytes().filter(|byte| matches!(byte, 0..b' ')).count()
        };
        (text.len() + text.len() / 2 + escapes * ESCAPE_BYTES) as f64
    };
    // A bound of a range is quoted, which doubles its quotes and backslashes.
    let range = |range: &rupg_types::Range| 2.0 * (printed_bytes(&range.lower) + printed_bytes(&range.upper));

    let content = match value {
        Value::Null | Value::Bool(_) | Value::Int2(_) | Value::Int4(_) => 0.0,
        Value::Text(text) => escaped(text),
        Value::Numeric(number) => 4.0 * f64::from(number.weight().max(0)) + f64::from(number.dscale()),
        Value::Bytea(bytes) => 5.0 * bytes.len() as f64,
        Value::Array(array) => array.values.iter().map(|item| item.as_ref().map_or(8.0, printed_bytes)).sum(),
        Value::Record(row) => row.values.iter().map(|field| NAME_BYTES as f64 + printed_bytes(field)).sum(),
        Value::Range(bounds) => range(bounds),
        Value::Multirange(ranges) => ranges.iter().map(range).sum(),
        Value::TsVector(lexemes) => {
            lexemes.iter().map(|lexeme| 2.0 * escaped(&lexeme.word) + 8.0 * (1 + lexeme.positions.len()) as f64).sum()
        }
        other => (NAME_BYTES + 4 * crate::functions::value::value_bytes(other)) as f64,
    };
    content + 16.0
}
