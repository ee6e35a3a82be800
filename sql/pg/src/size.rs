//! Estimates of the memory that values take.

use rupg_types::{JsonPath, PathItem, Range, Value};

/// Estimates a value's heap memory in bytes.
pub fn value_bytes(value: &Value) -> usize {
    /// The estimated size of an array's or row's header, and of one item of a `tsvector` or `tsquery`.
    const ITEM_BYTES: usize = 96;

    let range = |range: &Range| size_of::<Range>() + value_bytes(&range.lower) + value_bytes(&range.upper);
    match value {
        Value::Text(text) => text.capacity(),
        Value::Bytea(bytes) => bytes.capacity(),
        Value::Numeric(number) => size_of_val(number.digits()).next_multiple_of(16),
        Value::Array(array) => {
            ITEM_BYTES + size_of_val(&array.values[..]) + array.values.iter().flatten().map(value_bytes).sum::<usize>()
        }
        Value::Record(row) => {
            ITEM_BYTES + size_of_val(&row.values[..]) + row.values.iter().map(value_bytes).sum::<usize>()
        }
        Value::Range(bounds) => range(bounds),
        Value::Multirange(ranges) => ranges.iter().map(range).sum(),
        Value::TsVector(lexemes) => lexemes.len() * ITEM_BYTES,
        Value::TsQuery(items) => items.len() * ITEM_BYTES,
        Value::JsonPath(path) => path_bytes(path),
        _ => 0,
    }
}

/// Returns all items of a path, with those of its operands.
pub(crate) fn path_items(path: &JsonPath) -> impl Iterator<Item = &PathItem> {
    let mut pending = vec![path.expr.iter()];
    std::iter::from_fn(move || {
        loop {
            let Some(item) = pending.last_mut()?.next() else {
                pending.pop();
                continue;
            };
            match item {
                PathItem::Binary(_, left, right) => pending.extend([right.iter(), left.iter()]),
                PathItem::Unary(_, expr) | PathItem::LikeRegex { expr, .. } => pending.push(expr.iter()),
                PathItem::Method(_, arguments) => pending.push(arguments.iter()),
                PathItem::IndexArray(ranges) => {
                    let bounds = ranges.iter().flat_map(|(from, to)| std::iter::once(from).chain(to));
                    pending.extend(bounds.map(|bound| bound.iter()));
                }
                _ => {}
            }
            return Some(item);
        }
    })
}

/// Estimates the memory of a path, and of its text.
fn path_bytes(path: &JsonPath) -> usize {
    const ITEM_BYTES: usize = 96;

    let content_bytes = |item: &PathItem| match item {
        PathItem::String(text) | PathItem::Key(text) | PathItem::Variable(text) => text.len(),
        PathItem::LikeRegex { pattern, .. } => pattern.len(),
        PathItem::Numeric(number) => 4 * usize::from(number.weight().unsigned_abs()) + usize::from(number.dscale()),
        _ => 0,
    };
    path_items(path).map(|item| ITEM_BYTES + content_bytes(item)).sum()
}
