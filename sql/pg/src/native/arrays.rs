//! Arrays, rows, ranges and multiranges.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
