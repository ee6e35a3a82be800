//! The node's code for PD (the placement driver): running the PD service, sending heartbeats to PD, and the PD client.

pub mod client;
pub(crate) mod discovery;
pub mod heartbeat;
pub mod region_one;
pub mod role;
pub mod settings;
pub mod time;

pub use client::PdClient;
pub use role::PdRole;
pub use time::ClusterClock;
