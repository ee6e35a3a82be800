//! The deterministic runtime: one thread, one seed, one virtual clock. Everything is driven by its event queue.
//!
//! ```text
//!            ┌────────────── World::run ───────────────┐
//!  events ──►│ pop the earliest (time, tie, sequence)  │──► its owner paused? later.  crashed since? dropped.
//!     ▲      │ fire it                                 │
//!     │      │ poll ready tasks, in a seeded order,    │
//!     │      │ until none is ready                     │
//!     │      └─────────────────────────────────────────┘
//!     └── sleeps, messages, disk completions, faults (all of them events)
//! ```
//!
//! The simulator has its own executor instead of using tokio with paused time, for three reasons:
//! - Ready tasks run in a seeded order, not first in, first out.
//! - A task's panic fails the run with its message.
//! - tokio's `test-util` feature stays out of the binaries of a workspace build.
//!
//! Code that runs here may use `tokio::sync` and futures, but nothing that needs a tokio runtime. The `tidy` tests
//! enforce this.
//!
//! All fired events are hashed into a trace. Two runs of one seed must give the same hash.
//!
//! tokio's fixed order of tasks would hide races. The simulator also checks Raft's safety and the leases at every turn,
//! so few seeds find a bug. It runs SQL too, but not DataFusion, whose tasks and random hash keys would not repeat.

mod clock;
mod executor;
mod world;

pub use clock::{EPOCH_MS, NodeClock, NodeSpawn};
pub use world::{NodeIndex, Owner, World};
