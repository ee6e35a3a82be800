//! The functions that build JSON values, such as JSON_OBJECT and JSON_ARRAYAGG, and the predicate IS JSON.

use pg::{
    Error, Result, SqlState,
    ast::{self, Node},
    oid, pg_bail,
    tree::{
        Aggref, Expr, ExprKind, IsJson, JsonCtor, JsonCtorKind, JsonEncoding, JsonFormatKind, JsonItemType,
        JsonReturning, WindowFunc,
    },
};

use super::{
    CONVERT_FROM, CONVERT_TO, Operand, format_clause, nth, output_format, recode, returning_type, with_conversion,
};
use crate::{
    Analyzer, Coercion, Place,
    syntax::{error_at, nodes, position, required},
};

/// A constructor whose operands are analysed.
struct Constructor<'n> {
    kind: JsonCtorKind,
    args: Vec<Expr>,
    output: Option<&'n ast::JsonOutput>,
    unique: bool,
    absent_on_null: bool,
    location: i32,
}

impl<'n> Constructor<'n> {
    fn new(kind: JsonCtorKind, args: Vec<Expr>, output: Option<&'n ast::JsonOutput>, location: i32) -> Self {
        Constructor { kind, args, output, unique: false, absent_on_null: false, location }
    }

    /// Returns the name of the built-in aggregate that does the work of JSON_OBJECTAGG or JSON_ARRAYAGG.
    fn aggregate_name(&self, ty: u32) -> String {
        let word = |is_present: bool, word: &'static str| if is_present { word } else { "" };
        let binary = word(ty == oid::JSONB, "b");
        let object = word(self.kind == JsonCtorKind::ObjectAgg, "_object");
        format!("json{binary}{object}_agg{}{}", word(self.unique, "_unique"), word(self.absent_on_null, "_strict"))
    }
}

/// Returns the type in which a constructor builds its value, before the cast to the type of RETURNING.
fn built_type(returning: JsonReturning) -> u32 {
    if returning.format.kind == JsonFormatKind::Jsonb { oid::JSONB } else { oid::JSON }
}

