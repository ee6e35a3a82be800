//! The PostgreSQL wire protocol: bytes to calls of a [`session::Session`], its steps to bytes.
//!
//! ```text
//!  door ── accepts, bounds ──▶ greeting ── startup, keys ──▶ connection ── one message after another
//!                                 │                              │
//!                                 └────────── wire: socket and buffers ──────────┘
//!                                          guard (PURE)   │   backend (PURE)
//!                                            decoders and encoders of pgwire
//! ```
//!
//! Messages are decoded and encoded by the crate `pgwire`. It takes much that PostgreSQL refuses, so [`guard`] looks first.
//!
//! Not done here: what a statement means, the forms of values (`session::types`), which users there are.

pub mod backend;
mod connection;
pub mod door;
mod greeting;
pub mod guard;
pub mod login;
mod socket;
pub mod wire;

pub use door::{DoorConfig, Phase, SqlDoor};
