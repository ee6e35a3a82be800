//! The entry node's side of a relayed session: finds a host, hands the session over, and copies its bytes.

use std::{
    convert::Infallible,
    io,
    os::fd::OwnedFd,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use futures::future::{BoxFuture, join_all};
use gateway::cancel::CancelToken;
use kv::Clock;
use platform::{clock::SystemClock, socket::Socket};
use rustix::net::sockopt::set_socket_keepalive;
use session::ConnectionSettings;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    sync::SemaphorePermit,
    time::timeout,
};

use super::{
    SessionRelay,
    messages::{self, HostRequest, HostRequestBody, HostResponse, Login, Refusal},
};
use crate::{Phase, SqlListener, keepalive::Keepalive, wire::MessageStream};

/// The longest time by which the search for a host and its answer delay a login.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit for telling a host of a shutdown. It is below the grace that sessions get.
const SHUTDOWN_NOTICE_TIMEOUT: Duration = Duration::from_secs(3);
/// The size of the buffer of each direction, in bytes: that of the longest TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Gives a host up after its machine has not answered for 10 s. The client's own keepalives reach only the entry node.
const HOST_KEEPALIVE: ConnectionSettings = ConnectionSettings {
    keepalive_idle: Duration::from_secs(5),
    keepalive_interval: Duration::from_secs(1),
    keepalive_count: 5,
    user_timeout_ms: 0,
    check_interval: Some(Duration::from_secs(5)),
};

/// The other nodes of the cluster, as hosts of sessions.
pub trait Peers: Send + Sync {
    /// Returns the gRPC address of the node that leads the data of the database with this oid. Returns `None` if that
    /// is this node, or if no single node does. Fails if PD does not answer.
    fn find_host(&self, database: u32) -> BoxFuture<'_, io::Result<Option<String>>>;

    /// Opens an authenticated connection to the node at `address`, and returns it with a duplicate of its descriptor.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<(Box<dyn Socket>, OwnedFd)>>;
}

/// Counts a client in [`SessionRelay::clients_by_host`] until it is dropped.
struct ClientRegistration<'a> {
    relay: &'a SessionRelay,
    host: String,
}

impl<'a> ClientRegistration<'a> {
    fn new(relay: &'a SessionRelay, host: String) -> Self {
        *relay.clients_by_host.lock().entry(host.clone()).or_default() += 1;
        ClientRegistration { relay, host }
    }
}

impl Drop for ClientRegistration<'_> {
    fn drop(&mut self) {
        let mut clients_by_host = self.relay.clients_by_host.lock();
        match clients_by_host.get_mut(&self.host) {
            Some(clients) if *clients > 1 => *clients -= 1,
            _ => drop(clients_by_host.remove(&self.host)),
        }
    }
}

/// The connection to a host that has accepted a session.
pub(crate) struct HostConnection<'a> {
    socket: Box<dyn Socket>,
    /// Terminated by the keepalive monitor once the host has closed the connection.
    host_closure: CancelToken,
    _keepalive: Keepalive,
    _registration: ClientRegistration<'a>,
    _permit: SemaphorePermit<'a>,
}

/// The result of offering a session to the node that leads its data.
enum Handover<'a> {
    /// No other node leads the data.
    NoHost,
    Acceptance(HostConnection<'a>),
    Refusal(Refusal),
}

impl SqlListener {
    /// Offers a session to the node that leads the data of `database`, and returns the connection to it. Returns `None`
    /// if the session is to run here. Fails with 53300 if the host has reached a `CONNECTION LIMIT`.
    pub(crate) async fn hand_over(&self, database: u32, login: Login) -> Result<Option<HostConnection<'_>>, SqlError> {
        let reason = match timeout(HANDOVER_TIMEOUT, self.offer_session(database, login)).await {
            Ok(Ok(Handover::NoHost)) => return Ok(None),
            // A shutdown that begins after this check finds the client registered here, and its session on the host.
            Ok(Ok(Handover::Acceptance(host))) if self.phase() == Phase::Serving => {
                self.relay.relayed_total.fetch_add(1, Ordering::Relaxed);
                return Ok(Some(host));
            }
            Ok(Ok(Handover::Acceptance(_))) => "this node is about to stop".to_owned(),
            Ok(Ok(Handover::Refusal(Refusal::ConnectionLimit(message)))) => {
                return Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, message));
            }
            Ok(Ok(Handover::Refusal(Refusal::Unavailable(reason)))) => reason,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "PD or the host has not answered in time".to_owned(),
        };

        tracing::debug!(database, reason, "a session is not relayed");
        self.relay.fallbacks_total.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    async fn offer_session(&self, database: u32, login: Login) -> io::Result<Handover<'_>> {
        let Some(peers) = self.relay.peers.get() else { return Ok(Handover::NoHost) };
        let Some(address) = peers.find_host(database).await? else { return Ok(Handover::NoHost) };

        let permit = self.relay_permits.try_acquire();
        let permit = permit.map_err(|_| io::Error::other("the limit of open files allows no more relayed sessions"))?;
        let (mut socket, descriptor) = peers.connect(&address).await?;
        set_socket_keepalive(&descriptor, true)?;
        let registration = ClientRegistration::new(&self.relay, address);
        if let Some(refusal) = self.call_host(&mut socket, HostRequestBody::Open(login)).await?.refusal {
            return Ok(Handover::Refusal(refusal));
        }

        let host_closure = CancelToken::default();
        let keepalive = Keepalive::new(Arc::new(descriptor), HOST_KEEPALIVE, host_closure.clone(), &self.tasks);
        let host = HostConnection {
            socket,
            host_closure,
            _keepalive: keepalive,
            _registration: registration,
            _permit: permit,
        };
        Ok(Handover::Acceptance(host))
    }

    /// Tells the hosts of this node's clients that it has entered `phase`. A failure is only logged, because their
    /// sessions end with this process at the latest.
    pub(crate) async fn notify_hosts(&self, phase: Phase) {
        let Some(peers) = self.relay.peers.get() else { return };
        let addresses = Vec::from_iter(self.relay.clients_by_host.lock().keys().cloned());
        let notices = addresses.into_iter().map(|address| async move {
            let notice = async {
                let (mut socket, _) = peers.connect(&address).await?;
                self.call_host(&mut socket, HostRequestBody::Shutdown(phase == Phase::Closing)).await
            };
            let outcome = timeout(SHUTDOWN_NOTICE_TIMEOUT, notice).await.unwrap_or_else(|error| Err(error.into()));
            if let Err(error) = outcome {
                tracing::warn!(address, %error, "a host of relayed sessions was not told of the shutdown");
            }
        });
        join_all(Vec::from_iter(notices)).await;
    }

    async fn call_host(&self, socket: &mut Box<dyn Socket>, body: HostRequestBody) -> io::Result<HostResponse> {
        let entry_gateway = self.gateway().map_or(0, |gateway| gateway.id());
        messages::send(socket, &HostRequest { entry_gateway, body: Some(body) }).await?;
        messages::receive(socket).await
    }
}

