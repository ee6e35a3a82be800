//! SQL/JSON (manual, 9.16): the constructors and IS JSON here, the query functions in [`query`], and JSON_TABLE in
//! [`table`].
//!
//! `native::json` reads documents and runs paths. These modules connect it to compiled expressions, and convert results
//! with FlareDB's input functions, which know extension types and nested domains.

mod query;
mod table;

use std::collections::{HashMap, HashSet};

use rupg_common::{Error, Result};
use rupg_types::{Value, oid};

use super::{
    compiler::Compiler,
    node::{CompiledExpr, eval_all},
};
use crate::{
    Runtime,
    extensions::base_type::runtime::with_json_casts,
    functions::native::json::{self, Output},
    tree::{IsJson, JsonCtor, JsonCtorKind, JsonFormatKind, JsonItemType},
    values::io::append_json,
};

impl Compiler<'_> {
    pub fn is_json(self, test: &IsJson) -> Result<CompiledExpr> {
        let operand = self.compile(&test.expr)?;
        let item = test.item;
        let unique = test.unique;
        let is_parsed = test.base_type != oid::TEXT;
        Ok(CompiledExpr::predicate(move |scope| {
            operand.inspect(scope, |value, _| {
                value.as_str().map(|text| is_json(text, is_parsed, item, unique)).transpose()
            })
        }))
    }

    /// Compiles a constructor, followed by the cast to the type after RETURNING.
    pub fn json_constructor(self, constructor: &JsonCtor) -> Result<CompiledExpr> {
        let document = match &constructor.func {
            Some(aggregate) => self.compile(aggregate)?,
            None => {
                let arguments = self.compile_all(&constructor.args)?;
                let constructor = constructor.clone();
                CompiledExpr::computation(move |scope| {
                    let values = eval_all(&arguments, scope)?;
                    construct(&constructor, values, scope.runtime())
                })
            }
        };

        let Some(cast) = &constructor.coercion else { return Ok(document) };
        let cast = self.compile(cast)?;
        Ok(CompiledExpr::computation(move |scope| {
            let document = document.value(scope)?;
            scope.with_placeholder(document, |scope| cast.value(scope))
        }))
    }
}

/// Computes IS JSON. With `is_parsed`, the text is known to be well-formed.
fn is_json(text: &str, is_parsed: bool, item: JsonItemType, unique: bool) -> Result<bool> {
    let start = text.trim_ascii_start();
    let has_shape = match item {
        JsonItemType::Any => true,
        JsonItemType::Object => start.starts_with('{'),
        JsonItemType::Array => start.starts_with('['),
        JsonItemType::Scalar => !start.starts_with(['{', '[']),
    };
    if !has_shape || (is_parsed && !unique) {
        return Ok(has_shape);
    }

    let outcome = if unique { json::has_unique_keys(text) } else { json::check_syntax(text).map(|()| true) };
    outcome.or_else(|error| if error.state().class() == "22" { Ok(false) } else { Err(error) })
}

/// Builds the `json` or `jsonb` value of a constructor from the values of its arguments.
fn construct(constructor: &JsonCtor, mut values: Vec<Value>, runtime: &Runtime<'_>) -> Result<Value> {
    let is_jsonb = constructor.returning.format.kind == JsonFormatKind::Jsonb;
    let text = match (constructor.kind, &mut values[..]) {
        (JsonCtorKind::Parse | JsonCtorKind::Serialize, [Value::Text(text)]) if constructor.unique => {
            if !json::has_unique_keys(text)? {
                return Err(duplicate_key_error(None));
            }
            std::mem::take(text)
        }
        (JsonCtorKind::Parse | JsonCtorKind::Serialize, _) | (JsonCtorKind::Scalar, [Value::Null]) => {
            return Ok(values.pop().unwrap_or(Value::Null));
        }
        (kind, _) => {
            let mut texts = argument_texts(constructor, values, runtime)?;
            match kind {
                JsonCtorKind::Object => object_text(constructor, &texts, is_jsonb)?,
                JsonCtorKind::Scalar => texts.pop().flatten().unwrap_or_default(),
                _ => array_text(&texts, constructor.absent_on_null)?,
            }
        }
    };
    Ok(Value::Text(if is_jsonb { json::normalize(&text)? } else { text }))
}

/// Returns the JSON text of each argument, or `None` for NULL.
fn argument_texts(constructor: &JsonCtor, values: Vec<Value>, runtime: &Runtime<'_>) -> Result<Vec<Option<String>>> {
    runtime.activate();
    let text_of = |(at, value): (usize, Value)| {
        if value.is_null() {
            return Ok(None);
        }
        let is_key = constructor.kind == JsonCtorKind::Object && at.is_multiple_of(2);
        let type_oid = constructor.args[at].ty;
        let (type_oid, value) = if is_key { (type_oid, value) } else { with_json_casts(type_oid, value)? };

        let mut text = String::new();
        append_json(type_oid, &value, is_key, runtime, &mut text).map(|()| Some(text))
    };
    values.into_iter().enumerate().map(text_of).collect()
}

fn array_text(elements: &[Option<String>], absent_on_null: bool) -> Result<String> {
    let mut out = Output::default();
    out.push("[")?;
    for (at, element) in elements.iter().filter(|element| element.is_some() || !absent_on_null).enumerate() {
        out.push(if at > 0 { ", " } else { "" })?;
        out.push(element.as_deref().unwrap_or("null"))?;
    }
    out.push("]")?;
    Ok(out.finish())
}

/// Makes an object of keys and values in turn. A field that ABSENT ON NULL leaves out still counts for UNIQUE KEYS.
fn object_text(constructor: &JsonCtor, texts: &[Option<String>], is_jsonb: bool) -> Result<String> {
    let JsonCtor { unique, absent_on_null, .. } = *constructor;
    let mut fields = Vec::new();
    let mut keys = HashSet::new();
    for (at, [key, value]) in texts.as_chunks::<2>().0.iter().enumerate() {
        let is_absent = absent_on_null && value.is_none();
        match key {
            None if is_jsonb => {
                pg_bail!(INVALID_PARAMETER_VALUE, "argument {}: key must not be null", 2 * at + 1);
            }
            None if is_absent && !unique => {}
            None => pg_bail!(NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key"),
            Some(key) if unique && !keys.insert(key) => return Err(duplicate_key_error((!is_jsonb).then_some(key))),
            Some(_) if is_absent => {}
            Some(key) => fields.push((key.as_str(), value.as_deref().unwrap_or("null"))),
        }
    }

    if is_jsonb && absent_on_null {
        // In `jsonb`, a key whose last value is JSON's `null` is absent too.
        let last_values: HashMap<_, _> = fields.iter().copied().collect();
        fields.retain(|(key, _)| last_values[key].trim_ascii() != "null");
    }

    let mut out = Output::default();
    out.push("{")?;
    for (at, (key, value)) in fields.into_iter().enumerate() {
        [if at > 0 { ", " } else { "" }, key, " : ", value].into_iter().try_for_each(|part| out.push(part))?;
    }
    out.push("}")?;
    Ok(out.finish())
}

fn duplicate_key_error(key: Option<&str>) -> Error {
    let suffix = key.map(|key| format!(": {key}")).unwrap_or_default();
    pg_error!(DUPLICATE_JSON_OBJECT_KEY_VALUE, "duplicate JSON object key value{suffix}")
}
