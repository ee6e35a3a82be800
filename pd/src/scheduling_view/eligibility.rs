//! Evaluates a placement policy against the stores of one planning round.

use proto::{StoreId, placement::PlacementPolicy};

use crate::{Cluster, Rules, placement::IsolationScore};

/// One placement policy evaluated against the current stores: which of them may hold replicas, and which should lead.
#[derive(Clone, Debug)]
pub struct Eligibility {
    /// The number of voters that a region should have, if there are enough stores.
    pub replicas: usize,
    /// The best spread over failure domains (zones, racks, …) that a region can reach on the stores that the policy
    /// allows.
    pub least_crowding: IsolationScore,
    /// The stores that match the policy's label constraints, sorted. `None` means that all stores are allowed.
    allowed: Option<Vec<StoreId>>,
    /// The allowed stores that match the leader preference, sorted; `None` if there is no preference.
    preferred: Option<Vec<StoreId>>,
}

impl Eligibility {
    pub(super) fn new(policy: &PlacementPolicy, cluster: &Cluster, rules: &Rules) -> Self {
        let allowed = || {
            let stores = cluster.store_ids().filter_map(|id| cluster.store(id));
            stores.filter(|store| policy.constraints.matches(&store.labels))
        };
        let preferred = allowed().filter(|store| policy.leader_preference.matches(&store.labels));
        Eligibility {
            replicas: policy.replicas.map_or(rules.replicas, |replicas| replicas as usize),
            least_crowding: IsolationScore::default(),
            allowed: (!policy.constraints.is_empty()).then(|| allowed().map(|store| StoreId(store.id)).collect()),
            preferred: (!policy.leader_preference.is_empty()).then(|| preferred.map(|s| StoreId(s.id)).collect()),
        }
    }

    /// Whether the store may hold a replica.
    pub fn allows(&self, store: StoreId) -> bool {
        self.allowed.as_ref().is_none_or(|stores| stores.binary_search(&store).is_ok())
    }

    /// Returns whether the store matches the policy's leader preference. If the policy has none, every store matches.
    pub fn prefers(&self, store: StoreId) -> bool {
        self.preferred.as_ref().is_none_or(|stores| stores.binary_search(&store).is_ok())
    }

    /// Returns whether any of the stores matches the leader preference.
    pub fn prefers_any(&self, stores: &[StoreId]) -> bool {
        stores.iter().any(|store| self.prefers(*store))
    }

    /// Returns whether the policy lets a region with replicas on `stores` move one from `from` to `to`. The target must
    /// match the constraints. The move must also not remove the region's last replica that matches the leader
    /// preference.
    pub fn permits_move(&self, stores: &[StoreId], from: StoreId, to: StoreId) -> bool {
        let keeps_preferred = || stores.iter().any(|store| *store != from && self.prefers(*store));
        self.allows(to) && (self.prefers(to) || !self.prefers(from) || keeps_preferred())
    }
}
