//! Properties of built-in operators for the planner: their B-tree strategies and families (manual, 38.16). Also tests
//! whether two expressions are equivalent.

use std::{cmp::Ordering, collections::BTreeMap, mem::discriminant, sync::LazyLock};

use rupg_pgcatalog::builtin::{self, OperatorRow};
use rupg_types::{Interval, RegKind, Value, oid};

use crate::{
    catalog::{self, BTREE, CastMethod, CoercionContext, TypeKind},
    extensions::base_type,
    functions::overrides,
    node::{Expr, ExprKind, Func, FuncForm, RowCompareKind},
};

pub use crate::catalog::types::element_type;

/// How an operator compares its left operand with its right one, in the default order of their types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `=`
    Equal,
    /// `>=`
    GreaterOrEqual,
    /// `>`
    Greater,
    /// `<>`
    NotEqual,
}

impl Strategy {
    /// Returns the comparison that is equivalent when the operands are swapped, such as `>` for `<`.
    pub fn commuted(self) -> Self {
        match self {
            Strategy::Less => Strategy::Greater,
            Strategy::LessOrEqual => Strategy::GreaterOrEqual,
            Strategy::GreaterOrEqual => Strategy::LessOrEqual,
            Strategy::Greater => Strategy::Less,
            symmetric => symmetric,
        }
    }

    /// Returns whether the operator is true for operands with this ordering.
    pub fn accepts(self, order: Ordering) -> bool {
        match self {
            Strategy::Less => order.is_lt(),
            Strategy::LessOrEqual => order.is_le(),
            Strategy::Equal => order.is_eq(),
            Strategy::GreaterOrEqual => order.is_ge(),
            Strategy::Greater => order.is_gt(),
            Strategy::NotEqual => order.is_ne(),
        }
    }

    /// Returns whether the right operand is a lower bound of the left one (`>`, `>=` or `=`).
    pub fn is_lower_bound(self) -> bool {
        !self.accepts(Ordering::Less)
    }

    /// Returns whether the right operand is an upper bound of the left one (`<`, `<=` or `=`).
    pub fn is_upper_bound(self) -> bool {
        !self.accepts(Ordering::Greater)
    }

    /// Returns whether the operator is true for equal operands.
    pub fn is_inclusive(self) -> bool {
        self.accepts(Ordering::Equal)
    }
}

/// A strict built-in binary operator: its result is NULL if either operand is NULL.
#[derive(Clone, Copy, Debug)]
pub struct Operator {
    row: &'static OperatorRow,
    /// The oid of the operator's B-tree operator family, or 0 if it has none.
    family: u32,
    /// The B-tree strategy; `None` if the operator is not a comparison of a default operator class.
    pub strategy: Option<Strategy>,
}

static BY_FUNCTION: LazyLock<BTreeMap<u32, Operator>> = LazyLock::new(|| {
    let defaults = builtin::opclasses().iter().filter(|class| class.method == BTREE && class.default);
    let members = defaults.flat_map(|class| builtin::amops_of_family(class.family));
    let families: BTreeMap<u32, u32> = members.map(|member| (member.operator, member.family)).collect();
    let operator = |row: &'static OperatorRow| {
        let family = families.get(if row.name == "<>" { &row.negator } else { &row.oid }).copied();
        let strategy = family.and(match row.name {
            "<" => Some(Strategy::Less),
            "<=" => Some(Strategy::LessOrEqual),
            "=" => Some(Strategy::Equal),
            ">=" => Some(Strategy::GreaterOrEqual),
            ">" => Some(Strategy::Greater),
            "<>" => Some(Strategy::NotEqual),
            _ => None,
        });
        (row.code, Operator { row, family: family.unwrap_or(0), strategy })
    };
    let is_strict =
        |row: &&OperatorRow| row.left != 0 && builtin::proc_by_oid(row.code).is_some_and(|function| function.strict);
    // If two operators share a function, keep the first: the second is a deprecated spelling.
    builtin::operators().iter().rev().filter(is_strict).map(operator).collect()
});

