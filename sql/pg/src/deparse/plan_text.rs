//! Formats a plan's expressions for EXPLAIN. The rupg library's deparser cannot do this, because it knows neither the
//! executor's column references (registers) nor FlareDB's own functions.

use rupg_analyze::{Aggref, BoolOp, BoolTest, Case, Expr, ExprKind, Func, FuncForm, Subscript, node};
use rupg_pgcatalog::builtin;
use rupg_types::Value;

use crate::{
    Runtime,
    collation::Collator,
    extensions::base_type,
    functions::{
        collations::{uncollated_operand, written_arguments},
        operators::{Operator, row_comparison},
        overrides,
    },
    parse::parsed::quoted,
};

/// Formats a plan's expressions as SQL text, for EXPLAIN.
pub struct ExprPrinter<'a> {
    /// The runtime, for formatting constants and types.
    pub runtime: &'a Runtime<'a>,
    /// A callback that returns the text for a reference to a column of the executor's current row, or to a subplan.
    pub reference: &'a dyn Fn(&Expr) -> String,
}

/// Returns the name of the function with this oid. FlareDB's own version of a built-in function is shown under the
/// built-in's name.
pub fn function_name(oid: u32) -> &'static str {
    builtin::proc_by_oid(overrides::original_oid(oid)).or_else(|| builtin::proc_by_oid(oid)).map_or("?", |row| row.name)
}

