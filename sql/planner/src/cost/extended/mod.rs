//! Estimates from the objects of CREATE STATISTICS (PostgreSQL manual, 14.2.2 and 75.2).
//!
//! ```text
//!   conditions ─► clause ─► combination ─► single_key     selectivity
//!   group keys ─► ExtendedEstimate::group_factors          number of groups
//! ```
//!
//! The columns and expressions of a table's objects are its *keys*.

mod clause;
mod combination;
mod single_key;

use std::{collections::BTreeSet, sync::Arc};

use pg::{operators::is_same, tree::Expr};
use table::statistics::object::ObjectStatistics;

pub use self::{
    clause::{Comparison, StatisticsClause},
    combination::MultivariateModel,
    single_key::KeyDistribution,
};

/// One statistics object of a scanned table.
#[derive(Debug)]
struct StatisticsObject {
    statistics: Arc<ObjectStatistics>,
    /// The position of each of the object's keys among the keys of the table.
    keys: Vec<usize>,
}

impl StatisticsObject {
    /// Returns the position within the object of the table's key `key`.
    fn position(&self, key: usize) -> Option<usize> {
        self.keys.iter().position(|candidate| *candidate == key)
    }

    /// Converts positions within the object to the table's keys.
    fn table_keys(&self, positions: &[u32]) -> Vec<usize> {
        positions.iter().filter_map(|at| self.keys.get(*at as usize).copied()).collect()
    }
}

/// The statistics objects of one scanned table.
#[derive(Debug, Default)]
pub struct ExtendedEstimate {
    /// The keys of all objects without repeats, as expressions over the scan's registers (value slots).
    keys: Vec<Expr>,
    objects: Vec<StatisticsObject>,
}

/// One column or expression of a table in GROUP BY.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GroupKey {
    /// Its position among the keys of the table's statistics objects, if it is one.
    pub key: Option<usize>,
    /// Its number of distinct values.
    pub distinct: f64,
}

impl ExtendedEstimate {
    /// Returns `None` if there are no objects. `over_registers` rewrites a stored key to read the scan's registers.
    pub fn new(objects: Vec<Arc<ObjectStatistics>>, over_registers: &dyn Fn(&Expr) -> Expr) -> Option<Self> {
        let mut estimate = ExtendedEstimate::default();
        for statistics in objects {
            let mut keys = Vec::new();
            for key in statistics.keys.iter().map(over_registers) {
                let at = estimate.key_of(&key).unwrap_or(estimate.keys.len());
                if at == estimate.keys.len() {
                    estimate.keys.push(key);
                }
                keys.push(at);
            }
            estimate.objects.push(StatisticsObject { statistics, keys });
        }
        (!estimate.objects.is_empty()).then_some(estimate)
    }

    /// Returns the position of the key that `expr` computes.
    pub(super) fn key_of(&self, expr: &Expr) -> Option<usize> {
        self.keys.iter().position(|key| is_same(key, expr))
    }

    /// Returns the distribution of a key, from the first object that has it.
    fn key_distribution(&self, key: usize) -> Option<KeyDistribution<'_>> {
        self.objects.iter().find_map(|member| {
            let at = member.position(key)?;
            let statistics = &member.statistics;
            Some(KeyDistribution { distribution: statistics.data.keys.get(at)?, values: statistics.values.get(at)? })
        })
    }

    /// Returns whether a key is an expression, or belongs to an object with dependencies or common combinations. For
    /// any other key, the table's sample gives better estimates.
    fn has_selectivity_data(&self, key: usize) -> bool {
        let mut data =
            self.objects.iter().filter(|member| member.keys.contains(&key)).map(|member| &member.statistics.data);
        pg::eval::as_column(&self.keys[key]).is_none()
            || data.any(|data| !data.dependencies.is_empty() || !data.common.is_empty())
    }

    /// Returns the fraction of rows that satisfy all conditions. `by_sample` estimates those that test no key.
    pub(super) fn selectivity(
        &self,
        conditions: &[&Expr],
        reads_row: &dyn Fn(&Expr) -> bool,
        by_sample: &dyn Fn(&[&Expr]) -> f64,
    ) -> f64 {
        let mut clauses = Vec::new();
        let mut others = Vec::new();
        for condition in conditions.iter().copied() {
            match StatisticsClause::of(condition, &self.keys, reads_row) {
                clause if clause.keys().into_iter().any(|key| self.has_selectivity_data(key)) => clauses.push(clause),
                _ => others.push(condition),
            }
        }

        // The objects know nothing about how one key is related to other columns, but the table's sample does.
        if BTreeSet::from_iter(clauses.iter().flat_map(StatisticsClause::keys)).len() < 2 && !others.is_empty() {
            return by_sample(conditions);
        }
        MultivariateModel { table: self, by_sample }.all(&Vec::from_iter(&clauses), true) * by_sample(&others)
    }

    /// Returns `expr` as a group key if it is a key of an object.
    pub(super) fn group_key(&self, expr: &Expr) -> Option<GroupKey> {
        let key = self.key_of(expr)?;
        let distinct = self.key_distribution(key)?.distribution.distinct;
        (distinct > 0.0).then_some(GroupKey { key: Some(key), distinct })
    }

    /// Returns numbers of distinct values that count as independent: one for each set of `keys` that an object has
    /// counted together, and one for each other key.
    pub fn group_factors(&self, mut keys: Vec<GroupKey>) -> Vec<f64> {
        let is_expression = |key: &&usize| pg::eval::as_column(&self.keys[**key]).is_none();
        let mut factors = Vec::new();
        loop {
            let is_grouped = |key: &usize| keys.iter().any(|candidate| candidate.key == Some(*key));
            let counts = self.objects.iter().flat_map(|member| {
                member
                    .statistics
                    .data
                    .distinct
                    .iter()
                    .map(move |distinct| (member.table_keys(&distinct.keys), distinct.count))
            });

            // Of equally good counts, that of the oldest object is taken.
            let best = counts.filter(|(counted, _)| !counted.is_empty() && counted.iter().all(is_grouped)).min_by_key(
                |(counted, _)| std::cmp::Reverse((counted.iter().filter(is_expression).count(), counted.len())),
            );
            let Some((counted, count)) = best else { break };
            keys.retain(|candidate| candidate.key.is_none_or(|key| !counted.contains(&key)));
            factors.push(count);
        }

        factors.extend(keys.iter().map(|key| key.distinct));
        factors
    }
}
