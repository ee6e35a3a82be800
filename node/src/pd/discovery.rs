//! Finds PD again when it runs on a store that this node has never heard of.
//!
//! A node learns of new stores from PD. One that joins, or was down while PD moved to a newer store, therefore cannot
//! reach it. So while PD is silent, the node asks every peer that it knows for their stores and their candidates for PD.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use kv::Clock;
use proto::{ClusterId, StoreId};

use crate::{AddressBook, Membership, NodeRpc, PdClient};

/// The pause between two looks at PD's silence.
const INTERVAL: Duration = Duration::from_secs(1);
/// The silence after which the peers are asked. It is longer than an election of PD.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The task that asks a node's peers where PD is.
#[derive(Clone)]
pub(crate) struct PdDiscovery {
    pub cluster: ClusterId,
    /// The addresses of `--join`. All founders may be gone, so these may be the only peers that a new node knows.
    pub join: Vec<String>,
    pub membership: Arc<Membership>,
    pub book: Arc<AddressBook>,
    pub pd: PdClient,
    pub rpc: Arc<dyn NodeRpc>,
    pub clock: Arc<dyn Clock>,
}

impl PdDiscovery {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        loop {
            self.clock.sleep(INTERVAL).await;
            if self.pd.has_answered_within(SILENCE_MAX) {
                continue;
            }

            let stores = self.book.stores().into_iter().filter_map(|store| self.book.address(store));
            let addresses = Vec::from_iter(BTreeSet::from_iter(stores.chain(self.join.iter().cloned())));
            let answers = self.membership.probe_all(&*self.rpc, &*self.clock, addresses).await;

            for answer in answers.into_iter().filter_map(|(_, answer)| answer.ok()) {
                if answer.record.is_some_and(|record| record.cluster_id == self.cluster.0) {
                    self.book.add_newer(&answer.stores);
                    self.pd.add_candidates(answer.pd_candidates.into_iter().map(StoreId));
                }
            }
        }
    }
}
