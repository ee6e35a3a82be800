//! Constants (manual, 4.1.2), and the keywords that stand for values of the session.

use pg::{
    Result, Value,
    ast::{A_Const, Node, SQLValueFunction, SQLValueFunctionOp as Keyword},
    oid,
    tree::{Expr, ExprKind, SqlValue},
};

use crate::{
    analyzer::Analyzer,
    syntax::{or_at, position},
};

impl Analyzer<'_> {
    pub(super) fn literal(&self, constant: &A_Const) -> Result<Expr> {
        let at = position(constant.location);
        let (value, ty) = match constant.val.as_ref().filter(|_| !constant.isnull) {
            Some(Node::Integer(number)) => (Value::Int4(*number), oid::INT4),
            Some(Node::Boolean(truth)) => (Value::Bool(*truth), oid::BOOL),
            Some(Node::String(text)) => (Value::Text(text.to_string()), oid::UNKNOWN),
            Some(Node::Float(digits)) => self.number(digits).map_err(or_at(at))?,
            Some(Node::BitString(digits)) => (self.input(oid::BIT, digits, -1).map_err(or_at(at))?, oid::BIT),
            _ => (Value::Null, oid::UNKNOWN),
        };
        Ok(Expr::constant(value, ty, -1, at))
    }

    /// Reads a number as the smallest of `integer`, `bigint` and `numeric` that holds it.
    fn number(&self, digits: &str) -> Result<(Value, u32)> {
        let integer = if digits.contains('.') { None } else { self.input(oid::INT8, digits, -1).ok() };
        Ok(match integer {
            Some(Value::Int8(number)) if let Ok(small) = i32::try_from(number) => (Value::Int4(small), oid::INT4),
            Some(number) => (number, oid::INT8),
            None => (self.input(oid::NUMERIC, digits, -1)?, oid::NUMERIC),
        })
    }

    pub(super) fn session_value(&mut self, node: &SQLValueFunction) -> Result<Expr> {
        let at = position(node.location);
        let (make, ty): (fn(Option<i32>) -> SqlValue, u32) = match node.op {
            Keyword::SVFOP_CURRENT_DATE => (|_| SqlValue::CurrentDate, oid::DATE),
            Keyword::SVFOP_CURRENT_TIME | Keyword::SVFOP_CURRENT_TIME_N => (SqlValue::CurrentTime, oid::TIMETZ),
            Keyword::SVFOP_LOCALTIME | Keyword::SVFOP_LOCALTIME_N => (SqlValue::LocalTime, oid::TIME),
            Keyword::SVFOP_CURRENT_TIMESTAMP | Keyword::SVFOP_CURRENT_TIMESTAMP_N => {
                (SqlValue::CurrentTimestamp, oid::TIMESTAMPTZ)
            }
            Keyword::SVFOP_LOCALTIMESTAMP | Keyword::SVFOP_LOCALTIMESTAMP_N => {
                (SqlValue::LocalTimestamp, oid::TIMESTAMP)
            }
            Keyword::SVFOP_CURRENT_ROLE => (|_| SqlValue::CurrentRole, oid::NAME),
            Keyword::SVFOP_CURRENT_USER => (|_| SqlValue::CurrentUser, oid::NAME),
            Keyword::SVFOP_USER => (|_| SqlValue::User, oid::NAME),
            Keyword::SVFOP_SESSION_USER => (|_| SqlValue::SessionUser, oid::NAME),
            Keyword::SVFOP_CURRENT_CATALOG => (|_| SqlValue::CurrentCatalog, oid::NAME),
            _ => (|_| SqlValue::CurrentSchema, oid::NAME),
        };

        let mut precision = None;
        if node.typmod >= 0 {
            precision = Some(self.encode_modifier(ty, &[node.typmod.to_string()], None)?);
        }
        Ok(Expr::new(ExprKind::SqlValue(make(precision)), ty).with_typmod(precision.unwrap_or(-1)).at(at))
    }
}
