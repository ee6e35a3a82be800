//! Computes the data of a statistics object from a sample: counts of distinct combinations, functional dependencies,
//! and the most common combinations (PostgreSQL manual, 14.2.2). Pure logic, without I/O.
//!
//! The columns and expressions of an object are its *keys*. They are named by their positions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use prost::Message;

use super::distribution::{self, Distribution, NULL, RankedValues};

/// The kinds of statistics that an object collects, beside the distribution of each key.
#[derive(Clone, Copy, Debug)]
pub struct StatisticsKinds {
    /// `ndistinct`: the number of distinct combinations of each set of keys.
    pub distinct: bool,
    /// `dependencies`: how far some keys determine another.
    pub dependencies: bool,
    /// `mcv`: the most common combinations of all keys.
    pub common: bool,
}

/// The number of distinct combinations of two or more keys.
#[derive(Clone, PartialEq, Message)]
pub struct DistinctCount {
    /// The keys, ascending.
    #[prost(uint32, repeated, tag = "1")]
    pub keys: Vec<u32>,
    /// The estimated number in the whole table. NULL counts as a value.
    #[prost(double, tag = "2")]
    pub count: f64,
}

/// A functional dependency, which may hold for only some of the rows.
#[derive(Clone, PartialEq, Message)]
pub struct Dependency {
    /// The determining keys, ascending.
    #[prost(uint32, repeated, tag = "1")]
    pub determinant: Vec<u32>,
    /// The determined key.
    #[prost(uint32, tag = "2")]
    pub dependent: u32,
    /// The share of the rows whose determinant occurs with only one dependent value; above 0, and at most 1.
    #[prost(double, tag = "3")]
    pub degree: f64,
}

/// One of the most common combinations of values.
#[derive(Clone, PartialEq, Message)]
pub struct Combination {
    /// The value of each key, numbered as in the key's [`Distribution`], or [`NULL`].
    #[prost(uint32, repeated, tag = "1")]
    pub values: Vec<u32>,
    /// The share of the rows that have this combination.
    #[prost(double, tag = "2")]
    pub frequency: f64,
    /// The share that the combination would have if the keys were independent.
    #[prost(double, tag = "3")]
    pub base_frequency: f64,
}

/// The data of a statistics object.
#[derive(Clone, PartialEq, Message)]
pub struct MultivariateStatistics {
    /// The number of rows at the time of the analysis.
    #[prost(uint64, tag = "1")]
    pub rows: u64,
    /// The distribution of each key.
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<Distribution>,
    /// The counts of distinct combinations, the smaller sets of keys first.
    #[prost(message, repeated, tag = "3")]
    pub distinct: Vec<DistinctCount>,
    /// The dependencies, the smaller determinants first.
    #[prost(message, repeated, tag = "4")]
    pub dependencies: Vec<Dependency>,
    /// The most common combinations, the most frequent first.
    #[prost(message, repeated, tag = "5")]
    pub common: Vec<Combination>,
}

/// The sampled rows, grouped by the values of some keys.
struct SampleGroups {
    /// The number of each row's group.
    of_row: Vec<usize>,
    /// The number of rows in each group.
    sizes: Vec<usize>,
    /// The first row of each group.
    first_rows: Vec<usize>,
}

impl SampleGroups {
    fn single_group(rows: usize) -> Self {
        SampleGroups { of_row: vec![0; rows], sizes: vec![rows], first_rows: vec![0] }
    }

    /// Splits each group by the values of one more key.
    fn split(&self, key: &RankedValues) -> Self {
        let mut numbers = HashMap::with_capacity(self.sizes.len());
        let mut finer = SampleGroups { of_row: Vec::new(), sizes: Vec::new(), first_rows: Vec::new() };
        for (row, (group, rank)) in self.of_row.iter().zip(&key.ranks).enumerate() {
            let number = *numbers.entry((*group, *rank)).or_insert(finer.sizes.len());
            if number == finer.sizes.len() {
                finer.sizes.push(0);
                finer.first_rows.push(row);
            }
            finer.sizes[number] += 1;
            finer.of_row.push(number);
        }
        finer
    }

    /// Returns the share of the rows in whose group `key` has only one value.
    fn degree(&self, key: &RankedValues) -> f64 {
        let mut supporting = self.sizes.clone();
        for (group, rank) in self.of_row.iter().zip(&key.ranks) {
            if *rank != key.ranks[self.first_rows[*group]] {
                supporting[*group] = 0;
            }
        }
        supporting.iter().sum::<usize>() as f64 / self.of_row.len() as f64
    }
}

impl MultivariateStatistics {
    /// Analyses a sample from a table of `rows` rows. `sample` has the values of each key, and lists get about `target`
    /// entries at most. The result names values by their ranks.
    pub fn new(sample: &[RankedValues], rows: u64, kinds: StatisticsKinds, target: u32) -> Self {
        let describe = |key: &RankedValues| Distribution::new(key, rows as f64, key.distinct(rows as f64), target);
        let mut statistics =
            MultivariateStatistics { rows, keys: sample.iter().map(describe).collect(), ..Self::default() };
        let drawn = sample.first().map_or(0, |key| key.ranks.len());
        if sample.len() < 2 || drawn == 0 {
            return statistics;
        }

        if kinds.distinct || kinds.dependencies {
            statistics.add_supersets(sample, kinds, &[], &SampleGroups::single_group(drawn));
            statistics.distinct.sort_by_key(|count| count.keys.len());
            statistics.dependencies.sort_by_key(|dependency| dependency.determinant.len());
        }
        if kinds.common {
            statistics.common = most_common(sample, drawn, rows as f64, target);
        }
        statistics
    }

