//! The functions that apply a path to a JSON value: JSON_EXISTS, JSON_QUERY and JSON_VALUE.

use pg::{
    Result, SqlState, Value,
    ast::{self, Node},
    oid,
    tree::{
        CastForm, Expr, ExprKind, JsonBehavior, JsonBehaviorKind as Behavior, JsonExpr, JsonExprOp, JsonFormat,
        JsonReturning, JsonWrapper,
    },
};

use super::{Operand, nth, output_format, returning_type};
use crate::{
    Analyzer, Coercion,
    syntax::{error_at, nodes, position, required},
};

/// Returns the kind of an ON EMPTY or ON ERROR clause.
pub(super) fn behavior_kind(clause: &ast::JsonBehavior) -> Behavior {
    use Behavior::{Default, Empty, EmptyArray, EmptyObject, Error, False, Null, True, Unknown};
    nth(&[Null, Error, Empty, True, False, Unknown, EmptyArray, EmptyObject, Default], clause.btype.0)
}

fn function_of(call: &ast::JsonFuncExpr) -> JsonExprOp {
    nth(&[JsonExprOp::Exists, JsonExprOp::Query, JsonExprOp::Value], call.op.0)
}

fn wrapper_of(call: &ast::JsonFuncExpr) -> JsonWrapper {
    nth(&[JsonWrapper::None, JsonWrapper::None, JsonWrapper::Conditional, JsonWrapper::Unconditional], call.wrapper.0)
}

/// Fails with 42601 for a clause that the function does not take.
fn check_clauses(call: &ast::JsonFuncExpr) -> Result<()> {
    use Behavior::{Default, Empty, EmptyArray, EmptyObject, Error, False, Null, True, Unknown};
    let op = function_of(call);
    let (function, columns, words, allowed): (_, _, _, &[Behavior]) = match op {
        JsonExprOp::Exists => ("JSON_EXISTS()", "EXISTS", "TRUE, FALSE, or UNKNOWN", &[True, False, Unknown]),
        JsonExprOp::Value => ("JSON_VALUE()", "scalar", "NULL, or DEFAULT expression", &[Null, Default]),
        JsonExprOp::Query => {
            let words = "NULL, EMPTY ARRAY, EMPTY OBJECT, or DEFAULT expression";
            ("JSON_QUERY()", "formatted", words, &[Null, Empty, EmptyArray, EmptyObject, Default])
        }
    };

    let (format, format_at) = output_format(call.output.as_deref());
    if op != JsonExprOp::Query && format != JsonFormat::default() {
        let message = format!("cannot specify FORMAT JSON in RETURNING clause of {function}");
        return Err(error_at(SqlState::SYNTAX_ERROR, message, format_at));
    }
    let is_wrapped = matches!(wrapper_of(call), JsonWrapper::Conditional | JsonWrapper::Unconditional);
    if is_wrapped && call.quotes == ast::JsonQuotes::JS_QUOTES_OMIT {
        let message = "SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used";
        return Err(error_at(SqlState::SYNTAX_ERROR, message, position(call.location)));
    }

    for (event, clause) in [("EMPTY", &call.on_empty), ("ERROR", &call.on_error)] {
        let Some(clause) = clause else { continue };
        if behavior_kind(clause) != Error && !allowed.contains(&behavior_kind(clause)) {
            let (suffix, subject) = match &call.column_name {
                Some(column) => (format!(" for column \"{column}\""), format!("{columns} columns")),
                None => (String::new(), function.to_owned()),
            };
            let message = format!("invalid ON {event} behavior{suffix}");
            let error = error_at(SqlState::SYNTAX_ERROR, message, position(clause.location));
            return Err(error.with_detail(format!("Only ERROR, {words} is allowed in ON {event} for {subject}.")));
        }
    }
    Ok(())
}

