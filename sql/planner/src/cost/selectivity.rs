//! Estimates the selectivity of conditions from column statistics alone (PostgreSQL manual, 75.1), with PostgreSQL's
//! defaults.

use pg::{
    Value, oid,
    operators::{Operator, Strategy, is_same},
    spatial_index::SpatialCondition,
    tree::{BoolOp, Expr, ExprKind},
};

use super::estimator::{ColumnEstimate, UNKNOWN_DISTINCT};
use crate::predicate::{Predicate, Test, operands};

/// The default selectivity of an inequality, and of any unrecognised condition.
const INEQUALITY: f64 = 1.0 / 3.0;
/// The default selectivity of a range with two bounds, a pattern match, a containment test and IS NULL.
pub(super) const NARROW: f64 = 0.005;
/// Caps the row estimate of a condition with the default selectivity `NARROW`, such as a LIKE. Such a search usually
/// matches few rows, however large the table is.
const NARROW_ROWS: f64 = 100.0;
/// The assumed number of elements of a non-constant array.
const UNKNOWN_ELEMENTS: f64 = 10.0;

/// The selectivity model of one relation: which expressions read its rows, and their column statistics.
pub(super) struct SelectivityModel<'a> {
    pub reads_row: &'a dyn Fn(&Expr) -> bool,
    pub origin: &'a dyn Fn(&Expr) -> Option<ColumnEstimate>,
}

/// The number of values that an equality or a list allows.
pub(crate) fn list_length(test: &Test) -> f64 {
    match test {
        Test::OneOf(values) => values.len() as f64,
        Test::ElementOf(Expr { kind: ExprKind::Const(Value::Array(array)), .. }) => array.values.len() as f64,
        Test::ElementOf(_) => UNKNOWN_ELEMENTS,
        _ => 1.0,
    }
}

impl SelectivityModel<'_> {
    /// Returns the selectivity of all `conditions`. They count as independent, except for bounds on the same
    /// expression.
    pub fn all(&self, conditions: &[&Expr]) -> f64 {
        // `ranges` holds each compared expression, and whether it has a lower and an upper bound.
        let mut share = 1.0;
        let mut ranges = Vec::<(&Expr, [bool; 2])>::new();
        for condition in conditions.iter().flat_map(|condition| operands(BoolOp::And, condition)) {
            match Predicate::of(condition, self.reads_row) {
                Some(Predicate {
                    subject,
                    test: Test::Compare(strategy, _) | Test::CompareAcross(strategy, _),
                    ..
                }) if strategy.is_lower_bound() != strategy.is_upper_bound() => {
                    let at =
                        ranges.iter().position(|(candidate, _)| is_same(candidate, subject)).unwrap_or(ranges.len());
                    ranges.resize(ranges.len().max(at + 1), (subject, [false; 2]));
                    ranges[at].1[usize::from(strategy.is_upper_bound())] = true;
                }
                _ if let Some(spatial) = SpatialCondition::of(condition) => {
                    let shapes = spatial.operands.into_iter().filter(|operand| (self.reads_row)(operand));
                    share *= shapes.map(|shape| self.narrow_selectivity(shape)).fold(0.5, f64::min);
                }
                Some(predicate) => share *= self.predicate_selectivity(&predicate).clamp(0.0, 1.0),
                None => share *= self.other_selectivity(condition),
            }
        }

        ranges.into_iter().fold(share, |share, (subject, sides)| {
            share * if sides == [true; 2] { self.narrow_selectivity(subject) } else { INEQUALITY }
        })
    }

    fn narrow_selectivity(&self, subject: &Expr) -> f64 {
        (self.origin)(subject).map_or(NARROW, |estimate| NARROW.min(NARROW_ROWS / estimate.table_rows))
    }

    fn equality_selectivity(&self, subject: &Expr) -> f64 {
        match (self.origin)(subject) {
            _ if subject.ty == oid::BOOL => 0.5,
            Some(estimate) => (1.0 - estimate.null_share) / estimate.distinct,
            None => 1.0 / UNKNOWN_DISTINCT,
        }
    }

    fn predicate_selectivity(&self, Predicate { subject, test, .. }: &Predicate) -> f64 {
        let nulls = || (self.origin)(subject).map_or(NARROW, |estimate| estimate.null_share);
        match test {
            Test::Compare(Strategy::NotEqual, _) | Test::CompareAcross(Strategy::NotEqual, _) => {
                1.0 - self.equality_selectivity(subject) - nulls()
            }
            Test::IsNull(true) => nulls(),
            Test::IsNull(false) => 1.0 - nulls(),
            Test::Operator(name, _) if name.starts_with('!') || *name == "<>" => 1.0 - NARROW,
            Test::Operator(..) => self.narrow_selectivity(subject),
            _ => list_length(test) * self.equality_selectivity(subject),
        }
    }

    fn other_selectivity(&self, condition: &Expr) -> f64 {
        match (&condition.kind, Operator::of_call(condition)) {
            (ExprKind::Const(value), _) => f64::from(*value == Value::Bool(true)),
            (ExprKind::Bool(BoolOp::Or, arms), _) => {
                1.0 - arms.iter().map(|arm| 1.0 - self.all(&[arm])).product::<f64>()
            }
            (ExprKind::ScalarArrayOp { any: false, .. } | ExprKind::Distinct { not: false, .. }, _) => 1.0 - NARROW,
            _ if !(self.reads_row)(condition) => 0.5,
            (ExprKind::ScalarArrayOp { args, .. }, _) => args
                .first()
                .map_or(1.0, |subject| (UNKNOWN_ELEMENTS * self.equality_selectivity(subject)).min(INEQUALITY)),
            (ExprKind::Distinct { args, .. }, _) => {
                args.iter().map(|side| self.equality_selectivity(side)).fold(1.0, f64::min)
            }
            (_, Some((operator, left, right))) => match operator.strategy {
                Some(Strategy::Equal) => self.equality_selectivity(left).min(self.equality_selectivity(right)),
                Some(Strategy::NotEqual) => 1.0 - NARROW,
                Some(_) => INEQUALITY,
                None => NARROW,
            },
            _ => INEQUALITY,
        }
    }
}
