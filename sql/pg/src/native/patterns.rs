//! Regular expressions, LIKE and SIMILAR TO.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
