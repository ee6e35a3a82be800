//! JSON_EXISTS, JSON_VALUE and JSON_QUERY (manual, 9.16.3).
//!
//! An evaluation keeps no state, so NULL input gives NULL whatever the row before gave.

use rupg_common::{Error, Result, SqlState};
use rupg_func::{PathVar, SqlJsonItem};
use rupg_types::{Value, oid};

use crate::{
    Runtime,
    eval::{
        compiler::Compiler,
        element::PlaceExpr,
        node::{CompiledExpr, EvalScope},
    },
    functions::{
        json_rows,
        jsonb_index::JsonbText,
        native::json::{
            Document, Kind, Output,
            path::{SqlJsonPath, datetime_type},
        },
    },
    kernel,
    tree::{Expr, ExprKind, JsonBehavior, JsonExpr, JsonExprOp, JsonWrapper},
};

/// The compiled arguments of a PASSING clause, each with its name and type.
pub(super) struct Passing(Vec<(String, u32, CompiledExpr)>);

impl Passing {
    pub fn new(compiler: Compiler<'_>, arguments: &[(String, Expr)]) -> Result<Self> {
        let compile = |(name, value): &(String, Expr)| Ok((name.clone(), value.ty, compiler.compile(value)?));
        arguments.iter().map(compile).collect::<Result<_>>().map(Passing)
    }

    pub fn variables(&self, scope: &mut EvalScope<'_>) -> Result<Vec<PathVar>> {
        let mut variables = Vec::with_capacity(self.0.len());
        for (name, ty, value) in &self.0 {
            variables.push(PathVar { name: name.clone(), ty: *ty, value: value.value(scope)? });
        }
        Ok(variables)
    }
}

/// Returns true for the errors with which input functions and domains refuse a value.
fn is_conversion_error(error: &Error) -> bool {
    matches!(error.state().class(), "22" | "23" | "3F" | "42") && error.state() != SqlState::INSUFFICIENT_PRIVILEGE
}

/// A compiled call of a query function.
struct QueryFunction {
    call: JsonExpr,
    document: PlaceExpr,
    path: CompiledExpr,
    passing: Passing,
    /// The value of ON EMPTY; `None` for ERROR.
    on_empty: Option<CompiledExpr>,
    /// The value of ON ERROR; `None` for ERROR.
    on_error: Option<CompiledExpr>,
}

impl Compiler<'_> {
    pub fn json_query(self, call: &JsonExpr) -> Result<CompiledExpr> {
        let fallback = |behavior: Option<&JsonBehavior>| {
            behavior.and_then(|behavior| behavior.expr.as_ref()).map(|value| self.compile(value)).transpose()
        };
        let function = QueryFunction {
            call: call.clone(),
            document: self.place(&call.formatted)?,
            path: self.compile(&call.path)?,
            passing: Passing::new(self, &call.passing)?,
            on_empty: fallback(call.on_empty.as_ref())?,
            on_error: fallback(Some(&call.on_error))?,
        };
        Ok(CompiledExpr::computation(move |scope| function.evaluate(scope)))
    }
}

impl QueryFunction {
    fn evaluate(&self, scope: &mut EvalScope<'_>) -> Result<Value> {
        let document = self.document.evaluate(scope)?;
        let path = if document.read(scope)?.value.is_null() { Value::Null } else { self.path.value(scope)? };
        let result = if path.is_null() {
            self.check_domains(Value::Null, scope.runtime())
        } else {
            let passing = &self.passing.variables(scope)?;
            let runtime = scope.runtime();
            runtime.activate();
            let path = SqlJsonPath { path: &path, passing, is_silent: self.on_error.is_some(), session: runtime };

            let document = document.read(scope)?;
            let document = JsonbText { text: document.value.as_str().unwrap_or_default(), index: document.index };

            match self.run(&path, document, runtime)?.transpose() {
                Some(result) => result,
                None => {
                    let Some((behavior, value)) = self.call.on_empty.as_ref().zip(self.on_empty.as_ref()) else {
                        return Err(self.error(SqlState::NO_SQL_JSON_ITEM, "no SQL/JSON item found for specified path"));
                    };
                    return self.fall_back("ON EMPTY", behavior, value, scope);
                }
            }
        };

        match (result, &self.on_error) {
            (Err(error), Some(value)) if is_conversion_error(&error) => {
                self.fall_back("ON ERROR", &self.call.on_error, value, scope)
            }
            (result, _) => result,
        }
    }

    /// Runs the path, and converts its items. ON ERROR applies to the inner error, and ON EMPTY to `None`.
    fn run(
        &self,
        path: &SqlJsonPath<'_>,
        document: JsonbText<'_>,
        runtime: &Runtime<'_>,
    ) -> Result<Result<Option<Value>>> {
        let misfit = || Err(pg_error!(DATA_EXCEPTION, "the JSON path does not fit the document"));
        if self.call.op == JsonExprOp::Exists {
            return Ok(path
                .exists(document)?
                .map_or_else(misfit, |exists| self.convert_test(exists, runtime).map(Some)));
        }

        // Without a wrapper, a second item is an error, and further ones make no difference.
        let is_wrapped = matches!(self.call.wrapper, JsonWrapper::Unconditional | JsonWrapper::Conditional);
        Ok(match path.items(document, if is_wrapped { usize::MAX } else { 2 })? {
            None => misfit(),
            Some(items) if items.is_empty() => Ok(None),
            Some(items) if self.call.op == JsonExprOp::Value => self.convert_scalar(&items, runtime).map(Some),
            Some(items) => self.convert_items(&items, runtime).map(Some),
        })
    }