impl Analyzer<'_> {
    fn json_pair(&mut self, pair: &ast::JsonKeyValue) -> Result<[Expr; 2]> {
        Ok([self.subexpr(required(pair.key.as_ref())?)?, self.json_operand(pair.value.as_deref(), Operand::Member)?])
    }

    pub(super) fn json_object(&mut self, call: &ast::JsonObjectConstructor) -> Result<Expr> {
        let mut args = Vec::new();
        for node in nodes(&call.exprs) {
            if let Node::JsonKeyValue(pair) = node {
                args.extend(self.json_pair(pair)?);
            }
        }
        let plain = Constructor::new(JsonCtorKind::Object, args, call.output.as_deref(), call.location);
        self.json_constructor(Constructor { unique: call.unique, absent_on_null: call.absent_on_null, ..plain }, None)
    }

    pub(super) fn json_array(&mut self, call: &ast::JsonArrayConstructor) -> Result<Expr> {
        let mut args = Vec::new();
        for node in nodes(&call.exprs) {
            if let Node::JsonValueExpr(element) = node {
                args.push(self.json_operand(Some(element), Operand::Member)?);
            }
        }
        let plain = Constructor::new(JsonCtorKind::Array, args, call.output.as_deref(), call.location);
        self.json_constructor(Constructor { absent_on_null: call.absent_on_null, ..plain }, None)
    }

    /// Analyses `JSON_ARRAY(query)` as `(SELECT JSON_ARRAYAGG(q.a) FROM (query) q(a))`.
    pub(super) fn json_array_of_query(&mut self, call: &ast::JsonArrayQueryConstructor) -> Result<Expr> {
        let location = call.location;
        let word = |text: &str| Some(Node::String(text.into()));
        let width_error =
            || error_at(SqlState::SYNTAX_ERROR, "subquery must return only one column", position(location));
        if let Some(Node::SelectStmt(select)) = &call.query
            && select.larg.is_none()
            && select.valuesLists.is_empty()
            && select.targetList.is_empty()
        {
            return Err(width_error());
        }

        let column = Node::ColumnRef(Box::new(ast::ColumnRef { fields: vec![word("q"), word("a")], location }));
        let element = ast::JsonValueExpr { raw_expr: Some(column), formatted_expr: None, format: call.format.clone() };
        let clauses = ast::JsonAggConstructor { output: call.output.clone(), location, ..Default::default() };
        let constructor = Some(Box::new(clauses));
        let arg = Some(Box::new(element));
        let aggregate = ast::JsonArrayAgg { constructor, arg, absent_on_null: call.absent_on_null };
        let val = Some(Node::JsonArrayAgg(Box::new(aggregate)));

        let alias = Some(Box::new(ast::Alias { aliasname: Some("q".into()), colnames: vec![word("a")] }));
        let source = ast::RangeSubselect { subquery: call.query.clone(), alias, lateral: false };
        let subselect = Some(Node::SelectStmt(Box::new(ast::SelectStmt {
            targetList: vec![Some(Node::ResTarget(Box::new(ast::ResTarget { val, location, ..Default::default() })))],
            fromClause: vec![Some(Node::RangeSubselect(Box::new(source)))],
            ..Default::default()
        })));

        let kind = ast::SubLinkType::EXPR_SUBLINK;
        let expr = self.sublink(&ast::SubLink { subLinkType: kind, subselect, location, ..Default::default() })?;
        if matches!(&expr.kind, ExprKind::SubLink(link) if link.query.relations.iter().any(|rows| rows.columns.len() != 1))
        {
            return Err(width_error());
        }
        Ok(expr)
    }

    pub(super) fn json_object_aggregate(&mut self, call: &ast::JsonObjectAgg) -> Result<Expr> {
        let clauses = required(call.constructor.as_deref())?;
        let args = self.json_pair(required(call.arg.as_deref())?)?;
        let plain = Constructor::new(JsonCtorKind::ObjectAgg, args.into(), clauses.output.as_deref(), clauses.location);
        self.json_constructor(
            Constructor { unique: call.unique, absent_on_null: call.absent_on_null, ..plain },
            Some(clauses),
        )
    }

    pub(super) fn json_array_aggregate(&mut self, call: &ast::JsonArrayAgg) -> Result<Expr> {
        let clauses = required(call.constructor.as_deref())?;
        let args = vec![self.json_operand(call.arg.as_deref(), Operand::Member)?];
        let plain = Constructor::new(JsonCtorKind::ArrayAgg, args, clauses.output.as_deref(), clauses.location);
        self.json_constructor(Constructor { absent_on_null: call.absent_on_null, ..plain }, Some(clauses))
    }

    pub(super) fn json_parse(&mut self, call: &ast::JsonParseExpr) -> Result<Expr> {
        let operand = required(call.expr.as_deref())?;
        let value = if call.unique_keys {
            let text = self.json_text(operand.raw_expr.as_ref(), operand.format.as_deref())?;
            if text.ty != oid::TEXT {
                let message = "cannot use non-string types with WITH UNIQUE KEYS clause";
                return Err(error_at(SqlState::DATATYPE_MISMATCH, message, position(call.location)));
            }
            text
        } else {
            self.json_operand(Some(operand), Operand::Document(oid::JSON, true))?
        };
        let plain = Constructor::new(JsonCtorKind::Parse, vec![value], None, call.location);
        self.json_constructor(Constructor { unique: call.unique_keys, ..plain }, None)
    }

    pub(super) fn json_scalar(&mut self, call: &ast::JsonScalarExpr) -> Result<Expr> {
        let value = self.subexpr(required(call.expr.as_ref())?)?;
        let args = vec![self.resolve_unknown(value)?];
        self.json_constructor(Constructor::new(JsonCtorKind::Scalar, args, None, call.location), None)
    }

    pub(super) fn json_serialize(&mut self, call: &ast::JsonSerializeExpr) -> Result<Expr> {
        let args = vec![self.json_operand(call.expr.as_deref(), Operand::Text)?];
        self.json_constructor(
            Constructor::new(JsonCtorKind::Serialize, args, call.output.as_deref(), call.location),
            None,
        )
    }

    /// Returns what a constructor returns: the type of its RETURNING clause, or else one that fits its operands.
    fn constructor_result(&mut self, call: &Constructor<'_>) -> Result<JsonReturning> {
        match (call.kind, self.json_returning(call.output, true)?) {
            (JsonCtorKind::Serialize, Some(JsonReturning { ty, .. }))
                if ty != oid::BYTEA && !self.is_string_type(ty) =>
            {
                let message = format!("cannot use type {} in RETURNING clause of JSON_SERIALIZE()", self.type_text(ty));
                Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint("Try returning a string type or bytea."))
            }
            (_, Some(written)) => Ok(written),
            (JsonCtorKind::Serialize, None) => Ok(returning_type(oid::TEXT)),
            (JsonCtorKind::Parse | JsonCtorKind::Scalar, None) => Ok(returning_type(oid::JSON)),
            _ if call.args.iter().any(|arg| arg.ty == oid::JSONB) => Ok(returning_type(oid::JSONB)),
            _ => Ok(returning_type(oid::JSON)),
        }
    }

    /// Completes a constructor. `aggregate` has the further clauses of one that is an aggregate.
    fn json_constructor(
        &mut self,
        mut call: Constructor<'_>,
        aggregate: Option<&ast::JsonAggConstructor>,
    ) -> Result<Expr> {
        let returning = self.constructor_result(&call)?;
        let built = built_type(returning);
        let format_at = output_format(call.output).1;
        let func = aggregate.map(|clauses| self.json_aggregate(&mut call, clauses, built)).transpose()?;

        let value = Expr::new(ExprKind::CaseTest, built);
        let coercion = match returning.ty {
            ty if ty == built => None,
            oid::BYTEA => Some(recode(CONVERT_TO, self.cast(value, oid::TEXT, -1, None)?, returning.format)),
            ty => {
                let cast = self.coerce(value, ty, returning.typmod, Coercion::Assignment, format_at)?;
                Some(cast.ok_or_else(|| self.json_cast_error(built, ty, format_at))?)
            }
        };

        let Constructor { kind, args, unique, absent_on_null, location, .. } = call;
        let node =
            JsonCtor { kind, args, func, returning, unique, absent_on_null, coercion, format: Default::default() };
        let expr = Expr::new(ExprKind::JsonCtor(Box::new(node)), returning.ty).at(position(location));
        Ok(Expr { typmod: returning.typmod, ..expr })
    }

    /// Moves the operands of a constructor into the call of its aggregate, which returns the type `ty`.
    fn json_aggregate(
        &mut self,
        call: &mut Constructor<'_>,
        clauses: &ast::JsonAggConstructor,
        ty: u32,
    ) -> Result<Expr> {
        let functions = self.functions_named(&["pg_catalog", &call.aggregate_name(ty)])?;
        let oid = required(functions.first())?.oid;
        let args = std::mem::take(&mut call.args);
        let at = position(call.location);
        let filter = self.where_clause(clauses.agg_filter.as_ref(), Place::Filter, "FILTER")?.map(Box::new);

        let Some(over) = &clauses.over else {
            let aggregate = Aggref {
                oid,
                kind: b'n',
                nargs: args.len(),
                args,
                filter,
                direct: Vec::new(),
                order: Vec::new(),
                distinct: Vec::new(),
                star: false,
                variadic: false,
                levels_up: 0,
            };
            return self.aggregate_call(aggregate, &clauses.agg_order, false, ty, at);
        };

        if !clauses.agg_order.is_empty() {
            let message = "aggregate ORDER BY is not implemented for window functions";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
        }
        self.window_call(WindowFunc { oid, args, agg: true, filter, winref: 0, star: false }, over, ty, at)
    }

    /// Analyses an operand that is checked for being JSON. A string or a `bytea` becomes `text`.
    fn json_text(&mut self, operand: Option<&Node>, format: Option<&ast::JsonFormat>) -> Result<Expr> {
        let value = self.subexpr(required(operand)?)?;
        let (format, format_at) = format_clause(format);
        if value.ty == oid::BYTEA {
            return Ok(with_conversion(recode(CONVERT_FROM, value, format), format));
        }
        if format.encoding != JsonEncoding::Default {
            let message = "cannot use JSON FORMAT ENCODING clause for non-bytea input types";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, format_at));
        }

        let is_string = value.ty == oid::UNKNOWN || self.is_string_type(value.ty);
        if is_string { self.to_type(value, oid::TEXT, -1, "IS JSON") } else { Ok(value) }
    }

    pub(super) fn json_test(&mut self, test: &ast::JsonIsPredicate) -> Result<Expr> {
        let expr = self.json_text(test.expr.as_ref(), test.format.as_deref())?;
        let base_type = self.base_type(expr.ty);
        if ![oid::TEXT, oid::JSON, oid::JSONB].contains(&base_type) {
            pg_bail!(DATATYPE_MISMATCH, "cannot use type {} in IS JSON predicate", self.type_text(expr.ty));
        }

        let item = nth(
            &[JsonItemType::Any, JsonItemType::Object, JsonItemType::Array, JsonItemType::Scalar],
            test.item_type.0,
        );
        let node = IsJson { expr, item, unique: test.unique_keys, base_type };
        Ok(Expr::new(ExprKind::IsJson(Box::new(node)), oid::BOOL).at(position(test.location)))
    }
}
