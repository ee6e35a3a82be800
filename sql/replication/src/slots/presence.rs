//! Finds out whether the session that has last acquired a slot still has it.

use catalog::error::SqlResult;
use proto::{
    StoreId,
    wire::{GatewayResponse, SessionStatus},
};

use super::record::Slot;

/// A node that does not answer loses its slots once PD has not heard from it for this many milliseconds. That is three
/// heartbeats, and about as long as its regions take to elect new leaders.
const SILENCE_MS: u64 = 3_000;

/// Returns whether PD has not heard from `store` for `SILENCE_MS`.
pub async fn is_silent(client: &kv::Client, store: u64) -> SqlResult<bool> {
    let mut silent_stores = client.pd().stores().await?.into_iter().filter(|status| status.silent_ms > SILENCE_MS);
    Ok(silent_stores.any(|status| status.store.is_some_and(|record| record.id == store)))
}

/// Whether the holder of a slot still has it.
pub enum Presence<'a> {
    /// This session has the slot.
    Present(&'a SessionStatus),
    /// The holder's node does not answer, but PD has heard from it lately.
    Unknown,
    /// Nobody has the slot.
    Gone,
}

/// The sessions of all nodes at one time.
#[derive(Default)]
pub struct Sessions {
    gateway_responses: Vec<(StoreId, GatewayResponse)>,
    /// The stores that PD has heard from within `SILENCE_MS`.
    live_stores: Vec<u64>,
}

impl Sessions {
    /// Asks all nodes. Call it after reading the slots to be judged, because a session lists a slot before it becomes
    /// the holder.
    pub async fn fetch(client: &kv::Client) -> SqlResult<Sessions> {
        let answers = client.gateways().await?;
        let stores = client.pd().stores().await?.into_iter().filter(|status| status.silent_ms <= SILENCE_MS);
        Ok(Sessions {
            gateway_responses: answers,
            live_stores: stores.filter_map(|status| Some(status.store?.id)).collect(),
        })
    }

    /// Tells whether the recorded holder of `slot` still has it. A holder whose node has restarted is gone.
    pub fn presence(&self, slot: &Slot) -> Presence<'_> {
        let Some(holder) = slot.holder else { return Presence::Gone };
        match self.gateway_responses.iter().find(|(store, _)| store.0 == holder.store) {
            Some((_, answer)) if answer.gateway_id == holder.gateway => {
                let holds = |session: &&SessionStatus| session.pid == holder.pid && session.slots.contains(&slot.name);
                answer.sessions.iter().find(holds).map_or(Presence::Gone, Presence::Present)
            }
            None if self.live_stores.contains(&holder.store) => Presence::Unknown,
            _ => Presence::Gone,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::record::Holder, *};

    #[test]
    fn the_holders_node_decides_unless_it_is_silent() {
        let session = SessionStatus { pid: 5, slots: vec!["a".into()], ..Default::default() };
        let answer = GatewayResponse { gateway_id: 9, sessions: vec![session], ..Default::default() };
        let sessions = Sessions { gateway_responses: vec![(StoreId(1), answer)], live_stores: vec![1, 2] };
        let presence = |name: &str, store, gateway, pid| {
            let holder = Some(Holder { store, gateway, pid, acquisition: 1 });
            sessions.presence(&Slot { name: name.into(), holder, ..Slot::default() })
        };
        assert!(matches!(presence("a", 1, 9, 5), Presence::Present(_)));
        assert!(matches!(presence("a", 2, 7, 5), Presence::Unknown));
        for (name, store, gateway, pid) in [("b", 1, 9, 5), ("a", 1, 9, 6), ("a", 1, 8, 5), ("a", 3, 7, 5)] {
            assert!(matches!(presence(name, store, gateway, pid), Presence::Gone));
        }
    }
}