    /// Builds an error about the path's result, which names the column of JSON_TABLE if there is one.
    fn error(&self, state: SqlState, message: &str) -> Error {
        let column = self.call.column.as_ref().map(|name| format!(" of column \"{name}\"")).unwrap_or_default();
        Error::new(state, format!("{message}{column}"))
    }

    /// Returns the value of ON EMPTY or ON ERROR. Fails with 42804 if the result type refuses it.
    fn fall_back(
        &self,
        clause: &str,
        behavior: &JsonBehavior,
        value: &CompiledExpr,
        scope: &mut EvalScope<'_>,
    ) -> Result<Value> {
        let is_cast = |value: &Expr| matches!(value.kind, ExprKind::CoerceViaIo(..) | ExprKind::CoerceToDomain(..));
        let converted = match value.value(scope) {
            Ok(Value::Text(json)) if behavior.coerce => self.convert_document(&json, scope.runtime()),
            Ok(value) if behavior.coerce => self.check_domains(value, scope.runtime()),
            result if behavior.expr.as_ref().is_some_and(is_cast) => result,
            result => return result,
        };

        converted.map_err(|error| {
            if self.on_error.is_none() || !is_conversion_error(&error) {
                return error;
            }
            let kind = behavior.kind.name();
            let message = format!("could not coerce {clause} expression ({kind}) to the RETURNING type");
            Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(error.message())
        })
    }

    fn convert_test(&self, exists: bool, runtime: &Runtime<'_>) -> Result<Value> {
        match crate::tree::base_type(self.call.returning.ty) {
            oid::BOOL => self.check_domains(Value::Bool(exists), runtime),
            oid::INT4 => self.check_domains(Value::Int4(exists.into()), runtime),
            _ => self.convert_text(&exists.to_string(), runtime),
        }
    }

    /// Computes the result of JSON_VALUE, which goes through the text form of the item's SQL type.
    fn convert_scalar(&self, items: &[SqlJsonItem], runtime: &Runtime<'_>) -> Result<Value> {
        const NO_SCALAR: &str = "JSON path expression in JSON_VALUE must return single scalar item";

        let [item] = items else { return Err(self.error(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM, NO_SCALAR)) };
        let text = match item {
            SqlJsonItem::Container(_) => return Err(self.error(SqlState::SQL_JSON_SCALAR_REQUIRED, NO_SCALAR)),
            SqlJsonItem::Null => return self.check_domains(Value::Null, runtime),
            _ if matches!(self.call.returning.ty, oid::JSON | oid::JSONB) => item.jsonb(),
            _ if self.call.json_coercion => return self.convert_document(&item.jsonb(), runtime),
            SqlJsonItem::String(text) => text.clone(),
            SqlJsonItem::Numeric(_) => item.jsonb(),
            SqlJsonItem::Bool(value) => runtime.output(oid::BOOL, &Value::Bool(*value))?,
            SqlJsonItem::Datetime(value, _) => runtime.output(datetime_type(value).oid, value)?,
        };

        if self.call.io_coercion { self.convert_text(&text, runtime) } else { Ok(Value::Text(text)) }
    }

    /// Computes the result of JSON_QUERY from at least one item.
    fn convert_items(&self, items: &[SqlJsonItem], runtime: &Runtime<'_>) -> Result<Value> {
        let json = match (self.call.wrapper, items) {
            (JsonWrapper::Unconditional, _) | (JsonWrapper::Conditional, [_, _, ..]) => {
                let mut array = Output::default();
                for (at, item) in items.iter().enumerate() {
                    array.push(if at == 0 { "[" } else { ", " })?;
                    array.push(&item.jsonb())?;
                }
                array.push("]")?;
                array.finish()
            }
            (_, [only]) => only.jsonb(),
            _ => {
                let column = self.call.column.as_ref().map(|name| format!("for column \"{name}\""));
                let place = column.as_deref().unwrap_or("in JSON_QUERY");
                let message =
                    format!("JSON path expression {place} must return single item when no wrapper is requested");
                return Err(Error::new(SqlState::MORE_THAN_ONE_SQL_JSON_ITEM, message)
                    .with_hint("Use the WITH WRAPPER clause to wrap SQL/JSON items into an array."));
            }
        };

        if self.call.json_coercion { self.convert_document(&json, runtime) } else { Ok(Value::Text(json)) }
    }

    /// Converts a `jsonb` value to the result type.
    fn convert_document(&self, json: &str, runtime: &Runtime<'_>) -> Result<Value> {
        let document = Document::decoded(json)?;
        let root = document.root();
        let result = &self.call.returning;
        match root.kind() {
            Kind::String if self.call.omit_quotes => self.convert_text(&root.string(), runtime),
            _ if self.call.omit_quotes => self.convert_text(json, runtime),
            _ => json_rows::to_array_or_row(root, result.ty, result.typmod, runtime)
                .unwrap_or_else(|| self.convert_text(json, runtime)),
        }
    }

    fn convert_text(&self, text: &str, runtime: &Runtime<'_>) -> Result<Value> {
        self.check_domains(kernel::input(self.call.returning.ty, text, self.call.returning.typmod, runtime)?, runtime)
    }

    fn check_domains(&self, value: Value, runtime: &Runtime<'_>) -> Result<Value> {
        runtime.activate();
        crate::eval::check_domains(self.call.returning.ty, &value, runtime).map(|()| value)
    }
}
