//! SQL/JSON (manual, 9.16): the constructors and IS JSON here, the query functions in [`query`], and JSON_TABLE in
//! [`table`].
//!
//! The rupg library builds documents and runs paths. These modules connect its kernels to compiled expressions, and
//! convert results with FlareDB's input functions, which know extension types and nested domains.

mod query;
mod table;

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{
    compiler::Compiler,
    node::{CompiledExpr, eval_all},
};
use crate::{
    Runtime,
    extensions::base_type::runtime::with_json_casts,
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
            operand.inspect(scope, |value, _| Ok(value.as_str().map(|text| is_json(text, is_parsed, item, unique))))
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
fn is_json(text: &str, is_parsed: bool, item: JsonItemType, unique: bool) -> bool {
    let start = text.trim_ascii_start();
    let has_shape = match item {
        JsonItemType::Any => true,
        JsonItemType::Object => start.starts_with('{'),
        JsonItemType::Array => start.starts_with('['),
        JsonItemType::Scalar => !start.starts_with(['{', '[']),
    };
    has_shape
        && (is_parsed || rupg_types::json_in(text).is_ok())
        && (!unique || rupg_func::json_ctor_parse(text, false).is_ok())
}

/// Builds the `json` or `jsonb` value of a constructor from the values of its arguments.
fn construct(constructor: &JsonCtor, mut values: Vec<Value>, runtime: &Runtime<'_>) -> Result<Value> {
    let JsonCtor { kind, unique, absent_on_null, .. } = *constructor;
    let is_jsonb = constructor.returning.format.kind == JsonFormatKind::Jsonb;
    if matches!(kind, JsonCtorKind::Parse | JsonCtorKind::Serialize) {
        return match values.pop() {
            Some(Value::Text(text)) if unique => rupg_func::json_ctor_parse(&text, is_jsonb),
            value => Ok(value.unwrap_or(Value::Null)),
        };
    }

    runtime.activate();
    let mut items = Vec::with_capacity(values.len());
    for (at, (argument, value)) in constructor.args.iter().zip(values).enumerate() {
        if value.is_null() || (kind == JsonCtorKind::Object && at.is_multiple_of(2)) {
            items.push((argument.ty, value));
        } else {
            let (type_oid, value) = with_json_casts(argument.ty, value)?;
            let mut text = String::new();
            append_json(type_oid, &value, false, runtime, &mut text)?;
            items.push((oid::JSON, Value::Text(text)));
        }
    }

    match (kind, &items[..]) {
        (JsonCtorKind::Object, _) => rupg_func::json_ctor_object(&items, is_jsonb, absent_on_null, unique, runtime),
        (JsonCtorKind::Scalar, [(type_oid, value)]) => rupg_func::json_ctor_scalar(*type_oid, value, is_jsonb, runtime),
        _ => rupg_func::json_ctor_array(&items, is_jsonb, absent_on_null, runtime),
    }
}
