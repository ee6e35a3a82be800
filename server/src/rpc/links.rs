//! Pings over gRPC, and the routes of a node's connections: the network under [`node::links`].

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use node::{CallError, links::LinkDriver};
use platform::{
    channels::Channels,
    relay::Routes,
    stubs::{links_client::LinksClient, links_server::Links},
    tls::Tls,
};
use proto::wire::{PingRequest, PingResponse};
use tonic::{Request, Response};

use super::{
    client::with_timeout,
    services::{RpcResult, Services},
    status::call_error,
};

/// The timeout of a ping. The link counts as down before then.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Makes a ping and its answer larger than an Ethernet frame's 1,500 bytes.
const PADDING: bytes::Bytes = bytes::Bytes::from_static(&[0; 1500]);

/// Pings other nodes, and sets the routes to them.
pub struct GrpcLinks {
    /// Connections for pings alone. They ignore the relays of `routes`, and no other traffic delays them.
    ping_channels: Channels,
    ping_routes: Arc<Routes>,
    routes: Arc<Routes>,
}

impl GrpcLinks {
    /// Creates the driver for the connections that follow `routes`.
    pub fn new(tls: Option<Arc<Tls>>, routes: Arc<Routes>) -> Self {
        let ping_routes = Arc::new(routes.direct());
        GrpcLinks { ping_channels: Channels::with_routes(tls, ping_routes.clone()), ping_routes, routes }
    }
}

#[async_trait]
impl LinkDriver for GrpcLinks {
    async fn ping(&self, address: &str, request: PingRequest) -> Result<PingResponse, CallError> {
        let channel =
            self.ping_channels.to(&address.into()).map_err(|error| CallError::Unreachable(error.to_string()))?;
        let call = async {
            let response = LinksClient::new(channel).ping(PingRequest { padding: PADDING, ..request }).await;
            response.map(Response::into_inner).map_err(|status| call_error(address, &status))
        };
        with_timeout(address, PING_TIMEOUT, call).await
    }

    fn set_relay(&self, address: &str, relay: Option<&str>) {
        self.routes.set_relay(address, relay);
    }

    fn reconnect(&self, address: &str) {
        self.routes.reconnect(address);
        self.ping_routes.reconnect(address);
    }
}

#[async_trait]
impl Links for Services {
    async fn ping(&self, request: Request<PingRequest>) -> RpcResult<PingResponse> {
        Ok(Response::new(PingResponse { padding: PADDING, ..self.node.ping(request.get_ref()) }))
    }
}
