//! Recognises conditions that test one expression (the subject) against a value, such as `a < 5` or `a IN (1, 2)`.
//! Index matching, partition pruning and selectivity estimation work on this form.

use rupg_types::{Value, oid};

use crate::{
    functions::operators::{
        Operator, Strategy, datetime_bound, element_type, is_row_type, is_same, order_class, without_relabeling,
    },
    tree::{BoolOp, BoolTest, Expr, ExprKind},
};

const fn truth_value(value: bool) -> Expr {
    let kind = ExprKind::Const(Value::Bool(value));
    Expr { kind, ty: oid::BOOL, typmod: -1, collation: 0, input_collation: 0, location: None }
}

static TRUE: Expr = truth_value(true);
static FALSE: Expr = truth_value(false);

/// A condition that is true exactly when its subject passes a test.
#[derive(Clone, Debug)]
pub struct Predicate<'a> {
    /// The tested expression, such as `a` in `a < 5`. It is the only part of the condition that reads the relation's
    /// row.
    pub subject: &'a Expr,
    /// The OID of the type family whose sort order the test uses, such as `int8` for all integer types; see
    /// [`order_class`].
    pub class: u32,
    /// What the subject must satisfy.
    pub test: Test<'a>,
}

/// The test of a [`Predicate`].
#[derive(Clone, Debug)]
pub enum Test<'a> {
    /// A comparison such as `subject < value`, where both types share one sort order.
    Compare(Strategy, &'a Expr),
    /// A comparison between types with different sort orders, such as a date with a timestamp.
    CompareAcross(Strategy, &'a Expr),
    /// The subject equals one of these values: `subject IN (…)`.
    OneOf(Vec<&'a Expr>),
    /// The subject equals an element of this array: `subject = ANY (array)`.
    ElementOf(&'a Expr),
    /// IS NULL, or IS NOT NULL if the flag is false.
    IsNull(bool),
    /// Any other built-in operator or a similarity operator of `pg_trgm`, by its name, with its right operand.
    Operator(&'static str, &'a Expr),
}

/// The syntax of a text pattern whose fixed prefix can bound an index scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternKind {
    /// A LIKE pattern.
    Like,
    /// A POSIX regular expression, as used by the `~` operator.
    Regex,
    /// A literal prefix, as used by the `^@` operator and `starts_with`.
    StartsWith,
}

impl PatternKind {
    /// Returns the syntax of the patterns of the operator `name`; `None` if it matches no patterns.
    pub fn of_operator(name: &str) -> Option<Self> {
        match name {
            "~~" => Some(PatternKind::Like),
            "~" => Some(PatternKind::Regex),
            "^@" => Some(PatternKind::StartsWith),
            _ => None,
        }
    }

    /// Returns the fixed prefix that every text matching `pattern` starts with.
    pub fn prefix(self, pattern: &str) -> String {
        match self {
            PatternKind::StartsWith => pattern.to_owned(),
            PatternKind::Like => {
                let mut rest = pattern.chars();
                String::from_iter(std::iter::from_fn(|| match rest.next()? {
                    '%' | '_' => None,
                    '\\' => rest.next(),
                    other => Some(other),
                }))
            }
            PatternKind::Regex => regexp::fixed_prefix(pattern),
        }
    }
}

impl<'a> Predicate<'a> {
    /// Converts a condition to a predicate, if it has that form. `reads_row` says whether an expression reads the
    /// relation.
    pub fn of(condition: &'a Expr, reads_row: &dyn Fn(&Expr) -> bool) -> Option<Self> {
        let new = |subject: &'a Expr, class, test| {
            reads_row(subject).then(|| Predicate { subject: without_relabeling(subject), class, test })
        };
        let truth = |subject, value| new(subject, oid::BOOL, Test::Compare(Strategy::Equal, value));

        match &condition.kind {
            ExprKind::NullTest(subject, is_null) if !is_row_type(subject.ty) => {
                new(subject, order_class(subject.ty), Test::IsNull(*is_null))
            }
            ExprKind::BooleanTest(subject, BoolTest::IsTrue) => truth(subject, &TRUE),
            ExprKind::BooleanTest(subject, BoolTest::IsFalse) => truth(subject, &FALSE),
            ExprKind::Bool(BoolOp::Not, parts) => truth(parts.first()?, &FALSE),
            ExprKind::Bool(BoolOp::Or, arms) => Self::from_equalities(arms, reads_row),
            ExprKind::ScalarArrayOp { func, any: true, args, .. } => {
                let (operator, [subject, array]) = (Operator::of_function(*func)?, &args[..]) else { return None };
                let (class, other) = operator.classes(subject.ty, element_type(array.ty));
                let test = match &array.kind {
                    ExprKind::Array { multidims: false, elements, .. } => Test::OneOf(elements.iter().collect()),
                    _ => Test::ElementOf(array),
                };
                let is_list = operator.strategy == Some(Strategy::Equal) && class == other && !reads_row(array);
                new(subject, class, test).filter(|_| is_list)
            }
            _ if let Some((operator, left, right)) = Operator::of_call(condition) => {
                let (operator, subject, value) = if !reads_row(right) {
                    (operator, left, right)
                } else if reads_row(left) {
                    return None;
                } else {
                    (operator.commuted()?, right, left)
                };

                let (class, other) = operator.classes(subject.ty, value.ty);
                let test = match operator.strategy {
                    Some(strategy) if class == other => Test::Compare(strategy, value),
                    Some(strategy) => Test::CompareAcross(strategy, value),
                    None => Test::Operator(operator.name(), value),
                };
                new(subject, class, test)
            }
            _ if let Some(([name, commuted], left, right)) = super::class_terms::extension_call(condition) => {
                if !reads_row(right) {
                    new(left, order_class(left.ty), Test::Operator(name, right))
                } else if reads_row(left) {
                    None
                } else {
                    new(right, order_class(right.ty), Test::Operator(commuted, left))
                }
            }
            ExprKind::Var(_) | ExprKind::Func(_) | ExprKind::Relabel(..) | ExprKind::CoerceViaIo(..) => {
                truth(condition, &TRUE)
            }
            _ => None,
        }
    }

    /// Converts an OR of equalities on one subject, such as `a = 1 OR a IN (2, 3)`, to one list test.
    fn from_equalities(arms: &'a [Expr], reads_row: &dyn Fn(&Expr) -> bool) -> Option<Self> {
        let mut first = None;
        let mut values = Vec::new();
        for arm in arms {
            let Predicate { subject, class, test } = Self::of(arm, reads_row)?;
            let (first_subject, first_class) = *first.get_or_insert((subject, class));
            if first_class != class || !is_same(first_subject, subject) {
                return None;
            }

            match test {
                Test::Compare(Strategy::Equal, value) => values.push(value),
                Test::OneOf(more) => values.extend(more),
                _ => return None,
            }
        }
        first.map(|(subject, class)| Predicate { subject, class, test: Test::OneOf(values) })
    }

    /// Returns whether the predicate tests `expr`, using the comparison operators of `expr`'s own type.
    pub fn is_about(&self, expr: &Expr) -> bool {
        is_same(self.subject, expr) && self.class == order_class(expr.ty)
    }

    /// Returns whether the test is an equality or a list of equalities.
    pub fn is_list(&self) -> bool {
        self.is_equality() || matches!(self.test, Test::OneOf(_) | Test::ElementOf(_))
    }

    /// Returns whether the test is an equality with one value.
    pub fn is_equality(&self) -> bool {
        matches!(self.test, Test::Compare(Strategy::Equal, _))
    }
}

/// Returns whether `expr` reads a parameter.
pub fn has_parameter(expr: &Expr) -> bool {
    expr.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::Param(_)).then_some(())).is_some()
}

