//! The operators, functions and subscripts that read a part of a `jsonb` value (manual, 9.16.1).
//!
//! A chain such as `doc -> 'items' -> i ->> 'k'` is compiled as one node. Its steps narrow a byte range of the borrowed
//! value, and only the last part is copied.

use std::{borrow::Cow, ops::Range};

use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, json_index, oid};

use super::Place;
use crate::{
    eval::{
        compiler::Compiler,
        node::{CompiledExpr, EvalScope},
    },
    functions::{
        jsonb_index::{JsonbText, needs_escapes},
        native::json,
    },
    interrupt,
    tree::{Expr, ExprKind, Func},
};

/// A value is scanned for each of so many keys, or steps of a path. For more, it is parsed once.
const MAX_SCANS: usize = 8;

/// How an operand selects a part of a value.
#[derive(Clone, Copy)]
enum Step {
    /// `-> text`
    Key,
    /// `-> integer`
    Position,
    /// `#> text[]`
    Path,
    /// A subscript, which is one element of a path.
    Subscript,
}

/// What a read makes of the selected part.
#[derive(Clone, Copy, PartialEq)]
enum Output {
    Jsonb,
    Text,
    ArrayLength,
    TypeName,
    /// `? text` and `?| text[]`
    HasAnyKey,
    /// `?& text[]`
    HasAllKeys,
}

/// If the call reads a part of its first argument, returns the step that its second one takes, and its output.
fn classify(call: &Func) -> Option<(Option<Step>, Output)> {
    let (first, others) = call.args.split_first()?;
    if first.ty != oid::JSONB {
        return None;
    }

    let has_path = matches!(others, [path] if path.ty == oid::TEXT_ARRAY);
    Some(match (builtin::proc_by_oid(call.oid)?.name, others.len()) {
        ("jsonb_object_field", 1) => (Some(Step::Key), Output::Jsonb),
        ("jsonb_object_field_text", 1) => (Some(Step::Key), Output::Text),
        ("jsonb_array_element", 1) => (Some(Step::Position), Output::Jsonb),
        ("jsonb_array_element_text", 1) => (Some(Step::Position), Output::Text),
        ("jsonb_extract_path", 1) if has_path => (Some(Step::Path), Output::Jsonb),
        ("jsonb_extract_path_text", 1) if has_path => (Some(Step::Path), Output::Text),
        ("jsonb_array_length", 0) => (None, Output::ArrayLength),
        ("jsonb_typeof", 0) => (None, Output::TypeName),
        ("jsonb_exists" | "jsonb_exists_any", 1) => (None, Output::HasAnyKey),
        ("jsonb_exists_all", 1) => (None, Output::HasAllKeys),
        _ => return None,
    })
}

pub(super) fn is_infallible_read(call: &Func) -> bool {
    classify(call).is_some_and(|(_, output)| output != Output::ArrayLength)
}

/// Splits a chain of reads that yield `jsonb` into its container and its steps, the last step first.
fn split_chain(mut expr: &Expr) -> (&Expr, Vec<(Step, &Expr)>) {
    let mut steps = Vec::new();
    loop {
        match &expr.kind {
            ExprKind::Func(call) if let Some((Some(step), Output::Jsonb)) = classify(call) => {
                steps.push((step, &call.args[1]));
                expr = &call.args[0];
            }
            ExprKind::Subscript(subscript) if subscript.container.ty == oid::JSONB && subscript.assign.is_none() => {
                steps.extend(subscript.upper.iter().flatten().rev().map(|key| (Step::Subscript, key)));
                expr = &subscript.container;
            }
            _ => return (expr, steps),
        }
    }
}

impl Compiler<'_> {
    /// Compiles a call that reads a part of a `jsonb` value, or searches one. Returns `None` for any other call.
    pub(in crate::eval) fn jsonb_read_call(self, call: &Func) -> Result<Option<CompiledExpr>> {
        let Some((step, output)) = classify(call) else { return self.jsonb_search_call(call) };
        let (container, mut steps) = split_chain(&call.args[0]);
        let mut keys = call.args.get(1);
        if let Some(step) = step
            && let Some(operand) = keys.take()
        {
            steps.insert(0, (step, operand));
        }
        self.jsonb_read(container, &steps, output, keys).map(Some)
    }

    /// Compiles subscripts of a `jsonb` value that are not assigned to.
    pub(in crate::eval) fn jsonb_read_subscript(self, expr: &Expr) -> Result<CompiledExpr> {
        let (container, steps) = split_chain(expr);
        self.jsonb_read(container, &steps, Output::Jsonb, None)
    }

    /// Compiles a read. `steps` are as from [`split_chain`], and `keys` is the right operand of `?`, `?|` or `?&`.
    fn jsonb_read(
        self,
        container: &Expr,
        steps: &[(Step, &Expr)],
        output: Output,
        keys: Option<&Expr>,
    ) -> Result<CompiledExpr> {
        let container = self.place(container)?;
        let steps = steps.iter().rev().map(|(step, operand)| Ok((*step, self.compile(operand)?)));
        let steps = steps.collect::<Result<Vec<_>>>()?;
        let keys = keys.map_or(Ok(CompiledExpr::Constant(Value::Null)), |keys| self.compile(keys))?;

        Ok(CompiledExpr::computation(move |scope| {
            let place = container.evaluate(scope)?;
            // The part is `None` once it is NULL. The later operands are still evaluated, as those of any function.
            let mut part = place.read(scope)?.value.as_str().map(|text| 0..text.len());
            for (step, operand) in &steps {
                part = operand.inspect(scope, |operand, scope| {
                    let Some(outer) = part.clone() else { return Ok(None) };
                    interrupt::step(outer.len() / 64)?;
                    let value = read_part(&place, outer.clone(), scope)?;
                    let inner = match operand {
                        Value::Array(path) if path.values.len() > MAX_SCANS => {
                            json::find_path(value.text, &path.values)?
                        }
                        _ => select(value, *step, operand),
                    };
                    Ok(inner.map(|inner| within(&outer, &inner)))
                })?;
            }

            keys.inspect(scope, |keys, scope| match part {
                Some(part) => output_value(read_part(&place, part, scope)?, output, keys),
                None => Ok(Value::Null),
            })
        }))
    }
}

