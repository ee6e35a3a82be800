//! Backups and restores.

mod backup;
mod branches;
mod configuration;
mod degraded;
mod placement;
pub(crate) mod point_in_time;
mod restore_database;
mod standby;
