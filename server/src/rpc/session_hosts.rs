//! Finds and reaches the node to which a SQL session is relayed: the network under [`sql_port::relay`].

use std::{io, os::fd::OwnedFd, sync::Arc};

use futures::future::BoxFuture;
use kv::Pd;
use node::Node;
use platform::{channels::Channels, socket::Socket};
use sql_port::relay::Peers;

/// The other nodes of the cluster, as hosts of this node's sessions.
pub struct SessionHosts {
    /// This node, which knows PD and the addresses of the stores.
    pub node: Arc<Node>,
    /// Opens the connections, with the node's certificate.
    pub channels: Arc<Channels>,
}

impl Peers for SessionHosts {
    fn find_host(&self, database: u32) -> BoxFuture<'_, io::Result<Option<String>>> {
        Box::pin(async move {
            let leader = self.node.pd_client().database_leader(database).await.map_err(io::Error::other)?;
            let own_store = self.node.running_store().map(|(_, store)| store);
            Ok(leader.filter(|store| Some(*store) != own_store).and_then(|store| self.node.store_address(store)))
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<(Box<dyn Socket>, OwnedFd)>> {
        Box::pin(self.channels.connect_for_session(address))
    }
}
