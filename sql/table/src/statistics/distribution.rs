//! The distribution of one column or expression: its most common values and its histogram (PostgreSQL manual, 14.2.1).
//! Pure logic, without I/O.
//!
//! The computations see only the *rank* of each value, which is its position among the distinct values of the sample.

use std::cmp::Reverse;

use pg::{Array, Value, collation::Collator, oid};
use prost::Message;

/// The rank of NULL. It sorts after all values.
pub const NULL: u32 = u32::MAX;
/// The default number of most common values, and of histogram buckets: PostgreSQL's `default_statistics_target`.
pub const DEFAULT_TARGET: u32 = 100;
/// A value whose sort key has more bytes than this is never listed.
pub(super) const MAX_VALUE_BYTES: usize = 1024;
/// The maximum total size of the values in one list, in bytes. It shortens the lists of high statistics targets.
pub(super) const MAX_LIST_BYTES: usize = 128 << 10;

/// Returns whether the type is an array of texts that sort by their collation.
pub(super) fn is_text_array(type_oid: u32) -> bool {
    matches!(pg::types::below_domains(type_oid, -1).0, oid::TEXT_ARRAY | oid::VARCHAR_ARRAY)
}

/// Returns the bytes by which a value of the ordered type `type_oid` sorts. The value must not be NULL.
pub(super) fn sort_key(value: &Value, type_oid: u32, collator: Option<Collator>) -> pg::Result<Vec<u8>> {
    match (value, collator) {
        (Value::Text(text), Some(collator)) => Ok(collator.key(text)),
        (Value::Array(array), Some(collator)) if is_text_array(type_oid) => {
            let key = |item: &Option<Value>| Some(Value::Bytea(collator.key(item.as_ref()?.as_str()?)));
            let keys = Array { dims: array.dims.clone(), values: array.values.iter().map(key).collect() };
            pg::eval::stored_sort_key(oid::BYTEA_ARRAY, &Value::Array(Box::new(keys)))
        }
        _ => pg::eval::stored_sort_key(type_oid, value),
    }
}

/// The values of one column or expression in a sample, as ranks.
#[derive(Debug, Default)]
pub struct RankedValues {
    /// The rank of the value in each sampled row, or [`NULL`].
    pub ranks: Vec<u32>,
    /// For each rank, the number of rows that have it.
    pub counts: Vec<u32>,
    /// For each rank, the position of the first row that has it.
    pub first_rows: Vec<usize>,
    /// For each rank, the length of its sort key in bytes.
    lengths: Vec<usize>,
}

impl RankedValues {
    /// Ranks the values whose sort keys are `keys`. `None` stands for NULL.
    pub fn new(keys: &[Option<Vec<u8>>]) -> Self {
        let mut sorted = Vec::from_iter(keys.iter().enumerate().filter_map(|(row, key)| Some((key.as_ref()?, row))));
        sorted.sort_unstable();

        let mut ranked = RankedValues { ranks: vec![NULL; keys.len()], ..RankedValues::default() };
        for (rank, equal) in sorted.chunk_by(|left, right| left.0 == right.0).enumerate() {
            for (_, row) in equal {
                ranked.ranks[*row] = rank as u32;
            }
            ranked.counts.push(equal.len() as u32);
            ranked.first_rows.push(equal[0].1);
            ranked.lengths.push(equal[0].0.len());
        }
        ranked
    }

    /// Returns the number of sampled rows whose value has this rank, which may be [`NULL`].
    pub fn count(&self, rank: u32) -> u32 {
        match self.counts.get(rank as usize) {
            Some(count) => *count,
            None => self.ranks.len() as u32 - self.counts.iter().sum::<u32>(),
        }
    }

    /// Estimates the number of distinct values, not counting NULL, in a table of `rows` rows.
    pub fn distinct(&self, rows: f64) -> f64 {
        estimate_ndistinct(self.counts.iter().map(|count| *count as usize), self.ranks.len() as f64 / rows.max(1.0))
    }

    /// Returns whether the value of this rank is short enough to be listed. NULL is.
    pub(super) fn is_short_enough(&self, rank: u32) -> bool {
        self.lengths.get(rank as usize).is_none_or(|length| *length <= MAX_VALUE_BYTES)
    }

    /// Lowers a statistics target so far that a list of these values stays within `MAX_LIST_BYTES`.
    pub(super) fn cap_target(&self, target: u32) -> usize {
        let longest = self.lengths.iter().copied().filter(|length| *length <= MAX_VALUE_BYTES).max().unwrap_or(0);
        (target as usize).min(MAX_LIST_BYTES / longest.max(1))
    }

