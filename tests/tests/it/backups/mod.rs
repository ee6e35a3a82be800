//! Backups and restores.

mod backup;
pub(crate) mod point_in_time;
mod restore_database;
