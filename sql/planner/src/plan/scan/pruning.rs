//! Partition pruning: chooses the partitions that can hold rows for a scan's conditions (PostgreSQL manual, 5.11.4).
//!
//! The planner prunes with the constant values. An [`crate::plan::Append`] prunes again each time it starts, when
//! parameters and outer columns are known too.

use std::{collections::BTreeSet, sync::Arc};

use catalog::error::SqlResult;
use pg::{
    Value,
    eval::{Environment, Scalar},
    operators::Strategy,
    partition::{KeyTest, PartitionBounds},
};

/// Chooses among the branches of an [`crate::plan::Append`] over one level of partitions.
#[derive(Clone, Debug)]
pub struct Pruning {
    /// The partition key and the bounds of each partition.
    pub bounds: Arc<PartitionBounds>,
    /// The conditions on the partition key. Every wanted row satisfies all of them.
    pub steps: Vec<PruningStep>,
    /// For each input of the Append node, the position of its partition in [`PartitionBounds::partitions`]. The
    /// positions ascend or descend.
    pub branches: Vec<usize>,
}

/// A condition on one column of a partition key. The `usize` in a variant is that column's position in
/// [`PartitionBounds::keys`].
#[derive(Clone, Debug)]
pub enum PruningStep {
    /// The partition key satisfies `key = value`, `key < value` or another comparison, as given by the strategy.
    Compare(usize, Strategy, Scalar),
    /// A comparison of the partition key with a value of a different date/time type. The value is converted by
    /// [`pg::operators::datetime_bound`]. If that overflows, the condition prunes nothing.
    Datetime(usize, Strategy, Scalar),
    /// The partition key equals an element of the array: `key = ANY (array)`.
    Elements(usize, Scalar),
    /// The key IS NULL (`true`) or IS NOT NULL (`false`).
    IsNull(usize, bool),
    /// An OR of ANDs: it holds if all steps of at least one inner list hold.
    Or(Vec<Vec<PruningStep>>),
}

/// A callback that evaluates an expression. It returns `None` if the value is not known yet, as for a parameter during
/// planning.
type ExprEvaluator<'a> = dyn FnMut(&Scalar) -> pg::Result<Option<Value>> + 'a;

impl PruningStep {
    fn scalars(&self) -> Vec<&Scalar> {
        match self {
            Self::Compare(.., value) | Self::Datetime(.., value) | Self::Elements(_, value) => vec![value],
            Self::IsNull(..) => Vec::new(),
            Self::Or(arms) => arms.iter().flatten().flat_map(Self::scalars).collect(),
        }
    }
}

impl Pruning {
    /// The expressions that pruning evaluates. None is volatile.
    pub fn scalars(&self) -> Vec<&Scalar> {
        self.steps.iter().flat_map(PruningStep::scalars).collect()
    }

    /// Returns the positions of the partitions (Append inputs) that can have matching rows, in ascending order. Fails
    /// if evaluating a condition's value does.
    pub fn surviving(&self, environment: &mut dyn Environment) -> SqlResult<Vec<usize>> {
        environment.runtime().activate();
        let matches =
            self.matching_partitions(&self.steps, Vec::new(), &mut |value| value.eval(environment).map(Some))?;
        let mut branches = Vec::from_iter(matches.into_iter().filter_map(|partition| self.branch_of(partition)));
        branches.sort_unstable();
        Ok(branches)
    }

    /// Returns the position of the Append input that reads the partition at this position.
    fn branch_of(&self, partition: usize) -> Option<usize> {
        if self.branches.first() <= self.branches.last() {
            self.branches.binary_search(&partition).ok()
        } else {
            self.branches.binary_search_by(|branch| partition.cmp(branch)).ok()
        }
    }

    /// Returns the positions of the partitions that remain after pruning by constants alone.
    pub(crate) fn prune_by_constants(&self) -> SqlResult<Vec<usize>> {
        self.matching_partitions(&self.steps, Vec::new(), &mut |value| Ok(value.expr().as_const().cloned()))
    }

    /// Returns the positions of the partitions that pass `steps` and `tests`, in ascending order.
    fn matching_partitions(
        &self,
        steps: &[PruningStep],
        mut tests: Vec<KeyTest>,
        evaluate: &mut ExprEvaluator,
    ) -> SqlResult<Vec<usize>> {
        for step in steps {
            match *step {
                PruningStep::Compare(key, strategy, ref value) | PruningStep::Datetime(key, strategy, ref value) => {
                    match evaluate(value) {
                        Ok(Some(Value::Null)) => return Ok(Vec::new()),
                        Err(error)
                            if matches!(step, PruningStep::Datetime(..)) && error.state().as_str() == "22008" => {}
                        value => tests.extend(value?.map(|value| KeyTest { key, strategy, value })),
                    }
                }
                PruningStep::IsNull(key, is_null) => {
                    let strategy = if is_null { Strategy::Equal } else { Strategy::NotEqual };
                    tests.push(KeyTest { key, strategy, value: Value::Null });
                }
                PruningStep::Elements(..) | PruningStep::Or(_) => {}
            }
        }

        // `None` stands for all partitions, so that an IN list costs only its own size.
        let mut matches = (!tests.is_empty()).then(|| self.bounds.matching(&tests));
        for step in steps.iter().filter(|step| matches!(step, PruningStep::Elements(..) | PruningStep::Or(_))) {
            let mut any = BTreeSet::<usize>::new();
            if let PruningStep::Elements(key, array) = step {
                let Some(Value::Array(array)) = evaluate(array)? else { continue };
                for value in array.values.into_iter().flatten().filter(|value| !value.is_null()) {
                    tests.push(KeyTest { key: *key, strategy: Strategy::Equal, value });
                    any.extend(self.bounds.matching(&tests));
                    tests.pop();
                }
            } else if let PruningStep::Or(arms) = step {
                for arm in arms {
                    any.extend(self.matching_partitions(arm, tests.clone(), evaluate)?);
                }
            }

            match &mut matches {
                Some(partitions) => partitions.retain(|partition| any.contains(partition)),
                None => matches = Some(Vec::from_iter(any)),
            }
        }
        Ok(matches.unwrap_or_else(|| (0..self.bounds.partitions.len()).collect()))
    }
}
