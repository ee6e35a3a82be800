//! Proves that conditions imply the predicate of a partial index (PostgreSQL manual, 11.8).

use std::cmp::Ordering;

use rupg_types::Value;

use super::predicate::{Predicate, Test};
use crate::{
    collation::without_key,
    functions::operators::{Strategy, compare, is_same},
    tree::{BoolOp, Expr, ExprKind},
};

/// Returns whether `premises` together provably imply `claim`. None of the expressions may be volatile.
pub fn implies(premises: &[&Expr], claim: &Expr, reads_row: &dyn Fn(&Expr) -> bool) -> bool {
    match &claim.kind {
        ExprKind::Const(value) => *value == Value::Bool(true),
        ExprKind::Bool(BoolOp::And, parts) => parts.iter().all(|part| implies(premises, part, reads_row)),
        ExprKind::Bool(BoolOp::Or, arms) if arms.iter().any(|arm| implies(premises, arm, reads_row)) => true,
        _ => premises.iter().any(|premise| match &premise.kind {
            ExprKind::Bool(BoolOp::And, parts) => implies(&Vec::from_iter(parts), claim, reads_row),
            ExprKind::Bool(BoolOp::Or, arms) => arms.iter().all(|arm| implies(&[arm], claim, reads_row)),
            _ => is_same(premise, claim) || implies_by_constants(premise, claim, reads_row) == Some(true),
        }),
    }
}

fn implies_by_constants(premise: &Expr, claim: &Expr, reads_row: &dyn Fn(&Expr) -> bool) -> Option<bool> {
    let premise = Predicate::of(premise, reads_row)?;
    let claim = Predicate::of(claim, reads_row)?;
    let holds = |left: &Value, strategy: Strategy, right: &Value| {
        compare(claim.class, left, right).is_some_and(|order| strategy.accepts(order))
    };

    Some(match (&premise.test, &claim.test) {
        (premise_test, Test::IsNull(is_null)) => {
            is_same(without_key(premise.subject), claim.subject)
                && matches!(premise_test, Test::IsNull(true)) == *is_null
        }
        _ if !is_same(premise.subject, claim.subject) || premise.class != claim.class => false,
        (Test::Compare(premise_strategy, value), Test::Compare(claim_strategy, bound)) => {
            let all = [Ordering::Less, Ordering::Equal, Ordering::Greater];
            match compare(claim.class, value.as_const()?, bound.as_const()?)? {
                Ordering::Equal => {
                    all.into_iter().all(|order| !premise_strategy.accepts(order) || claim_strategy.accepts(order))
                }
                // The known range must lie within the wanted one: `a > 5` implies `a > 3`, but `a < 5` does not.
                order => !premise_strategy.accepts(order.reverse()) && claim_strategy.accepts(order),
            }
        }
        (premise_test, Test::Compare(claim_strategy, bound)) => {
            let bound = bound.as_const()?;
            constants(premise_test)?.into_iter().all(|value| holds(value, *claim_strategy, bound))
        }
        (premise_test, claim_test) => {
            let allowed = constants(claim_test)?;
            constants(premise_test)?
                .into_iter()
                .all(|value| allowed.iter().any(|other| holds(value, Strategy::Equal, other)))
        }
    })
}

/// Returns the constants of an equality or IN list; `None` for any other test.
fn constants<'a>(test: &Test<'a>) -> Option<Vec<&'a Value>> {
    match test {
        Test::Compare(Strategy::Equal, value) => Some(vec![value.as_const()?]),
        Test::OneOf(values) => values.iter().map(|value| value.as_const()).collect(),
        Test::ElementOf(Expr { kind: ExprKind::Const(Value::Array(array)), .. }) => {
            Some(array.values.iter().flatten().collect())
        }
        _ => None,
    }
}
