//! Handles the stores' heartbeats.

use proto::{
    PD_REGION, PeerId, RegionId, StoreId,
    wire::{HeartbeatRequest, HeartbeatResponse, StaleReplica, Store, StoreState},
};

use super::{Service, State};
use crate::{ClockReading, Cluster, MetaError, cluster::ReportOutcome, operator::OperatorId, replacement, succession};

impl Service {
    /// Processes a store's heartbeat and responds with the steps to execute. Fails if this node is no longer PD.
    pub async fn heartbeat(
        &self,
        now: ClockReading,
        request: HeartbeatRequest,
    ) -> Result<HeartbeatResponse, MetaError> {
        let store = StoreId(reported_store_of(&request).map_or(0, |s| s.id));
        let removed = self.was_removed(&request);
        let (refusal, stale, safe_point) = match self.heartbeat_refusal(&request) {
            Some(reason) => (reason, vec![], None),
            None => {
                self.note_recoveries(&request.recovery_plans).await?;
                self.update_store_record(&request).await?;
                self.activate_version().await?;
                self.observe_clocks(now, store, &request).await?;
                let stale = request.stale.clone();
                let safe_point = self.on_gc_report(now, store, request.safe_point.as_ref());
                self.apply_heartbeat(now, request);
                self.permit_replacement(now, store).await?;
                self.advance_successions(now).await?;
                (String::new(), stale, Some(safe_point))
            }
        };

        // Steps and the safe point leave only after leadership is confirmed, because a deposed PD's may be outdated.
        self.meta.confirm().await?;
        let is_admitted = refusal.is_empty();
        let steps = if is_admitted { self.due_steps(now, store) } else { vec![] };

        let state = self.state.lock();
        let gone = stale.iter().filter_map(|replica| region_if_replica_removed(&state.cluster, replica)).collect();
        // Until its first report, a new PD knows only the region's initial peers. Nodes must not search for PD there.
        let pd_region = state.cluster.region(PD_REGION).filter(|view| view.term > proto::Term(0));
        let address = state.cluster.store(store).map_or("", |record| record.address.as_str());
        Ok(HeartbeatResponse {
            pd_term: self.settings.term.0,
            refusal,
            leader: Some(self.settings.me.into()),
            pd_region: pd_region.map(|view| (&view.region).into()),
            steps,
            gone,
            store_count: state.cluster.store_count() as u64,
            removed,
            may_replace: is_admitted && replacement::is_given_up(&state.cluster, store),
            awaits_rebuild: succession::awaits_rebuild(&state.cluster, address),
            awaits_removal: is_admitted && state.awaits_removal(now, store),
            safe_point,
            version: Some(state.version),
            settings: Some(state.settings_in_force()),
            base_settings: Some(state.settings.base()),
            time: Some(self.time_sample(now)),
        })
    }

    /// Serves a store's long poll for scheduling steps, such as splits and leader transfers. Responds with the steps
    /// that are due, or refuses the store. Returns `None` if there is nothing to say yet, so that the caller keeps
    /// waiting.
    pub async fn listen(
        &self,
        now: ClockReading,
        request: &HeartbeatRequest,
    ) -> Result<Option<HeartbeatResponse>, MetaError> {
        let store = StoreId(reported_store_of(request).map_or(0, |s| s.id));
        let due = {
            let state = self.state.lock();
            state.operators.has_steps_for(now, store, &state.cluster)
        };
        let refusal = self.heartbeat_refusal(request).unwrap_or_default();
        if !due && refusal.is_empty() {
            return Ok(None);
        }

        self.meta.confirm().await?;
        let steps = if refusal.is_empty() { self.due_steps(now, store) } else { vec![] };
        Ok(Some(HeartbeatResponse { refusal, steps, ..self.nothing_to_do() }))
    }

    /// Returns the response to a long poll that timed out.
    pub fn nothing_to_do(&self) -> HeartbeatResponse {
        HeartbeatResponse {
            pd_term: self.settings.term.0,
            leader: Some(self.settings.me.into()),
            ..HeartbeatResponse::default()
        }
    }

    fn heartbeat_refusal(&self, request: &HeartbeatRequest) -> Option<String> {
        if request.cluster_id != self.settings.cluster.0 {
            return Some(format!(
                "heartbeat of cluster {:x}, this is cluster {:x}",
                request.cluster_id, self.settings.cluster.0
            ));
        }
        let Some(reported_store) = reported_store_of(request) else {
            return Some("a heartbeat without its store".into());
        };

        let state = self.state.lock();
        match state.cluster.store(StoreId(reported_store.id)) {
            None => Some(format!("store {} is not registered in this cluster", reported_store.id)),
            Some(known_store) if known_store.uuid != reported_store.uuid => Some(format!(
                "store {} has another data directory: its UUID does not match the registered one",
                reported_store.id
            )),
            Some(known_store) if stays_removed(&state.cluster, known_store, reported_store) => {
                Some(format!("store {} was removed from the cluster", reported_store.id))
            }
            Some(_) => reported_store.reported_build().check(state.version).err(),
        }
    }

    /// Returns whether the heartbeat comes from a store that was removed, and may not return.
    fn was_removed(&self, request: &HeartbeatRequest) -> bool {
        let Some(reported_store) = reported_store_of(request).filter(|_| request.cluster_id == self.settings.cluster.0)
        else {
            return false;
        };
        let state = self.state.lock();
        let known_store =
            state.cluster.store(StoreId(reported_store.id)).filter(|store| store.uuid == reported_store.uuid);
        known_store.is_some_and(|store| stays_removed(&state.cluster, store, reported_store))
    }

