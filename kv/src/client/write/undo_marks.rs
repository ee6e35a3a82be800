//! Marks: reference-counted points in the sequence of a transaction's writes, held by savepoints and running
//! statements. The writes between two marks form a *generation*, and generations are numbered from 1.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

/// A set of `UndoMark`s. Each is a point in a transaction's sequence of writes that a savepoint or a running statement
/// still needs. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(crate) struct UndoMarks {
    mark_count_by_generation: Arc<Mutex<BTreeMap<u64, usize>>>,
    /// The counter that numbers the transaction's writes. The next write gets this value plus one as its generation.
    generation_counter: Arc<AtomicU64>,
}

/// A point in a transaction's sequence of writes, such as a savepoint or the start of a statement. It stays registered
/// until the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct UndoMark(Arc<MarkRegistration>);

#[derive(Debug)]
struct MarkRegistration {
    generation: u64,
    containing_mark_sets: [Option<UndoMarks>; 2],
    /// For a mark at the start of a statement: which later writes that statement made itself, as opposed to statements
    /// nested in it. Bit `n` of this bitmap stands for the write sequence number `generation + n`.
    statement_write_bitmap: Mutex<Vec<u64>>,
}

impl UndoMarks {
    /// Returns the generation (sequence number) of the transaction's next write. The first is 1.
    pub(crate) fn next_generation(&self) -> u64 {
        self.generation_counter.load(Ordering::Relaxed) + 1
    }

    /// Increments the generation (write sequence number), so that later writes can be told from earlier ones.
    pub(crate) fn advance_generation(&self) {
        self.generation_counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a mark for the current point in the transaction's writes. Later writes get a higher generation number.
    pub(crate) fn create_mark(&self) -> UndoMark {
        self.register_mark(None)
    }

    /// Creates a mark for the current point in the transaction's writes, and adds it to both this set and `main`.
    /// `main` is the set of all marks, which owns the write counter.
    pub(crate) fn create_mark_in_both_sets(&self, main: &UndoMarks) -> UndoMark {
        main.register_mark(Some(self.clone()))
    }

    fn register_mark(&self, other: Option<UndoMarks>) -> UndoMark {
        let generation = self.generation_counter.fetch_add(1, Ordering::Relaxed) + 1;
        let registered_in = [Some(self.clone()), other];
        for marks in registered_in.iter().flatten() {
            *marks.mark_count_by_generation.lock().entry(generation).or_default() += 1;
        }
        UndoMark(Arc::new(MarkRegistration {
            generation,
            containing_mark_sets: registered_in,
            statement_write_bitmap: Mutex::default(),
        }))
    }

    /// Returns the generations of all live `UndoMark`s, sorted.
    pub(crate) fn live_mark_generations(&self) -> Vec<u64> {
        self.mark_count_by_generation.lock().keys().copied().collect()
    }

    /// Returns whether the set is empty: all its savepoints or statements have ended.
    pub(crate) fn is_empty(&self) -> bool {
        self.mark_count_by_generation.lock().is_empty()
    }
}

impl UndoMark {
    /// Returns the generation (sequence number) of the last write before this point.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation
    }

    /// Records that the writes with the sequence number `generation` belong to the statement that began at this mark.
    pub(crate) fn record_statement_write(&self, generation: u64) {
        let bit = generation.saturating_sub(self.0.generation) as usize;
        let mut bitmap = self.0.statement_write_bitmap.lock();
        if bitmap.len() <= bit / 64 {
            bitmap.resize(bit / 64 + 1, 0);
        }
        bitmap[bit / 64] |= 1 << (bit % 64);
    }

    /// Returns whether the writes with the sequence number `generation` belong to the statement that began at this
    /// mark.
    pub(crate) fn is_statement_write(&self, generation: u64) -> bool {
        let bit = generation.saturating_sub(self.0.generation) as usize;
        self.0.statement_write_bitmap.lock().get(bit / 64).is_some_and(|word| word >> (bit % 64) & 1 == 1)
    }
}

impl Drop for MarkRegistration {
    fn drop(&mut self) {
        for marks in self.containing_mark_sets.iter().flatten() {
            let mut generations = marks.mark_count_by_generation.lock();
            if let Some(count) = generations.get_mut(&self.generation) {
                *count -= 1;
                if *count == 0 {
                    generations.remove(&self.generation);
                }
            }
        }
    }
}
