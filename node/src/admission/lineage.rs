//! The generations of a data directory, by which a peer tells it from an older copy.
//!
//! A directory keeps the last stamp of each of its latest processes. A counter alone would not do, because an old copy
//! that runs by itself would catch up with the number that its peers remember.

use proto::wire::{Incarnation, IncarnationStamp};

/// The number of processes whose stamps a directory keeps.
const LINEAGE_MAX: usize = 32;

/// Records that the process `incarnation` has reached the directory's next generation, and returns its new stamp.
pub(super) fn advance(lineage: &mut Vec<IncarnationStamp>, incarnation: u64) -> IncarnationStamp {
    let generation = lineage.last().map_or(0, |last| last.generation) + 1;
    let stamp = IncarnationStamp { incarnation, generation };

    lineage.retain(|earlier| earlier.incarnation != incarnation);
    lineage.push(stamp);
    if lineage.len() > LINEAGE_MAX {
        lineage.remove(0);
    }
    stamp
}

/// Returns whether the directory of `process` has been through the state that `stamp` names.
pub(super) fn descends_from(process: &Incarnation, stamp: IncarnationStamp) -> bool {
    let ancestors = &process.ancestors;
    if let Some(ancestor) = ancestors.iter().find(|ancestor| ancestor.incarnation == stamp.incarnation) {
        return ancestor.generation >= stamp.generation;
    }

    // The stamp may be older than all that the directory has kept.
    ancestors.len() >= LINEAGE_MAX && stamp.generation < ancestors[0].generation
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Runs a process for each of `run_lengths`, with ids from `first_id` on. Returns all their stamps.
    fn run(lineage: &mut Vec<IncarnationStamp>, first_id: u64, run_lengths: &[usize]) -> Vec<IncarnationStamp> {
        let mut stamps = Vec::new();
        for (incarnation, length) in (first_id..).zip(run_lengths) {
            for _ in 0..*length {
                stamps.push(advance(lineage, incarnation));
            }
        }
        stamps
    }

    proptest! {
        #[test]
        fn a_directory_descends_from_all_its_stamps(run_lengths in prop::collection::vec(1..4usize, 1..80)) {
            let mut ancestors = Vec::new();
            let stamps = run(&mut ancestors, 1, &run_lengths);

            let next_process = Incarnation { ancestors, ..Incarnation::default() };
            for stamp in stamps {
                prop_assert!(descends_from(&next_process, stamp));
            }
        }

        #[test]
        fn a_copy_never_catches_up_by_running(
            before in prop::collection::vec(1..4usize, 1..40),
            by_itself in prop::collection::vec(1..50usize, 0..20),
            original_restarts: bool,
        ) {
            let mut original = Vec::new();
            run(&mut original, 1, &before);
            let mut ancestors = original.clone();
            let stamp = advance(&mut original, before.len() as u64 + u64::from(original_restarts));

            run(&mut ancestors, 1_000, &by_itself);
            let copy = Incarnation { ancestors, ..Incarnation::default() };
            prop_assert!(!descends_from(&copy, stamp));
        }
    }
}
