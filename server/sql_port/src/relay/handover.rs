//! A node as an entry: offers a new session to the node that leads its database's data.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{SemaphorePermit, watch},
    time::timeout,
};

use super::{
    entry::{HostLink, RelayedSession},
    hosts::Hosts,
    messages::{Login, Refusal, Request},
};
use crate::{Phase, SqlListener, wire::MessageStream};

/// The longest time by which the search for the leader and its answer delay a session.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// A session that a host has accepted.
pub(crate) struct Handover<'a> {
    hosts: Arc<Hosts>,
    link: HostLink,
    _permit: SemaphorePermit<'a>,
}

impl Handover<'_> {
    /// Relays the client of `wire` until its session ends. `phase` is that of this node.
    pub async fn serve<S: AsyncRead + AsyncWrite + Unpin + Send>(
        self,
        wire: &mut MessageStream<S>,
        phase: watch::Receiver<Phase>,
    ) -> io::Result<()> {
        // The last message of the password exchange precedes the host's first one.
        wire.flush().await.map_err(io::Error::other)?;
        let (client, unread_input) = wire.take_over();
        RelayedSession::new(self.hosts, self.link, &unread_input, phase).serve(client, |_| {}).await;
        Ok(())
    }
}

impl SqlListener {
    /// Offers a session to the node that leads the data of `database`. Returns `None` if the session is to run here.
    /// Fails with 53300 if the host has reached a `CONNECTION LIMIT`.
    pub(crate) async fn hand_over(&self, database: u32, login: Login) -> Result<Option<Handover<'_>>, SqlError> {
        let reason = match timeout(HANDOVER_TIMEOUT, self.offer_session(database, login)).await {
            Ok(Ok(handover)) => {
                self.relay.relayed_total.fetch_add(u64::from(handover.is_some()), Ordering::Relaxed);
                return Ok(handover);
            }
            Ok(Err(Refusal::ConnectionLimit(message))) => {
                return Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, message));
            }
            Ok(Err(Refusal::Unavailable(reason))) => reason,
            Err(_) => "PD or the host has not answered in time".to_owned(),
        };

        tracing::debug!(database, reason, "a session is not relayed");
        self.relay.fallbacks_total.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    async fn offer_session(&self, database: u32, login: Login) -> Result<Option<Handover<'_>>, Refusal> {
        let Some(network) = self.relay.network.get() else { return Ok(None) };
        let Some(address) = network.peers.find_leader(database).await? else { return Ok(None) };

        let permit = self.relay_permits.try_acquire();
        let permit = permit.map_err(|_| Refusal::because("the limit of open files allows no more relayed sessions"))?;
        let link = HostLink::open(&network.hosts, &address, Request::Open(login)).await?;
        Ok(Some(Handover { hosts: Arc::clone(&network.hosts), link, _permit: permit }))
    }
}
