//! Texts, binary strings and bit strings.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
