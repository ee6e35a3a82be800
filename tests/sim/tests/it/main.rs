//! The simulator's own tests: suites of seeds, planted bugs, and the runtime's guarantees.

#[cfg(feature = "sql")]
mod cascades;
mod check;
#[cfg(feature = "sql")]
mod fixture;
#[cfg(feature = "sql")]
mod function_snapshots;
#[cfg(feature = "sql")]
mod handover;
#[cfg(feature = "sql")]
mod leader_reads;
#[cfg(feature = "sql")]
mod paused_machines;
#[cfg(feature = "planted-bugs")]
mod planted;
#[cfg(feature = "sql")]
mod prepared;
#[cfg(feature = "sql")]
mod read_replicas;
#[cfg(feature = "planted-bugs")]
mod recorded_seeds;
#[cfg(feature = "sql")]
mod round_trips;
#[cfg(feature = "sql")]
mod runs;
mod runtime;
#[cfg(feature = "sql")]
mod saved_requests;
#[cfg(feature = "sql")]
mod speculation;
mod suite;
mod verify;