impl ExprPrinter<'_> {
    /// The text of an expression.
    pub fn text(&self, expr: &Expr) -> String {
        let call = |name: &str| format!("{name}({})", self.format_list(expr.children(), ", "));
        let infix = |word: &str| format!("({})", self.format_list(expr.children(), &format!(" {word} ")));
        match &expr.kind {
            ExprKind::Var(_) | ExprKind::SubColumn(_) => (self.reference)(expr),
            ExprKind::Param(number) => format!("${number}"),
            ExprKind::Const(_) | ExprKind::SqlValue(_) => self.format_constant(expr),
            _ if let Some(operand) = uncollated_operand(expr) => self.text(operand),
            _ if let Some(operand) = base_type::cast_operand(expr) => self.format_cast(operand, expr),
            ExprKind::Func(function) => self.format_function(function, expr),
            ExprKind::Relabel(arg, _)
            | ExprKind::CoerceViaIo(arg, _)
            | ExprKind::CoerceToDomain(arg, _)
            | ExprKind::ArrayCoerce { arg, .. } => self.format_cast(arg, expr),
            ExprKind::Bool(BoolOp::And, _) => infix("AND"),
            ExprKind::Bool(BoolOp::Or, _) => infix("OR"),
            ExprKind::Bool(BoolOp::Not, parts) => format!("(NOT {})", self.format_list(parts, "")),
            ExprKind::NullTest(arg, true) => format!("({} IS NULL)", self.text(arg)),
            ExprKind::NullTest(arg, false) => format!("({} IS NOT NULL)", self.text(arg)),
            ExprKind::BooleanTest(arg, test) => format!("({} IS {})", self.text(arg), bool_test_keywords(*test)),
            ExprKind::Distinct { not, .. } => infix(if *not { "IS NOT DISTINCT FROM" } else { "IS DISTINCT FROM" }),
            ExprKind::ScalarArrayOp { func, any, args } => {
                let name = Operator::of_function(*func).map_or_else(|| function_name(*func), Operator::name);
                format!("({}))", self.format_list(args, &format!(" {name} {} (", if *any { "ANY" } else { "ALL" })))
            }
            ExprKind::Case(case) => self.format_case(case),
            ExprKind::CaseTest | ExprKind::DomainValue => "VALUE".to_owned(),
            ExprKind::Coalesce(_) => call("COALESCE"),
            ExprKind::MinMax { greatest, .. } => call(if *greatest { "GREATEST" } else { "LEAST" }),
            ExprKind::NullIf { .. } => call("NULLIF"),
            ExprKind::Row(..) | ExprKind::JoinRow(_) | ExprKind::FieldStore(_) => call("ROW"),
            ExprKind::RowCompare(_) => self.format_row_comparison(expr),
            ExprKind::Array { elements, .. } => format!("ARRAY[{}]", self.format_list(elements, ", ")),
            ExprKind::Subscript(subscript) => self.format_subscript(subscript),
            ExprKind::FieldSelect(row, field) => format!("({}).{}", self.text(row), self.field_name(row.ty, *field)),
            ExprKind::NamedArg(named_arg) => format!("{} => {}", quoted(&named_arg.name), self.text(&named_arg.arg)),
            ExprKind::Agg(aggregate) => self.format_aggregate(aggregate),
            ExprKind::Window(window) => {
                let arguments = if window.star { "*".to_owned() } else { self.format_list(&window.args, ", ") };
                format!(
                    "{}({arguments}){} OVER (?)",
                    function_name(window.oid),
                    self.format_filter(window.filter.as_deref())
                )
            }
            ExprKind::Xml(xml) => call(&format!("XML{:?}", xml.op).to_uppercase()),
            ExprKind::JsonValue(value) => self.text(&value.raw),
            ExprKind::IsJson(test) => {
                let kind = format!(" {:?}", test.item).to_uppercase();
                let kind = if test.item == rupg_analyze::JsonItemType::Any { "" } else { &kind };
                format!(
                    "({} IS JSON{kind}{})",
                    self.text(&test.expr),
                    if test.unique { " WITH UNIQUE KEYS" } else { "" }
                )
            }
            ExprKind::JsonCtor(json) if json.kind == rupg_analyze::JsonCtorKind::Parse => call("JSON"),
            ExprKind::JsonCtor(json) if let Some(aggregate) = &json.func => self.text(aggregate),
            ExprKind::JsonCtor(json) => {
                format!("JSON_{:?}", json.kind).to_uppercase() + &format!("({})", self.format_list(&json.args, ", "))
            }
            ExprKind::JsonExpr(json) => {
                let operands = self.format_list([&json.formatted, &json.path], ", ");
                format!("JSON_{:?}", json.op).to_uppercase() + &format!("({operands})")
            }
            ExprKind::JsonTable(table) => format!("JSON_TABLE({})", self.text(&table.context)),
            ExprKind::CurrentOf(cursor) => format!("CURRENT OF {}", self.format_list(cursor.args.first(), "")),
            _ => call(""),
        }
    }

    fn format_list<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>, separator: &str) -> String {
        Vec::from_iter(exprs.into_iter().map(|expr| self.text(expr))).join(separator)
    }

    /// Formats a constant. Falls back to `?::type` for an anonymous record, which the rupg library cannot serialize.
    fn format_constant(&self, expr: &Expr) -> String {
        let mut expr = expr.clone();
        if let ExprKind::Const(value) = &mut expr.kind {
            *value = crate::extensions::object_names::to_printable(expr.ty, value, self.runtime).into_owned();
        }
        let text = node::write(&expr).and_then(|stored| rupg_func::deparse_expression(&stored, self.runtime));
        text.unwrap_or_else(|_| format!("?::{}", rupg_func::type_message_name(expr.ty, self.runtime)))
    }

    fn format_cast(&self, argument: &Expr, cast: &Expr) -> String {
        let null = self.format_constant(&Expr::constant(Value::Null, cast.ty, cast.typmod, None));
        format!("({}){}", self.text(argument), null.trim_start_matches("NULL"))
    }

    /// Formats an operand of a comparison with `other`. A constant collation key is shown as its text, if it has that.
    fn format_operand(&self, expr: &Expr, other: &Expr) -> String {
        let text = match (expr.as_const(), Collator::of_key(other)) {
            (Some(Value::Bytea(key)), Some((_, collator))) if collator.is_deterministic() => Collator::text_in(key),
            _ => None,
        };
        match text.map(|bytes| Value::text(String::from_utf8_lossy(bytes).into_owned())) {
            Some(text) => self.format_constant(&Expr::constant(text, rupg_types::oid::TEXT, -1, None)),
            None => self.text(expr),
        }
    }

    fn format_function(&self, call: &Func, expr: &Expr) -> String {
        let name = |operator| builtin::operator_by_oid(operator).map_or("?", |row| row.name);
        match (call.form, &call.args[..]) {
            (FuncForm::Operator(operator), [only]) => format!("({} {})", name(operator), self.text(only)),
            (FuncForm::Operator(operator), [left, right, ..]) => {
                format!(
                    "({} {} {})",
                    self.format_operand(left, right),
                    name(operator),
                    self.format_operand(right, left)
                )
            }
            (FuncForm::ExplicitCast | FuncForm::ImplicitCast, [first, ..]) => self.format_cast(first, expr),
            (_, [text]) if function_name(call.oid) == "int4in" => self.format_cast(text, expr),
            _ => format!("{}({})", quoted(function_name(call.oid)), self.format_list(written_arguments(call), ", ")),
        }
    }

    fn format_case(&self, case: &Case) -> String {
        let mut text = case.arg.as_ref().map_or_else(|| "CASE".to_owned(), |arg| format!("CASE {}", self.text(arg)));
        for (condition, result) in &case.whens {
            let compared = condition.children().pop().filter(|_| case.arg.is_some());
            text += &format!(" WHEN {} THEN {}", self.text(compared.unwrap_or(condition)), self.text(result));
        }
        format!("{text} ELSE {} END", self.text(&case.default))
    }

    fn format_row_comparison(&self, expr: &Expr) -> String {
        let fields = row_comparison(expr).map_or(&[][..], |(_, fields)| fields);
        let side =
            |at: usize| self.format_list(fields.iter().filter_map(|field| field.children().get(at).copied()), ", ");
        let name = fields.first().and_then(Operator::of_call).map_or("?", |(operator, ..)| operator.name());
        format!("(ROW({}) {name} ROW({}))", side(0), side(1))
    }

    fn format_subscript(&self, subscript: &Subscript) -> String {
        let mut text = self.text(&subscript.container);
        for (at, upper) in subscript.upper.iter().enumerate() {
            let lower =
                subscript.lower.as_ref().and_then(|all| all.get(at)).map(|lower| self.format_list(lower, "") + ":");
            text += &format!("[{}{}]", lower.unwrap_or_default(), self.format_list(upper, ""));
        }
        subscript.assign.iter().fold(text, |text, value| format!("{text} := {}", self.text(value)))
    }

    fn field_name(&self, row_type: u32, field: usize) -> String {
        let row = builtin::type_by_oid(rupg_func::base_type(row_type));
        let relation = row.and_then(|row| rupg_func::Session::catalog(self.runtime)?.relation(row.relid));
        let column = relation.and_then(|relation| relation.columns.get(field));
        column.map_or_else(|| format!("f{}", field + 1), |column| quoted(&column.name))
    }

    fn format_aggregate(&self, call: &Aggref) -> String {
        let keys = call.order.iter().filter_map(|key| {
            let is_descending = builtin::operator_by_oid(key.operator).is_some_and(|row| row.name == ">");
            Some(self.text(call.args.get(key.target)?) + if is_descending { " DESC" } else { "" })
        });
        let (order, arguments) =
            (Vec::from_iter(keys).join(", "), self.format_list(call.args.iter().take(call.nargs), ", "));
        let distinct = if call.distinct.is_empty() { "" } else { "DISTINCT " };
        let inside = match call.kind {
            b'n' if call.star => "*".to_owned(),
            b'n' if order.is_empty() => format!("{distinct}{arguments}"),
            b'n' => format!("{distinct}{arguments} ORDER BY {order}"),
            _ => format!("{}) WITHIN GROUP (ORDER BY {order}", self.format_list(&call.direct, ", ")),
        };
        format!("{}({inside}){}", function_name(call.oid), self.format_filter(call.filter.as_deref()))
    }

    fn format_filter(&self, condition: Option<&Expr>) -> String {
        condition.map_or_else(String::new, |condition| format!(" FILTER (WHERE {})", self.text(condition)))
    }
}

fn bool_test_keywords(test: BoolTest) -> &'static str {
    match test {
        BoolTest::IsTrue => "TRUE",
        BoolTest::IsNotTrue => "NOT TRUE",
        BoolTest::IsFalse => "FALSE",
        BoolTest::IsNotFalse => "NOT FALSE",
        BoolTest::IsUnknown => "UNKNOWN",
        BoolTest::IsNotUnknown => "NOT UNKNOWN",
    }
}
