//! A sort that can be cancelled.

use std::cmp::Ordering;

use rupg_common::Result;

use crate::interrupt;

/// So many items are sorted without a check for interrupts.
const RUN_LENGTH: usize = 1 << 13;

/// Sorts stably by a total order. Fails like [`interrupt::allocate`], and leaves the items in any order then.
pub(crate) fn sort_by<T>(items: &mut [T], order: impl Fn(&T, &T) -> Ordering) -> Result<()> {
    // The standard sort finds sorted runs. So each pass after the first only merges two of them, in linear time.
    let mut run_length = RUN_LENGTH;
    loop {
        for run in items.chunks_mut(run_length) {
            interrupt::step(run.len())?;
            interrupt::allocate(size_of_val(run))?;
            run.sort_by(&order);
        }
        if run_length >= items.len() {
            return Ok(());
        }
        run_length *= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_runs_stably() {
        let mut items = Vec::from_iter((0..3 * RUN_LENGTH + 5).map(|at| (at * 7919 % 100, at)));
        sort_by(&mut items, |left, right| left.0.cmp(&right.0)).unwrap();
        assert!(items.is_sorted());
    }
}
