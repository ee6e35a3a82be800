//! Loads the stores' records, and registers new stores.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use proto::{
    ClusterId, PD_REGION, StoreId,
    wire::{self, RegisterStoreRequest, RegisterStoreResponse},
};

use super::{RequestError, Service};
use crate::{ClockReading, MetaError, MetaStore, MetaWrite, cluster::DISCONNECTED_AFTER_MS, ids::Sequence, keys};

/// The maximum number of stores in a cluster, not counting removed ones. It is below [`StoreId::PID_PREFIXES`].
const MAX_STORES: usize = 1_000;
/// Length of a data directory's UUID.
const UUID_LEN: usize = 16;

/// Returns the stores that are registered in PD's persisted state. In a new cluster there are none yet, so it registers
/// the initial stores `founders`. In a new fork, it clears the addresses, which are those of the original's nodes.
pub(super) async fn load_or_bootstrap(
    meta: &dyn MetaStore,
    durable: &BTreeMap<Bytes, Bytes>,
    cluster: ClusterId,
    founders: &[wire::Store],
) -> Result<Vec<wire::Store>, MetaError> {
    let stores: Vec<_> = durable.iter().filter(|(key, _)| keys::is_store(key)).collect();
    if stores.is_empty() {
        write_all(meta, cluster, founders).await?;
        return Ok(founders.to_vec());
    }

    let decode = |(key, value): (&Bytes, &Bytes)| {
        let corrupt = |e: prost::DecodeError| MetaError::Corrupt { key: key.clone(), reason: e.to_string() };
        wire::Store::decode(value.clone()).map_err(corrupt)
    };
    let mut stores = stores.into_iter().map(decode).collect::<Result<Vec<_>, _>>()?;
    for store in &mut stores {
        store.labels = proto::placement::separate_labels(&store.labels);
    }

    if super::load_u64(durable, keys::cluster_id())?.is_some_and(|id| id != cluster.0) {
        for store in &mut stores {
            store.address.clear();
            store.sql_address.clear();
            store.http_address.clear();
        }
        write_all(meta, cluster, &stores).await?;
    }
    Ok(stores)
}

/// Writes the records of all stores together with the id of their cluster.
async fn write_all(meta: &dyn MetaStore, cluster: ClusterId, stores: &[wire::Store]) -> Result<(), MetaError> {
    let mut writes = Vec::from_iter(stores.iter().map(record_write));
    writes.push((keys::cluster_id(), Some(keys::encode_u64(cluster.0))));
    meta.write(writes).await
}

pub(super) fn record_write(store: &wire::Store) -> MetaWrite {
    // Only states set by an administrator (draining, removed) or by a replacement (down) are persisted.
    (keys::store(StoreId(store.id)), Some(store.encode_to_vec().into()))
}

impl Service {
    /// Returns the store id of a data directory, registering a new store if its UUID is unknown.
    pub(super) async fn register_store(
        &self,
        now: ClockReading,
        request: &RegisterStoreRequest,
    ) -> Result<RegisterStoreResponse, RequestError> {
        let requested_store = request.store.clone().unwrap_or_default();
        if requested_store.uuid.len() != UUID_LEN || requested_store.address.is_empty() {
            return Err(RequestError::Refused(format!(
                "a store registers with a UUID of {UUID_LEN} bytes and its address"
            )));
        }

        let _writer = self.write_lock.lock().await;
        let version = self.state.lock().version;
        requested_store.reported_build().check(version).map_err(RequestError::Refused)?;
        let known_id = self.state.lock().cluster.store_with_uuid(&requested_store.uuid).map(|s| s.id);
        let id = match known_id {
            Some(id) => id,
            None => self.add_store(now, requested_store, &request.predecessors).await?,
        };

        let state = self.state.lock();
        let pd_region = state.cluster.region(PD_REGION).map(|v| (&v.region).into());
        Ok(RegisterStoreResponse {
            store_id: id,
            pd_region,
            cluster_id: self.settings.cluster.0,
            version: Some(version),
        })
    }

    async fn add_store(
        &self,
        now: ClockReading,
        requested_store: wire::Store,
        predecessors: &[u64],
    ) -> Result<u64, RequestError> {
        let evicted = self.stores_to_evict(now, &requested_store.address, predecessors)?;
        let allocated = {
            let mut state = self.state.lock();
            let live_stores = state.cluster.member_ids();
            state.ids.take_store(&live_stores)
        };
        let (id, next) = allocated.ok_or(RequestError::Refused("the ids are used up".into()))?;
        let record = wire::Store { id, state: wire::StoreState::Up as i32, ..requested_store };
        tracing::info!(store = id, address = record.address, "a new store joins");

        // One write holds the records and the id counter, so that a new PD cannot issue the store's id again.
        let records: Vec<_> = evicted.into_iter().chain([record]).collect();
        let mut writes: Vec<_> = records.iter().map(record_write).collect();
        writes.push((keys::next_id(Sequence::Stores), Some(keys::encode_u64(next))));
        self.write(writes).await?;

        let mut state = self.state.lock();
        for store in records {
            state.cluster.put_store(store);
        }
        Ok(id)
    }

    /// Frees `address` for a new store, for example after a data directory was wiped. Returns the records of the old
    /// stores at that address, with the address cleared. Fails if such a store is still sending heartbeats.
    ///
    /// The new store's `predecessors` are known to have stopped. They are returned too, marked as down.
    fn stores_to_evict(
        &self,
        now: ClockReading,
        address: &str,
        predecessors: &[u64],
    ) -> Result<Vec<wire::Store>, RequestError> {
        let state = self.state.lock();
        if state.cluster.member_ids().len() >= MAX_STORES {
            return Err(RequestError::Refused(format!("the cluster has {MAX_STORES} stores already")));
        }

        let mut evicted = Vec::new();
        let replaced = predecessors.iter().filter_map(|id| state.cluster.store(StoreId(*id)));
        for store in replaced.filter(|store| store.state() != wire::StoreState::Removed) {
            tracing::warn!(store = store.id, address, "a damaged store is replaced");
            evicted.push(wire::Store { address: String::new(), state: wire::StoreState::Down as i32, ..store.clone() });
        }

        let others = state.cluster.stores_at(now, address).filter(|(store, _)| !predecessors.contains(&store.id));
        for (store, silent_ms) in others {
            if silent_ms <= DISCONNECTED_AFTER_MS {
                return Err(RequestError::Busy(format!(
                    "the address {address}: store {} was heard of there {silent_ms} ms ago, a new store may have it \
                     after {DISCONNECTED_AFTER_MS} ms",
                    store.id
                )));
            }
            tracing::warn!(store = store.id, address, "a store loses its address to another data directory");
            evicted.push(wire::Store { address: String::new(), ..store.clone() });
        }
        Ok(evicted)
    }
}
