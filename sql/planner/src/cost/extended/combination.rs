//! The selectivity of several clauses together: by the most common combinations where a list covers them, then by
//! functional dependencies, and otherwise as if they were independent (PostgreSQL manual, 75.2).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use pg::tree::Expr;
use table::statistics::multivariate::Combination;

use super::{ExtendedEstimate, StatisticsObject, clause::StatisticsClause};

/// The selectivity of a range whose estimated bounds leave nothing between them.
const EMPTY_RANGE: f64 = 1e-10;

/// Estimates clauses over the keys of one table.
pub struct MultivariateModel<'a> {
    /// The table's statistics objects.
    pub table: &'a ExtendedEstimate,
    /// Estimates conditions that test no key.
    pub by_sample: &'a dyn Fn(&[&Expr]) -> f64,
}

/// A functional dependency between keys of the table.
struct FunctionalDependency {
    determinant: Vec<usize>,
    dependent: usize,
    degree: f64,
}

/// Returns the probability that one of two independent events occurs.
fn probability_of_either(first: f64, second: f64) -> f64 {
    first + second - first * second
}

impl StatisticsObject {
    fn covers(&self, clause: &StatisticsClause) -> bool {
        clause.is_decidable() && clause.keys().iter().all(|key| self.keys.contains(key))
    }

    fn matches(&self, clause: &StatisticsClause, combination: &Combination) -> bool {
        clause.holds(&|key| {
            let at = self.position(key).unwrap_or(usize::MAX);
            self.statistics.value(at, combination.values.get(at).copied().unwrap_or(u32::MAX))
        })
    }

    /// Returns the share of the rows that pass a test, which the common combinations decide by `passes`. For the other
    /// rows, it trusts `independent`, the estimate that treats the keys as independent.
    fn mcv_selectivity(&self, independent: f64, passes: impl Fn(&Combination) -> bool) -> f64 {
        let mut listed = 0.0;
        let mut frequency = 0.0;
        let mut base_frequency = 0.0;
        for combination in &self.statistics.data.common {
            listed += combination.frequency;
            if passes(combination) {
                frequency += combination.frequency;
                base_frequency += combination.base_frequency;
            }
        }

        let unlisted = f64::min(independent - base_frequency, 1.0 - listed).max(0.0);
        f64::min(frequency + unlisted, 1.0)
    }
}

impl<'a> MultivariateModel<'a> {
    /// Returns the share of the rows that satisfy all clauses. Without `combines`, keys count as independent.
    pub fn all(&self, clauses: &[&StatisticsClause], combines: bool) -> f64 {
        let mut rest = clauses.to_vec();
        let mut share = 1.0;
        if combines && clauses.len() > 1 {
            while let Some((member, covered)) = self.take_mcv_clauses(&mut rest) {
                let passes =
                    |combination: &Combination| covered.iter().all(|clause| member.matches(clause, combination));
                share *= member.mcv_selectivity(self.all(&covered, false), passes);
            }
            share *= self.apply_dependencies(&mut rest);
        }

        // For each key with inequalities: the shares that its tightest lower and upper bounds let pass.
        let mut ranges = BTreeMap::<usize, [Option<f64>; 2]>::new();
        for clause in rest {
            let selectivity = self.clause_selectivity(clause, combines);
            match clause {
                StatisticsClause::Compare(key, test)
                    if test.values.len() == 1 && test.strategy.is_lower_bound() != test.strategy.is_upper_bound() =>
                {
                    let side = &mut ranges.entry(*key).or_default()[usize::from(test.strategy.is_upper_bound())];
                    *side = Some(side.map_or(selectivity, |lowest| lowest.min(selectivity)));
                }
                _ => share *= selectivity,
            }
        }

        let range = |(key, sides): (usize, [Option<f64>; 2])| match sides {
            [Some(lower), Some(upper)] => (lower + upper - 1.0 + self.null_fraction(key)).max(EMPTY_RANGE),
            [lower, upper] => lower.or(upper).unwrap_or(1.0),
        };
        share * ranges.into_iter().map(range).product::<f64>()
    }

    fn null_fraction(&self, key: usize) -> f64 {
        self.table.key_distribution(key).map_or(0.0, |model| model.distribution.null_share)
    }

    fn clause_selectivity(&self, clause: &StatisticsClause, combines: bool) -> f64 {
        let model = |key: &usize| self.table.key_distribution(*key);
        match clause {
            StatisticsClause::Compare(key, test) => model(key).map_or(1.0, |key_model| key_model.selectivity(test)),
            StatisticsClause::EqualsUnknown(key, count) => {
                model(key).map_or(1.0, |key_model| (count * key_model.unknown_value()).min(1.0))
            }
            StatisticsClause::IsNull(key, true) => self.null_fraction(*key),
            StatisticsClause::IsNull(key, false) => 1.0 - self.null_fraction(*key),
            StatisticsClause::And(parts) => self.all(&Vec::from_iter(parts), combines),
            StatisticsClause::Or(arms) => self.or_selectivity(Vec::from_iter(arms), combines),
            StatisticsClause::Other(condition) => (self.by_sample)(&[*condition]),
        }
    }

