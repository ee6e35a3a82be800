//! SQL/JSON (manual, 9.16): the constructors, IS JSON, the query functions and JSON_TABLE.
//!
//! This file has what they share: an operand with its FORMAT clause, and the RETURNING clause.

mod constructor;
mod query;
mod table;

use pg::{
    Error, Result, SqlState, Value,
    ast::{self, Node},
    oid,
    tree::{
        CastForm, Expr, ExprKind, Func, FuncForm, JsonEncoding, JsonFormat, JsonFormatKind, JsonReturning, JsonValue,
    },
};

use crate::{
    Analyzer, Coercion,
    syntax::{error_at, position, required},
};

/// The oids of the built-in functions that convert operands and results.
const CONVERT_FROM: u32 = 1714;
const CONVERT_TO: u32 = 1717;
const TO_JSON: u32 = 3176;
const TO_JSONB: u32 = 3787;

/// The types that a path reads without a conversion to `jsonb`, besides the string types.
const PATH_TYPES: [u32; 12] = [
    oid::BOOL,
    oid::INT2,
    oid::INT4,
    oid::INT8,
    oid::FLOAT4,
    oid::FLOAT8,
    oid::NUMERIC,
    oid::DATE,
    oid::TIME,
    oid::TIMETZ,
    oid::TIMESTAMP,
    oid::TIMESTAMPTZ,
];

/// What a function does with an operand.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operand {
    /// It becomes a member of an object or array, and is parsed only if it has a FORMAT clause.
    Member,
    /// It is JSON text, as in JSON_SERIALIZE.
    Text,
    /// It is cast to the type with this oid. A `bytea` is decoded first if the flag or a FORMAT clause says so.
    Document(u32, bool),
    /// It is the value of a variable of a path.
    Variable,
}

/// Reads a FORMAT clause, and returns it with its position.
fn format_clause(clause: Option<&ast::JsonFormat>) -> (JsonFormat, Option<usize>) {
    let Some(clause) = clause else { return Default::default() };
    let kinds = [JsonFormatKind::Default, JsonFormatKind::Json, JsonFormatKind::Jsonb];
    let encodings = [JsonEncoding::Default, JsonEncoding::Utf8, JsonEncoding::Utf16, JsonEncoding::Utf32];
    let format = JsonFormat { kind: nth(&kinds, clause.format_type.0), encoding: nth(&encodings, clause.encoding.0) };
    (format, position(clause.location))
}

/// Returns the item that a number of the grammar stands for, or else the first.
fn nth<T: Copy>(items: &[T], number: i32) -> T {
    *usize::try_from(number).ok().and_then(|at| items.get(at)).unwrap_or(&items[0])
}

fn output_format(output: Option<&ast::JsonOutput>) -> (JsonFormat, Option<usize>) {
    format_clause(output.and_then(|output| output.returning.as_ref()?.format.as_deref()))
}

/// Returns the RETURNING clause that names only a type.
fn returning_type(ty: u32) -> JsonReturning {
    let kind = if ty == oid::JSONB { JsonFormatKind::Jsonb } else { JsonFormatKind::Json };
    JsonReturning { format: JsonFormat { kind, encoding: JsonEncoding::Default }, ty, typmod: -1 }
}

/// Builds a call that converts its first argument. The deparser leaves it out, like any implicit cast.
fn builtin_call(function: u32, args: Vec<Expr>, ty: u32) -> Expr {
    let at = args.first().and_then(Expr::place);
    let call = Func { oid: function, args, form: FuncForm::ImplicitCast, variadic: false, retset: false };
    Expr::new(ExprKind::Func(call), ty).at(at)
}

/// Builds the call of `convert_from` or `convert_to` for the encoding of a FORMAT clause.
fn recode(function: u32, value: Expr, format: JsonFormat) -> Expr {
    let name = ["UTF8", "UTF8", "UTF16", "UTF32"][format.encoding as usize];
    let encoding = Expr::constant(Value::text(name), oid::NAME, -1, None);
    builtin_call(function, vec![value, encoding], if function == CONVERT_TO { oid::BYTEA } else { oid::TEXT })
}

fn with_conversion(formatted: Expr, format: JsonFormat) -> Expr {
    let ty = formatted.ty;
    let at = formatted.place();
    Expr::new(ExprKind::JsonValue(Box::new(JsonValue { formatted, format })), ty).at(at)
}

