//! A gateway's access to the records of jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use catalog::{
    LeasedCatalog,
    error::{SqlError, SqlResult, SqlState},
    planted::PlantedSlot,
    store::{
        self,
        jobs::{self, JobKey, JobRecord, JobSlot},
    },
};
use kv::Txn;
use parking_lot::Mutex;
use proto::{
    Timestamp,
    version::Feature,
    wire::{JobState, JobsChangedRequest, gateway_request::Body},
};
use tokio::sync::{Notify, watch};

use crate::config::GatewayConfig;

/// The most attempts at a change of a record. Its writers are the job's owner and a user.
const ATTEMPTS: usize = 20;

/// Returns the name of the service safe point by which the job `id` holds a snapshot.
pub fn hold_name(id: u64) -> String {
    format!("job-{id}")
}

/// What the last reading of the open jobs has found.
#[derive(Default)]
pub(super) struct OpenJobs {
    /// The snapshot of the reading; zero if the records are not stored.
    pub read_at: Timestamp,
    pub terms: BTreeMap<JobKey, u64>,
    /// The jobs that are not paused, and that nobody seems to run.
    pub unowned: Vec<JobKey>,
}

/// One gateway's part in the cluster's durable jobs.
pub struct Jobs {
    pub(super) config: GatewayConfig,
    pub(super) catalog: Arc<LeasedCatalog>,
    pub(super) gateway_id: u64,
    pub(super) plant: PlantedSlot,
    /// The jobs that this gateway runs, or is claiming.
    pub(super) claimed: Mutex<BTreeSet<JobKey>>,
    pub(super) open: watch::Sender<OpenJobs>,
    /// Has the watcher read the open jobs soon.
    pub(super) reading_requested: Notify,
    /// This node's records, while the cluster's version allows no stored ones.
    pub(super) unstored: Mutex<BTreeMap<JobKey, JobSlot>>,
}

/// The records of one key, from their reading to their change.
pub(super) struct SlotChange {
    txn: Txn,
    key: JobKey,
    is_stored: bool,
    pub slot: JobSlot,
}

impl SlotChange {
    pub fn started_at(&self) -> Timestamp {
        self.txn.start_ts()
    }
}

impl Jobs {
    pub(crate) fn new(config: GatewayConfig, catalog: Arc<LeasedCatalog>, gateway_id: u64, plant: PlantedSlot) -> Self {
        Jobs {
            config,
            catalog,
            gateway_id,
            plant,
            claimed: Mutex::default(),
            open: watch::Sender::default(),
            reading_requested: Notify::new(),
            unstored: Mutex::default(),
        }
    }

    /// Returns whether all nodes share the records, so that a job has one owner in the cluster.
    pub fn are_stored(&self) -> bool {
        self.config.pd.known_cluster_version().allows(Feature::DurableJobs)
    }

    pub(super) async fn begin_change(&self, key: JobKey) -> SqlResult<SlotChange> {
        let txn = self.config.client.begin().await?;
        let is_stored = self.are_stored();
        let slot = if is_stored {
            jobs::read(&txn, key).await?
        } else {
            self.unstored.lock().get(&key).cloned().unwrap_or_default()
        };
        Ok(SlotChange { txn, key, is_stored, slot })
    }

    /// Writes `new` in place of what `change` has read. Returns a timestamp from which it is visible.
    pub(super) async fn commit_change(&self, change: SlotChange, new: JobSlot) -> SqlResult<Timestamp> {
        if !change.is_stored {
            self.unstored.lock().insert(change.key, new);
            return Ok(change.started_at());
        }
        jobs::write(&change.txn, change.key, &change.slot, &new)?;
        Ok(store::commit(&change.txn).await?)
    }

    /// Changes the records of `key`, if `edit` returns `true`. That gets PD's time in milliseconds, and may run more
    /// than once.
    pub(super) async fn update(
        &self,
        key: JobKey,
        edit: &(dyn Fn(&mut JobSlot, u64) -> SqlResult<bool> + Sync),
    ) -> SqlResult<bool> {
        let mut last_error = SqlError::internal("no attempt was made");
        for _ in 0..ATTEMPTS {
            let change = self.begin_change(key).await?;
            let mut new = change.slot.clone();
            if !edit(&mut new, change.started_at().physical_ms())? {
                return Ok(false);
            }
            match self.commit_change(change, new).await {
                Ok(_) => return Ok(true),
                Err(error) if error.is_retryable() || error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => {
                    last_error = error
                }
                Err(error) => return Err(error),
            }
        }
        Err(last_error)
    }

    /// Reads the open jobs. That stops those of this gateway whose terms are over, and offers it those without an owner.
    pub(crate) async fn read_open_jobs(&self) -> SqlResult<()> {
        let (read_at, records) = if self.are_stored() {
            let txn = self.config.client.begin().await?;
            (txn.start_ts(), jobs::open_jobs(&txn).await?)
        } else {
            (Timestamp::ZERO, Vec::from_iter(self.unstored.lock().values().filter_map(|slot| slot.open.clone())))
        };
        let live_gateways = if records.is_empty() { Vec::new() } else { self.config.pd.live_gateways().await? };

        let is_owned = |record: &JobRecord| match record.owner {
            0 => record.status.state() == JobState::Paused,
            owner if owner == self.gateway_id => self.claimed.lock().contains(&record.key()),
            owner => live_gateways.contains(&owner),
        };
        let unowned = records.iter().filter(|record| !is_owned(record)).map(JobRecord::key).collect();
        let terms = records.iter().map(|record| (record.key(), record.term)).collect();

        self.open.send_modify(|open| {
            if open.read_at <= read_at {
                *open = OpenJobs { read_at, terms, unowned };
            }
        });
        Ok(())
    }

    /// Has all gateways that answer read the open jobs. The others do so within a minute.
    pub(super) async fn announce_change(&self) {
        self.reading_requested.notify_one();
        if self.are_stored()
            && let Err(error) = self.config.client.ask_gateways(Body::JobsChanged(JobsChangedRequest {})).await
        {
            tracing::debug!(%error, "the other nodes were not told of a change of a job");
        }
    }
}
