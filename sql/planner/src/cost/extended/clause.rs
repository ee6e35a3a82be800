//! Conditions as tests of the keys of statistics objects. Estimating them calls no function, but only compares values.

use std::collections::BTreeSet;

use pg::{
    Value, oid,
    operators::{Operator, Strategy, compare, element_type, is_same, order_class},
    tree::{BoolOp, Expr, ExprKind},
};

use crate::{
    cost::selectivity::list_length,
    predicate::{Predicate, Test},
};

/// The maximum length of a list whose values are looked up one by one. Of a longer list, only the length counts.
const MAX_VALUES: usize = 256;

static TRUE: Value = Value::Bool(true);
static NULL: Value = Value::Null;

/// A comparison with one constant, or with ANY or ALL of a list of constants.
#[derive(Debug)]
pub struct Comparison<'a> {
    /// The type whose order the comparison uses; see [`order_class`].
    pub class: u32,
    /// The operator, with the key on its left.
    pub strategy: Strategy,
    /// The constants.
    pub values: Vec<&'a Value>,
    /// Whether one constant must pass (ANY), rather than each (ALL).
    pub any: bool,
}

impl Comparison<'_> {
    /// Returns whether `subject` passes the comparison with the one constant `value`.
    pub(super) fn accepts(&self, subject: &Value, value: &Value) -> bool {
        !subject.is_null()
            && !value.is_null()
            && compare(self.class, subject, value).is_some_and(|order| self.strategy.accepts(order))
    }
}

