//! Writes the expressions of a physical plan as PostgreSQL's EXPLAIN would.
//!
//! The binder gives each column of a block a name of its own. So one map from those names to texts serves all operators,
//! and a computed column is shown as its expression.

use std::{collections::HashMap, sync::Arc};

use arrow::compute::SortOptions;
use catalog::{
    indexes::order_words,
    types::{ColumnType, Datum, FormatSettings, PgType, arrow as mapping, text},
};
use datafusion::{
    common::ScalarValue,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExpr, PhysicalSortExpr, ScalarFunctionExpr,
        aggregate::AggregateFunctionExpr,
        expressions::{
            BinaryExpr, CaseExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal, NotExpr,
        },
    },
};

use crate::binder;

/// A longer text of a computed column is not repeated where it is used. Each use may double it.
const MAX_DEFINITION_BYTES: usize = 400;
/// The engine's functions that stand for operators.
const OPERATORS: [(&str, &str); 6] =
    [("pg_add", "+"), ("pg_sub", "-"), ("pg_mul", "*"), ("pg_div", "/"), ("numeric_div", "/"), ("pg_mod", "%")];

/// The texts of a plan's columns, by their names.
#[derive(Default)]
pub struct ExprWriter(HashMap<String, String>);

impl ExprWriter {
    /// Shows the column `name` as `text` from now on.
    pub fn define(&mut self, name: &str, text: String) {
        self.0.insert(name.to_owned(), if text.len() > MAX_DEFINITION_BYTES { "?column?".to_owned() } else { text });
    }

    pub fn column(&self, name: &str) -> String {
        self.0.get(name).cloned().unwrap_or_else(|| name.split('#').next().unwrap_or(name).to_owned())
    }

    pub fn expr(&self, expr: &Arc<dyn PhysicalExpr>) -> String {
        if let Some(column) = expr.downcast_ref::<Column>() {
            return self.column(column.name());
        }
        if let Some(literal) = expr.downcast_ref::<Literal>() {
            return scalar_text(literal.value());
        }
        if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            return self.case(case);
        }

        // A constant that is compared with a key has been turned into a key too.
        let is_key = |operand: &Arc<dyn PhysicalExpr>| {
            operand.downcast_ref::<ScalarFunctionExpr>().is_some_and(|call| binder::is_key_encoder(call.fun()))
        };
        let compares_keys = !expr.is::<ScalarFunctionExpr>() && expr.children().into_iter().any(is_key);
        let text = |operand: &Arc<dyn PhysicalExpr>| {
            if compares_keys && operand.is::<Literal>() { "?".to_owned() } else { self.expr(operand) }
        };
        let operands = Vec::from_iter(expr.children().into_iter().map(text));
        match &operands[..] {
            [left, right] if let Some(binary) = expr.downcast_ref::<BinaryExpr>() => match binary.op() {
                Operator::NotEq => format!("({left} <> {right})"),
                operator => format!("({left} {operator} {right})"),
            },
            [left, right] if let Some(like) = expr.downcast_ref::<LikeExpr>() => {
                let not = if like.negated() { "!" } else { "" };
                format!("({left} {not}~~{} {right})", if like.case_insensitive() { "*" } else { "" })
            }
            [left, items @ ..] if let Some(list) = expr.downcast_ref::<InListExpr>() => {
                format!("({left} {} (ARRAY[{}]))", if list.negated() { "<> ALL" } else { "= ANY" }, items.join(", "))
            }
            _ if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() => call_text(call, &operands),
            [operand] if expr.is::<NotExpr>() => format!("(NOT {operand})"),
            [operand] if expr.is::<IsNullExpr>() => format!("({operand} IS NULL)"),
            [operand] if expr.is::<IsNotNullExpr>() => format!("({operand} IS NOT NULL)"),
            [operand] if expr.is::<datafusion::physical_expr::expressions::NegativeExpr>() => format!("(- {operand})"),
            // What is left are casts between the engine's types.
            _ => operands.join(", "),
        }
    }

    fn case(&self, case: &CaseExpr) -> String {
        let operand = case.expr().map(|operand| self.expr(operand));
        // This is how `optimizer::short_circuit` writes AND and OR.
        if let (Some(left), [_, (_, right)]) = (&operand, case.when_then_expr())
            && let Some(after_null) = case.else_expr().and_then(|value| value.downcast_ref::<BinaryExpr>())
            && after_null.op().is_logic_operator()
            && after_null.left().eq(right)
        {
            return format!("({left} {} {})", after_null.op(), self.expr(right));
        }

        let branch = |(condition, value): &(_, _)| format!("WHEN {} THEN {}", self.expr(condition), self.expr(value));
        let otherwise = case.else_expr().map(|value| format!("ELSE {}", self.expr(value)));
        let parts = operand.into_iter().chain(case.when_then_expr().iter().map(branch)).chain(otherwise);
        format!("CASE {} END", Vec::from_iter(parts).join(" "))
    }

    pub fn aggregate(&self, call: &AggregateFunctionExpr) -> String {
        let arguments = Vec::from_iter(call.expressions().iter().map(|argument| self.expr(argument))).join(", ");
        match (call.fun().name(), arguments.as_str()) {
            ("count", "1") => "count(*)".to_owned(),
            ("first_value", _) => arguments,
            (name, _) => format!("{name}({}{arguments})", if call.is_distinct() { "DISTINCT " } else { "" }),
        }
    }

    pub fn sort_key(&self, key: &PhysicalSortExpr) -> String {
        let SortOptions { descending, nulls_first } = key.options;
        self.expr(&key.expr) + order_words(descending, nulls_first)
    }
}

fn call_text(call: &ScalarFunctionExpr, arguments: &[String]) -> String {
    let name = call.name();
    match arguments {
        [sum, count]
            if name == "numeric_div"
                && let Some(summed) = sum.strip_prefix("sum(")
                && count.strip_prefix("count(") == Some(summed) =>
        {
            format!("avg({summed}")
        }
        [left, right] if let Some((_, operator)) = OPERATORS.iter().find(|(function, _)| *function == name) => {
            format!("({left} {operator} {right})")
        }
        [argument] if name == "summand" => argument.clone(),
        _ => binder::call_text(call.fun(), arguments).unwrap_or_else(|| format!("{name}({})", arguments.join(", "))),
    }
}

fn scalar_text(value: &ScalarValue) -> String {
    let typed = || {
        let datum = mapping::datum_at(&value.to_array().ok()?, 0).ok()?;
        Some(datum_text(&datum, mapping::column_type_of(&value.data_type()).ok()?))
    };
    typed().unwrap_or_else(|| value.to_string())
}

/// Writes a constant. Only numbers and truth values have no quotes.
fn datum_text(datum: &Datum, column_type: ColumnType) -> String {
    use PgType::{Float4, Float8, Int2, Int4, Int8, Numeric};
    let mut text = String::new();
    match datum {
        Datum::Null => return "NULL".to_owned(),
        Datum::Bool(truth) => return truth.to_string(),
        _ => text::format(datum, column_type, &FormatSettings::default(), &mut text),
    }
    if matches!(column_type.pg_type, Int2 | Int4 | Int8 | Float4 | Float8 | Numeric) {
        return text;
    }
    format!("'{}'", text.replace('\'', "''"))
}
