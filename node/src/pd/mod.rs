//! This node's part of PD: the role that it may hold, its heartbeats, and the client that finds the current PD.

pub mod client;
pub mod heartbeat;
pub mod region_one;
pub mod role;

pub use client::PdClient;
pub use role::PdRole;
