//! The functions of the catalog and the session, and those of the remaining types.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
