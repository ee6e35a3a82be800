//! Receives placement rules from the gateways, and persists those of the newest catalog version.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use proto::{
    placement::RULES_BYTES_MAX,
    wire::{self, SetPlacementRulesResponse},
};

use super::{RequestError, Service};
use crate::{MetaError, keys, placement_rules::PlacementRules};

/// Reads the placement rules from PD's durable records.
pub(super) fn load(durable: &BTreeMap<Bytes, Bytes>) -> Result<PlacementRules, MetaError> {
    let key = keys::placement_rules();
    let Some(value) = durable.get(&key) else { return Ok(PlacementRules::default()) };
    let corrupt = |reason: String| MetaError::Corrupt { key: key.clone(), reason };
    let message = wire::PlacementRules::decode(value.clone()).map_err(|error| corrupt(error.to_string()))?;
    PlacementRules::try_from(&message).map_err(|error| corrupt(error.to_string()))
}

impl Service {
    /// Persists and adopts new placement rules. Does nothing unless they come from a newer catalog version than the
    /// current rules.
    pub(super) async fn set_placement_rules(
        &self,
        message: &wire::PlacementRules,
    ) -> Result<SetPlacementRulesResponse, RequestError> {
        if message.encoded_len() > RULES_BYTES_MAX {
            return Err(RequestError::Refused(format!("the placement rules are larger than {RULES_BYTES_MAX} bytes")));
        }
        let rules = PlacementRules::try_from(message).map_err(|error| RequestError::Refused(error.to_string()))?;

        let _writer = self.write_lock.lock().await;
        if self.state.lock().cluster.placement_rules().catalog_version < rules.catalog_version {
            self.write(vec![(keys::placement_rules(), Some(message.encode_to_vec().into()))]).await?;
            let mut state = self.state.lock();
            state.safe_point.retention_ms = rules.gc_retention_ms;
            state.cluster.set_placement_rules(rules);
        }
        Ok(SetPlacementRulesResponse {})
    }
}
