//! Corrections of rupg, one file each.

pub(crate) mod nested_domains;
pub(crate) mod only;
pub(crate) mod wait_policy;