    /// Returns the correlation between the order of the rows and that of their values, from -1 to 1.
    fn correlation(&self) -> Option<f32> {
        let mut sorted = Vec::from_iter(self.ranks.iter().filter(|rank| **rank != NULL).enumerate());
        sorted.sort_by_key(|(_, rank)| **rank);

        let count = sorted.len() as f64;
        let products: f64 = sorted.iter().enumerate().map(|(by_value, (by_row, _))| (by_value * by_row) as f64).sum();
        let sum = (count - 1.0) * count / 2.0;
        let squares = (count - 1.0) * count * (2.0 * count - 1.0) / 6.0;
        (count > 1.0).then(|| ((count * products - sum * sum) / (count * squares - sum * sum)) as f32)
    }
}

/// Estimates the number of distinct values with Duj1 of Haas and Stokes, "Estimating the Number of Classes in a Finite
/// Population" (1998). `counts` says how often each sampled value occurs, and `share` is the sampled fraction of the
/// table.
pub(super) fn estimate_ndistinct(counts: impl Iterator<Item = usize>, share: f64) -> f64 {
    let mut kinds = 0.0_f64;
    let mut once = 0.0_f64;
    let mut values = 0.0_f64;
    for count in counts {
        kinds += 1.0;
        once += f64::from(count == 1);
        values += count as f64;
    }
    (kinds / (1.0 - (1.0 - share.min(1.0)) * once / values.max(1.0))).round()
}

/// The distribution of one column or expression. It names values by numbers: at first their ranks, and in a stored
/// distribution their positions in `values`.
#[derive(Clone, PartialEq, Message)]
pub struct Distribution {
    /// The share of NULLs, 0 to 1.
    #[prost(double, tag = "1")]
    pub null_share: f64,
    /// The estimated number of distinct values in the whole table, not counting NULL. 0 if unknown.
    #[prost(double, tag = "2")]
    pub distinct: f64,
    /// The average size of the values, in bytes.
    #[prost(uint32, tag = "3")]
    pub width: u32,
    /// The most common values, the most frequent first.
    #[prost(uint32, repeated, tag = "4")]
    pub common: Vec<u32>,
    /// The share of the rows that have each of the `common` values.
    #[prost(float, repeated, tag = "5")]
    pub frequencies: Vec<f32>,
    /// Ascending values that cut the rows without a `common` value into buckets of equal size.
    #[prost(uint32, repeated, tag = "6")]
    pub bounds: Vec<u32>,
    /// The correlation between the order of the primary key and that of the values, from -1 to 1.
    #[prost(float, optional, tag = "7")]
    pub correlation: Option<f32>,
    /// The listed values, in the binary format of their type.
    #[prost(bytes = "vec", repeated, tag = "8")]
    pub values: Vec<Vec<u8>>,
    /// The distribution of the elements of arrays, or of the lexemes of a `tsvector`.
    #[prost(message, optional, tag = "9")]
    pub elements: Option<ElementDistribution>,
}

/// The most common elements of a column or an expression, and how many distinct elements its arrays have.
#[derive(Clone, PartialEq, Message)]
pub struct ElementDistribution {
    /// The most common elements in ascending order, in the binary format of their type. Lexemes are ordered by their
    /// lengths first.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub values: Vec<Vec<u8>>,
    /// For each of `values`, the share of the non-NULL rows that contain it. Then follow the least and the greatest of
    /// those shares, and for arrays the share of the rows that contain a NULL element.
    #[prost(float, repeated, tag = "2")]
    pub frequencies: Vec<f32>,
    /// A histogram of the number of distinct elements in an array, followed by their average. Empty for a `tsvector`.
    #[prost(float, repeated, tag = "3")]
    pub count_histogram: Vec<f32>,
}

