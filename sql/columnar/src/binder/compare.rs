//! Binds comparisons, and the keys by which values are sorted, grouped and joined.

use std::cmp::Ordering;

use catalog::{
    error::SqlResult,
    types::{ColumnType, PgType, numeric::MAX_PRECISION},
};
use datafusion::logical_expr::{BinaryExpr, Expr as Df, Operator, cast};
use pg::{
    oid,
    tree::{self, Expr},
};

use super::{
    encoding::{BoundExpr, data_type, is_enum, numeric_type},
    function::{
        Kernel, {self},
    },
    unsupported_error,
};

/// Returns the Arrow operator for a built-in comparison function, if there is one.
pub(super) fn arrow_operator(function: u32) -> Option<Operator> {
    tree::function(function).filter(|candidate| !candidate.asks)?;
    Some(match tree::operator(function)? {
        "=" => Operator::Eq,
        "<>" => Operator::NotEq,
        "<" => Operator::Lt,
        "<=" => Operator::LtEq,
        ">" => Operator::Gt,
        ">=" => Operator::GtEq,
        _ => return None,
    })
}

/// A class of mutually comparable types. Within a class, Arrow can be made to compare values exactly as PostgreSQL
/// does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ComparisonClass {
    Integer,
    Float,
    Numeric,
    /// Text, compared bytewise as in the collation "C".
    Text,
    /// `char(n)`, whose trailing blanks are ignored.
    Blanks,
    /// A type whose values Arrow compares without conversion. Both operands must have this exact type.
    Own(PgType),
    /// A type (given by its OID) whose values are first encoded as sortable bytes by [`pg::keys`], and then compared.
    Key(u32),
}

fn comparison_class(form: ColumnType) -> Option<ComparisonClass> {
    Some(match form.pg_type {
        PgType::Int2 | PgType::Int4 | PgType::Int8 => ComparisonClass::Integer,
        PgType::Float4 | PgType::Float8 => ComparisonClass::Float,
        PgType::Numeric => ComparisonClass::Numeric,
        PgType::Text | PgType::Varchar | PgType::Name | PgType::Unknown => ComparisonClass::Text,
        PgType::Bpchar => ComparisonClass::Blanks,
        PgType::Bool
        | PgType::Bytea
        | PgType::Date
        | PgType::Timestamp
        | PgType::TimestampTz
        | PgType::Uuid
        | PgType::Oid => ComparisonClass::Own(form.pg_type),
        other if pg::keys::has(other.oid()) => ComparisonClass::Key(other.oid()),
        _ => return None,
    })
}

fn comparison_key(encoded: &BoundExpr) -> Df {
    function::call("key", Kernel::Key, vec![encoded.clone()], encoded.form)
}

fn float_key(encoded: &BoundExpr) -> Df {
    function::call("float_key", Kernel::FloatKey, vec![encoded.clone()], PgType::Int8.plain())
}

/// Converts the two operands of a comparison so that Arrow's comparison gives PostgreSQL's result; `None` if that is
/// impossible. The operands stay separate expressions, so they can also serve as join keys.
pub(super) fn comparison_operands(left: &BoundExpr, right: &BoundExpr) -> Option<(Df, Df)> {
    let a = comparison_class(left.form)?;
    let b = comparison_class(right.form)?;
    if a != b {
        return None;
    }

    let unchanged = (left.expr.clone(), right.expr.clone());
    Some(match a {
        ComparisonClass::Text | ComparisonClass::Own(_) => unchanged,
        ComparisonClass::Integer => {
            let wide = |form: ColumnType| match form.pg_type {
                PgType::Int2 => 0,
                PgType::Int4 => 1,
                _ => 2,
            };
            let to = if wide(left.form) >= wide(right.form) { left.form } else { right.form };
            let widened = |encoded: &BoundExpr| {
                if encoded.form == to { encoded.expr.clone() } else { cast(encoded.expr.clone(), data_type(to)) }
            };
            (widened(left), widened(right))
        }
        ComparisonClass::Float => (float_key(left), float_key(right)),
        ComparisonClass::Numeric => match (left.form.precision_scale(), right.form.precision_scale()) {
            (Some((p, s)), Some((q, t))) if p - s + s.max(t) <= MAX_PRECISION && q - t + s.max(t) <= MAX_PRECISION => {
                unify_numerics(left, p, s, right, q, t)
            }
            _ => (comparison_key(left), comparison_key(right)),
        },
        ComparisonClass::Blanks if left.form.max_characters().is_some() && right.form.max_characters().is_some() => {
            unchanged
        }
        ComparisonClass::Blanks | ComparisonClass::Key(_) => (comparison_key(left), comparison_key(right)),
    })
}

