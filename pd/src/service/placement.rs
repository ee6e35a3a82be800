//! Receives placement rules from the gateways, and persists the newest.

use prost::Message;
use proto::{
    placement::RULES_BYTES_MAX,
    wire::{self, SetPlacementRulesResponse},
};

use super::{Answer, RequestError, Service};
use crate::{MetaError, Records, keys, meta, placement_rules::PlacementRules};

/// Reads the placement rules from PD's durable records, with the snapshot at which a gateway has read them.
pub(super) fn load(durable: &Records) -> Result<(PlacementRules, u64), MetaError> {
    let key = keys::placement_rules();
    let stored: Option<wire::PlacementRules> = meta::load(durable, &key)?;
    let Some(message) = stored else { return Ok((PlacementRules::default(), 0)) };
    let rules = PlacementRules::try_from(&message).map_err(|error| meta::corrupt(&key, error))?;
    Ok((rules, message.read_ts))
}

impl Service {
    /// Persists and adopts new placement rules. Does nothing unless they come from a newer catalog version than the
    /// current rules, or from a later snapshot of the same.
    pub(super) async fn set_placement_rules(
        &self,
        message: &wire::PlacementRules,
    ) -> Answer<SetPlacementRulesResponse> {
        if message.encoded_len() > RULES_BYTES_MAX {
            return Err(RequestError::Refused(format!("the placement rules are larger than {RULES_BYTES_MAX} bytes")));
        }
        let rules = PlacementRules::try_from(message).map_err(|error| RequestError::Refused(error.to_string()))?;

        let _writer = self.write_lock.lock().await;
        let (is_newer, differs) = {
            let state = self.state.lock();
            let current = state.cluster.placement_rules();
            let is_newer =
                (current.catalog_version, state.placement_read_ts) < (rules.catalog_version, message.read_ts);
            (is_newer, *current != rules)
        };
        if !is_newer {
            return Ok(SetPlacementRulesResponse {});
        }

        if differs {
            self.write(vec![meta::put(keys::placement_rules(), message)]).await?;
            let mut state = self.state.lock();
            state.cluster.set_placement_rules(rules);
            state.apply_settings();
        }
        self.state.lock().placement_read_ts = message.read_ts;
        Ok(SetPlacementRulesResponse {})
    }
}