impl Analyzer<'_> {
    /// Analyses any SQL/JSON expression.
    pub(crate) fn json_expr(&mut self, node: &Node) -> Result<Expr> {
        match node {
            Node::JsonObjectConstructor(call) => self.json_object(call),
            Node::JsonArrayConstructor(call) => self.json_array(call),
            Node::JsonArrayQueryConstructor(call) => self.json_array_of_query(call),
            Node::JsonObjectAgg(call) => self.json_object_aggregate(call),
            Node::JsonArrayAgg(call) => self.json_array_aggregate(call),
            Node::JsonParseExpr(call) => self.json_parse(call),
            Node::JsonScalarExpr(call) => self.json_scalar(call),
            Node::JsonSerializeExpr(call) => self.json_serialize(call),
            Node::JsonIsPredicate(test) => self.json_test(test),
            Node::JsonFuncExpr(call) => self.json_query_function(call),
            _ => Err(Error::internal("a part of an SQL/JSON expression stands alone")),
        }
    }

    fn is_string_type(&self, ty: u32) -> bool {
        self.type_category(ty).0 == b'S'
    }

    fn json_cast_error(&self, from: u32, to: u32, at: Option<usize>) -> Error {
        let message = format!("cannot cast type {} to {}", self.type_text(from), self.type_text(to));
        error_at(SqlState::CANNOT_COERCE, message, at)
    }

    /// Analyses an operand, and converts it to JSON where its use or its FORMAT clause asks for that.
    fn json_operand(&mut self, operand: Option<&ast::JsonValueExpr>, usage: Operand) -> Result<Expr> {
        let operand = required(operand)?;
        let raw = self.subexpr(required(operand.raw_expr.as_ref())?)?;
        let raw = self.resolve_unknown(raw)?;
        let (format, format_at) = format_clause(operand.format.as_deref());
        let at = raw.place();
        if format.encoding != JsonEncoding::Default && raw.ty != oid::BYTEA {
            let message = "JSON ENCODING clause is only allowed for bytea input type";
            return Err(error_at(SqlState::DATATYPE_MISMATCH, message, format_at));
        }

        let has_format = format.kind != JsonFormatKind::Default;
        let is_json = matches!(raw.ty, oid::JSON | oid::JSONB);
        let is_string = self.is_string_type(raw.ty);
        let (target, decodes) = match usage {
            Operand::Document(target, decodes) => (target, decodes || has_format),
            Operand::Variable if !has_format && (is_string || PATH_TYPES.contains(&raw.ty)) => return Ok(raw),
            Operand::Variable if !has_format => (oid::JSONB, false),
            _ if is_json || (usage == Operand::Member && !has_format) => return Ok(raw),
            Operand::Member | Operand::Text if !is_string && raw.ty != oid::BYTEA => {
                let origin = if has_format { "explicit" } else { "implicit" };
                let message = format!("cannot use non-string types with {origin} FORMAT JSON clause");
                return Err(error_at(SqlState::DATATYPE_MISMATCH, message, format_at.or(at)));
            }
            _ => (oid::JSON, true),
        };
        if raw.ty == target {
            return Ok(raw);
        }

        let source = if decodes && raw.ty == oid::BYTEA { recode(CONVERT_FROM, raw, format) } else { raw };
        let formatted =
            match self.coerce_as(source.clone(), (target, -1), Coercion::Explicit, CastForm::Implicit, at)? {
                Some(cast) => cast,
                None if matches!(usage, Operand::Document(..)) => {
                    return Err(self.json_cast_error(source.ty, target, at));
                }
                None => builtin_call(if target == oid::JSON { TO_JSON } else { TO_JSONB }, vec![source], target),
            };
        Ok(with_conversion(formatted, format))
    }

    /// Analyses a RETURNING clause. With `formats_any_type`, FORMAT JSON may follow a type that holds no text.
    fn json_returning(
        &mut self,
        output: Option<&ast::JsonOutput>,
        formats_any_type: bool,
    ) -> Result<Option<JsonReturning>> {
        let Some(clause) = output else { return Ok(None) };
        let name = required(clause.typeName.as_deref())?;
        let (ty, typmod) = self.type_name(name)?;
        let refusal = |message: &str, at| error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at);
        if name.setof || self.type_category(ty).0 == b'P' {
            let kind = if name.setof { "SETOF types" } else { "pseudo-types" };
            return Err(refusal(&format!("returning {kind} is not supported in SQL/JSON functions"), None));
        }

        let (format, at) = output_format(output);
        if format.kind == JsonFormatKind::Default {
            return Ok(Some(JsonReturning { typmod, ..returning_type(ty) }));
        }

        let holds_text = matches!(ty, oid::BYTEA | oid::JSON | oid::JSONB) || self.is_string_type(ty);
        match format.encoding {
            _ if !holds_text && !formats_any_type => {
                Err(refusal("cannot use JSON format with non-string output types", at))
            }
            JsonEncoding::Default => Ok(()),
            _ if ty != oid::BYTEA => Err(refusal("cannot set JSON encoding for non-bytea output types", at)),
            JsonEncoding::Utf8 => Ok(()),
            _ => Err(refusal("unsupported JSON encoding", at).with_hint("Only UTF8 JSON encoding is supported.")),
        }?;
        Ok(Some(JsonReturning { format: JsonFormat { encoding: JsonEncoding::Default, ..format }, ty, typmod }))
    }
}
