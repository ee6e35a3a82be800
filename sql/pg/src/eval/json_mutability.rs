//! Whether an SQL/JSON expression may stand in an index or a generated column.

use rupg_types::{PathItem, PathOp, Value, oid};

use crate::{
    catalog,
    tree::{self, Expr, ExprKind, JsonExpr},
};

/// Returns true for an SQL/JSON node that PostgreSQL does not count as immutable, whatever its operands are: a
/// constructor of values whose JSON form depends on settings, or a query whose path may use the time zone.
pub fn is_mutable_json(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::JsonCtor(constructor) => !constructor.args.iter().all(|argument| has_fixed_json_form(argument.ty)),
        ExprKind::JsonExpr(call) => match call.path.as_const() {
            Some(Value::JsonPath(path)) => result_kind(&path.expr, ItemKind::NoDatetime, call).is_none(),
            constant => constant.is_none(),
        },
        _ => false,
    }
}

fn has_fixed_json_form(type_oid: u32) -> bool {
    catalog::type_of(tree::base_type(type_oid)).is_some_and(|row| match row.category {
        b'A' => has_fixed_json_form(row.element),
        _ => {
            tree::function(row.functions.output).is_some_and(|output| output.volatility == tree::Volatility::Immutable)
        }
    })
}

/// What is known about the items that a part of a path yields.
#[derive(Clone, Copy, PartialEq)]
enum ItemKind {
    NoDatetime,
    WithZone,
    WithoutZone,
    /// A date or time that may or may not have a time zone.
    AnyDatetime,
}

/// Returns the kind of the items of `chain`, where `@` has the kind `current`. Returns `None` if the chain may convert
/// between values with and without a time zone.
fn result_kind(chain: &[PathItem], current: ItemKind, call: &JsonExpr) -> Option<ItemKind> {
    use ItemKind::{AnyDatetime, NoDatetime, WithZone, WithoutZone};
    use PathOp::{Date, Datetime, Time, TimeTz, Timestamp, TimestampTz};

    let operand = |chain: &[PathItem]| result_kind(chain, current, call);
    chain.iter().try_fold(NoDatetime, |before, item| match item {
        PathItem::Current => Some(current),
        PathItem::Variable(name) => {
            Some(match call.passing.iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value.ty) {
                Some(oid::DATE | oid::TIME | oid::TIMESTAMP) => WithoutZone,
                Some(oid::TIMETZ | oid::TIMESTAMPTZ) => WithZone,
                _ => NoDatetime,
            })
        }
        PathItem::Method(Date | Time | TimeTz | Timestamp | TimestampTz, _) => None,
        PathItem::Method(Datetime, arguments) => Some(match arguments.first() {
            Some(PathItem::String(template)) => {
                let template = template.to_ascii_uppercase();
                if template.contains("TZ") || template.contains("OF") { WithZone } else { WithoutZone }
            }
            _ => AnyDatetime,
        }),
        PathItem::Unary(PathOp::Filter, condition) => result_kind(condition, before, call).map(|_| before),
        PathItem::Unary(_, expr) | PathItem::LikeRegex { expr, .. } => operand(expr).map(|_| NoDatetime),
        PathItem::Binary(_, left, right) => match (operand(left)?, operand(right)?) {
            (NoDatetime, _) | (_, NoDatetime) | (WithZone, WithZone) | (WithoutZone, WithoutZone) => Some(NoDatetime),
            _ => None,
        },
        PathItem::IndexArray(subscripts) => {
            let mut bounds = subscripts.iter().flat_map(|(from, to)| std::iter::once(from).chain(to));
            bounds.all(|bound| operand(bound).is_some()).then_some(before)
        }
        PathItem::AnyArray | PathItem::Any { .. } => Some(before),
        _ => Some(NoDatetime),
    })
}
