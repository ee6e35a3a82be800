//! The simulator's own tests: suites of seeds, planted bugs, and the runtime's guarantees.

#[cfg(feature = "planted-bugs")]
mod planted;
mod runtime;
mod suite;
mod verify;
