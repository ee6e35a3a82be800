//! Text search.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
