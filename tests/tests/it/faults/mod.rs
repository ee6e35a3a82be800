//! Faults of real processes: kills, failed disks, damaged files, lost majorities and invalid input.

mod branches;
mod clocks;
mod copies;
mod damage;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod disks;
mod encryption;
mod fork;
mod prepared;
mod read_errors;
mod recovery;
mod refusals;
mod repair;
mod reused_addresses;
mod stalls;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod survival;
mod together;
mod verify;
