//! The public admin API (`flaredb.admin.v1.Admin`), which the gRPC port serves and the console calls.
//!
//! ```text
//!   request ─► keys: database, table and values become bytes ─► operations: PD stores the goal, and reaches it
//!           └► PD's lists, the gateway, the backup place ─────► messages: internal types become public ones
//! ```
//!
//! No internal message is a part of the API, so the nodes' protocol stays free to change. A caller cannot ask for
//! anything that the nodes trust each other with, such as a border that no store checks.
//!
//! This crate keeps no state but the backup that its node is taking. `pd::admin` has the operations, so any node can
//! await or cancel one, also after the node that has started it is gone.

mod backups;
mod jobs;
mod key_text;
mod keys;
mod messages;
mod operations;
mod regions;
mod service;
mod status;

use std::sync::Arc;

use gateway::Gateway;
use node::{Node, PdClient};
use parking_lot::Mutex;
use sql_port::SqlListener;
use tokio::sync::watch;
use tonic::Status;

pub use self::{
    key_text::table_name,
    messages::region as region_message,
    status::{pd_status, retry_status},
};

/// The parts of a node's process that the API reads and steers.
#[derive(Clone)]
pub struct AdminService {
    node: Arc<Node>,
    sql_listener: Arc<SqlListener>,
    /// How the node takes backups.
    pub backups: backup::LocalNode,
    stopping: watch::Receiver<bool>,
    /// The id of the operation whose backup this node is taking.
    running_backup: Arc<Mutex<Option<String>>>,
}

impl AdminService {
    /// Creates the service. Its waits and backups end when `stopping` turns true.
    pub fn new(
        node: Arc<Node>,
        sql_listener: Arc<SqlListener>,
        backups: backup::LocalNode,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        AdminService { node, sql_listener, backups, stopping, running_backup: Arc::default() }
    }

    /// Returns the node's SQL layer. Fails with UNAVAILABLE until that has started.
    pub fn sql_node(&self) -> Result<&Arc<session::SqlNode>, Status> {
        self.sql_listener.sql_node.get().ok_or_else(|| Status::unavailable("this node does not serve SQL yet"))
    }

    /// Like [`Self::sql_node`], for its gateway.
    pub fn gateway(&self) -> Result<&Arc<Gateway>, Status> {
        self.sql_node().map(|node| node.gateway())
    }

    /// Returns the client of PD. Fails with UNAVAILABLE until the node has joined a cluster.
    pub fn pd(&self) -> Result<PdClient, Status> {
        match self.node.store() {
            Some(_) => Ok(self.node.pd_client()),
            None => Err(Status::unavailable("this node has not found its cluster yet; its log says what it waits for")),
        }
    }
}
