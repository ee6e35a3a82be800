//! What the values of a session's settings take in memory.

use std::sync::Arc;

use catalog::error::SqlResult;
use table::memory::KeptMemory;

use super::{Settings, StoredValues};

/// A value is stored as text, and once more in the form that statements read.
const COPIES: usize = 2;
/// A custom setting without its name and value, or one schema of the search path.
const ENTRY_BYTES: usize = 80;

/// Counts the values of one [`Settings::generation`]. A prepared statement holds those that it was analysed with.
#[derive(Clone, Debug, Default)]
pub(super) struct CountedValues {
    generation: u64,
    memory: Arc<KeptMemory>,
}

impl StoredValues {
    fn bytes(&self) -> usize {
        let builtin: usize = self.builtin.iter().map(String::len).sum();
        let custom: usize = self.custom.iter().map(|(name, value)| ENTRY_BYTES + name.len() + value.len()).sum();
        builtin + custom
    }
}

impl Settings {
    /// Fails with 53200 if the session may not keep `value` in the place of the setting's present one.
    pub(super) fn check_room_for(&self, name: &str, value: &str) -> SqlResult<()> {
        let growth = match self.show(name) {
            Ok(present) => value.len().saturating_sub(present.len()),
            Err(_) => ENTRY_BYTES + name.len() + value.len(),
        };
        KeptMemory::try_new(COPIES * growth).map(drop)
    }

    /// Counts the present values for the calling task's session, if they have changed.
    #[inline]
    pub(crate) fn count_memory(&mut self) {
        if self.counted.generation != self.generation {
            let bytes = COPIES * self.values.bytes() + self.search_path.len() * ENTRY_BYTES;
            self.counted = CountedValues { generation: self.generation, memory: Arc::new(KeptMemory::new(bytes)) };
        }
    }

    /// Returns what counts the values, as of the last [`Self::count_memory`].
    pub(crate) fn memory(&self) -> &Arc<KeptMemory> {
        &self.counted.memory
    }
}
