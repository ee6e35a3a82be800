//! The old host's side of a move: decides when a session leaves and where it goes, and hands it over.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use catalog::error::{SqlError, SqlResult};
use futures::FutureExt;
use kv::Clock;
use platform::clock::SystemClock;
use prost::Message;
use session::Session;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{SemaphorePermit, watch},
    time::{Instant, timeout},
};

use super::{
    Network, SessionRelay,
    balance::{BalancePlan, HostShare},
    handover::HANDOVER_TIMEOUT,
    messages::{self, Request, Signal, Ticket},
};
use crate::{Phase, SqlListener, wire::MessageStream};

/// The longest time for which a move holds a session up. Then it goes on where it is.
pub(super) const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes of a client that move with its session. That is more than the kernels of entry and host buffer.
pub(super) const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The pause after which a session that could not leave a stopping node tries again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The number of transactions after which a session asks PD again for the leader of its data.
const TRANSACTIONS_PER_LEADER_CHECK: u32 = 1024;

/// How a session has come to its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An entry node has chosen this node as the leader of the session's data.
    Node,
    /// A proxy, which knows no leaders, has chosen this node.
    Proxy,
    /// The session has moved here.
    Move,
}

/// Why a session is to move now.
pub(crate) enum Occasion<'a> {
    /// This node stops, and it is the session's turn to leave.
    Stop { _turn: Option<SemaphorePermit<'a>> },
    /// Another node may lead the session's data.
    LeaderCheck,
    /// The host of `share` has far fewer sessions, and it is the session's turn to go there.
    Balance { share: Arc<HostShare>, _turn: SemaphorePermit<'a> },
}

/// The ability of a session with an entry to move.
pub(crate) struct Mobility<'a> {
    relay: &'a SessionRelay,
    phase: watch::Receiver<Phase>,
    plans: watch::Receiver<Option<BalancePlan>>,
    /// What the session has drawn from the latest plan, until it tries to move.
    drawn_share: Option<Arc<HostShare>>,
    transactions_until_leader_check: u32,
    /// A stop does not move the session before this time.
    retry_at: Instant,
    /// The number of moves that have failed during the stop.
    failed_moves: usize,
}

impl<'a> Mobility<'a> {
    pub fn new(listener: &'a SqlListener, origin: Origin) -> Self {
        Mobility {
            relay: &listener.relay,
            phase: listener.watch_phase(),
            plans: listener.relay.plans.subscribe(),
            drawn_share: None,
            transactions_until_leader_check: if origin == Origin::Proxy { 0 } else { TRANSACTIONS_PER_LEADER_CHECK },
            retry_at: Instant::now(),
            failed_moves: 0,
        }
    }

    /// Returns whether the session is to move now that a transaction has ended. Does not wait for a turn.
    pub fn occasion(&mut self, session: &Session) -> Option<Occasion<'a>> {
        let relay = self.relay;
        if *self.phase.borrow() != Phase::Serving {
            let turn = relay.stop_turns.busy.try_acquire().ok().filter(|_| Instant::now() >= self.retry_at)?;
            return Some(Occasion::Stop { _turn: Some(turn) });
        }

        if self.plans.has_changed().unwrap_or(false) {
            self.draw_share();
        }
        if self.drawn_share.is_some()
            && let Ok(turn) = relay.balance_turns.busy.try_acquire()
        {
            return self.drawn_share.take().map(|share| Occasion::Balance { share, _turn: turn });
        }

