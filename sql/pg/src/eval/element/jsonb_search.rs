//! Containment and paths on a borrowed `jsonb` value. A large value that is searched again and again is parsed once.

use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::{
    eval::{
        compiler::Compiler,
        node::{CompiledExpr, eval_all},
    },
    functions::{
        jsonb_index::JsonbText,
        native::json::{self, Search},
    },
    tree::Func,
};

/// If the call searches a `jsonb` value, returns its body and the position of that argument.
fn classify(call: &Func) -> Option<(Search, usize)> {
    if call.args.first()?.ty != oid::JSONB {
        return None;
    }
    json::search_of(builtin::proc_by_oid(call.oid)?.src)
}

impl Compiler<'_> {
    /// Compiles `@>`, `<@` or a function that runs a path and returns one value. Returns `None` for any other call.
    pub(super) fn jsonb_search_call(self, call: &Func) -> Result<Option<CompiledExpr>> {
        let Some((search, position)) = classify(call) else { return Ok(None) };
        let target = self.place(&call.args[position])?;
        let others = call.args.iter().enumerate().filter(|(at, _)| *at != position);
        let others = others.map(|(_, argument)| self.compile(argument)).collect::<Result<Vec<_>>>()?;

        Ok(Some(CompiledExpr::computation(move |scope| {
            let place = target.evaluate(scope)?;
            let others = eval_all(&others, scope)?;
            let target = place.read(scope)?;
            match target.value {
                Value::Text(text) if !others.iter().any(Value::is_null) => {
                    scope.runtime().activate();
                    search(JsonbText { text, index: target.index }, &others, scope.runtime())
                }
                _ => Ok(Value::Null),
            }
        })))
    }
}
