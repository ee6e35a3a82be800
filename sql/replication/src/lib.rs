//! Logical decoding: turns the change feed of `kv` into the transactions and messages of `pgoutput`.
//!
//! ```text
//!   kv::feed ──► step ──────────► decoder ─────────────► pgoutput ──► Output
//!                 │ catalogs       │ lsn: positions       │ relation: what is sent of a table
//!                 │ sorted writes  │ changes: events      │ values: text and binary forms
//! ```
//!
//! A [`Decoder`] keeps nothing but its place in time. It reads the commits of an interval from the stores' row
//! versions, so any node can resume a stream at any position that garbage collection has not passed.
//!
//! [`slots`] has the records of replication slots, and [`subscription`] the stored state and the stream of subscriptions.
//!
//! Not here: sessions, the sender's side of the replication protocol, the workers of subscriptions.

pub mod changes;
mod decoder;
mod lsn;
mod options;
mod pgoutput;
mod relation;
pub mod slots;
mod sorted_writes;
mod step;
pub mod subscription;
mod values;

pub use decoder::{Decoder, closed_timestamp};
pub use lsn::Lsn;
pub use options::OutputOptions;
pub use pgoutput::Output;
pub use step::ChangeSource;
pub use values::OutputSettings;
