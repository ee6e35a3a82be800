//! Runs the real transaction client and KV service through every order of the messages of a small scenario.
//!
//! ```text
//!   writer 1 ─┐                  ┌─ store 1   leads region A (rows 1 and 2), follows B
//!   writer 2 ─┼─ messages wait ──┼─ store 2   leads region B (rows 3 and 4), follows A
//!   reader   ─┘   in `world`     └─ PD        issues timestamps
//! ```
//!
//! Nothing arrives by itself. A *step* delivers one message, lets one log entry commit, transfers a leader, or is a
//! *fault*; then all tasks run until they wait again. A *schedule* is a sequence of steps that ends all transactions.
//! After it the remaining messages arrive, a last transaction reads all rows, and `isolation_checker` judges what the
//! clients have seen. A panic and a run that does not end are violations too. So is a transaction that a transfer alone
//! has made fail, or wait for a lock to expire.
//!
//! The simulator draws a few schedules of a large cluster from seeds. The explorer has no seed, and tries all
//! schedules of its model within its [`Bounds`].
//!
//! # Method
//!
//! A running future cannot be copied, so the search (`search`) goes back to a state by replaying the steps that led
//! there. Two ideas of CHESS (Musuvathi and Qadeer, PLDI 2007) keep that affordable:
//!
//! - Each actor is deterministic, so its state is the sequence of its inputs. Schedules that differ only in the order
//!   of steps at different actors reach the same *fingerprint*, and what follows it is explored once.
//! - In the usual order, a client goes on until it has to wait, and then any other one does. Each other step is a
//!   *reordering*, and their number can be bounded. While no client can go on, late requests and waits are in order.
//!
//! `stateright` needs states that can be cloned and hashed, so it would check a model instead of the code. `shuttle`
//! schedules tasks at its own locks and channels, which `kv` does not use, and has neither time nor fingerprints.
//!
//! # What it leaves out
//!
//! - Raft is a log whose entries commit in order, on both replicas at once. A leader learns at once that it is
//!   deposed. There are no splits, merges and restarts.
//! - A task runs from one wait to the next without interruption, so races between threads do not show.
//! - A reply arrives in the step that produces it. So the replies to parallel requests come in the order of their
//!   execution, and a reply ages no lease on its way.
//! - What is still in flight after the last transaction has ended arrives in one order, and without a fault.
//! - Time stands still, except in a fault and while nothing else can happen. All clocks agree.
//! - A client that waits for another transaction's lock asks again only after a write, a fault or a wait.

mod drivers;
mod executor;
mod known_bugs;
mod program;
mod run;
mod scenarios;
mod search;
mod step;
mod world;

pub use self::{
    known_bugs::{KNOWN_BUGS, KnownBug},
    scenarios::{Bounds, SCENARIOS, Scenario},
    search::{Counterexample, Exploration, explore},
};
