//! Workarounds for row values and their fields.

pub(crate) mod anonymous_rows;
pub(super) mod computed_fields;
pub(crate) mod row_domains;
pub(super) mod row_expansion;
pub(crate) mod stored_in_lists;
