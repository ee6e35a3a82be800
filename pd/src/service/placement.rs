//! Receives placement rules from the gateways, and persists the newest.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use proto::{
    placement::RULES_BYTES_MAX,
    wire::{self, SetPlacementRulesResponse},
};

use super::{RequestError, Service};
use crate::{MetaError, keys, placement_rules::PlacementRules};

/// Reads the placement rules from PD's durable records, with the snapshot at which a gateway has read them.
pub(super) fn load(durable: &BTreeMap<Bytes, Bytes>) -> Result<(PlacementRules, u64), MetaError> {
    let key = keys::placement_rules();
    let Some(value) = durable.get(&key) else { return Ok((PlacementRules::default(), 0)) };
    let corrupt = |reason: String| MetaError::Corrupt { key: key.clone(), reason };
    let message = wire::PlacementRules::decode(value.clone()).map_err(|error| corrupt(error.to_string()))?;
    let rules = PlacementRules::try_from(&message).map_err(|error| corrupt(error.to_string()))?;
    Ok((rules, message.read_ts))
}

impl Service {
    /// Persists and adopts new placement rules. Does nothing unless they come from a newer catalog version than the
    /// current rules, or from a later snapshot of the same.
    pub(super) async fn set_placement_rules(
        &self,
        message: &wire::PlacementRules,
    ) -> Result<SetPlacementRulesResponse, RequestError> {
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
            self.write(vec![(keys::placement_rules(), Some(message.encode_to_vec().into()))]).await?;
            let mut state = self.state.lock();
            state.cluster.set_placement_rules(rules);
            state.apply_settings();
        }
        self.state.lock().placement_read_ts = message.read_ts;
        Ok(SetPlacementRulesResponse {})
    }
}
