//! The repair of a damaged table file (SST) of the state engine. It costs only the replicas that cannot be read.
//!
//! ```text
//!   failed read ─► the engine finds the file, and goes through its keys region by region:
//!                    readable    written again, above a range tombstone
//!                    unreadable  the replica installs a snapshot of its leader (`region::repair`)
//!               ─► newer tombstones cover the whole file ─► the next start drops it
//! ```
//!
//! No record is deleted before its replacement has been read whole. Each step leaves a valid store, so a crash only
//! loses the progress: the damage is found again, and the repair starts over.

use proto::KeyRange;

/// The keys of a damaged file that no newer range tombstone covers yet. The default has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct RepairProgress {
    untried_ranges: Vec<KeyRange>,
    unreadable_ranges: Vec<KeyRange>,
    retry_count: usize,
}

impl RepairProgress {
    /// Begins the repair of a file whose keys are in `range`.
    pub(crate) fn new(range: KeyRange) -> Self {
        RepairProgress { untried_ranges: vec![range], ..RepairProgress::default() }
    }

    /// Returns the first range that has not been read yet.
    pub(crate) fn next_untried_range(&self) -> Option<KeyRange> {
        self.untried_ranges.first().cloned()
    }

    /// Returns an unreadable range to try again, each in turn. Its replica may be gone by now.
    pub(crate) fn next_range_to_retry(&mut self) -> Option<KeyRange> {
        self.retry_count += 1;
        let position = self.retry_count.checked_rem(self.unreadable_ranges.len())?;
        Some(self.unreadable_ranges[position].clone())
    }

    /// Records a range tombstone that is newer than the file.
    pub(crate) fn mark_overwritten(&mut self, range: &KeyRange) {
        subtract_range(&mut self.untried_ranges, range);
        subtract_range(&mut self.unreadable_ranges, range);
    }

    /// Records that a read of `range` has failed.
    pub(crate) fn mark_unreadable(&mut self, range: &KeyRange) {
        self.unreadable_ranges.extend(self.untried_ranges.iter().filter_map(|untried| untried.intersect(range)));
        subtract_range(&mut self.untried_ranges, range);
    }

    /// The ranges that only another replica can restore.
    pub(crate) fn unreadable_ranges(&self) -> &[KeyRange] {
        &self.unreadable_ranges
    }

    /// Returns whether the file has nothing left that a read could need.
    pub(crate) fn is_complete(&self) -> bool {
        self.untried_ranges.is_empty() && self.unreadable_ranges.is_empty()
    }
}

/// Removes the keys of `subtrahend` from `ranges`.
pub(crate) fn subtract_range(ranges: &mut Vec<KeyRange>, subtrahend: &KeyRange) {
    for range in std::mem::take(ranges) {
        let Some(overlap) = range.intersect(subtrahend) else {
            ranges.push(range);
            continue;
        };

        if range.start < overlap.start {
            ranges.push(KeyRange::new(range.start, overlap.start));
        }
        if overlap.end != range.end {
            ranges.push(KeyRange::new(overlap.end, range.end));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns a range of one-byte keys. An `end` of 0 is no bound.
    fn range(start: u8, end: u8) -> KeyRange {
        KeyRange::new(vec![start], if end == 0 { Vec::new() } else { vec![end] })
    }

    proptest! {
        #[test]
        fn a_key_is_pending_until_it_is_overwritten(
            steps in prop::collection::vec((any::<bool>(), 0..12u8, 0..12u8), 0..20),
        ) {
            let file = range(2, 10);
            let mut progress = RepairProgress::new(file.clone());
            let mut tombstones = Vec::new();
            let mut failed_reads = Vec::new();
            for (is_overwritten, start, end) in steps {
                if is_overwritten {
                    progress.mark_overwritten(&range(start, end));
                    tombstones.push(range(start, end));
                } else {
                    progress.mark_unreadable(&range(start, end));
                    failed_reads.push(range(start, end));
                }
            }

            let mut is_any_pending = false;
            for key in 0..13u8 {
                let count = |ranges: &[KeyRange]| ranges.iter().filter(|range| range.contains(&[key])).count();
                let is_pending = file.contains(&[key]) && count(&tombstones) == 0;
                let has_failed = count(&failed_reads) > 0;
                prop_assert_eq!(count(&progress.untried_ranges), usize::from(is_pending && !has_failed));
                prop_assert_eq!(count(progress.unreadable_ranges()), usize::from(is_pending && has_failed));
                is_any_pending |= is_pending;
            }
            prop_assert_eq!(progress.is_complete(), !is_any_pending);
        }
    }
}
