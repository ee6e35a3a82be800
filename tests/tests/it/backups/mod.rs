//! Backups and restores.

mod backup;
mod branches;
mod configuration;
mod copies;
mod degraded;
mod placement;
pub(crate) mod point_in_time;
mod prepared;
mod restore_database;
mod restore_table;
mod standby;
