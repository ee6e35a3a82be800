//! Tells [`sql_port::relay`] which nodes the cluster has, and which of them leads a database.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use kv::Pd;
use node::Node;
use sql_port::relay::Peers;

/// The other nodes of the cluster, as hosts of this node's sessions.
pub struct SessionHosts {
    /// This node, which knows PD and the addresses of the stores.
    pub node: Arc<Node>,
    /// The gRPC address at which the other nodes reach it.
    pub own_address: String,
}

impl Peers for SessionHosts {
    fn find_leader(&self, database: u32) -> BoxFuture<'_, io::Result<Option<String>>> {
        Box::pin(async move {
            let leader = self.node.pd_client().database_leader(database).await.map_err(io::Error::other)?;
            let own_store = self.node.running_store().map(|(_, store)| store);
            Ok(leader.filter(|store| Some(*store) != own_store).and_then(|store| self.node.store_address(store)))
        })
    }

    fn cluster(&self) -> u64 {
        self.node.running_store().map_or(0, |(cluster, _)| cluster.0)
    }

    fn members(&self) -> Vec<String> {
        self.node.member_addresses()
    }

    fn other_members(&self) -> Vec<String> {
        let mut members = self.members();
        // A replaced store has the address of its successor.
        members.sort();
        members.dedup();
        members.retain(|address| *address != self.own_address);
        members
    }
}