    /// Persists the store's record if the heartbeat shows new addresses, labels, flags or a new boot id.
    async fn update_store_record(&self, request: &HeartbeatRequest) -> Result<(), MetaError> {
        let Some(reported_store) = reported_store_of(request) else { return Ok(()) };
        let check_store = || {
            let cluster = &self.state.lock().cluster;
            let known_store = cluster.store(StoreId(reported_store.id))?;
            let new = updated_record(cluster, known_store, reported_store)?;
            Some((new, succession::replaced_by_return(cluster, known_store, reported_store)))
        };
        if check_store().is_none() {
            return Ok(());
        }

        // Check again under the lock, because another request may have changed the record meanwhile.
        let _writer = self.write_lock.lock().await;
        let Some((new, replaced)) = check_store() else { return Ok(()) };

        // The store's own record goes last: until it is written, the next heartbeat repeats all of this.
        for record in replaced {
            tracing::warn!(store = record.id, by = new.id, "a store loses its address to the one that it had replaced");
            self.put_store(record).await?;
        }
        tracing::info!(store = new.id, address = new.address, "a store's record changed");
        self.write_and_adopt_flags(Some(new)).await
    }

    /// Records a damaged store as down once its regions can do without it. That lasts until the store starts again.
    async fn permit_replacement(&self, now: ClockReading, store: StoreId) -> Result<(), MetaError> {
        let check_store = || {
            let cluster = &self.state.lock().cluster;
            let known_store = cluster.store(store).filter(|_| replacement::may_replace(cluster, now, store))?;
            Some(Store { state: StoreState::Down as i32, ..known_store.clone() })
        };
        if check_store().is_none() {
            return Ok(());
        }

        // The permission is durable before the store hears of it, so that a new PD does not count on the store's
        // replicas.
        let _writer = self.write_lock.lock().await;
        let Some(new) = check_store() else { return Ok(()) };
        self.put_store(new).await?;
        tracing::warn!(store = store.0, "a damaged store may be replaced");
        Ok(())
    }

    fn apply_heartbeat(&self, now: ClockReading, request: HeartbeatRequest) {
        let mut state = self.state.lock();
        let Some(status) = &request.store else { return };
        let store = StoreId(status.store.as_ref().map_or(0, |s| s.id));
        state.cluster.observe_store(now, status);

        if request.full {
            let id = |r: &proto::wire::RegionStatus| RegionId(r.region.as_ref().map_or(0, |r| r.id));
            let led_regions = request.regions.iter().map(id).collect();
            state.cluster.retain_led(store, &led_regions);
        }

        // A bulk write may be waiting for a split, or filling a region that should move. So plan at the next tick.
        let split_bytes = state.rules.split_bytes;
        if request.regions.iter().any(|region| region.approximate_bytes > split_bytes || !region.append_key.is_empty())
        {
            state.planned_ms = None;
        }

        for region in request.regions {
            if state.cluster.observe_region(now, region) == ReportOutcome::Malformed {
                tracing::warn!(store = store.0, "a heartbeat reported a region that can't be read");
            }
        }

        let State { cluster, operators, .. } = &mut *state;
        for failure in request.failures {
            let id = OperatorId(failure.operator_id);
            let index = failure.index as usize;
            operators.step_failed(now, id, index, failure.reason, failure.again);
        }
        let ended = operators.advance(now, cluster);
        drop(state);

        if ended > 0 {
            self.notify_change();
        }
    }
}

/// Returns whether the store `known` was removed, and does not return with the heartbeat `reported`.
fn stays_removed(cluster: &Cluster, known: &Store, reported: &Store) -> bool {
    known.state() == StoreState::Removed && !succession::returns(cluster, known, reported)
}

/// Returns the record of the store `known` after the heartbeat `reported`, unless that changes nothing.
fn updated_record(cluster: &Cluster, known: &Store, reported: &Store) -> Option<Store> {
    // A store that was given up returns only if it starts again with its files, not by a delayed heartbeat.
    let is_given_up = known.state() == StoreState::Down;
    let is_current_process = reported.boot_id >= known.boot_id.saturating_add(u64::from(is_given_up));
    if !is_current_process || stays_removed(cluster, known, reported) {
        return None;
    }

    let mut new = Store {
        address: reported.address.clone(),
        sql_address: reported.sql_address.clone(),
        http_address: reported.http_address.clone(),
        labels: proto::placement::separate_labels(&reported.labels),
        flags: reported.flags,
        encryption: reported.encryption,
        boot_id: reported.boot_id,
        build: reported.build.clone(),
        synced_version: reported.synced_version,
        ..known.clone()
    };
    if is_given_up || known.state() == StoreState::Removed {
        new.set_state(StoreState::Up);
    }
    if succession::returns(cluster, known, reported) {
        new.replaced_at.clear();
    }
    (new != *known).then_some(new)
}

/// Returns the region's current metadata if `replica` has been removed from it, that is, if the leader has reported a
/// newer membership without that replica.
fn region_if_replica_removed(cluster: &Cluster, replica: &StaleReplica) -> Option<proto::wire::Region> {
    let conf_ver = replica.epoch.map_or(0, |e| e.conf_ver);
    let view = cluster.region(RegionId(replica.region_id))?;
    let newer = view.term.0 > 0 && view.epoch().conf_ver > conf_ver;
    (newer && view.region.peer(PeerId(replica.peer_id)).is_none()).then(|| (&view.region).into())
}

/// Returns the description of the sending store that the heartbeat contains.
fn reported_store_of(request: &HeartbeatRequest) -> Option<&Store> {
    request.store.as_ref()?.store.as_ref()
}
