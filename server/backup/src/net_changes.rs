//! The net effect of a change log: the newest change of each key, in key order. It is found by an external merge sort,
//! so a restore needs bounded memory however long the log is.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, btree_map::Entry},
};

use bytes::Bytes;
use kv::SortedRun;
use prost::Message;
use proto::{KeyRange, wire::LoggedChange};
use table::spill::{RecordStore, SpillSpace};

/// The estimated memory of one change in [`ChangeSorter::chunk`] besides its bytes.
const ENTRY_BYTES: usize = 128;
/// The number of sorted files that are merged at a time. Each needs a file descriptor and a block of memory.
const FAN_IN: usize = 64;

fn change_at(records: &mut RecordStore, index: usize) -> anyhow::Result<Option<LoggedChange>> {
    Ok(records.get(index)?.map(LoggedChange::decode).transpose()?)
}

/// Sorts changes that arrive in any order, and that may repeat.
pub(crate) struct ChangeSorter {
    space: SpillSpace,
    chunk_bytes_max: usize,
    /// The commit timestamp and the encoded change of each key, for the changes that are in no file yet.
    chunk: BTreeMap<Vec<u8>, (u64, Vec<u8>)>,
    chunk_bytes: usize,
    /// The sorted files. Those of one level are merged into one file of the next.
    levels: Vec<Vec<RecordStore>>,
}

impl ChangeSorter {
    /// Creates a sorter that keeps about `chunk_bytes_max` in memory, and the rest in files of `space`.
    pub(crate) fn new(space: SpillSpace, chunk_bytes_max: usize) -> Self {
        ChangeSorter { space, chunk_bytes_max, chunk: BTreeMap::new(), chunk_bytes: 0, levels: Vec::new() }
    }

    /// Adds a change. Fails if a temporary file cannot be written.
    pub(crate) fn push(&mut self, change: &LoggedChange) -> anyhow::Result<()> {
        let newest = match self.chunk.entry(change.key.to_vec()) {
            Entry::Occupied(entry) if entry.get().0 >= change.commit_ts => return Ok(()),
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(new) => {
                self.chunk_bytes += ENTRY_BYTES + change.key.len();
                new.insert((0, Vec::new()))
            }
        };

        self.chunk_bytes = self.chunk_bytes - newest.1.len() + change.encoded_len();
        *newest = (change.commit_ts, change.encode_to_vec());

        if self.chunk_bytes >= self.chunk_bytes_max {
            self.spill()?;
        }
        Ok(())
    }

    fn spill(&mut self) -> anyhow::Result<()> {
        let mut file = RecordStore::on_disk(&self.space);
        for (_, encoded) in std::mem::take(&mut self.chunk).into_values() {
            file.push(&encoded)?;
        }
        self.chunk_bytes = 0;

        for level in &mut self.levels {
            level.push(file);
            if level.len() < FAN_IN {
                return Ok(());
            }
            file = merge(&self.space, std::mem::take(level))?;
        }
        self.levels.push(vec![file]);
        Ok(())
    }

    /// Ends the sort.
    pub(crate) fn finish(mut self) -> anyhow::Result<NetChanges> {
        self.spill()?;
        merge(&self.space, self.levels.into_iter().flatten().collect()).map(NetChanges)
    }
}

/// Merges sorted files into one, which has the newest change of each key.
fn merge(space: &SpillSpace, mut files: Vec<RecordStore>) -> anyhow::Result<RecordStore> {
    if files.len() == 1 {
        return Ok(files.remove(0));
    }

    let head = |files: &mut [RecordStore], file: usize, index: usize| {
        let change = change_at(&mut files[file], index)?;
        anyhow::Ok(change.map(|change| (Reverse(change.key), change.commit_ts, file, index)))
    };
    let mut heads = BinaryHeap::new();
    for file in 0..files.len() {
        heads.extend(head(&mut files, file, 0)?);
    }

    let mut merged = RecordStore::on_disk(space);
    let mut last_key = None;
    while let Some((Reverse(key), _, file, index)) = heads.pop() {
        if last_key.as_ref() != Some(&key) {
            merged.push(files[file].get(index)?.unwrap_or_default())?;
            last_key = Some(key);
        }
        heads.extend(head(&mut files, file, index + 1)?);
    }
    Ok(merged)
}

