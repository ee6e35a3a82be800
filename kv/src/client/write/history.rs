//! Records the write histories ([`crate::storage::mvcc::history`]) of a transaction until its writes are sent to the
//! stores.

use bytes::Bytes;
use proto::wire::{Mutation, MutationKind};

use crate::storage::mvcc::history::{self, Entry};

/// Approximate memory of a recorded write, in addition to its value.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// The recorded writes of all keys in the write buffer, oldest first.
#[derive(Debug, Default)]
pub(in crate::client) struct BufferedWriteHistory {
    entries: Vec<(Bytes, Entry)>,
    value_bytes: usize,
}

fn value_len(entry: &Entry) -> usize {
    entry.value.as_ref().map_or(0, Bytes::len)
}

impl BufferedWriteHistory {
    pub(crate) fn push(&mut self, key: Bytes, entry: Entry) {
        self.value_bytes += value_len(&entry);
        self.entries.push((key, entry));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes the entries of the generations after `keep`.
    pub(in crate::client) fn roll_back_to(&mut self, keep: u64) {
        while let Some((_, entry)) = self.entries.pop_if(|(_, entry)| entry.generation > keep) {
            self.value_bytes -= value_len(&entry);
        }
    }

    /// Returns the approximate memory use in bytes. `shared` bytes of values are counted with the write buffer.
    pub(crate) fn memory_bytes(&self, shared: usize) -> usize {
        ENTRY_OVERHEAD_BYTES * self.entries.len() + self.value_bytes.saturating_sub(shared)
    }

    /// Gives the sorted `mutations` their histories. A key whose write was spilled before it was recorded gets a
    /// mutation that only carries the history.
    pub(in crate::client) fn attach_to_mutations(&self, mutations: &mut Vec<Mutation>) {
        if self.is_empty() {
            return;
        }

        // The sort is stable, so each key's entries stay oldest first.
        let mut sorted = Vec::from_iter(&self.entries);
        sorted.sort_by(|a, b| a.0.cmp(&b.0));

        let write_count = mutations.len();
        let mut index = 0;
        for key_entries in sorted.chunk_by(|a, b| a.0 == b.0) {
            let key = &key_entries[0].0;
            let entries = Vec::from_iter(key_entries.iter().map(|(_, entry)| entry.clone()));
            while index < write_count && mutations[index].key < *key {
                index += 1;
            }

            match mutations[..write_count].get_mut(index).filter(|mutation| mutation.key == *key) {
                Some(mutation) => mutation.history = history::encode(entries, written_value(mutation)),
                None => mutations.push(Mutation {
                    kind: MutationKind::Lock as i32,
                    key: key.clone(),
                    history: history::encode(entries, None),
                    ..Mutation::default()
                }),
            }
        }

        if mutations.len() > write_count {
            mutations.sort_by(|a, b| a.key.cmp(&b.key));
        }
    }
}

/// Returns the value that a mutation writes, if any.
fn written_value(mutation: &Mutation) -> Option<&Bytes> {
    matches!(mutation.kind(), MutationKind::Put | MutationKind::Insert).then_some(&mutation.value)
}