/// Returns the flattened operands of an AND or OR. Any other expression is its own only operand.
pub fn operands(operator: BoolOp, expr: &Expr) -> Vec<&Expr> {
    match &expr.kind {
        ExprKind::Bool(own_kind, parts) if *own_kind == operator => {
            parts.iter().flat_map(|part| operands(operator, part)).collect()
        }
        _ => vec![expr],
    }
}

/// Joins one or more `parts` with AND or OR, undoing [`operands`]. A single part is returned unchanged.
pub fn combine(operator: BoolOp, parts: Vec<Expr>) -> Expr {
    match <[Expr; 1]>::try_from(parts) {
        Ok([only]) => only,
        Err(parts) => Expr::new(ExprKind::Bool(operator, parts), oid::BOOL),
    }
}

/// Converts a comparison between different date/time types ([`Test::CompareAcross`]) to inclusive bounds of the
/// subject's type `class`.
pub fn datetime_bounds(strategy: Strategy, value: &Expr, class: u32) -> impl Iterator<Item = (Strategy, Expr)> {
    let lower = strategy.is_lower_bound().then_some(Strategy::GreaterOrEqual);
    let sides = lower.into_iter().chain(strategy.is_upper_bound().then_some(Strategy::LessOrEqual));
    sides.filter_map(move |side| Some((side, datetime_bound(value, class, side.is_lower_bound())?)))
}

#[cfg(test)]
mod tests {
    use super::PatternKind::{Like, Regex};

    #[test]
    fn patterns_have_prefixes() {
        let all = [
            (Like, r"a\%b_c", "a%b"),
            (Like, "%a", ""),
            (Regex, "^abc?", "ab"),
            (Regex, "^a|b", ""),
            (Regex, "ab", ""),
        ];
        for (kind, pattern, prefix) in all {
            assert_eq!(kind.prefix(pattern), prefix, "{pattern}");
        }
    }
}