fn read_part<'a>(place: &'a Place<'_>, part: Range<usize>, scope: &'a EvalScope<'_>) -> Result<JsonbText<'a>> {
    let container = place.read(scope)?;
    let text = container.value.as_str().and_then(|text| text.get(part));
    let text = text.ok_or_else(|| Error::internal("a jsonb value has changed while it was read"))?;
    Ok(JsonbText { text, index: container.index })
}

/// Converts `inner`, which counts from the start of `outer`, to a range that counts as `outer` does.
fn within(outer: &Range<usize>, inner: &Range<usize>) -> Range<usize> {
    outer.start + inner.start..outer.start + inner.end
}

/// Returns the byte range of the part of `value` that `operand` selects; `None` if there is none.
fn select(value: JsonbText<'_>, step: Step, operand: &Value) -> Option<Range<usize>> {
    match (step, operand) {
        (Step::Key, Value::Text(key)) if value.is_object() => value.field(&escape(key)),
        (Step::Position | Step::Subscript, Value::Int4(position)) if value.is_array() => {
            value.element(i64::from(*position))
        }
        // A scalar counts as an array of one element.
        (Step::Position, Value::Int4(0 | -1)) if !value.is_object() => Some(0..value.text.len()),
        (Step::Subscript, Value::Int4(position)) => select_by_path_element(value, &position.to_string()),
        (Step::Subscript, Value::Text(element)) => select_by_path_element(value, element),
        (Step::Path, Value::Array(path)) => {
            let mut part = 0..value.text.len();
            for element in &path.values {
                let container = JsonbText { text: &value.text[part.clone()], ..value };
                part = within(&part, &select_by_path_element(container, element.as_ref()?.as_str()?)?);
            }
            Some(part)
        }
        _ => None,
    }
}

fn select_by_path_element(value: JsonbText<'_>, element: &str) -> Option<Range<usize>> {
    if value.is_object() {
        value.field(&escape(element))
    } else if value.is_array() {
        value.element(i64::from(json_index(element)?))
    } else {
        None
    }
}

/// Returns a key as a `jsonb` value's text has it, without the quotes.
fn escape(key: &str) -> Cow<'_, str> {
    if !needs_escapes(key) {
        return Cow::Borrowed(key);
    }
    let mut quoted = String::new();
    rupg_types::json_escape(key, &mut quoted);
    Cow::Owned(quoted[1..quoted.len() - 1].to_owned())
}

fn output_value(part: JsonbText<'_>, output: Output, keys: &Value) -> Result<Value> {
    match output {
        Output::Jsonb => Ok(Value::text(part.text)),
        Output::Text => Ok(as_text(part.text)),
        Output::ArrayLength => array_length(part),
        Output::TypeName => Ok(Value::text(match part.text.as_bytes().first() {
            Some(b'{') => "object",
            Some(b'[') => "array",
            Some(b'"') => "string",
            Some(b't' | b'f') => "boolean",
            Some(b'n') => "null",
            _ => "number",
        })),
        Output::HasAnyKey | Output::HasAllKeys => Ok(match keys {
            Value::Text(key) => Value::Bool(part.has_key(&escape(key))),
            Value::Array(array) if array.values.len() > MAX_SCANS => {
                Value::Bool(json::has_keys(part.text, keys, output == Output::HasAllKeys)?)
            }
            Value::Array(keys) => {
                // NULL keys do not count.
                let mut keys = keys.values.iter().flatten().filter_map(Value::as_str);
                let has_key = |key: &str| part.has_key(&escape(key));
                Value::Bool(if output == Output::HasAllKeys { keys.all(has_key) } else { keys.any(has_key) })
            }
            _ => Value::Null,
        }),
    }
}

/// Converts a part as `->>` does: a string loses its quotes and escapes, and `null` becomes NULL.
fn as_text(part: &str) -> Value {
    match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(string) => Value::text(json::unescape(string)),
        None if part == "null" => Value::Null,
        None => Value::text(part),
    }
}

/// Implements `jsonb_array_length`. Fails with 22023 for an object or a scalar.
fn array_length(part: JsonbText<'_>) -> Result<Value> {
    if !part.is_array() {
        let kind = if part.is_object() { "non-array" } else { "scalar" };
        pg_bail!(INVALID_PARAMETER_VALUE, "cannot get array length of a {kind}");
    }
    let length = i32::try_from(part.member_count()).map_err(|_| Error::internal("a jsonb array is too long"))?;
    Ok(Value::Int4(length))
}