/// Returns whether an expression is a constant or a call, apart from its casts and COLLATE clauses.
fn is_constant_or_call(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Relabel(..)
        | ExprKind::CoerceViaIo(..)
        | ExprKind::CoerceToDomain(..)
        | ExprKind::ArrayCoerce { .. }
        | ExprKind::Collate(..) => expr.children().into_iter().take(1).all(is_constant_or_call),
        other => matches!(other, ExprKind::Const(_) | ExprKind::Func(_)),
    }
}

impl Analyzer<'_> {
    pub(super) fn json_query_function(&mut self, call: &ast::JsonFuncExpr) -> Result<Expr> {
        self.json_path_call(call, None)
    }

    /// Analyses a query function. For a column of JSON_TABLE, `row` is the item to which the path applies.
    pub(super) fn json_path_call(&mut self, call: &ast::JsonFuncExpr, row: Option<Expr>) -> Result<Expr> {
        check_clauses(call)?;
        let formatted = row.map_or_else(|| self.json_document(call.context_item.as_deref()), Ok)?;
        let path = self.json_path(call.pathspec.as_ref())?;
        let passing = self.json_variables(&call.passing)?;

        let op = function_of(call);
        let (natural_type, fallback) = match op {
            JsonExprOp::Exists => (oid::BOOL, Behavior::False),
            JsonExprOp::Query => (oid::JSONB, Behavior::Null),
            JsonExprOp::Value => (oid::TEXT, Behavior::Null),
        };
        let mut returning = self.json_returning(call.output.as_deref(), false)?.unwrap_or(returning_type(natural_type));
        let is_scalar = op == JsonExprOp::Value;
        let omits_quotes = call.quotes == ast::JsonQuotes::JS_QUOTES_OMIT;
        if is_scalar {
            returning.format = JsonFormat::default();
        } else if call.column_name.is_some() {
            returning.format = returning_type(returning.ty).format;
        }

        let is_converted = returning.ty != natural_type || omits_quotes;
        let io_coercion = is_converted && is_scalar && self.base_type(returning.ty) == returning.ty;
        let on_empty = match op {
            JsonExprOp::Exists => None,
            _ => Some(self.json_behavior(call.on_empty.as_deref(), fallback, returning)?),
        };
        let node = JsonExpr {
            on_error: self.json_behavior(call.on_error.as_deref(), fallback, returning)?,
            wrapper: wrapper_of(call),
            omit_quotes: omits_quotes || is_scalar,
            json_coercion: is_converted && !io_coercion,
            column: call.column_name.as_deref().map(str::to_owned),
            op,
            formatted,
            path,
            passing,
            returning,
            on_empty,
            io_coercion,
        };
        let expr = Expr::new(ExprKind::JsonExpr(Box::new(node)), returning.ty).at(position(call.location));
        Ok(Expr { typmod: returning.typmod, ..expr })
    }

    /// Analyses the value to which a path applies, as `jsonb`.
    pub(super) fn json_document(&mut self, operand: Option<&ast::JsonValueExpr>) -> Result<Expr> {
        self.json_operand(operand, Operand::Document(oid::JSONB, false))
    }

    pub(super) fn json_path(&mut self, path: Option<&Node>) -> Result<Expr> {
        let path = self.subexpr(required(path)?)?;
        let ty = path.ty;
        let at = path.place();
        self.coerce_as(path, (oid::JSONPATH, -1), Coercion::Explicit, CastForm::Implicit, at)?.ok_or_else(|| {
            let message = format!("JSON path expression must be of type jsonpath, not of type {}", self.type_text(ty));
            error_at(SqlState::DATATYPE_MISMATCH, message, at)
        })
    }

    /// Analyses a PASSING clause.
    pub(super) fn json_variables(&mut self, passing: &ast::List) -> Result<Vec<(String, Expr)>> {
        let mut variables = Vec::new();
        for node in nodes(passing) {
            if let Node::JsonArgument(variable) = node {
                let value = self.json_operand(variable.val.as_deref(), Operand::Variable)?;
                variables.push((required(variable.name.as_ref())?.to_string(), value));
            }
        }
        Ok(variables)
    }

    /// Analyses ON EMPTY or ON ERROR. A NULL or a JSON value is converted when the function runs, and any other value
    /// is cast.
    fn json_behavior(
        &mut self,
        clause: Option<&ast::JsonBehavior>,
        fallback: Behavior,
        to: JsonReturning,
    ) -> Result<JsonBehavior> {
        let (kind, at) = clause.map_or((fallback, None), |clause| (behavior_kind(clause), position(clause.location)));
        let document = |text: &str| Expr::constant(Value::text(text), oid::JSONB, -1, at);
        let value = match kind {
            Behavior::Error => return Ok(JsonBehavior { kind, expr: None, coerce: false }),
            Behavior::Default => self.json_default(clause.and_then(|clause| clause.expr.as_ref()), to.ty)?,
            Behavior::EmptyArray => document("[]"),
            Behavior::EmptyObject => document("{}"),
            Behavior::True | Behavior::False => Expr::constant(Value::Bool(kind == Behavior::True), oid::BOOL, -1, at),
            Behavior::Null | Behavior::Empty | Behavior::Unknown => Expr::constant(Value::Null, oid::INT4, -1, at),
        };

        let from = value.ty;
        let value_at = value.place();
        let (expr, coerce) = match value.as_const() {
            constant if from == to.ty && (to.typmod < 0 || constant == Some(&Value::Null)) => (value, false),
            Some(Value::Bool(truth)) if self.base_type(to.ty) != oid::INT4 => (document(&truth.to_string()), true),
            constant if from == oid::JSONB || constant == Some(&Value::Null) => (value, true),
            _ => {
                // An explicit cast would silently cut a string that is too long.
                let has_length = matches!(self.type_category(to.ty).0, b'S' | b'V');
                let coercion = if has_length { Coercion::Assignment } else { Coercion::Explicit };
                let cast = self.coerce(value, to.ty, to.typmod, coercion, at)?;
                let cast = cast.ok_or_else(|| {
                    let from = self.type_text(from);
                    let to = self.type_text(to.ty);
                    let message = format!("cannot cast behavior expression of type {from} to {to}");
                    let error = error_at(SqlState::CANNOT_COERCE, message, value_at);
                    let hint = format!("You will need to explicitly cast the expression to type {to}.");
                    if kind == Behavior::Default { error.with_hint(hint) } else { error }
                })?;
                (cast, false)
            }
        };
        Ok(JsonBehavior { kind, expr: Some(expr), coerce })
    }

    /// Analyses the expression after DEFAULT, in a function that returns the type `ty`.
    fn json_default(&mut self, node: Option<&Node>, ty: u32) -> Result<Expr> {
        let value = self.subexpr(required(node)?)?;
        let fault = if !is_constant_or_call(&value) {
            "can only specify a constant, non-aggregate function, or operator expression for DEFAULT"
        } else if value.first_var().is_some() {
            "DEFAULT expression must not contain column references"
        } else if value.first_set_call().is_some() {
            "DEFAULT expression must not return a set"
        } else {
            let actual =
                if let ExprKind::Collate(_, named) = value.kind { named } else { self.type_collation(value.ty) };
            let expected = self.type_collation(ty);
            if actual == 0 || expected == 0 || actual == expected {
                return Ok(value);
            }
            let [actual, expected] = [actual, expected]
                .map(|oid| self.catalog.collation(oid).map(|row| row.name.clone()).unwrap_or_default());
            let message = "collation of DEFAULT expression conflicts with RETURNING clause";
            let error = error_at(SqlState::COLLATION_MISMATCH, message, value.place());
            return Err(error.with_detail(format!("\"{actual}\" versus \"{expected}\"")));
        };
        Err(error_at(SqlState::DATATYPE_MISMATCH, fault, value.place()))
    }
}