/// A condition. A key is named by its position among the keys of the table.
#[derive(Debug)]
pub enum StatisticsClause<'a> {
    /// The key passes the comparison.
    Compare(usize, Comparison<'a>),
    /// The key equals one of this many values, which are not known before the statement runs.
    EqualsUnknown(usize, f64),
    /// The key IS NULL, or with `false` IS NOT NULL.
    IsNull(usize, bool),
    /// All of the clauses hold.
    And(Vec<StatisticsClause<'a>>),
    /// At least one of the clauses holds.
    Or(Vec<StatisticsClause<'a>>),
    /// Any other condition.
    Other(&'a Expr),
}

impl<'a> StatisticsClause<'a> {
    /// Converts a condition. `keys` are those of the table, and `reads_row` says whether an expression reads the table.
    pub(super) fn of(condition: &'a Expr, keys: &[Expr], reads_row: &dyn Fn(&Expr) -> bool) -> Self {
        let parts =
            |parts: &'a [Expr]| Vec::from_iter(parts.iter().map(|part| StatisticsClause::of(part, keys, reads_row)));
        match &condition.kind {
            _ if let Some(key) = keys.iter().position(|key| is_same(key, condition)) => {
                let values = vec![&TRUE];
                StatisticsClause::Compare(
                    key,
                    Comparison { class: oid::BOOL, strategy: Strategy::Equal, values, any: true },
                )
            }
            ExprKind::Bool(BoolOp::And, all) => StatisticsClause::And(parts(all)),
            ExprKind::Bool(BoolOp::Or, arms) => StatisticsClause::Or(parts(arms)),
            _ => StatisticsClause::from_list(condition, keys)
                .or_else(|| StatisticsClause::from_predicate(&Predicate::of(condition, reads_row)?, keys))
                .unwrap_or(StatisticsClause::Other(condition)),
        }
    }

    /// Converts a comparison of a key with ANY or ALL of a list of constants.
    fn from_list(condition: &'a Expr, keys: &[Expr]) -> Option<Self> {
        let ExprKind::ScalarArrayOp { func, any, args, .. } = &condition.kind else { return None };
        let (operator, [subject, array]) = (Operator::of_function(*func)?, &args[..]) else { return None };
        let (class, other) = operator.classes(subject.ty, element_type(array.ty));
        let key = keys.iter().position(|key| is_same(key, subject) && [class, other] == [order_class(key.ty); 2])?;

        let values: Vec<&Value> = match &array.kind {
            ExprKind::Const(Value::Array(list)) => {
                list.values.iter().map(|element| element.as_ref().unwrap_or(&NULL)).collect()
            }
            ExprKind::Array { multidims: false, elements, .. } => {
                elements.iter().map(Expr::as_const).collect::<Option<_>>()?
            }
            _ => return None,
        };
        StatisticsClause::comparison(key, Comparison { class, strategy: operator.strategy?, values, any: *any })
    }

    fn from_predicate(predicate: &Predicate<'a>, keys: &[Expr]) -> Option<Self> {
        let key = keys.iter().position(|key| predicate.is_about(key))?;
        match predicate.test {
            Test::IsNull(is_null) => Some(StatisticsClause::IsNull(key, is_null)),
            Test::Compare(strategy, Expr { kind: ExprKind::Const(value), .. }) => StatisticsClause::comparison(
                key,
                Comparison { class: predicate.class, strategy, values: vec![value], any: true },
            ),
            _ => predicate.is_list().then(|| StatisticsClause::EqualsUnknown(key, list_length(&predicate.test))),
        }
    }

    /// Returns `None` if the values cannot be compared without calling a function, as for arrays.
    fn comparison(key: usize, test: Comparison<'a>) -> Option<Self> {
        let is_comparable = |value: &&Value| value.is_null() || compare(test.class, value, value).is_some();
        let is_usable = test.values.len() <= MAX_VALUES && test.values.iter().all(is_comparable);
        is_usable.then_some(StatisticsClause::Compare(key, test))
    }

    /// Returns the keys that the clause tests.
    pub(super) fn keys(&self) -> BTreeSet<usize> {
        match self {
            StatisticsClause::Compare(key, _)
            | StatisticsClause::EqualsUnknown(key, _)
            | StatisticsClause::IsNull(key, _) => BTreeSet::from([*key]),
            StatisticsClause::And(parts) | StatisticsClause::Or(parts) => {
                parts.iter().flat_map(StatisticsClause::keys).collect()
            }
            StatisticsClause::Other(_) => BTreeSet::new(),
        }
    }

    /// Returns whether the values of its keys alone decide the clause.
    pub(super) fn is_decidable(&self) -> bool {
        match self {
            StatisticsClause::Compare(..) | StatisticsClause::IsNull(..) => true,
            StatisticsClause::And(parts) | StatisticsClause::Or(parts) => {
                parts.iter().all(StatisticsClause::is_decidable)
            }
            StatisticsClause::EqualsUnknown(..) | StatisticsClause::Other(_) => false,
        }
    }

    /// Returns whether a [decidable](Self::is_decidable) clause holds, given the value of each key.
    pub(super) fn holds<'v>(&self, value_of: &dyn Fn(usize) -> &'v Value) -> bool {
        match self {
            StatisticsClause::Compare(key, test) => {
                let subject = value_of(*key);
                let mut values = test.values.iter();
                let accepts = |value: &&Value| test.accepts(subject, value);
                if test.any { values.any(accepts) } else { values.all(accepts) }
            }
            StatisticsClause::IsNull(key, is_null) => value_of(*key).is_null() == *is_null,
            StatisticsClause::And(parts) => parts.iter().all(|part| part.holds(value_of)),
            StatisticsClause::Or(arms) => arms.iter().any(|arm| arm.holds(value_of)),
            StatisticsClause::EqualsUnknown(..) | StatisticsClause::Other(_) => false,
        }
    }

    /// If the clause says that one key equals one of some values, returns that key.
    pub(super) fn equated_key(&self) -> Option<usize> {
        match self {
            StatisticsClause::Compare(key, Comparison { strategy: Strategy::Equal, any: true, .. })
            | StatisticsClause::EqualsUnknown(key, _) => Some(*key),
            StatisticsClause::Or(arms) => {
                arms.first()?.equated_key().filter(|key| arms.iter().all(|arm| arm.equated_key() == Some(*key)))
            }
            _ => None,
        }
    }
}
