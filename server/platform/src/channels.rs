//! Connections to other nodes, one per address, shared by all calls.

use std::{collections::HashMap, error::Error, io, sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{inline::Executor, tls::Tls};

/// On loopback and in a data centre a connection is there in milliseconds; a host that takes longer is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A silent connection is asked whether it lives; together these are how long a vanished host (no reset) goes unnoticed.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// See [`KEEP_ALIVE_INTERVAL`].
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Raft frames and scan pages are large; HTTP/2's 64 KiB windows would make each of them wait for its reader.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Several streams' worth.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// How many addresses are kept. A cluster has far fewer; a list that grows past it is thrown away and refilled.
const ADDRESSES_MAX: usize = 4096;

/// TCP, or TLS over TCP.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// Lazily opened connections that come back by themselves.
#[derive(Debug, Default)]
pub struct Channels {
    known: Mutex<HashMap<Arc<str>, Channel>>,
    tls: Option<Arc<Tls>>,
    /// Runs the connections, whichever thread opens one. `None`: the runtime of that thread.
    runtime: Option<tokio::runtime::Handle>,
}

impl Channels {
    /// With `tls` every connection uses mutual TLS, with the certificate that is current when the connection is made.
    pub fn new(tls: Option<Arc<Tls>>) -> Channels {
        Channels { known: Mutex::default(), tls, runtime: tokio::runtime::Handle::try_current().ok() }
    }

    /// The same with connections of its own, whose traffic does not queue before that of `self`.
    pub fn separate(&self) -> Channels {
        Channels { known: Mutex::default(), tls: self.tls.clone(), runtime: self.runtime.clone() }
    }

    /// A connection that is not shared. `limit` bounds each call.
    pub fn open(&self, address: &str, limit: Option<Duration>) -> Result<Channel, tonic::transport::Error> {
        Ok(self.lazily(address, limit.into_iter().fold(endpoint(address)?, Endpoint::timeout)))
    }

    /// A connection that is not shared, whose tasks run on `executor`.
    pub fn open_on(&self, address: &str, executor: Executor) -> Result<Channel, tonic::transport::Error> {
        Ok(self.lazily(address, endpoint(address)?.executor(executor)))
    }

    fn lazily(&self, address: &str, endpoint: Endpoint) -> Channel {
        let (address, tls) = (address.to_owned(), self.tls.clone());
        let _runtime = self.runtime.as_ref().map(tokio::runtime::Handle::enter);
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_| connect(address.clone(), tls.clone())))
    }

    /// The connection to `address` (`host:port`). Fails only on an address that can't be one.
    pub fn to(&self, address: &Arc<str>) -> Result<Channel, tonic::transport::Error> {
        let mut known = self.known.lock();
        if let Some(channel) = known.get(address) {
            return Ok(channel.clone());
        }
        if known.len() >= ADDRESSES_MAX {
            known.clear();
        }
        let channel = self.open(address, None)?;
        known.insert(address.clone(), channel.clone());
        Ok(channel)
    }
}

async fn connect(address: String, tls: Option<Arc<Tls>>) -> io::Result<TokioIo<Box<dyn Socket>>> {
    let connecting = async {
        let stream = TcpStream::connect(&address).await?;
        stream.set_nodelay(true)?;
        Ok(TokioIo::<Box<dyn Socket>>::new(match tls {
            Some(tls) => Box::new(tls.connect(stream, &address).await?),
            None => Box::new(stream),
        }))
    };
    tokio::time::timeout(CONNECT_TIMEOUT, connecting).await?
}

/// The scheme says `http` also with TLS, which is the connector's business.
fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}

/// Whether the request behind `status` certainly never left: no connection could be made.
pub fn was_never_sent(status: &Status) -> bool {
    causes(status).any(|error| error.is::<tonic::ConnectError>())
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |error| (*error).source())
}

/// Why a call has failed, in one line: the innermost cause alone.
pub fn reason(status: &Status) -> String {
    causes(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// The call has failed for a certificate, or because only one side speaks TLS.
pub fn is_tls_fault(status: &Status) -> bool {
    causes(status)
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::InvalidData)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stubs::admin_client::AdminClient;
    use proto::wire::ClusterStatusRequest;

    #[tokio::test]
    async fn a_closed_port_means_never_sent() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let channels = Channels::default();
        let address: Arc<str> = port.to_string().into();
        for _ in 0..2 {
            let mut client = AdminClient::new(channels.to(&address).unwrap());
            let status = client.cluster_status(ClusterStatusRequest {}).await.unwrap_err();
            assert!(was_never_sent(&status), "{status:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_that_breaks_may_have_been_sent() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Arc<str> = listener.local_addr().unwrap().to_string().into();
        let breaking = async { drop(listener.accept().await.unwrap()) };
        let mut client = AdminClient::new(Channels::default().to(&address).unwrap());
        let (status, ()) = tokio::join!(client.cluster_status(ClusterStatusRequest {}), breaking);
        assert!(!was_never_sent(&status.unwrap_err()));
    }
}
