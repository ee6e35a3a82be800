//! Working memory of statements, and temporary files for what exceeds it.
//!
//! ```text
//!   SpillSpace ── reservation ──► Reservation      an operator's share of the one pool
//!       └──────── file ─────────► SpillFile ◄───── RecordStore ◄── RowStore
//! ```
//!
//! Files come through a driver, so the simulator spills without a disk.

mod driver;
mod records;
mod rows;
mod space;

pub use records::{RecordCursor, RecordStore};
pub use rows::RowStore;
pub use space::{Reservation, SpillFile, SpillSpace};