    /// Adds the counts and dependencies of each set that extends `keys` by later keys, in lexicographic order. `groups`
    /// are those of `keys`.
    fn add_supersets(&mut self, sample: &[RankedValues], kinds: StatisticsKinds, keys: &[u32], groups: &SampleGroups) {
        let all = 0..sample.len() as u32;
        for added in all.clone().filter(|added| keys.last().is_none_or(|last| added > last)) {
            let keys = [keys, &[added][..]].concat();
            let groups = groups.split(&sample[added as usize]);

            if kinds.distinct && keys.len() > 1 {
                let share = groups.of_row.len() as f64 / self.rows.max(1) as f64;
                let count = distribution::estimate_ndistinct(groups.sizes.iter().copied(), share);
                self.distinct.push(DistinctCount { keys: keys.clone(), count });
            }

            for dependent in all.clone().filter(|other| kinds.dependencies && !keys.contains(other)) {
                let degree = groups.degree(&sample[dependent as usize]);
                if degree > 0.0 {
                    self.dependencies.push(Dependency { determinant: keys.clone(), dependent, degree });
                }
            }

            self.add_supersets(sample, kinds, &keys, &groups);
        }
    }

    /// Numbers the listed values of a key from 0, in place of their ranks. Returns the rank of each number.
    pub fn renumber(&mut self, key: usize) -> Vec<u32> {
        let mut numbers = BTreeMap::new();
        let mut ranks = Vec::new();
        let Distribution { common, bounds, .. } = &mut self.keys[key];
        let combined = self.common.iter_mut().map(|combination| &mut combination.values[key]);

        for value in common.iter_mut().chain(bounds).chain(combined).filter(|value| **value != NULL) {
            let rank = *value;
            *value = *numbers.entry(rank).or_insert_with(|| {
                ranks.push(rank);
                ranks.len() as u32 - 1
            });
        }
        ranks
    }
}

/// Returns the most common combinations among `drawn` sampled rows of a table with `rows` rows.
fn most_common(sample: &[RankedValues], drawn: usize, rows: f64, target: u32) -> Vec<Combination> {
    /// A combination is listed only if the relative standard error of its frequency is at most this.
    const MAX_ERROR: f64 = 0.2;
    let groups = sample.iter().fold(SampleGroups::single_group(drawn), |groups, key| groups.split(key));
    let drawn = drawn as f64;
    let unseen = (rows - drawn).max(0.0);
    let least = drawn * unseen / (unseen + MAX_ERROR * MAX_ERROR * drawn * (rows - 1.0)).max(1.0);

    let frequent = groups.sizes.iter().zip(&groups.first_rows).filter(|(size, _)| **size as f64 >= least);
    let mut candidates = Vec::from_iter(
        frequent.map(|(size, row)| (Reverse(*size), Vec::from_iter(sample.iter().map(|key| key.ranks[*row])))),
    );
    candidates.retain(|(_, ranks)| sample.iter().zip(ranks).all(|(key, rank)| key.is_short_enough(*rank)));
    candidates.sort_unstable();
    candidates.truncate(sample.iter().map(|key| key.cap_target(target)).min().unwrap_or(0));

    let combination = |(Reverse(size), values): (Reverse<usize>, Vec<u32>)| Combination {
        frequency: size as f64 / drawn,
        base_frequency: sample.iter().zip(&values).map(|(key, rank)| f64::from(key.count(*rank)) / drawn).product(),
        values,
    };
    candidates.into_iter().map(combination).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::distribution::tests::ranked;

    const ALL: StatisticsKinds = StatisticsKinds { distinct: true, dependencies: true, common: true };

    fn remainders(divisors: &[i32]) -> Vec<RankedValues> {
        divisors.iter().map(|divisor| ranked((0..1200).map(|row| row % divisor))).collect()
    }

    #[test]
    fn each_set_of_keys_is_counted_and_tested_for_dependencies() {
        let found = MultivariateStatistics::new(&remainders(&[4, 2, 3]), 1200, ALL, 100);
        let counts = Vec::from_iter(found.distinct.iter().map(|distinct| (distinct.keys.clone(), distinct.count)));
        assert_eq!(counts, [(vec![0, 1], 4.0), (vec![0, 2], 12.0), (vec![1, 2], 6.0), (vec![0, 1, 2], 12.0)]);
        let dependencies = found
            .dependencies
            .iter()
            .map(|dependency| (dependency.determinant.clone(), dependency.dependent, dependency.degree));
        assert_eq!(Vec::from_iter(dependencies), [(vec![0], 1, 1.0), (vec![0, 2], 1, 1.0)]);
    }

    #[test]
    fn combinations_keep_their_nulls_through_renumbering() {
        let sample = [ranked([5, 5, 5, 1]), ranked([-1, -1, -1, 9])];
        let mut found = MultivariateStatistics::new(&sample, 4, ALL, 100);
        assert_eq!(found.common[0], Combination { values: vec![1, NULL], frequency: 0.75, base_frequency: 0.5625 });
        assert_eq!((found.renumber(0), found.renumber(1)), (vec![1, 0], vec![0]));
        assert_eq!((found.common[0].values.clone(), found.common[1].values.clone()), (vec![0, NULL], vec![1, 0]));
    }

    #[test]
    fn rare_combinations_of_a_large_table_are_not_listed() {
        assert!(MultivariateStatistics::new(&remainders(&[100, 3]), 1_000_000, ALL, 100).common.is_empty());
        assert_eq!(MultivariateStatistics::new(&remainders(&[4, 3]), 1_000_000, ALL, 10).common.len(), 10);
    }
}