    /// Returns the share of the rows that satisfy any of the `arms`.
    fn or_selectivity(&self, mut arms: Vec<&StatisticsClause>, combines: bool) -> f64 {
        let mut share = 0.0;
        while combines && let Some((member, covered)) = self.take_mcv_clauses(&mut arms) {
            // Each arm adds its own rows, less those that it shares with the earlier arms.
            let mut independent = 0.0;
            let mut union = 0.0_f64;
            for (at, arm) in covered.iter().enumerate() {
                let simple = self.clause_selectivity(arm, false);
                let passes = |combination: &Combination| member.matches(arm, combination);
                let arm_selectivity =
                    if arm.keys().len() > 1 { member.mcv_selectivity(simple, passes) } else { simple };
                let is_shared = |combination: &Combination| {
                    passes(combination) && covered[..at].iter().any(|earlier| member.matches(earlier, combination))
                };
                union =
                    (union + arm_selectivity - member.mcv_selectivity(independent * simple, is_shared)).clamp(0.0, 1.0);
                independent = probability_of_either(independent, simple);
            }
            share = probability_of_either(share, union);
        }

        arms.into_iter().fold(share, |share, arm| probability_of_either(share, self.clause_selectivity(arm, combines)))
    }

    /// Finds the list of common combinations that covers the most keys of `clauses`, at least two. Removes and returns
    /// the clauses that it covers.
    fn take_mcv_clauses<'c, 'e>(
        &self,
        clauses: &mut Vec<&'c StatisticsClause<'e>>,
    ) -> Option<(&'a StatisticsObject, Vec<&'c StatisticsClause<'e>>)> {
        let covered_keys = |member: &StatisticsObject| {
            BTreeSet::from_iter(
                clauses.iter().filter(|candidate| member.covers(candidate)).flat_map(|clause| clause.keys()),
            )
            .len()
        };

        let lists = self.table.objects.iter().filter(|member| !member.statistics.data.common.is_empty());
        let candidates = lists.map(|member| (covered_keys(member), member)).filter(|(count, _)| *count > 1);
        let (_, best) = candidates.min_by_key(|(count, member)| (Reverse(*count), member.keys.len()))?;
        Some((best, clauses.extract_if(.., |clause| best.covers(clause)).collect()))
    }

    /// Returns the dependencies among `keys`, the strongest first. No key is determined twice, or in a circle.
    fn dependencies(&self, mut keys: BTreeSet<usize>) -> Vec<FunctionalDependency> {
        let mut chosen = Vec::new();
        loop {
            let all = self.table.objects.iter().flat_map(|member| {
                member.statistics.data.dependencies.iter().filter_map(move |dependency| {
                    let dependent = *member.keys.get(dependency.dependent as usize)?;
                    let degree = dependency.degree;
                    Some(FunctionalDependency {
                        determinant: member.table_keys(&dependency.determinant),
                        dependent,
                        degree,
                    })
                })
            });

            let strongest = all
                .filter(|dependency| {
                    dependency.determinant.iter().chain([&dependency.dependent]).all(|key| keys.contains(key))
                })
                .max_by(|a, b| a.determinant.len().cmp(&b.determinant.len()).then(a.degree.total_cmp(&b.degree)));
            let Some(strongest) = strongest else { return chosen };
            keys.remove(&strongest.dependent);
            chosen.push(strongest);
        }
    }

    /// Removes the equalities that functional dependencies connect from `clauses`, and returns their selectivity.
    fn apply_dependencies(&self, clauses: &mut Vec<&StatisticsClause>) -> f64 {
        let dependencies = self.dependencies(clauses.iter().filter_map(|clause| clause.equated_key()).collect());
        let mut shares = BTreeMap::new();
        let keys =
            dependencies.iter().flat_map(|dependency| dependency.determinant.iter().chain([&dependency.dependent]));
        for key in keys {
            shares.entry(*key).or_insert_with(|| {
                let key_clauses = Vec::from_iter(clauses.extract_if(.., |clause| clause.equated_key() == Some(*key)));
                self.all(&key_clauses, false)
            });
        }

        // Replace the share of each dependent key by its share among the rows that pass the tests of its determinant.
        for FunctionalDependency { determinant, dependent, degree } in dependencies.iter().rev() {
            let determinant_share = determinant.iter().map(|key| shares[key]).product::<f64>();
            let dependent_share = shares[dependent];
            let if_determined =
                if determinant_share <= dependent_share { 1.0 } else { dependent_share / determinant_share };
            shares.insert(*dependent, degree * if_determined + (1.0 - degree) * dependent_share);
        }
        shares.values().product()
    }
}
