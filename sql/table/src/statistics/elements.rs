//! The distribution of the elements of arrays, and of the lexemes of `tsvector` values (PostgreSQL manual, 54.27).
//! Pure logic, without I/O.
//!
//! Elements are counted by Lossy Counting (Manku and Motwani, "Approximate Frequency Counts over Data Streams", 2002),
//! which forgets rare ones from time to time and so bounds the memory.

use std::{cmp::Reverse, collections::BTreeMap};

use catalog::error::SqlResult;
use pg::{Value, collation::Collator};

use super::distribution::{ElementDistribution, MAX_LIST_BYTES, MAX_VALUE_BYTES, element_type, sort_key};

/// The number of elements that are listed for each unit of the statistics target.
const ELEMENTS_PER_TARGET: usize = 10;
/// An element is listed only if its count exceeds the greatest possible error of a count by this factor.
const MIN_COUNT_PER_ERROR: usize = 9;

struct ElementCount {
    value: Value,
    /// The number of rows in which the element was seen since it was last forgotten.
    rows: usize,
    /// The greatest number of earlier rows in which it may have been seen.
    error: usize,
    /// The number of the last row that has counted it.
    last_row: usize,
}

/// Counts in how many rows each element occurs.
struct ElementCounter {
    /// The elements by their sort keys.
    tallies: BTreeMap<Vec<u8>, ElementCount>,
    /// The number of counted elements after which the rare ones are forgotten.
    bucket_width: usize,
    /// The number of distinct elements in each finished row.
    row_counts: Vec<usize>,
    /// The sum of the numbers of distinct elements in the rows.
    total: usize,
}

impl ElementCounter {
    /// Creates a counter that finds the `target_count` most common elements, if their frequencies follow Zipf's law.
    fn new(target_count: usize) -> Self {
        let bucket_width = (target_count * 1000 / 7).max(1);
        ElementCounter { tallies: BTreeMap::new(), bucket_width, row_counts: Vec::new(), total: 0 }
    }

    /// Counts the elements of one row. Each comes with its sort key.
    fn add_row(&mut self, elements: Vec<(Vec<u8>, Value)>) {
        let row = self.row_counts.len() + 1;
        let before = self.total;
        for (key, value) in elements {
            let error = self.total / self.bucket_width;
            let tally = self.tallies.entry(key).or_insert(ElementCount { value, rows: 0, error, last_row: 0 });
            if std::mem::replace(&mut tally.last_row, row) == row {
                continue;
            }

            tally.rows += 1;
            self.total += 1;
            if self.total.is_multiple_of(self.bucket_width) {
                self.tallies.retain(|_, tally| tally.rows + tally.error > error + 1);
            }
        }
        self.row_counts.push(self.total - before);
    }

    /// Returns the `target_count` most common elements at most, in the order of their sort keys.
    fn most_common(&self, target_count: usize) -> Vec<&ElementCount> {
        let cutoff = MIN_COUNT_PER_ERROR * self.total / self.bucket_width;
        let listable = self.tallies.iter().filter(|(key, tally)| tally.rows > cutoff && key.len() <= MAX_VALUE_BYTES);
        let mut common = Vec::from_iter(listable);
        common.sort_by_key(|(_, tally)| Reverse(tally.rows));
        common.truncate(target_count);

        let mut bytes = 0;
        common.retain(|(key, _)| {
            bytes += key.len();
            bytes <= MAX_LIST_BYTES
        });

        common.sort_by_key(|(key, _)| *key);
        common.into_iter().map(|(_, tally)| tally).collect()
    }

    /// Returns `bounds` evenly spaced quantiles of the rows' numbers of elements, and their average. There must be a
    /// row, and two bounds at least.
    fn count_histogram(&self, bounds: usize) -> Vec<f32> {
        let mut sorted = self.row_counts.clone();
        sorted.sort_unstable();
        let quantiles = (0..bounds).map(|at| sorted[at * (sorted.len() - 1) / (bounds - 1)] as f32);
        quantiles.chain([(self.total as f64 / sorted.len() as f64) as f32]).collect()
    }
}

impl ElementDistribution {
    /// Describes the elements of sampled `values` of the type `type_oid`. Returns `None` if the type has no
    /// [`element_type`], or if all values are NULL.
    pub(super) fn new(
        values: &[Value],
        type_oid: u32,
        collator: Option<Collator>,
        target: u32,
    ) -> SqlResult<Option<Self>> {
        let Some(element) = element_type(type_oid) else { return Ok(None) };
        let target_count = target as usize * ELEMENTS_PER_TARGET;

        let mut counter = ElementCounter::new(target_count);
        let mut with_nulls = 0;
        let mut are_arrays = false;
        for value in values {
            let mut elements = Vec::new();
            match value {
                Value::Array(array) => {
                    are_arrays = true;
                    with_nulls += usize::from(array.values.iter().any(Option::is_none));
                    for item in array.values.iter().flatten() {
                        elements.push((sort_key(item, element, collator)?, item.clone()));
                    }
                }
                Value::TsVector(lexemes) => {
                    for word in lexemes.iter().map(|lexeme| &lexeme.word) {
                        let key = [&(word.len() as u32).to_be_bytes()[..], word.as_bytes()].concat();
                        elements.push((key, Value::Text(word.clone())));
                    }
                }
                _ => continue,
            }
            counter.add_row(elements);
        }

        if counter.row_counts.is_empty() {
            return Ok(None);
        }

        let common = counter.most_common(target_count);
        let mut counts = Vec::from_iter(common.iter().map(|tally| tally.rows));
        if let (Some(least), Some(greatest)) = (counts.iter().copied().min(), counts.iter().copied().max()) {
            counts.extend([least, greatest].into_iter().chain(are_arrays.then_some(with_nulls)));
        }

        let rows = counter.row_counts.len() as f64;
        Ok(Some(ElementDistribution {
            values: common.iter().map(|tally| pg::stored::encode(element, &tally.value)).collect::<pg::Result<_>>()?,
            frequencies: counts.into_iter().map(|count| (count as f64 / rows) as f32).collect(),
            count_histogram: if are_arrays { counter.count_histogram(target.max(2) as usize) } else { Vec::new() },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(numbers: &[i32]) -> Vec<(Vec<u8>, Value)> {
        numbers.iter().map(|number| (number.to_be_bytes().to_vec(), Value::Int4(*number))).collect()
    }

    #[test]
    fn an_element_counts_once_in_a_row() {
        let mut counter = ElementCounter::new(10);
        for numbers in [vec![2, 2, 1], vec![2], vec![]] {
            counter.add_row(row(&numbers));
        }
        assert_eq!(Vec::from_iter(counter.most_common(10).iter().map(|tally| tally.rows)), [1, 2]);
        assert_eq!(counter.count_histogram(3), [0.0, 1.0, 2.0, 1.0]);
    }

    #[test]
    fn rare_elements_are_forgotten() {
        let mut counter = ElementCounter::new(1);
        (1..=10_000).for_each(|number| counter.add_row(row(&[0, number])));
        assert!(counter.tallies.len() <= counter.bucket_width);
        assert_eq!(Vec::from_iter(counter.most_common(5).iter().map(|tally| tally.rows)), [10_000]);
    }
}