        if self.transactions_until_leader_check > 0 {
            self.transactions_until_leader_check -= 1;
            return None;
        }
        self.transactions_until_leader_check = TRANSACTIONS_PER_LEADER_CHECK;
        session.asks_for_relay().then_some(Occasion::LeaderCheck)
    }

    /// Waits until an idle session is to move. Cancel-safe.
    pub async fn next_occasion(&mut self) -> Occasion<'a> {
        let relay = self.relay;
        loop {
            // Both senders live as long as the listener.
            tokio::select! {
                biased;
                () = self.phase.wait_for(|phase| *phase != Phase::Serving).map(drop) => break,
                Ok(()) = self.plans.changed() => self.draw_share(),
                Ok(turn) = relay.balance_turns.idle.acquire(), if self.drawn_share.is_some() => {
                    if let Some(share) = self.drawn_share.take() {
                        return Occasion::Balance { share, _turn: turn };
                    }
                }
            }
        }

        SystemClock.sleep(self.retry_at.saturating_duration_since(Instant::now())).await;
        Occasion::Stop { _turn: relay.stop_turns.idle.acquire().await.ok() }
    }

    fn draw_share(&mut self) {
        self.drawn_share = self.plans.borrow_and_update().as_ref().and_then(BalancePlan::draw).cloned();
    }

    /// Tries to move a session that rests outside of a transaction. If it has moved, the caller must call
    /// [`Session::finish_migration`], and handle no further message.
    ///
    /// Fails with a fatal error if the session can neither move nor stay: with 57P01 in [`Phase::Draining`] and later.
    pub async fn try_move<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        occasion: Occasion<'_>,
        session: &mut Session,
        wire: &mut MessageStream<S>,
    ) -> SqlResult<bool> {
        let Err(reason) = self.move_session(&occasion, session, wire).await? else { return Ok(true) };
        if !matches!(occasion, Occasion::Stop { .. }) {
            return Ok(false);
        }
        if *self.phase.borrow() >= Phase::Draining {
            return Err(SqlError::terminated().with_detail(reason));
        }

        self.retry_at = Instant::now() + RETRY_PAUSE;
        Ok(false)
    }

    /// Moves the session, or returns a sentence that says why it stays.
    async fn move_session<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        occasion: &Occasion<'_>,
        session: &mut Session,
        wire: &mut MessageStream<S>,
    ) -> SqlResult<Result<(), String>> {
        session.cancel_token().check_terminated()?;
        if let Some(obstacle) = session.migration_obstacle() {
            return Ok(Err(obstacle.to_string()));
        }
        let relay = self.relay;
        let stays = |cause: &str| -> SqlResult<Result<(), String>> {
            Ok(Err(format!("The session cannot move to another node, because {cause}.")))
        };
        let Some(network) = relay.network.get() else { return stays("there is none") };
        let Some(address) = self.choose_host(network, occasion, session).await else {
            return stays(&describe_refusals(network));
        };
        if wire.is_inside_long_message() {
            return stays("a long message of its client is arriving");
        }

        let state = match session.begin_migration().await {
            Ok(state) => state.encode_to_vec(),
            Err(obstacle) => return Ok(Err(obstacle.to_string())),
        };
        let is_optional = !matches!(occasion, Occasion::Stop { .. });
        let outcome = timeout(MOVE_TIMEOUT, transfer(network, &address, is_optional, &state, wire)).await;
        let Err(error) = outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) else {
            // The copy has not heard of a `pg_terminate_backend` during the move.
            session.cancel_token().check_terminated()?;
            Signal::Switch.encode(wire.say().0);
            relay.moves_total.fetch_add(1, Ordering::Relaxed);
            return Ok(Ok(()));
        };

        tracing::debug!(address, %error, "a session has not moved");
        if let Occasion::Balance { share, .. } = occasion
            && error.kind() != io::ErrorKind::QuotaExceeded
            && share.fail()
        {
            tracing::warn!(address, %error, "a move for balance has failed, so that node gets no sessions for a while");
        }
        relay.failed_moves_total.fetch_add(1, Ordering::Relaxed);
        self.failed_moves += usize::from(!is_optional);
        Signal::Stay.encode(wire.say().0);
        session.cancel_migration().await?;
        stays(&format!("the last attempt has failed: {error}"))
    }

    /// Returns the gRPC address of the node to which the session is to go.
    async fn choose_host(&self, network: &Network, occasion: &Occasion<'_>, session: &mut Session) -> Option<String> {
        match occasion {
            Occasion::Stop { .. } => self.choose_least_loaded(network).await,
            Occasion::LeaderCheck => {
                let leader = network.peers.find_leader(session.backend().database.id);
                timeout(HANDOVER_TIMEOUT, leader).await.ok()?.ok()?
            }
            // A session that follows its data would come back, and a holder of a lock may lose its place in the queue.
            Occasion::Balance { share, .. } => {
                let must_stay = session.asks_for_relay() || session.backend().advisory.holds_any();
                (!must_stay && !share.has_failed()).then(|| share.address.clone())
            }
        }
    }

    async fn choose_least_loaded(&self, network: &Network) -> Option<String> {
        network.hosts.set_members(network.peers.other_members());
        let ready = network.hosts.ready_members().await;
        // The node with the fewest sessions may be one that refuses this session.
        let host = ready.get(self.failed_moves.checked_rem(ready.len())?)?;
        host.expect_session();
        Some(host.address.clone())
    }
}

/// Says why no other node takes a session, as far as their pings tell.
fn describe_refusals(network: &Network) -> String {
    let reasons = BTreeSet::from_iter(network.hosts.members().iter().filter_map(|host| host.obstacle()));
    reasons.iter().fold("none takes sessions".to_owned(), |text, reason| format!("{text} ({reason})"))
}

/// Performs the steps before the decision. If it fails or is dropped, `wire` still has all of the client's bytes.
async fn transfer<S: AsyncRead + AsyncWrite + Unpin>(
    network: &Network,
    address: &str,
    is_optional: bool,
    state: &[u8],
    wire: &mut MessageStream<S>,
) -> io::Result<()> {
    // The client need not wait for the move to get the results of its last transaction.
    wire.flush().await.map_err(io::Error::other)?;

    let (mut new_host, _) = network.hosts.call(address, Request::Transfer(is_optional)).await?;
    messages::send_bulk(&mut new_host, state).await?;
    messages::receive_grant(&mut new_host).await?;
    let ticket: Vec<u8> = messages::receive(&mut new_host).await?;
    let ticket = Ticket::try_from(ticket).map_err(|_| io::Error::other("the ticket is malformed"))?;

    Signal::Move(ticket, address.to_owned()).encode(wire.say().0);
    wire.flush().await.map_err(io::Error::other)?;
    let sent_bytes: u64 = messages::receive(&mut new_host).await?;

    let unread_input = wire.read_ahead(sent_bytes, UNREAD_BYTES_MAX).await?;
    messages::send_bulk(&mut new_host, unread_input).await?;
    Ok(messages::receive_grant(&mut new_host).await?)
}
