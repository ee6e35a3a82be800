//! Decides which of a log file's allocated bytes are written as zeros ahead of the records. Pure logic, without I/O.
//!
//! A file system notes on its own disk blocks which allocated blocks have never been written. So a sync of records that
//! have entered a new block also writes that note, which on ext4 takes half as long again. Zeros pay for it once for
//! many syncs. Large records would gain little, and have their bytes written twice.

use std::ops::Range;

/// The bytes of zeros that are written at a time. The next sync waits for them.
pub(super) const STEP_BYTES: usize = 256 << 10;
/// The size of the largest write that counts as small.
const SMALL_WRITE_BYTES: u64 = 32 << 10;
/// Zeros are written only after this many small writes in a row.
const MIN_SMALL_WRITES: u32 = 32;

#[derive(Default)]
pub(super) struct ZeroFill {
    /// The part of the file that is allocated, and has never been written.
    unwritten: Range<u64>,
    small_write_count: u32,
}

impl ZeroFill {
    pub(super) fn on_allocated(&mut self, range: Range<u64>) {
        let is_adjacent = !self.unwritten.is_empty() && self.unwritten.end == range.start;
        self.unwritten = if is_adjacent { self.unwritten.start..range.end } else { range };
    }

    /// Notes that records were appended. Returns the bytes behind them that are to be filled now.
    pub(super) fn on_written(&mut self, records: Range<u64>) -> Option<Range<u64>> {
        let is_small = records.end - records.start <= SMALL_WRITE_BYTES;
        self.small_write_count = if is_small { self.small_write_count.saturating_add(1) } else { 0 };
        if records.end <= self.unwritten.start {
            return None;
        }

        let step = if self.small_write_count >= MIN_SMALL_WRITES { STEP_BYTES as u64 } else { 0 };
        let zeros = records.end..self.unwritten.end.min(records.end + step);
        self.unwritten.start = zeros.start.max(zeros.end);
        (!zeros.is_empty()).then_some(zeros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends writes of these sizes to a file with 1 MiB of new space, and returns the zeros' bounds in KiB.
    fn zeros_for(sizes_kib: impl IntoIterator<Item = u64>) -> Vec<[u64; 2]> {
        let mut fill = ZeroFill::default();
        fill.on_allocated(0..1 << 20);
        let mut end = 0;
        let append = |kib: u64| {
            end += kib << 10;
            fill.on_written(end - (kib << 10)..end)
        };
        sizes_kib.into_iter().filter_map(append).map(|zeros| [zeros.start >> 10, zeros.end >> 10]).collect()
    }

    #[test]
    fn small_writes_get_zeros_up_to_the_end_of_the_allocation() {
        assert_eq!(zeros_for([1; 2000]), [[32, 288], [289, 545], [546, 802], [803, 1024]]);
    }

    #[test]
    fn writes_among_large_ones_get_none() {
        assert!(zeros_for([1, 1, 1, 64].repeat(12)).is_empty());
    }

    #[test]
    fn a_recycled_file_gets_none() {
        let mut fill = ZeroFill::default();
        assert!((0..100).all(|offset| fill.on_written(offset..offset + 1).is_none()));
    }
}
