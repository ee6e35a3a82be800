//! Numbers, dates and times.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
