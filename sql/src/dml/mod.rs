//! Writing rows: the sinks of INSERT, UPDATE, DELETE and COPY.
//!
//! A sink takes rows of datums in the descriptor's column order. Where the rows come from is not its affair:
//!
//! ```text
//!   key plans, both engines, COPY, foreign-key actions ─► Target::{insert, update} ─┬─► Target::check_row, unique indexes
//!   bulk loads, table rewrites ─────────────────────────► BulkWriter::push ─────────┘
//!   at the end of the statement, or at COMMIT ──────────► Integrity: foreign keys, deferrable unique constraints
//! ```

pub mod bulk;
pub mod conflict;
pub mod entries;
pub mod foreign;
pub mod identity;
pub mod loader;
pub mod locking;
pub mod returning;
pub mod select_for;
pub mod special_indexes;
pub mod streamed;
pub mod target;
pub mod unique;

pub use bulk::{BulkWriter, Loads};
pub use foreign::{Integrity, Links, Pair};
pub use locking::{Certainty, Isolation, RowLocking};
pub use returning::Projection;
pub use target::Target;
