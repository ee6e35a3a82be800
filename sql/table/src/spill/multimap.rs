//! A map from a number to several numbers, which spills to disk.
//!
//! New entries are in a tree. A full tree is written to a temporary file as a sorted run of pages, and only the key
//! range of each page stays in memory. So a lookup reads about one page of each run.

use std::{collections::BTreeSet, ops::RangeInclusive};

use catalog::error::SqlResult;

use super::{Extent, SpillFile, SpillSpace};

/// The number of entries in a page of 4 KiB, which a lookup reads as a whole.
const ENTRIES_PER_PAGE: usize = 256;

/// A map from `u64` keys to sets of `u64` values, with a bounded number of entries in memory.
pub struct SpillMultimap {
    space: SpillSpace,
    max_entries_in_memory: usize,
    recent_entries: BTreeSet<(u64, u64)>,
    /// The pages of each sorted run in `file`.
    runs: Vec<Vec<Page>>,
    file: Option<SpillFile>,
}

struct Page {
    keys: RangeInclusive<u64>,
    extent: Extent,
}

impl SpillMultimap {
    /// Creates an empty map, which writes a run to `space` whenever it has `max_entries_in_memory` entries in memory.
    pub fn new(space: &SpillSpace, max_entries_in_memory: usize) -> Self {
        SpillMultimap {
            space: space.clone(),
            max_entries_in_memory,
            recent_entries: BTreeSet::new(),
            runs: Vec::new(),
            file: None,
        }
    }

    /// Adds `value` to the values of `key`. Fails with 53100 if the disk is full, and then keeps all earlier entries.
    pub fn insert(&mut self, key: u64, value: u64) -> SqlResult<()> {
        if self.recent_entries.len() >= self.max_entries_in_memory {
            self.write_run()?;
        }
        self.recent_entries.insert((key, value));
        Ok(())
    }

    /// Returns those values of `key` that are in memory.
    pub fn recent_values(&self, key: u64) -> impl Iterator<Item = u64> {
        self.recent_entries.range((key, 0)..=(key, u64::MAX)).map(|(_, value)| *value)
    }

    /// Returns all values of `key`. Fails with XX001 or 58030 if the temporary file cannot be read.
    pub fn values(&self, key: u64) -> SqlResult<BTreeSet<u64>> {
        let mut values: BTreeSet<u64> = self.recent_values(key).collect();
        let Some(file) = &self.file else { return Ok(values) };

        let mut content = Vec::new();
        for run in &self.runs {
            let first_page = run.partition_point(|page| *page.keys.end() < key);
            for page in run[first_page..].iter().take_while(|page| page.keys.contains(&key)) {
                file.read(page.extent, &mut content)?;
                let (numbers, _) = content.as_chunks::<8>();
                let (entries, _) = numbers.as_chunks::<2>();
                for [entry_key, value] in entries {
                    if u64::from_le_bytes(*entry_key) == key {
                        values.insert(u64::from_le_bytes(*value));
                    }
                }
            }
        }
        Ok(values)
    }

    /// Moves the entries in memory to a new run.
    fn write_run(&mut self) -> SqlResult<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.space.file()?,
        };
        let file = self.file.insert(file);

        let mut run = Vec::new();
        let mut content = Vec::new();
        let mut entries = self.recent_entries.iter().copied().peekable();
        while let Some(&(first_key, _)) = entries.peek() {
            let mut last_key = first_key;
            content.clear();
            for (key, value) in entries.by_ref().take(ENTRIES_PER_PAGE) {
                content.extend_from_slice(&key.to_le_bytes());
                content.extend_from_slice(&value.to_le_bytes());
                last_key = key;
            }
            run.push(Page { keys: first_key..=last_key, extent: file.append(&content)? });
        }

        self.runs.push(run);
        self.recent_entries.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_across_pages_and_runs() {
        let mut map = SpillMultimap::new(&SpillSpace::in_memory(0), 1000);
        let key_of = |value: u64| if value.is_multiple_of(3) { 40 } else { value % 50 * 2 };
        for value in 0..3500 {
            map.insert(key_of(value), value).unwrap();
        }
        assert_eq!((map.runs.len(), map.recent_entries.len()), (3, 500));

        for key in 0..=100 {
            let values: BTreeSet<u64> = (0..3500).filter(|value| key_of(*value) == key).collect();
            assert_eq!(map.values(key).unwrap(), values, "{key}");
        }
    }

    #[test]
    fn a_full_disk_loses_no_entry() {
        let mut map = SpillMultimap::new(&SpillSpace::with_quota(0, 0), 1);
        map.insert(1, 10).unwrap();
        assert!(map.insert(2, 20).is_err());
        assert_eq!(map.values(1).unwrap(), BTreeSet::from([10]));
    }
}
