//! Assignments to subscripts of `jsonb`, such as `value['key'][0]` (manual, 8.14.5).

use rupg_common::Result;
use rupg_types::Value;

use super::{
    compiler::Compiler,
    node::{CompiledExpr, eval_all},
};
use crate::{
    functions::native::json::assign,
    tree::{Expr, Subscript},
};

impl Compiler<'_> {
    pub fn jsonb_assignment(self, subscript: &Subscript, source: &Expr) -> Result<CompiledExpr> {
        let container = self.compile(&subscript.container)?;
        let keys = self.compile_all(subscript.bounds())?;
        let source = self.compile(source)?;

        Ok(CompiledExpr::computation(move |scope| {
            let container = container.value(scope)?;
            let keys = eval_all(&keys, scope)?;
            let text = |key: &Value| key.as_i64().map(|at| at.to_string()).or_else(|| key.as_str().map(str::to_owned));
            let Some(path) = keys.iter().map(text).collect::<Option<Vec<_>>>() else {
                pg_bail!(NULL_VALUE_NOT_ALLOWED, "jsonb subscript in assignment must not be null");
            };

            let empty = if matches!(keys.first(), Some(Value::Int4(_))) { "[]" } else { "{}" };
            assign(container.as_str().unwrap_or(empty), &path, source.value(scope)?.as_str().unwrap_or("null"))
        }))
    }
}
