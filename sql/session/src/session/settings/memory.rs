//! What the values of a session's settings take in memory.

use std::{collections::BTreeMap, sync::Arc};

use catalog::error::SqlResult;
use memory::KeptMemory;

use super::store::Settings;

/// A value is stored as text, and once more in the form that statements read.
const COPIES: usize = 2;
/// A custom setting without its name and value, or one schema of the search path.
const ENTRY_BYTES: usize = 80;

/// Counts the values of one [`Settings::generation`]. A prepared statement holds those that it was analysed with.
#[derive(Clone, Debug, Default)]
pub(super) struct CountedValues {
    generation: u64,
    memory: Arc<KeptMemory>,
    /// The size of the present custom settings, of which there may be too many to sum them for each SET.
    custom_bytes: usize,
}

impl CountedValues {
    pub(super) fn set_custom(&mut self, custom: &BTreeMap<String, String>) {
        self.custom_bytes = custom.iter().map(|(name, value)| custom_bytes(name, value)).sum();
    }

    pub(super) fn replace_custom(&mut self, name: &str, old: Option<&String>, new: &str) {
        let old_bytes = old.map_or(0, |old| custom_bytes(name, old));
        self.custom_bytes = (self.custom_bytes + custom_bytes(name, new)).saturating_sub(old_bytes);
    }
}

fn custom_bytes(name: &str, value: &str) -> usize {
    ENTRY_BYTES + name.len() + value.len()
}

impl Settings {
    /// Fails with 53200 if the session may not keep `value` in the place of the setting's present one.
    pub(super) fn check_room_for(&self, name: &str, value: &str) -> SqlResult<()> {
        let growth = match self.show(name) {
            Ok(present) => value.len().saturating_sub(present.len()),
            Err(_) => custom_bytes(name, value),
        };
        KeptMemory::try_new(COPIES * growth).map(drop)
    }

    /// Counts the present values for the calling task's session, if they have changed.
    #[inline]
    pub(crate) fn count_memory(&mut self) {
        if self.counted.generation != self.generation {
            let builtin_bytes: usize = self.values.builtin.iter().map(String::len).sum();
            let bytes = COPIES * (builtin_bytes + self.counted.custom_bytes) + self.search_path.len() * ENTRY_BYTES;
            self.counted.memory = Arc::new(KeptMemory::new(bytes));
            self.counted.generation = self.generation;
        }
    }

    /// Returns what counts the values, as of the last [`Self::count_memory`].
    pub(crate) fn memory(&self) -> &Arc<KeptMemory> {
        &self.counted.memory
    }
}
