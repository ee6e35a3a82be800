//! The working memory of statements, and temporary files for data that exceeds it.
//!
//! ```text
//!   SpillSpace ── reservation ──► Reservation      an operator's share of the one pool
//!       └──────── file ─────────► SpillFile ◄───── RecordStore ◄── RowStore, Sorter
//!                                    ▲
//!                                    └─────────── SpillMultimap
//! ```
//!
//! Each write to a file is encrypted, and its tag stays in memory. A file has no name, so a crash leaves none behind.
//! Files are created through a driver, so that the simulator can spill without a disk.

mod cipher;
mod driver;
mod multimap;
mod quicksort;
mod records;
mod rows;
mod sorter;
mod space;

pub use driver::limit_open_files;
pub use multimap::SpillMultimap;
pub use records::{RecordCursor, RecordStore};
pub use rows::RowStore;
pub use sorter::{Sorter, pack, unpack};
pub use space::{Extent, Reservation, SessionQuota, SpillFile, SpillSpace};