impl Operator {
    /// Returns the strict built-in operator that the function with this oid implements, if there is one.
    pub fn of_function(function: u32) -> Option<Operator> {
        BY_FUNCTION.get(&overrides::original_oid(function)).copied()
    }

    /// The operator that an expression calls, and its operands.
    pub fn of_call(expr: &Expr) -> Option<(Operator, &Expr, &Expr)> {
        let ExprKind::Func(call) = &expr.kind else { return None };
        // Ignore a third argument, which FlareDB adds to carry the collation.
        let [left, right, ..] = &call.args[..] else { return None };
        Some((Operator::of_function(call.oid)?, left, right))
    }

    /// Returns the operator's name, such as `<=`.
    pub fn name(self) -> &'static str {
        self.row.name
    }

    /// Returns the commutator: the operator that gives the same result with its operands swapped.
    pub fn commuted(self) -> Option<Operator> {
        Operator::of_function(builtin::operator_by_oid(self.row.commutator)?.code)
    }

    /// Returns the types as which the operator compares a left and a right operand of the types `left` and `right`.
    /// Types that sort alike are mapped to one type by [`order_class`], such as all integer types to `int8`.
    pub fn classes(self, left: u32, right: u32) -> (u32, u32) {
        let class = |declared, actual| order_class(if is_pseudo_type(declared) { actual } else { declared });
        (class(self.row.left, left), class(self.row.right, right))
    }

    /// Builds `left = right` with the equality operator of this operator's family.
    pub fn equality(self, left: &Expr, right: &Expr) -> Option<Expr> {
        const EQUAL: i16 = 3;
        let [from, to] = [left, right].map(|operand| crate::catalog::types::base_type(operand.ty));
        let row = if is_pseudo_type(self.row.left) {
            (self.strategy == Some(Strategy::Equal)).then_some(self.row)?
        } else {
            builtin::operator_by_oid(builtin::opfamily_member(self.family, from, to, EQUAL)?)?
        };
        Some(make_call(row.code, FuncForm::Operator(row.oid), vec![left.clone(), right.clone()], oid::BOOL))
    }
}

fn is_pseudo_type(type_oid: u32) -> bool {
    let row = crate::catalog::builtin::common_type(type_oid);
    row.is_some_and(|row| matches!(row.kind, crate::catalog::TypeKind::Pseudo))
}

fn make_call(oid: u32, form: FuncForm, args: Vec<Expr>, result_type: u32) -> Expr {
    Expr::new(ExprKind::Func(Func { oid, args, form, variadic: false, retset: false }), result_type)
}

/// If `expr` is a row comparison such as `(a, b) < (1, 2)`, returns its operator's strategy and the comparison of each
/// pair of fields.
pub fn row_comparison(expr: &Expr) -> Option<(Strategy, &[Expr])> {
    let ExprKind::RowCompare(rows) = &expr.kind else { return None };
    let strategy = match rows.kind {
        RowCompareKind::Less => Strategy::Less,
        RowCompareKind::LessEqual => Strategy::LessOrEqual,
        RowCompareKind::GreaterEqual => Strategy::GreaterOrEqual,
        RowCompareKind::Greater => Strategy::Greater,
    };
    Some((strategy, &rows.ops))
}

/// Maps types that sort alike to one common type. For example, all integer types map to `int8`, and `varchar` to
/// `text`. Types whose comparison depends on session settings, such as `timestamp` and `timestamptz`, stay distinct.
pub fn order_class(type_oid: u32) -> u32 {
    if let Some((extension_type, _)) = base_type::find_through_domains(type_oid) {
        return extension_type;
    }
    match crate::catalog::types::base_type(type_oid) {
        oid::INT2 | oid::INT4 => oid::INT8,
        oid::FLOAT4 => oid::FLOAT8,
        oid::VARCHAR | oid::NAME => oid::TEXT,
        oid::CIDR => oid::INET,
        base if RegKind::from_oid(base).is_some() => oid::OID,
        base => base,
    }
}

/// Returns whether this is a row type, for which IS NULL tests the fields.
pub fn is_row_type(type_oid: u32) -> bool {
    catalog::type_of(crate::catalog::types::base_type(type_oid)).is_none_or(|row| row.is_row())
}