impl HostConnection<'_> {
    /// Copies bytes between the client and the host, until the host closes the connection or the client cannot be
    /// written to. A client that has stopped reading is given up `close_deadline` after the host's close.
    pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        mut self,
        wire: &mut MessageStream<S>,
        close_deadline: Duration,
    ) -> io::Result<()> {
        // The last message of the password exchange precedes the host's first one.
        wire.flush().await.map_err(io::Error::other)?;
        let (client, unread_input) = wire.take_over();
        copy_bidirectional(client, &unread_input, &mut self.socket, &self.host_closure, close_deadline).await
    }
}

/// Does the copying of [`HostConnection::serve`]. The host gets `unread_input` before the client's further bytes.
async fn copy_bidirectional(
    client: impl AsyncRead + AsyncWrite,
    unread_input: &[u8],
    host: impl AsyncRead + AsyncWrite,
    host_closure: &CancelToken,
    close_deadline: Duration,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_host, mut to_host) = split(host);

    // Errors and the end of the client's input do not end the other direction. The host still runs the messages
    // that it has got, and the client is to get its last error.
    let requests = async {
        let _ = forward(&mut unread_input.chain(&mut from_client), &mut to_host).await;
        let _ = to_host.shutdown().await;
        std::future::pending::<Infallible>().await
    };
    let close_timeout = async {
        host_closure.terminated().await;
        SystemClock.sleep(close_deadline).await;
    };
    tokio::select! {
        outcome = forward(&mut from_host, &mut to_client) => outcome,
        () = close_timeout => Err(io::ErrorKind::TimedOut.into()),
        never = requests => match never {},
    }
}

/// Writes what it reads, without delay, until the end of the input. It reads nothing while the receiver is behind.
async fn forward(input: &mut (impl AsyncRead + Unpin), output: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while input.read_buf(&mut buffer).await? > 0 {
        output.write_all(&buffer).await?;
        output.flush().await?;
        buffer.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::{DuplexStream, duplex};

    use super::*;

    const LAST_OUTPUT: [u8; 64] = [7; 64];
    const PAUSE: Duration = Duration::from_millis(30);
    const LONG_TIME: Duration = Duration::from_secs(30);

    /// Returns the connection to a host that has sent [`LAST_OUTPUT`], and then closed it.
    async fn closed_host() -> DuplexStream {
        let (socket, mut host) = duplex(LAST_OUTPUT.len());
        host.write_all(&LAST_OUTPUT).await.unwrap();
        socket
    }

    #[tokio::test]
    async fn a_client_that_has_stopped_reading_is_given_up_only_after_the_close_of_its_host() {
        let (socket, _client) = duplex(LAST_OUTPUT.len() / 4);
        let host_closure = CancelToken::default();
        let mut relay = pin!(copy_bidirectional(socket, &[], closed_host().await, &host_closure, PAUSE / 10));
        assert!(timeout(PAUSE, &mut relay).await.is_err());

        host_closure.lose_client();
        let outcome = timeout(LONG_TIME, relay).await.expect("the relay ends");
        assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_client_that_reads_before_the_deadline_gets_all_output() {
        let (socket, mut client) = duplex(LAST_OUTPUT.len() / 4);
        let host_closure = CancelToken::default();
        host_closure.lose_client();
        let mut relay = pin!(copy_bidirectional(socket, &[], closed_host().await, &host_closure, LONG_TIME));
        assert!(timeout(PAUSE, &mut relay).await.is_err());

        let mut output = Vec::new();
        tokio::try_join!(relay, client.read_to_end(&mut output)).unwrap();
        assert_eq!(output, LAST_OUTPUT);
    }
}
