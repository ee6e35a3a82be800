//! The extensions, but for `postgis`.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
