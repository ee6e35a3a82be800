//! Fill sources: a table begins as a copy of another one at a past timestamp, and gets its keys when they are first
//! touched. The tables of a branch have them.
//!
//! ```text
//!   request ─► are its keys known to be filled? ── yes ──► the leader
//!                  │ no                                        ▲
//!                  └─► scan the source at T ─► load the keys at T under the table's own prefix
//! ```
//!
//! This *gate* stands before each read by keys (`Client::fill_for_reads`), and before each lock and write
//! (`Client::fill_for_writes`). It cuts each scan off at the end of its filled part (`Client::fill_for_scans`).
//! Stores know nothing of fill sources.
//!
//! A fill leaves room for other writers (`room`). Without room, a read combines the table with its source
//! (`read_through`), and a write fills only its own keys.
//!
//! A fill needs no lock. Two fills write the same versions, and the table's own writes lie above T. A filled span stays
//! filled, so each client remembers its own in memory (`unfilled`), and may forget them.
//!
//! Whoever sets a fill source must claim the table and its source at T, until all spans are filled
//! ([`crate::TableClaims`]). Then no delete marker is collected before a late fill has arrived. Afterwards stores refuse
//! a fill below the safe point, so it brings no row back.
//!
//! A fill writes below timestamps that followers already serve. So a table with a fill source is read from leaders
//! only, and so is every snapshot from before the end of the last fill. A speculation reads further tables at the
//! leaders, by rules that pass no gate, so the caller must not begin one where it could meet a fill source.
//!
//! State: `state`, with `unfilled` and `room`. Operations: `fill` and `read_through`.

pub(super) mod fill;
mod read_through;
pub(super) mod room;
pub(super) mod state;
pub(super) mod unfilled;
