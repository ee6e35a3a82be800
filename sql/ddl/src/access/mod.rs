//! Roles, owners, privileges, row security policies, and the cluster's configuration.

mod advice_stash;
pub mod authorize;
mod configuration;
pub mod grant;
mod membership;
pub mod owner;
pub mod policy;
pub mod role;
