//! Workarounds for the actions of rewrite rules (CREATE RULE).

pub(crate) mod late_arbiters;
pub(crate) mod rule_notify;
pub(crate) mod rule_returning;
pub(crate) mod rule_rows;
