//! `json`, `jsonb` and `jsonpath`.

use super::Entry;

pub(super) const ENTRIES: &[Entry] = &[];
