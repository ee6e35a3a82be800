//! Loads the stores' records, registers new stores, and retires those that they have replaced.

use proto::{
    ClusterId, PD_REGION, StoreId,
    wire::{self, RegisterStoreRequest, RegisterStoreResponse},
};

use super::{Answer, RequestError, Service};
use crate::{
    ClockReading, MetaError, MetaStore, MetaWrite, Records, cluster::DISCONNECTED_AFTER_MS, encryption, ids::Sequence,
    keys, meta, succession,
};

/// The maximum number of stores in a cluster, not counting removed ones. It is below [`StoreId::PID_PREFIXES`].
const MAX_STORES: usize = 1_000;
/// Length of a data directory's UUID.
const UUID_LEN: usize = 16;

/// Returns the stores that are registered in PD's persisted state. In a new cluster there are none yet, so it registers
/// the initial stores `founders`. In a new fork, it clears the addresses, which are those of the original's nodes.
pub(super) async fn load_or_bootstrap(
    meta: &dyn MetaStore,
    durable: &Records,
    cluster: ClusterId,
    founders: &[wire::Store],
) -> Result<Vec<wire::Store>, MetaError> {
    let records = durable.iter().filter(|(key, _)| keys::is_store(key));
    let mut stores = records.map(|(key, value)| meta::decode(key, value)).collect::<Result<Vec<wire::Store>, _>>()?;
    if stores.is_empty() {
        write_all(meta, cluster, founders).await?;
        return Ok(founders.to_vec());
    }

    for store in &mut stores {
        store.labels = proto::placement::separate_labels(&store.labels);
    }

    if meta::load_u64(durable, &keys::cluster_id())?.is_some_and(|id| id != cluster.0) {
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
    meta::put(keys::store(StoreId(store.id)), store)
}

impl Service {
    /// Returns the store id of a data directory, registering a new store if its UUID is unknown.
    pub(super) async fn register_store(
        &self,
        now: ClockReading,
        request: &RegisterStoreRequest,
    ) -> Answer<RegisterStoreResponse> {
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

    async fn add_store(&self, now: ClockReading, requested_store: wire::Store, predecessors: &[u64]) -> Answer<u64> {
        let evicted = self.stores_to_evict(now, &requested_store, predecessors)?;
        if let Err(refusal) = self.check_encryption(&requested_store, &evicted) {
            // The former directory is gone all the same, and no other node may stop.
            for record in evicted {
                self.put_store(record).await?;
            }
            return Err(RequestError::Refused(refusal));
        }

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

    fn check_encryption(&self, newcomer: &wire::Store, evicted: &[wire::Store]) -> Result<(), String> {
        let replaced = Vec::from_iter(evicted.iter().filter(|store| store.state() != wire::StoreState::Removed));
        encryption::check_newcomer(&self.state.lock().cluster, newcomer, &replaced)
    }

    /// Makes room for `newcomer`, for example after a data directory was wiped. Returns the new records of the stores
    /// that it replaces: those at its address, and its damaged `predecessors`, which are known to have stopped.
    ///
    /// Fails if a store at that address is still sending heartbeats, or if the cluster is full.
    fn stores_to_evict(
        &self,
        now: ClockReading,
        newcomer: &wire::Store,
        predecessors: &[u64],
    ) -> Answer<Vec<wire::Store>> {
        let cluster = &mut self.state.lock().cluster;
        if cluster.members().count() >= MAX_STORES {
            return Err(RequestError::Refused(format!("the cluster has {MAX_STORES} stores already")));
        }

        let address = newcomer.address.as_str();
        let is_predecessor = |store: &wire::Store| predecessors.contains(&store.id);
        let occupants = cluster.records().filter(|store| store.address == address && !is_predecessor(store));
        let silences = Vec::from_iter(occupants.map(|store| (store.id, cluster.silent_ms(now, StoreId(store.id)))));
        if let Some((id, silent_ms)) = silences.into_iter().find(|(_, ms)| *ms <= DISCONNECTED_AFTER_MS) {
            cluster.observe_claim(now, StoreId(id));
            return Err(RequestError::Busy(format!(
                "the address {address}: store {id} was heard of there {silent_ms} ms ago, a new store may have it after \
                 {DISCONNECTED_AFTER_MS} ms"
            )));
        }

        let mut evicted = Vec::new();
        for store in cluster.members().filter(|store| store.address == address || is_predecessor(store)) {
            let mut record = succession::replaced(store, address);
            if is_predecessor(store) {
                record.set_state(wire::StoreState::Down);
                tracing::warn!(store = store.id, address, "a damaged store is replaced");
            } else {
                tracing::warn!(store = store.id, address, "a store loses its address to another data directory");
            }
            evicted.push(record);
        }

        let removed = cluster.records().filter(|store| store.state() == wire::StoreState::Removed);
        let removed_here = removed.filter(|store| store.address == address);
        evicted.extend(removed_here.map(|store| wire::Store { address: String::new(), ..store.clone() }));
        Ok(evicted)
    }

    /// Retires the replaced stores whose replicas are rebuilt.
    pub(super) async fn advance_successions(&self, now: ClockReading) -> Result<(), MetaError> {
        let due_records = || succession::due_records(&self.state.lock().cluster, now);
        if due_records().is_empty() {
            return Ok(());
        }

        // Check again under the lock, because a store may have returned meanwhile.
        let _writer = self.write_lock.lock().await;
        for record in due_records() {
            if record.state() == wire::StoreState::Removed {
                tracing::info!(store = record.id, "all replicas of a replaced store are rebuilt, and it is removed");
            }
            self.put_store(record).await?;
        }
        Ok(())
    }

    /// Persists a store's record before PD acts on it, so that a new PD finds the same. The caller must hold
    /// `write_lock`.
    pub(super) async fn put_store(&self, record: wire::Store) -> Result<(), MetaError> {
        self.write(vec![record_write(&record)]).await?;
        self.state.lock().cluster.put_store(record);
        Ok(())
    }
}