/// Returns `pg_proc.proleakproof`: whether the function reveals its arguments only through its result.
pub fn is_leakproof(function: u32) -> bool {
    overrides::function_row(function).is_some_and(|row| row.options.is_leakproof)
}

/// Compares two values in the sort order of the type `class`, which must be a result of [`order_class`]. Returns `None`
/// for NULL and for container types such as arrays and rows.
pub fn compare(class: u32, left: &Value, right: &Value) -> Option<Ordering> {
    match left {
        Value::Text(_) if !matches!(class, oid::TEXT | oid::BPCHAR) => None,
        Value::Bytea(_) if class != oid::BYTEA => None,
        Value::Array(_) | Value::Record(_) => None,
        _ => {
            crate::kernel::register_type(class);
            rupg_func::compare(class, left, class, right).ok()
        }
    }
}

/// Builds an index scan bound for comparing a date, timestamp or timestamptz column with a `value` of another of these
/// three types. `to` is the column's type, and the type of the bound.
///
/// The bound is inclusive, and may admit more rows than the comparison does. Evaluating it fails with 22008 near the
/// limits of the type's range.
pub fn datetime_bound(value: &Expr, to: u32, is_lower: bool) -> Option<Expr> {
    const TIMESTAMPTZ_MI_INTERVAL: u32 = 1190;
    const TIMESTAMP_PL_INTERVAL: u32 = 2032;
    const TIMESTAMP_SMALLER: u32 = 2035;

    let from = order_class(value.ty);
    let is_datetime = |type_oid| matches!(type_oid, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ);
    let function = builtin::cast(from, to).filter(|_| from != to && is_datetime(from) && is_datetime(to))?.func;
    let cast = |value| make_call(function, FuncForm::ExplicitCast, vec![value], to);
    if !(is_lower && from == oid::TIMESTAMPTZ && to == oid::TIMESTAMP) {
        return Some(cast(value.clone()));
    }

    // Around a daylight saving change, casting `timestamptz` to `timestamp` does not preserve order, so the lower bound
    // could be too high. To be safe, convert twice, with the UTC offsets of a day earlier and of a day later, and use
    // the earlier result.
    let by_offsets_around = [1, -1].map(|days: i64| {
        let shift = Value::Interval(Interval { time: days * 86_400_000_000, day: 0, month: 0 });
        let shift = Expr::new(ExprKind::Const(shift), oid::INTERVAL);
        let shifted =
            cast(make_call(TIMESTAMPTZ_MI_INTERVAL, FuncForm::Call, vec![value.clone(), shift.clone()], from));
        make_call(TIMESTAMP_PL_INTERVAL, FuncForm::Call, vec![shifted, shift], to)
    });
    Some(make_call(TIMESTAMP_SMALLER, FuncForm::Call, by_offsets_around.into(), to))
}

/// The least and the greatest `inet` that can lie within the network of `value`.
pub fn network_bounds(value: &Expr) -> [Expr; 2] {
    const SET_MASKLEN: u32 = 605;
    const NETWORK: u32 = 683;
    const BROADCAST: u32 = 698;
    let of_value = |function| make_call(function, FuncForm::Call, vec![value.clone()], oid::INET);
    let longest_mask = Expr::new(ExprKind::Const(Value::Int4(-1)), oid::INT4);
    [of_value(NETWORK), make_call(SET_MASKLEN, FuncForm::Call, vec![of_value(BROADCAST), longest_mask], oid::INET)]
}

/// Builds the call `left(text, count)`.
pub fn first_characters(text: Expr, count: usize) -> Expr {
    const LEFT: u32 = 3060;
    let count = Expr::new(ExprKind::Const(Value::Int4(count.try_into().unwrap_or(i32::MAX))), oid::INT4);
    make_call(LEFT, FuncForm::Call, vec![text, count], oid::TEXT)
}

/// Returns whether the type is case-insensitive text. Index keys hold its values in lower case.
pub fn ignores_case(type_oid: u32) -> bool {
    base_type::find_through_domains(type_oid).is_some_and(|(_, base_type)| base_type.is_text)
}

