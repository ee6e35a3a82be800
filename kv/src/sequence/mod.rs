//! Sequences, whose values the leader of their key hands out from memory. Pure logic, without I/O.
//!
//! ```text
//!   ── handed out ──┤ current ├── reserve ──┤ stored ├── unused ──►
//! ```
//!
//! Like PostgreSQL's WAL, the stored state runs ahead of the values that were handed out. The values in between are the
//! *reserve*. A draw from it needs only the leader's lease, and one place orders the draws of all nodes. The leader
//! refills the reserve in the background when half of it is used.
//!
//! No value is handed out twice, because:
//!
//! - A reserve belongs to the store that has committed it, and lasts only while that commit is the key's newest
//!   version. So an ordinary transaction may write the key at any time, as `setval` does.
//! - A store writes the key only if the version that it knows is still the newest.
//!
//! A reserve that is lost leaves a gap. So the leader *flushes* it, which stores the exact state, before each planned
//! change of leader.

mod allocator;
mod value;

pub(crate) use allocator::{SequenceAllocator, SequenceWrite};
pub use value::{Block, Value};
