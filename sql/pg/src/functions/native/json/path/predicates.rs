//! The predicates of a path (manual, table 9.53). Their logic has three values, and `None` is unknown.

use std::cmp::Ordering;

use rupg_common::{Error, Result};
use rupg_types::{PathItem, PathOp};

use super::{
    executor::{Executor, Flow, Scope, Sink, Stop},
    item::{Item, Scalar},
};
use crate::{functions::native::patterns::like_regex, interrupt};

impl<'a> Executor<'a> {
    /// Evaluates a predicate. The height of the path bounds the recursion.
    pub fn test(&self, predicate: &'a [PathItem], item: &Item<'a>, scope: &Scope<'_, 'a>) -> Result<Option<bool>> {
        match predicate {
            [PathItem::Binary(operator @ (PathOp::And | PathOp::Or), left, right)] => {
                let decisive = Some(*operator == PathOp::Or);
                let left = self.test(left, item, scope)?;
                if left == decisive {
                    return Ok(left);
                }
                let right = self.test(right, item, scope)?;
                Ok(if right == decisive { right } else { left.and(right) })
            }
            [PathItem::Unary(PathOp::Not, operand)] => Ok(self.test(operand, item, scope)?.map(|truth| !truth)),
            [PathItem::Unary(PathOp::IsUnknown, operand)] => Ok(Some(self.test(operand, item, scope)?.is_none())),
            _ => match self.test_operands(predicate, item, &Scope { is_silent: true, ..*scope }) {
                Ok(truth) => Ok(truth),
                Err(Stop::Found) => Ok(Some(true)),
                Err(Stop::Failed) => Ok(None),
                Err(Stop::Error(error)) => Err(error),
            },
        }
    }

    /// Evaluates a predicate whose operands are paths.
    fn test_operands(&self, predicate: &'a [PathItem], item: &Item<'a>, scope: &Scope<'_, 'a>) -> Flow<Option<bool>> {
        match predicate {
            [PathItem::Unary(PathOp::Exists, operand)] => {
                let mut sink = Sink::existence(self.is_lax());
                self.run(operand, item, scope, &mut sink)?;
                Ok(Some(sink.count > 0))
            }
            [PathItem::LikeRegex { expr, pattern, flags }] => {
                let subjects = self.operand(expr, item, scope, usize::MAX)?.items;
                let test = |subject: &Item<'a>| match subject.scalar()? {
                    Scalar::String(text) => like_regex::is_match(&text, pattern, *flags).map(Some),
                    _ => Ok(None),
                };
                Ok(self.any(subjects.iter().map(test))?)
            }
            [PathItem::Binary(operator, left, right)] => {
                let left = self.operand(left, item, scope, usize::MAX)?.items;
                let right = if *operator == PathOp::StartsWith {
                    let mut prefix = Sink::keeping(1);
                    self.run(right, item, scope, &mut prefix)?;
                    prefix.items
                } else {
                    self.operand(right, item, scope, usize::MAX)?.items
                };
                Ok(self.test_pairs(*operator, &left, &right)?)
            }
            _ => Err(Error::internal("invalid boolean jsonpath item type").into()),
        }
    }

    fn test_pairs(&self, operator: PathOp, left: &[Item<'a>], right: &[Item<'a>]) -> Result<Option<bool>> {
        interrupt::allocate(right.len() * size_of::<Scalar<'_>>())?;
        let right = right.iter().map(Item::scalar).collect::<Result<Vec<_>>>()?;

        self.any(left.iter().map(|left| {
            let left = left.scalar()?;
            self.any(right.iter().map(|right| self.test_pair(operator, &left, right)))
        }))
    }

    /// Combines the tests of a sequence. In the lax mode a true one decides, and in the strict mode an unknown one.
    fn any(&self, tests: impl Iterator<Item = Result<Option<bool>>>) -> Result<Option<bool>> {
        let decisive = self.is_lax().then_some(true);
        let mut outcome = Some(false);
        for truth in tests {
            match truth? {
                truth if truth == decisive => return Ok(truth),
                Some(false) => {}
                truth => outcome = truth,
            }
        }
        Ok(outcome)
    }

    fn test_pair(&self, operator: PathOp, left: &Scalar<'_>, right: &Scalar<'_>) -> Result<Option<bool>> {
        interrupt::step(1 + left.bytes().min(right.bytes()) / 16)?;
        let order = match (left, right) {
            (Scalar::String(text), Scalar::String(prefix)) if operator == PathOp::StartsWith => {
                return Ok(Some(text.starts_with(&**prefix)));
            }
            _ if operator == PathOp::StartsWith => None,
            (Scalar::Null, Scalar::Null) => Some(Ordering::Equal),
            (Scalar::Null, _) | (_, Scalar::Null) => return Ok(Some(operator == PathOp::NotEqual)),
            (Scalar::Bool(left), Scalar::Bool(right)) => Some(left.cmp(right)),
            (Scalar::Number(left), Scalar::Number(right)) => Some(left.compare(right)),
            (Scalar::String(left), Scalar::String(right)) => Some(left.cmp(right)),
            (Scalar::Datetime(left, _), Scalar::Datetime(right, _)) => self.compare_datetimes(left, right)?,
            _ => None,
        };

        Ok(order.map(|order| match operator {
            PathOp::Less => order.is_lt(),
            PathOp::LessOrEqual => order.is_le(),
            PathOp::Greater => order.is_gt(),
            PathOp::GreaterOrEqual => order.is_ge(),
            PathOp::NotEqual => order.is_ne(),
            _ => order.is_eq(),
        }))
    }
}