/// If `expr` computes the lower-cased comparison key of a case-insensitive value such as `citext` (see
/// [`ignores_case`]), returns the expression for that value.
pub fn case_folded(expr: &Expr) -> Option<&Expr> {
    base_type::sort_key_operand(expr).filter(|argument| ignores_case(argument.ty))
}

/// Returns the type of a comparison's operand as written. The sort key of a row with a field of an extension's type is
/// an anonymous row, but all such keys of one type have the same fields.
pub fn compared_type(operand: &Expr) -> u32 {
    crate::catalog::types::base_type(base_type::sort_key_operand(operand).unwrap_or(operand).ty)
}

/// Returns whether `expr` compares rows by their stored bytes, as `*=` does. That tells apart rows which are equal.
pub fn compares_record_images(expr: &Expr) -> bool {
    let row_of = |oid: u32| builtin::proc_by_oid(overrides::original_oid(oid));
    let is_image = |oid: u32| row_of(oid).is_some_and(|row| row.src.starts_with("record_image_"));
    let comparison = expr.find(0, &mut |part, _| match &part.kind {
        ExprKind::Func(call) => is_image(call.oid).then_some(()),
        ExprKind::ScalarArrayOp { func, .. } => is_image(*func).then_some(()),
        _ => None,
    });
    comparison.is_some()
}

/// Strips binary-compatible casts from an expression.
pub fn without_relabeling(mut expr: &Expr) -> &Expr {
    while let ExprKind::Relabel(inner, _) = &expr.kind {
        expr = inner;
    }
    expr
}

/// Returns whether two expressions are equal, ignoring source positions, call syntax and binary-compatible casts.
pub fn is_same(left: &Expr, right: &Expr) -> bool {
    let left = without_relabeling(left);
    let right = without_relabeling(right);
    match (&left.kind, &right.kind) {
        (ExprKind::Var(left), ExprKind::Var(right)) => left == right,
        (ExprKind::Func(left), ExprKind::Func(right)) if left.oid != right.oid => false,
        _ => discriminant(&left.kind) == discriminant(&right.kind) && canonicalize(left) == canonicalize(right),
    }
}

fn canonicalize(expr: &Expr) -> Expr {
    let mut expr = expr.clone();
    expr.each_mut(0, &mut |expr, _| {
        while let ExprKind::Relabel(inner, _) = &expr.kind {
            *expr = Expr { ty: expr.ty, ..Expr::clone(inner) };
        }

        if matches!(expr.kind, ExprKind::Var(_) | ExprKind::Const(_)) {
            expr.typmod = -1;
        }
        false
    });
    expr
}

/// Returns the oids of the operators `=` and `<` of a type's default order, if it has one.
pub(crate) fn default_operators(type_oid: u32) -> Option<(u32, u32)> {
    let catalog = catalog::catalog_of_type(type_oid);
    let base = crate::catalog::types::base_type(type_oid);
    let row = catalog.type_of(base)?;
    // The values of an extension's type are ordered by sort keys.
    if catalog::extension_types::is_base_type(&row) {
        return default_operators(oid::TEXT);
    }

    let is_ordered = |part: u32| default_operators(part).is_some();
    let input_type = || match &row.kind {
        _ if row.is_array() => is_ordered(row.element).then_some(oid::ANYARRAY),
        TypeKind::Composite(_) => {
            catalog.fields(base)?.columns.iter().all(|field| is_ordered(field.ty)).then_some(oid::RECORD)
        }
        TypeKind::Enum(_) => Some(oid::ANYENUM),
        TypeKind::Range(_) => Some(oid::ANYRANGE),
        TypeKind::Multirange(_) => Some(oid::ANYMULTIRANGE),
        _ => [oid::TEXT, oid::OID, oid::INET, oid::BYTEA].into_iter().find(|other| {
            crate::catalog::types::builtin_cast(base, *other, CoercionContext::Implicit) == Some(CastMethod::Binary)
        }),
    };

    let class = catalog.default_class(BTREE, base).or_else(|| catalog.default_class(BTREE, input_type()?))?;
    let member = |strategy| catalog.family_operator(class.family, class.input_type, class.input_type, strategy);
    member(3).zip(member(1))
}