/// Converts the two operands of `=` or `<>` for comparison in Arrow. Unlike `comparison_operands` it accepts enums:
/// they are stored as label oids, which can be tested for equality but do not sort in enum order. It also
/// accepts the other built-in types with a sort key, such as `inet`, `jsonb` and arrays, so that joins can hash them.
pub(super) fn equality_operands(left: &BoundExpr, right: &BoundExpr) -> Option<(Df, Df)> {
    if is_enum(left.form) && is_enum(right.form) {
        return Some((left.expr.clone(), right.expr.clone()));
    }
    if let Some(operands) = comparison_operands(left, right) {
        return Some(operands);
    }

    let type_oid = left.form.pg_type.oid();
    let has_key = pg::eval::has_stored_sort_key(type_oid) && pg::keys::is_ordered(type_oid);
    (has_key && right.form.pg_type == left.form.pg_type).then(|| (comparison_key(left), comparison_key(right)))
}

/// If `left` and `right` are non-constant values of two of `date`, `timestamp` and `timestamptz`, returns them with the
/// cast that their comparison implies. The cast fails near the ends of its range, and the row executor then takes over.
pub(super) fn promote_datetimes(left: &Expr, right: &Expr) -> Option<[Expr; 2]> {
    let rank = |operand: &Expr| {
        let types = [oid::DATE, oid::TIMESTAMP, oid::TIMESTAMPTZ];
        types.iter().position(|candidate| *candidate == operand.ty).filter(|_| operand.as_const().is_none())
    };
    let cast_like = |operand, other: &Expr| pg::operators::datetime_bound(operand, other.ty, false);
    match rank(left)?.cmp(&rank(right)?) {
        Ordering::Less => Some([cast_like(left, right)?, right.clone()]),
        Ordering::Equal => None,
        Ordering::Greater => Some([left.clone(), cast_like(right, left)?]),
    }
}

/// Converts two fixed-scale numerics to one type. If one is a constant, only the constant is cast where possible,
/// because a cast around a key column would prevent a primary key range scan.
fn unify_numerics(left: &BoundExpr, p: u8, s: u8, right: &BoundExpr, q: u8, t: u8) -> (Df, Df) {
    let scale = s.max(t);
    let form = numeric_type((p - s).max(q - t) + scale, scale);

    let is_constant = |encoded: &BoundExpr| matches!(encoded.expr, Df::Literal(..));
    if is_constant(right) && t <= s && q - t <= p - s {
        return (left.expr.clone(), right.in_form(left.form).expr);
    }
    if is_constant(left) && s <= t && p - s <= q - t {
        return (left.in_form(right.form).expr, right.expr.clone());
    }

    (left.in_form(form).expr, right.in_form(form).expr)
}

/// Returns `left op right`, or `None` if Arrow cannot compare the operands.
pub(super) fn bind_comparison(operator: Operator, left: &BoundExpr, right: &BoundExpr) -> Option<Df> {
    let is_equality = matches!(operator, Operator::Eq | Operator::NotEq);
    let (left, right) = if is_equality { equality_operands(left, right) } else { comparison_operands(left, right) }?;
    Some(Df::BinaryExpr(BinaryExpr::new(Box::new(left), operator, Box::new(right))))
}

impl BoundExpr {
    /// Returns the expression by which DataFusion must sort, group and join these values to match PostgreSQL. Fails
    /// with 0A000 if the type has no such key.
    pub fn key(&self) -> SqlResult<Df> {
        comparison_operands(self, self)
            .map(|(key, _)| key)
            .ok_or_else(|| unsupported_error(format!("the order of type {}", self.form.sql_name())))
    }

    /// Returns whether DataFusion can group by this expression without converting it. That requires equal values to
    /// have identical bytes.
    pub fn is_its_group_key(&self) -> bool {
        is_enum(self.form) || self.is_its_key()
    }

    /// Returns whether Arrow orders the values as PostgreSQL does, without a conversion.
    pub fn is_its_key(&self) -> bool {
        self.key().is_ok_and(|key| key == self.expr)
    }
}

/// Binds `IS [NOT] DISTINCT FROM` as an ordinary comparison, after encoding both operands as non-NULL bytes.
///
/// So it can be a key of a hash join beside keys in which NULL matches nothing.
pub(super) fn bind_is_distinct(not: bool, left: &BoundExpr, right: &BoundExpr) -> Option<Df> {
    let (one, other) = equality_operands(left, right)?;
    let [one, other] = [one, other].map(|expr| {
        function::call("null_safe", Kernel::NullSafe, vec![BoundExpr { expr, form: left.form }], left.form)
    });
    Some(if not { one.eq(other) } else { one.not_eq(other) })
}
