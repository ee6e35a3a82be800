//! Support for tests that span several crates: repository-wide code checks, and tests on real processes.
//!
//! ```text
//! tests/it/tidy/   code rules: size limits, dependencies between crates, banned calls and words
//! tests/it/…       a few clusters of real `flaredb` processes: kill -9, pause, restart; real clients
//! src/source       the input of tidy: source files, split into code, comments, strings and inline tests
//! src/cluster      starts, kills and queries real processes
//! src/postgres     a real PostgreSQL, the oracle of tests/slt
//! src/diff         runs random statements and programs on both servers, and shrinks the differences
//! src/power        simulates power loss by discarding a killed process's unsynced writes
//! src/clock        gives a process a wrong wall clock
//! src/names        gives a process host names that a test controls
//! ```
//!
//! No test sleeps for a fixed time. [`wait::until`] polls until a condition holds, and fails with the last observed
//! state when its deadline passes.
//!
//! Faults that real processes cannot produce on demand (reordered messages, torn writes, a lease that expires at a
//! particular moment) are tested by the simulator, `tests/sim`.

pub mod clock;
pub mod cluster;
pub mod diff;
pub mod known_failures;
pub mod lock_waits;
pub mod names;
pub mod ports;
pub mod postgres;
pub mod power;
mod shim;
pub mod source;
pub mod wait;

use std::{env, process::Command};

/// Returns a command for the Python that has psycopg and selenium: `FLAREDB_PYTHON`, which `./dev` sets, or else the
/// `python3` in PATH.
pub fn python() -> Command {
    Command::new(env::var_os("FLAREDB_PYTHON").unwrap_or_else(|| "python3".into()))
}