/// The newest change of each key, in key order.
pub(crate) struct NetChanges(RecordStore);

impl NetChanges {
    /// Returns the index of the first change at or after `key`.
    fn lower_bound(&mut self, key: &[u8]) -> anyhow::Result<usize> {
        let mut low = 0;
        let mut high = self.0.len();
        while low < high {
            let middle = low.midpoint(high);
            if change_at(&mut self.0, middle)?.is_some_and(|change| change.key[..] < *key) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        Ok(low)
    }

    /// Returns the first changes in `range`, up to the one at which they reach `bytes_max`.
    pub(crate) fn page(&mut self, range: &KeyRange, bytes_max: usize) -> anyhow::Result<Vec<LoggedChange>> {
        let first = self.lower_bound(&range.start)?;
        let mut page = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some(change) = change_at(&mut self.0, first + page.len())?
            && range.contains(&change.key)
        {
            bytes += change.encoded_len();
            page.push(change);
        }
        Ok(page)
    }

    /// Applies the changes to the rows of `base`, none of which lies before `range`. Offers the resulting rows of
    /// `range` to `accept` in key order. Returns the first key that it has refused, if any.
    pub(crate) fn apply(
        &mut self,
        base: &SortedRun,
        range: &KeyRange,
        mut accept: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> anyhow::Result<Option<Bytes>> {
        let mut rows = base.rows().take_while(|(key, _)| range.contains(key)).peekable();
        let mut index = self.lower_bound(&range.start)?;

        loop {
            let change = change_at(&mut self.0, index)?.filter(|change| range.contains(&change.key));
            let is_before = |key: &[u8]| change.as_ref().is_none_or(|change| *key < change.key[..]);
            while let Some((key, value)) = rows.next_if(|(key, _)| is_before(key)) {
                if !accept(key, value) {
                    return Ok(Some(Bytes::copy_from_slice(key)));
                }
            }

            let Some(LoggedChange { key, value, .. }) = change else { return Ok(None) };
            rows.next_if(|(replaced, _)| **replaced == key[..]);
            if value.is_some_and(|value| !accept(&key, &value)) {
                return Ok(Some(key));
            }
            index += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use kv::SortedRunBuilder;
    use proptest::{
        collection::{btree_set, vec},
        prelude::*,
    };

    use super::*;

    proptest! {
        #[test]
        fn the_newest_change_of_each_key_wins(
            base in btree_set(0u8..40, 0..30),
            changes in vec((0u8..40, 1u8..20), 0..150),
            chunk_bytes in 0usize..600,
        ) {
            // A key and a timestamp decide the value, as in a cluster's history. Odd timestamps are deletions.
            let value = |ts: u8| ts.is_multiple_of(2).then(|| Bytes::from(vec![ts]));
            let mut sorter = ChangeSorter::new(SpillSpace::in_memory(1 << 10), chunk_bytes);
            let mut newest = BTreeMap::from_iter(base.iter().map(|key| (*key, 0)));
            for (key, ts) in changes {
                sorter.push(&LoggedChange { key: vec![key].into(), commit_ts: ts.into(), value: value(ts) }).unwrap();
                newest.entry(key).and_modify(|known| *known = ts.max(*known)).or_insert(ts);
            }
            let mut rows = SortedRunBuilder::default();
            base.range(5..).for_each(|key| rows.push(&[*key], &[0]));
            let (mut found, range) = (Vec::new(), KeyRange::new(vec![5u8], vec![35u8]));
            let refused = sorter.finish().unwrap().apply(&rows.sort().unwrap(), &range, |key, value| {
                found.push((key[0], value[0]));
                true
            });
            prop_assert_eq!(refused.unwrap(), None);
            let expected = newest.range(5..35).filter(|(_, ts)| value(**ts).is_some()).map(|(key, ts)| (*key, *ts));
            prop_assert_eq!(found, Vec::from_iter(expected));
        }
    }
}
