//! Finds sets of columns that the join conditions make equal to each other (PostgreSQL's equivalence classes).
//!
//! ```text
//!   a.x = b.y AND b.y = c.z      also a.x = c.z, so that a and c can be joined first
//!   a.x = b.y AND a.x = $1       a.x = $1 AND b.y = $1, and no condition on the join
//! ```

use std::rc::Rc;

use pg::{
    eval::{ColumnId, as_column},
    operators::{Operator, Strategy, is_same, order_class, without_relabeling},
    tree::Expr,
};

use crate::{access::Condition, cost::Estimator};

/// The maximum number of columns in an equivalence class for which all pairwise equalities are derived. The number of
/// pairs grows quadratically.
const MAX_MEMBERS: usize = 16;

/// An equivalence class: columns of inner-joined items that are equal in every joined row.
pub(super) struct EquivalenceClass {
    /// The columns that are equal to each other. Each is a plain column reference, possibly under a binary-compatible
    /// cast.
    pub members: Vec<Expr>,
    /// A value that all columns of the class must equal, if any, such as `$1` in `a.x = $1`. It reads none of the
    /// joined relations.
    pub constant: Option<Expr>,
    operator: Operator,
    /// The original conditions that equate two columns of this class, such as `a.x = b.y`.
    source_conditions: Vec<Rc<Condition>>,
}

/// If `condition` is an equality between types that share one sort order, returns its operator and its two operands.
pub(super) fn as_mergeable_equality(condition: &Condition) -> Option<(Operator, [&Expr; 2])> {
    let (operator, left, right) = Operator::of_call(condition.expr()).filter(|_| !condition.is_volatile)?;
    let class = order_class(left.ty);
    let is_plain = operator.classes(left.ty, right.ty) == (class, class) && order_class(right.ty) == class;
    (is_plain && operator.strategy == Some(Strategy::Equal)).then_some((operator, [left, right]))
}

impl EquivalenceClass {
    pub fn contains(&self, expr: &Expr) -> bool {
        self.members.iter().any(|member| is_same(member, expr) && order_class(member.ty) == order_class(expr.ty))
    }

    /// Finds the equivalence classes that the equalities in `conditions` define. `is_inner` tells whether a column
    /// belongs to an inner-joined relation, and returns `None` for a column from outside this join.
    pub fn all(
        conditions: &[Rc<Condition>],
        is_inner: &dyn Fn(ColumnId) -> Option<bool>,
        estimator: &Estimator,
    ) -> Vec<Self> {
        let is_member = |side: &Expr| as_column(without_relabeling(side)).and_then(is_inner) == Some(true);
        let mut classes: Vec<EquivalenceClass> = Vec::new();
        for condition in conditions {
            let Some((operator, sides)) = as_mergeable_equality(condition).filter(|(_, [a, b])| !is_same(a, b)) else {
                continue;
            };
            let (members, others): (Vec<&Expr>, Vec<&Expr>) = sides.into_iter().partition(|side| is_member(side));
            if members.is_empty() || others.iter().any(|side| estimator.reads(side, |id| is_inner(id).is_some())) {
                continue;
            }

            let mut class =
                EquivalenceClass { members: Vec::new(), constant: None, operator, source_conditions: Vec::new() };
            for overlapping in
                classes.extract_if(.., |overlapping| members.iter().any(|member| overlapping.contains(member)))
            {
                class.members.extend(overlapping.members);
                class.source_conditions.extend(overlapping.source_conditions);
                class.constant = class.constant.or(overlapping.constant);
            }

            for member in members {
                if !class.contains(member) {
                    class.members.push(member.clone());
                }
            }
            match others.first() {
                Some(constant) => class.constant = class.constant.or_else(|| Some(Expr::clone(constant))),
                None => class.source_conditions.push(Rc::clone(condition)),
            }
            classes.push(class);
        }
        classes
    }

    /// Replaces this class's column equalities by derived ones: removes the originals from `conditions`, and returns
    /// the replacements. If the class has a constant, each column is equated with that constant; otherwise every pair
    /// of columns is equated. Does nothing if a needed equality operator does not exist.
    pub fn expand(&self, conditions: &mut Vec<Rc<Condition>>, estimator: &Estimator) -> Vec<Rc<Condition>> {
        let equates = |condition: &Condition, left: &Expr, right: &Expr| {
            as_mergeable_equality(condition).is_some_and(|(_, [a, b])| {
                order_class(a.ty) == order_class(left.ty)
                    && ((is_same(a, left) && is_same(b, right)) || (is_same(b, left) && is_same(a, right)))
            })
        };
        let equal = |(left, right): (&Expr, &Expr)| {
            let source = self.source_conditions.iter().find(|link| equates(link, left, right)).cloned();
            source.or_else(|| Some(Condition::new(self.operator.equality(left, right)?, estimator)))
        };

        let derived: Option<Vec<_>> = match &self.constant {
            _ if self.source_conditions.is_empty() => None,
            Some(constant) => {
                let missing = self
                    .members
                    .iter()
                    .filter(|member| !conditions.iter().any(|candidate| equates(candidate, member, constant)));
                missing.map(|member| equal((member, constant))).collect()
            }
            None if self.members.len() > MAX_MEMBERS => None,
            None => {
                let pairs = |(at, right)| self.members.iter().take(at).map(move |left| (left, right));
                self.members.iter().enumerate().flat_map(pairs).map(equal).collect()
            }
        };
        let Some(derived) = derived else { return Vec::new() };

        conditions.retain(|condition| !self.source_conditions.iter().any(|link| Rc::ptr_eq(link, condition)));
        derived
    }
}
