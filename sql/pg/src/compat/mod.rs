//! Corrections of rupg, one file each.

pub(crate) mod only;
pub(crate) mod wait_policy;
