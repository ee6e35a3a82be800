//! PostgreSQL's geometric types.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