impl Distribution {
    /// Describes a sample from a table with `rows` rows and `distinct` values, in lists of about `target` values at
    /// most. Leaves `width` and `values` to the caller.
    pub fn new(sample: &RankedValues, rows: f64, distinct: f64, target: u32) -> Self {
        let sample_size = sample.ranks.len().max(1) as f64;
        let target = sample.cap_target(target);
        let null_share = f64::from(sample.count(NULL)) / sample_size;
        let listable = || (0..sample.counts.len() as u32).filter(|rank| sample.is_short_enough(*rank));

        let mut common = Vec::from_iter(listable().filter(|rank| sample.count(*rank) > 1));
        common.sort_by_key(|rank| Reverse(sample.count(*rank)));
        common.truncate(target);
        let is_complete = common.len() == sample.counts.len() && distinct * 10.0 <= rows;
        if !is_complete && sample_size < rows {
            let counts = Vec::from_iter(common.iter().map(|rank| f64::from(sample.count(*rank))));
            common.truncate(significant_mcv_count(&counts, distinct, null_share, sample_size, rows));
        }

        let mut is_common = vec![false; sample.counts.len()];
        for rank in &common {
            is_common[*rank as usize] = true;
        }
        let rare = Vec::from_iter(listable().filter(|rank| !is_common[*rank as usize]));
        let buckets = rare.len().saturating_sub(1).min(target);
        let sorted =
            Vec::from_iter(rare.iter().flat_map(|rank| std::iter::repeat_n(*rank, sample.count(*rank) as usize)));
        let bounds = (0..=buckets).filter(|_| buckets > 0).map(|bucket| sorted[bucket * (sorted.len() - 1) / buckets]);

        Distribution {
            null_share,
            distinct,
            frequencies: common.iter().map(|rank| (f64::from(sample.count(*rank)) / sample_size) as f32).collect(),
            common,
            bounds: bounds.collect(),
            correlation: sample.correlation(),
            ..Distribution::default()
        }
    }

    /// Returns only the share of NULLs, the number of distinct values and the width.
    pub(super) fn without_lists(&self) -> Self {
        Distribution { null_share: self.null_share, distinct: self.distinct, width: self.width, ..Self::default() }
    }
}

/// Returns how many of the descending `counts` are significant: two standard deviations of the hypergeometric
/// distribution above the count of an average unlisted value. The sample has `drawn` of the table's `rows` rows.
fn significant_mcv_count(counts: &[f64], distinct: f64, null_share: f64, drawn: f64, rows: f64) -> usize {
    let mut before: f64 = counts.iter().sum();
    for (at, count) in counts.iter().enumerate().rev() {
        before -= count;
        let average = (1.0 - before / drawn - null_share).clamp(0.0, 1.0) / (distinct - at as f64).max(1.0);
        let share = count / drawn;
        let variance = drawn * share * (1.0 - share) * (rows - drawn) / (rows - 1.0);
        if *count > average * drawn + 2.0 * variance.sqrt() + 0.5 {
            return at + 1;
        }
    }
    0
}

/// Returns the type of the elements that are counted in values of the type `type_oid`. `None` if it has no elements, or
/// if they cannot be both sorted and hashed.
pub fn element_type(type_oid: u32) -> Option<u32> {
    const WITHOUT_HASH: [u32; 5] = [oid::BIT, oid::VARBIT, oid::MONEY, oid::TSVECTOR, oid::TSQUERY];
    match pg::types::below_domains(type_oid, -1).0 {
        oid::TSVECTOR => Some(oid::TEXT),
        oid::INT2VECTOR | oid::OIDVECTOR => None,
        base => {
            let element = pg::catalog::type_of(base).filter(|row| row.category == b'A')?.element;
            (pg::keys::is_ordered(element) && !WITHOUT_HASH.contains(&element)).then_some(element)
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Ranks numbers, of which the negative ones stand for NULL.
    pub fn ranked(values: impl IntoIterator<Item = i32>) -> RankedValues {
        let key = |value: i32| (value >= 0).then(|| value.to_be_bytes().to_vec());
        RankedValues::new(&Vec::from_iter(values.into_iter().map(key)))
    }

    #[test]
    fn repeated_values_are_listed_and_the_others_fill_the_histogram() {
        let sample = ranked([10, 20, 20, 20, 30, 40, 40, 50, -1, -1]);
        let found = Distribution::new(&sample, 10.0, sample.distinct(10.0), DEFAULT_TARGET);
        assert_eq!((found.null_share, found.distinct, found.correlation), (0.2, 5.0, Some(1.0)));
        assert_eq!((found.common, found.frequencies, found.bounds), (vec![1, 3], vec![0.3, 0.2], vec![0, 2, 4]));
    }

    #[test]
    fn chance_repeats_in_a_small_sample_are_not_listed() {
        let sample = ranked((0..1000).map(|row| if row < 100 { 0 } else { row / 2 }));
        let found = Distribution::new(&sample, 1e6, 600.0, DEFAULT_TARGET);
        assert_eq!((found.common, found.bounds.len()), (vec![0], 101));
    }

    #[test]
    fn a_sample_of_unique_values_stands_for_a_unique_column() {
        assert_eq!(ranked(0..100).distinct(5000.0), 5000.0);
        assert_eq!(ranked((0..100).map(|row| row % 7)).distinct(5000.0), 7.0);
        assert_eq!(ranked([-1, -1]).distinct(2.0), 0.0);
    }
}
