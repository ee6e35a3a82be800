//! Finds out whether the recorded holder of an advisory lock, a replication slot or an origin is still alive.
//!
//! The holder's own node knows. If that node does not answer, PD decides, by the [`LivenessRule`] that the caller
//! gives. Strong table locks have a stricter rule of their own, because their holder must also be unable to commit.

use std::sync::OnceLock;

use catalog::{SessionRef, error::SqlResult};
use kv::Client;
use proto::{
    StoreId,
    wire::{GatewayResponse, SessionStatus, StoreState, StoreStatus},
};

/// A store is silent once PD has not heard from it for this many milliseconds. That is three heartbeats, and about as
/// long as its regions take to elect new leaders.
const SILENCE_MS: u64 = 3_000;

/// How long a session counts as alive while its node does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LivenessRule {
    /// Until its gateway's catalog lease has expired, which that gateway then knows too. Only this is safe for a holder
    /// that nothing else fences.
    LeaseExpiry,
    /// Until its store is silent or removed, or its node has restarted. The session may still be running then.
    Silence,
    /// Until the lease has expired or the store is silent, whichever comes first. The session may still be running then.
    LeaseExpiryOrSilence,
    /// Until its node has restarted or its store is removed. A session that is only cut off may outlast any lease.
    Exit,
}

/// What is known about a session.
#[derive(Clone, Copy, Debug)]
pub enum Liveness<'a> {
    /// Its node lists the session, with this status.
    Alive(&'a SessionStatus),
    /// Its node has not answered, and the [`LivenessRule`] still counts it as alive.
    Unknown,
    /// The session has ended, or the [`LivenessRule`] counts it as gone.
    Gone,
}

impl Liveness<'_> {
    /// Returns whether another session may take over what this one held.
    pub fn is_gone(self) -> bool {
        matches!(self, Liveness::Gone)
    }
}

/// The sessions of some nodes at one time. It must be newer than the records whose holders it judges, or it would
/// lack a session that has just begun.
pub struct SessionList {
    client: Client,
    responses: Vec<(StoreId, GatewayResponse)>,
    /// PD's list of stores, which is fetched at its first use.
    stores: OnceLock<Vec<StoreStatus>>,
}

impl SessionList {
    /// Wraps the sessions that some nodes have listed. All other nodes count as not answering.
    pub fn new(client: &Client, responses: Vec<(StoreId, GatewayResponse)>) -> Self {
        SessionList { client: client.clone(), responses, stores: OnceLock::new() }
    }

    /// Asks all nodes for their sessions.
    pub async fn fetch(client: &Client) -> SqlResult<Self> {
        Ok(Self::new(client, client.gateways().await?))
    }

    /// Tells whether `session` is alive. Asks PD only if the session's gateway has not answered.
    pub async fn liveness(&self, session: SessionRef, rule: LivenessRule) -> SqlResult<Liveness<'_>> {
        if let Some((_, response)) = self.responses.iter().find(|(_, response)| response.gateway_id == session.gateway)
        {
            let status = response.sessions.iter().find(|status| status.pid == session.pid);
            return Ok(status.map_or(Liveness::Gone, Liveness::Alive));
        }

        let has_restarted = self.responses.iter().any(|(store, _)| store.0 == session.store);
        let may_be_alive = match rule {
            LivenessRule::LeaseExpiry => self.client.pd().gateway_alive(session.gateway).await?,
            LivenessRule::Silence => {
                !has_restarted && self.silent_ms(session.store).await?.is_some_and(|ms| ms <= SILENCE_MS)
            }
            LivenessRule::LeaseExpiryOrSilence => {
                let has_lease = self.client.pd().gateway_alive(session.gateway).await?;
                has_lease && self.silent_ms(session.store).await?.is_none_or(|ms| ms <= SILENCE_MS)
            }
            LivenessRule::Exit => {
                let record = self.store(session.store).await?.and_then(|status| status.store.as_ref());
                !has_restarted && record.is_some_and(|record| record.state() != StoreState::Removed)
            }
        };
        Ok(if may_be_alive { Liveness::Unknown } else { Liveness::Gone })
    }

    /// Returns for how many milliseconds PD has not heard from `store`; `None` if PD does not list it.
    async fn silent_ms(&self, store: u64) -> SqlResult<Option<u64>> {
        Ok(self.store(store).await?.map(|status| status.silent_ms))
    }

    async fn store(&self, store: u64) -> SqlResult<Option<&StoreStatus>> {
        let stores = match self.stores.get() {
            Some(stores) => stores,
            None => {
                let stores = self.client.pd().stores().await?;
                self.stores.get_or_init(|| stores)
            }
        };

        Ok(stores.iter().find(|status| status.store.as_ref().is_some_and(|record| record.id == store)))
    }
}

/// Asks all nodes about one session, and returns whether it still counts as alive.
pub async fn is_alive(client: &Client, session: SessionRef, rule: LivenessRule) -> SqlResult<bool> {
    let sessions = SessionList::fetch(client).await?;
    let liveness = sessions.liveness(session, rule).await?;
    Ok(!liveness.is_gone())
}
