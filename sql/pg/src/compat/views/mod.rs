//! Workarounds for writes through views.

pub(super) mod conflict_defaults;
pub(super) mod excluded_row;
pub(crate) mod view_columns;
pub(crate) mod view_defaults;
pub(crate) mod view_writes;
