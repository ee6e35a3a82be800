//! The extension `postgis`.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
