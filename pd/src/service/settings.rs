//! Keeps the cluster's settings in force: stores the base values that the flags give, and lays those of ALTER SYSTEM
//! over them.
//!
//! Nodes of cluster version 8 do not tell their flags, and one of them may have a long retention. So until all members
//! have told theirs, PD keeps as much of the past as it has found when it took office.

use proto::{
    StoreId, Timestamp,
    settings::{ClusterSettings, GC_RETENTION_MAX_MS, Setting},
    wire::Store,
};

use super::{Service, State, stores::record_write};
use crate::{MetaError, Records, base_settings::BaseSettings, keys, meta, rules::MERGE_PART};

/// PD's part of the cluster's settings.
pub(super) struct SettingsState {
    defaults: ClusterSettings,
    base: BaseSettings,
    /// How far the past reached back when this PD took office, in ms.
    inherited_past_ms: u64,
}

impl SettingsState {
    /// Reads the base values from PD's durable records. `last_ms` is the time at which the previous PD has stopped.
    pub(super) fn load(
        durable: &Records,
        defaults: ClusterSettings,
        safe_point: Timestamp,
        last_ms: u64,
    ) -> Result<SettingsState, MetaError> {
        let stored: ClusterSettings = meta::load(durable, &keys::base_settings())?.unwrap_or_default();

        let base = BaseSettings { durable: stored, ..BaseSettings::default() };
        let inherited_past_ms = match safe_point {
            Timestamp::ZERO => GC_RETENTION_MAX_MS,
            _ => last_ms.saturating_sub(safe_point.physical_ms()).min(GC_RETENTION_MAX_MS),
        };
        Ok(SettingsState { defaults, base, inherited_past_ms })
    }

    /// Returns the values without those of ALTER SYSTEM.
    pub(super) fn base(&self) -> ClusterSettings {
        self.base.values
    }
}

impl State {
    /// Returns the values in force.
    pub(super) fn settings_in_force(&self) -> ClusterSettings {
        self.cluster.placement_rules().settings.over(self.settings.base())
    }

    /// Makes scheduling and garbage collection follow the values in force.
    pub(super) fn apply_settings(&mut self) {
        let settings = self.settings_in_force();
        self.rules.down_after_ms = settings.value(Setting::DownAfter);
        self.cluster.set_patience(self.rules.down_after_ms);

        let split_bytes = settings.value(Setting::SplitSize);
        if split_bytes != self.rules.split_bytes {
            self.rules.split_bytes = split_bytes;
            self.rules.merge_bytes = split_bytes / MERGE_PART;
            self.at_rest = None;
        }

        let overrides_flags = self.cluster.placement_rules().settings.gc_retention_ms.is_some();
        let is_certain = overrides_flags || self.settings.base.knows_all_flags;
        self.safe_point.retention_ms = settings.value(Setting::GcRetention);

        let kept_ms = if is_certain { 0 } else { self.settings.inherited_past_ms };
        if kept_ms != self.safe_point.possible_retention_ms && kept_ms > self.safe_point.retention_ms {
            tracing::info!(kept_ms, "the past stays until all stores have told their flags, or ALTER SYSTEM sets it");
        }
        self.safe_point.possible_retention_ms = kept_ms;
    }

    /// Puts the settings in force that follow from the loaded records. [`Service::write_and_adopt_flags`] stores them.
    pub(super) fn resume_settings(&mut self) {
        let durable = self.settings.base.durable;
        self.settings.base = BaseSettings { durable, ..self.base_settings_with(None) };
        self.apply_settings();
    }

    /// Returns the base values that hold once the record `changed` has replaced that of its store.
    fn base_settings_with(&self, changed: Option<&Store>) -> BaseSettings {
        let record = |id: StoreId| changed.filter(|store| store.id == id.0).or(self.cluster.store(id));
        let members = Vec::from_iter(self.cluster.member_ids().into_iter().map(|id| record(id)?.flags));
        BaseSettings::new(self.settings.base.durable, &members, self.settings.defaults)
    }
}

impl Service {
    /// Persists a member's `changed` record, if there is one, together with the base values that follow from the flags
    /// of all members. Then puts both in force. The caller must hold `write_lock`.
    pub(super) async fn write_and_adopt_flags(&self, changed: Option<Store>) -> Result<(), MetaError> {
        let (stored, base) = {
            let state = self.state.lock();
            (state.settings.base.durable, state.base_settings_with(changed.as_ref()))
        };

        let mut writes = Vec::from_iter(changed.iter().map(record_write));
        if base.durable != stored {
            tracing::info!(settings = ?base.durable, "the nodes' flags become settings of the cluster");
            writes.push(meta::put(keys::base_settings(), &base.durable));
        }
        if !writes.is_empty() {
            self.write(writes).await?;
        }

        let mut state = self.state.lock();
        if let Some(record) = changed {
            state.cluster.put_store(record);
        }
        state.settings.base = base;
        state.apply_settings();
        Ok(())
    }
}
