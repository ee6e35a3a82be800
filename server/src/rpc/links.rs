//! Pings, and the routes of a node's connections: the network under [`node::links`].
//!
//! Every node pings every other, so pings are most of an idle cluster's messages. They travel as plain frames, which
//! take one write each way. A gRPC call takes five writes, and opens a stream.

use std::{io, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use node::{CallError, Node, links::LinkDriver};
use platform::{channels::Channels, clock::Tasks, relay::Routes, tls::Tls};
use prost::Message;
use proto::wire::{PingRequest, PingResponse};

use super::frames::{FrameKind, calls::FrameCalls};

/// The timeout of a ping. The link counts as down before then.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Makes a ping and its answer larger than an Ethernet frame's 1,500 bytes.
const PADDING: Bytes = Bytes::from_static(&[0; 1500]);

/// Pings other nodes, and sets the routes to them.
pub struct FrameLinks {
    /// Connections for pings alone. They ignore the relays of `routes`, and no other traffic delays them.
    pings: FrameCalls,
    ping_routes: Arc<Routes>,
    routes: Arc<Routes>,
}

impl FrameLinks {
    /// Creates the driver for the connections that follow `routes`. Its own connections will run in `tasks`.
    pub fn new(tls: Option<Arc<Tls>>, routes: Arc<Routes>, tasks: Tasks) -> Self {
        let ping_routes = Arc::new(routes.direct());
        let channels = Arc::new(Channels::with_routes(tls, ping_routes.clone()));
        FrameLinks { pings: FrameCalls::with_one_lane(channels, tasks), ping_routes, routes }
    }
}

#[async_trait]
impl LinkDriver for FrameLinks {
    async fn ping(&self, address: &str, request: PingRequest) -> Result<PingResponse, CallError> {
        let request = PingRequest { padding: PADDING, ..request };
        self.pings.call(address, FrameKind::Ping, &request, PING_TIMEOUT).await
    }

    fn set_relay(&self, address: &str, relay: Option<&str>) {
        self.routes.set_relay(address, relay);
    }

    fn reconnect(&self, address: &str) {
        self.routes.reconnect(address);
        self.ping_routes.reconnect(address);
    }
}

/// Returns the encoded answer of `node` to an encoded ping. Fails if the ping is malformed.
pub(super) fn answer_ping(node: &Node, ping: Bytes) -> io::Result<Vec<u8>> {
    let request = PingRequest::decode(ping)?;
    Ok(PingResponse { padding: PADDING, ..node.ping(&request) }.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt;
    use platform::socket::FRAMES_MARKER;
    use proto::wire::LinkLatency;
    use tokio::{io::AsyncReadExt, net::TcpListener};

    use super::*;
    use crate::rpc::frames::serve::serve;

    /// Answers the pings on each connection. An answer's only link has the number of its connection as the store id.
    async fn answer_pings(listener: TcpListener, padded_pings: Arc<AtomicU64>) {
        for store_id in 1..100 {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert_eq!(socket.read_u8().await.unwrap(), FRAMES_MARKER);

            let padded_pings = padded_pings.clone();
            let connection = serve(Box::new(socket), move |frame| {
                if frame.kind == FrameKind::Ping && frame.payload.len() > 1500 {
                    padded_pings.fetch_add(1, Ordering::Relaxed);
                }
                let links = vec![LinkLatency { store_id, latency_us: 0 }];
                let answer = PingResponse { links, ..PingResponse::default() };
                Ok(Some(std::future::ready(answer.encode_to_vec()).boxed()))
            });
            Tasks::default().run("connection", connection.map(drop));
        }
    }

    #[tokio::test]
    async fn pings_fill_a_packet_and_keep_one_direct_connection_until_a_reconnect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let padded_pings = Arc::<AtomicU64>::default();
        Tasks::default().run("peer", answer_pings(listener, padded_pings.clone()));

        let links = FrameLinks::new(None, Arc::default(), Tasks::default());
        let connection_of_ping = async || {
            let answer = links.ping(&address, PingRequest::default()).await.ok()?;
            Some(answer.links[0].store_id)
        };
        assert_eq!(connection_of_ping().await, Some(1));
        links.set_relay(&address, Some("no address"));
        assert_eq!(connection_of_ping().await, Some(1));
        assert_eq!(padded_pings.load(Ordering::Relaxed), 2);

        // The first ping may still meet the connection that is being closed.
        links.reconnect(&address);
        _ = connection_of_ping().await;
        assert_eq!(connection_of_ping().await, Some(2));
    }
}
