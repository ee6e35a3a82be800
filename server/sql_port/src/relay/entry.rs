//! The entry's side of a session: forwards its bytes, follows its moves, and tells the client why it ends.

use std::{
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::BytesMut;
use catalog::error::{SqlError, SqlState};
use futures::future::{Either, select};
use gateway::cancel::CancelToken;
use kv::Clock;
use platform::{clock::SystemClock, preauth_limit, socket::Socket};
use rustix::net::sockopt::set_socket_keepalive;
use session::ConnectionSettings;
use tokio::{io::AsyncWriteExt, sync::watch, time::timeout};

use super::{
    departure::MOVE_TIMEOUT,
    forwarder::Forwarder,
    hosts::{Host, Hosts},
    messages::{self, Redemption, Refusal, Request, Signal, Ticket},
};
use crate::{Phase, backend::Backend, keepalive::Keepalive};

/// How long an entry in its last phase waits for the host's last answers.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client may take to accept the entry's own error.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Gives a connection to a host up after 10 s without an acknowledgement, even if the pings still get through.
const HOST_KEEPALIVE: ConnectionSettings = ConnectionSettings {
    keepalive_idle: Duration::from_secs(5),
    keepalive_interval: Duration::from_secs(1),
    keepalive_count: 5,
    user_timeout_ms: 0,
    check_interval: Some(Duration::from_secs(5)),
};

/// The connection to a host that has accepted a session.
pub(crate) struct HostLink {
    socket: Box<dyn Socket>,
    host: Arc<Host>,
    silence: watch::Receiver<()>,
    /// Terminated by the keepalive monitor once the host has closed the connection.
    closure: CancelToken,
    _keepalive: Keepalive,
}

impl HostLink {
    /// Asks the node at `address` for a session. The caller must limit the wait.
    pub async fn open(hosts: &Arc<Hosts>, address: &str, request: Request) -> Result<HostLink, Refusal> {
        let (socket, descriptor) = hosts.call(address, request).await?;
        set_socket_keepalive(&descriptor, true).map_err(Refusal::because)?;
        let closure = CancelToken::default();
        let keepalive = Keepalive::new(Arc::new(descriptor), HOST_KEEPALIVE, closure.clone(), &hosts.tasks);

        let host = hosts.watch(address);
        host.note_answer();
        host.sessions.fetch_add(1, Ordering::Relaxed);
        Ok(HostLink { socket, silence: host.silence.subscribe(), host, closure, _keepalive: keepalive })
    }
}

impl Drop for HostLink {
    fn drop(&mut self) {
        self.host.sessions.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What happens to a session on its host, as far as the entry learns of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionEvent {
    LoggedIn,
    Moved,
    /// The session has ended without a word from its host, while the client was still there.
    Lost,
}

/// A session whose client is connected to this process, and which runs on a host.
pub(crate) struct RelayedSession {
    hosts: Arc<Hosts>,
    link: HostLink,
    forwarder: Forwarder,
    /// The phase of the entry.
    phase: watch::Receiver<Phase>,
}

impl RelayedSession {
    /// Takes over a client, of whose bytes `unread_input` has been read already.
    pub fn new(hosts: Arc<Hosts>, link: HostLink, unread_input: &[u8], phase: watch::Receiver<Phase>) -> Self {
        RelayedSession { hosts, link, forwarder: Forwarder::new(unread_input), phase }
    }

    /// Serves the client until its session ends.
    pub async fn serve(mut self, client: &mut impl Socket, observe: impl Fn(SessionEvent)) {
        let error = match self.follow_signals(client, &observe).await {
            Ok(()) if self.forwarder.is_cut() => SqlError::terminated(),
            Err(error) if !self.forwarder.has_client_left() => {
                tracing::debug!(address = self.link.host.address, %error, "a session is lost");
                observe(SessionEvent::Lost);
                lost_host_error(&error)
            }
            _ => return,
        };

        if self.forwarder.may_report() {
            let mut report = BytesMut::new();
            Backend(&mut report, pg::Encoding::default()).report(&error);
            // The client may be gone.
            let _ = timeout(REPORT_TIMEOUT, client.write_all(&report)).await;
        }
    }

    async fn follow_signals(&mut self, client: &mut impl Socket, observe: impl Fn(SessionEvent)) -> io::Result<()> {
        loop {
            match self.next_signal(client).await? {
                Signal::LoggedIn => observe(SessionEvent::LoggedIn),
                Signal::Move(ticket, address) => {
                    if Box::pin(self.follow_move(client, ticket, &address)).await? {
                        observe(SessionEvent::Moved);
                    }
                }
                // The move has failed before the entry has heard of it.
                Signal::Stay => {}
                Signal::Switch => return Err(io::Error::other("the session has moved without a ticket")),
                Signal::End => return Ok(()),
            }
        }
    }

    /// Redeems a ticket, and returns whether the old host has then given the session up.
    async fn follow_move(&mut self, client: &mut impl Socket, ticket: Ticket, address: &str) -> io::Result<bool> {
        self.forwarder.is_paused = true;
        let request = Request::Redeem(Redemption { ticket: ticket.to_vec(), sent_bytes: self.forwarder.sent_bytes() });
        let hosts = Arc::clone(&self.hosts);

        // Forwarding goes on meanwhile, because the old host may still wait for bytes that are in the buffer.
        let (verdict, redemption) = {
            let verdict = pin!(self.next_signal(client));
            let redemption = pin!(timeout(MOVE_TIMEOUT, HostLink::open(&hosts, address, request)));
            match select(verdict, redemption).await {
                Either::Left((Ok(Signal::Switch), redemption)) => (Signal::Switch, Some(redemption.await)),
                Either::Left((verdict, _)) => (verdict?, None),
                Either::Right((redemption, verdict)) => (verdict.await?, Some(redemption)),
            }
        };

        self.forwarder.is_paused = false;
        match (verdict, redemption) {
            (Signal::Stay, _) => Ok(false),
            (Signal::Switch, Some(redemption)) => {
                self.link = redemption??;
                self.forwarder.switch_host();
                messages::send(&mut self.link.socket, &()).await?;
                Ok(true)
            }
            _ => Err(io::Error::other("the session has ended during its move")),
        }
    }

    /// Forwards until the host's next signal.
    async fn next_signal(&mut self, client: &mut impl Socket) -> io::Result<Signal> {
        let HostLink { socket, silence, closure, .. } = &mut self.link;
        loop {
            let phase = *self.phase.borrow_and_update();
            tokio::select! {
                biased;
                signal = self.forwarder.forward(client, socket, phase) => return signal,
                Ok(()) = self.phase.changed() => {}
                error = wait_for_failure(silence, closure, preauth_limit::DEADLINE) => return Err(error),
                () = SystemClock.sleep(CLOSING_TIMEOUT), if phase == Phase::Closing => {
                    return Err(io::Error::other("the server to which the client is connected stops"));
                }
            }
        }
    }
}

/// Completes when the host is found silent, or `close_deadline` after its `closure`. The latter gives up a client that
/// has stopped reading.
async fn wait_for_failure(
    silence: &mut watch::Receiver<()>,
    closure: &CancelToken,
    close_deadline: Duration,
) -> io::Error {
    let closed = async {
        closure.terminated().await;
        SystemClock.sleep(close_deadline).await;
    };
    tokio::select! {
        Ok(()) = silence.changed() => io::Error::other("the node has stopped answering"),
        () = closed => io::ErrorKind::TimedOut.into(),
    }
}

/// The client's last statement may have committed, so the error is of class 08, and never 57P01.
fn lost_host_error(cause: &io::Error) -> SqlError {
    SqlError::new(SqlState::CONNECTION_FAILURE, "the connection to the node that runs this session is lost")
        .with_detail(format!("The cause: {cause}."))
        .with_hint("Connect again. A statement that has had no answer may have committed.")
        .fatal()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_millis(30);
    const LONG_TIME: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_client_that_has_stopped_reading_is_given_up_only_after_the_close_of_its_host() {
        let (_host, mut silence) = watch::channel(());
        let closure = CancelToken::default();
        let mut failure = pin!(wait_for_failure(&mut silence, &closure, PAUSE / 10));
        assert!(timeout(PAUSE, &mut failure).await.is_err());

        closure.lose_client();
        assert_eq!(timeout(LONG_TIME, failure).await.expect("the relay ends").kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_client_has_until_the_deadline_to_read_unless_its_host_is_silent() {
        let (host, mut silence) = watch::channel(());
        let closure = CancelToken::default();
        closure.lose_client();
        let mut failure = pin!(wait_for_failure(&mut silence, &closure, LONG_TIME));
        assert!(timeout(PAUSE, &mut failure).await.is_err());

        host.send_replace(());
        assert_eq!(failure.await.to_string(), "the node has stopped answering");
    }
}
