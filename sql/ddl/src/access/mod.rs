//! Roles, owners, privileges and row security policies.

mod advice_stash;
pub mod authorize;
pub mod cluster_settings;
pub mod grant;
mod membership;
pub mod owner;
pub mod policy;
pub mod role;
