//! Backups and restores.

mod backup;
mod branches;
mod configuration;
mod degraded;
pub(crate) mod point_in_time;
mod restore_database;
mod standby;
