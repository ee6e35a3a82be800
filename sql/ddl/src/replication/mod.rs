//! Publications and subscriptions in the catalog.

pub mod publication;
pub mod subscription;
