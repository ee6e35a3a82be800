//! Faults of real processes: kills, failed disks, damaged files, lost majorities and invalid input.

mod damage;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod disks;
mod prepared;
mod recovery;
mod refusals;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod survival;
mod verify;
