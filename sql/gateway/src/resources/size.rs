//! The measured size of a database that has a `flaredb.max_database_size`, and of each session's temporary tables.
//!
//! A node measures a database only while sessions with a limit run statements in it, so an idle database costs
//! nothing. A measurement sums the stores' estimates for one replica, which include old row versions.
//! Tables that were dropped, truncated or rewritten count until they are deleted, or TRUNCATE would pass any limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::{CatalogSnapshot, error::SqlResult, store::dropped};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use kv::{Client, Instant};
use parking_lot::Mutex;
use proto::keyspace::{SQL_KEYSPACE, table_range};

use crate::config::GatewayConfig;

/// The shortest and the longest time from one measurement of a busy database to the next.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The time between two measurements, as a multiple of what one takes. That grows with the number of tables.
const INTERVAL_PER_DURATION: u32 = 100;
/// A measurement that is overdue by this long is not trusted, so a transaction waits for a new one.
const MAX_OVERDUE: Duration = Duration::from_secs(2);
/// The most tables whose sizes are requested at the same time.
const MAX_PARALLEL_REQUESTS: usize = 8;

/// How soon a database must be measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MeasurementState {
    Fresh,
    /// The last measurement may be used while a new one runs.
    Due,
    /// There is no measurement, or an old one.
    Outdated,
}

/// One node's knowledge of the size of a set of tables.
#[derive(Debug, Default)]
pub(super) struct StoredSize {
    bytes: AtomicU64,
    /// The part of `bytes` that is kept for the past.
    past_bytes: AtomicU64,
    /// When the next measurement is due; `None` before the first.
    due_at: Mutex<Option<Instant>>,
    /// Held during a measurement. It has the bytes of each dropped storage id, which need to be measured only once.
    measuring: Arc<tokio::sync::Mutex<BTreeMap<u64, u64>>>,
}

impl StoredSize {
    /// Returns the last measurement; 0 before the first.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Returns the part of [`Self::bytes`] that dropped, truncated and rewritten tables take.
    pub fn past_bytes(&self) -> u64 {
        self.past_bytes.load(Relaxed)
    }

    pub fn measurement_state(&self, now: Instant) -> MeasurementState {
        match *self.due_at.lock() {
            Some(due_at) if now < due_at => MeasurementState::Fresh,
            Some(due_at) if now < due_at + MAX_OVERDUE => MeasurementState::Due,
            _ => MeasurementState::Outdated,
        }
    }

    /// Has the tables with these storage ids measured again if that is due, and the past of `database`. Returns the
    /// wait for the result if the last one is too old to be used.
    pub fn refresh(
        self: &Arc<Self>,
        config: &GatewayConfig,
        database: Option<u32>,
        storage_ids: impl FnOnce() -> Vec<u64>,
    ) -> Option<BoxFuture<'static, ()>> {
        let state = self.measurement_state(config.clock.now());
        if state == MeasurementState::Fresh {
            return None;
        }
        self.start_measuring(config, database, storage_ids);

        let measuring = Arc::clone(&self.measuring);
        (state == MeasurementState::Outdated).then(|| async move { drop(measuring.lock().await) }.boxed())
    }

    /// Starts a measurement in the background, unless one runs.
    fn start_measuring(
        self: &Arc<Self>,
        config: &GatewayConfig,
        database: Option<u32>,
        storage_ids: impl FnOnce() -> Vec<u64>,
    ) {
        let Ok(mut measuring) = Arc::clone(&self.measuring).try_lock_owned() else { return };
        let storage_ids = storage_ids();
        let size = Arc::clone(self);
        let client = config.client.clone();
        let clock = Arc::clone(&config.clock);

        let measure = async move {
            let began = clock.now();
            if let Err(error) = size.measure(&client, database, storage_ids, &mut measuring).await {
                tracing::warn!(%error, "a database could not be measured, so its last size applies");
            }

            let now = clock.now();
            let interval = (now.since(began) * INTERVAL_PER_DURATION).clamp(INTERVAL.0, INTERVAL.1);
            *size.due_at.lock() = Some(now + interval);
            drop(measuring);
        };
        config.spawn.spawn(measure.boxed());
    }

    async fn measure(
        &self,
        client: &Client,
        database: Option<u32>,
        mut storage_ids: Vec<u64>,
        dropped_sizes: &mut BTreeMap<u64, u64>,
    ) -> SqlResult<()> {
        let mut dropped_ids = BTreeSet::new();
        if let Some(database) = database {
            dropped_ids.extend(dropped::kept_storage_ids(&client.begin().await?, database).await?);
        }
        // The notes are newer than the catalog that has given the ids.
        storage_ids.retain(|id| !dropped_ids.contains(id));

        dropped_sizes.retain(|id, _| dropped_ids.contains(id));
        let new_ids = Vec::from_iter(dropped_ids.into_iter().filter(|id| !dropped_sizes.contains_key(id)));
        let new_sizes = stored_bytes(client, &new_ids).await?;
        dropped_sizes.extend(new_ids.into_iter().zip(new_sizes));

        let past_bytes: u64 = dropped_sizes.values().sum();
        let present_bytes: u64 = stored_bytes(client, &storage_ids).await?.iter().sum();
        self.past_bytes.store(past_bytes, Relaxed);
        self.bytes.store(past_bytes + present_bytes, Relaxed);
        Ok(())
    }
}

/// Returns the storage ids of the permanent tables and of the large objects of the database of `catalog`.
pub(super) fn permanent_storage_ids(catalog: &CatalogSnapshot) -> Vec<u64> {
    let large_objects = catalog.database_by_id(catalog.database_id()).map(|database| database.unique_id());
    let tables = catalog.tables().filter(|table| !table.is_temporary());
    tables.map(|table| table.storage_id).chain(large_objects).collect()
}

/// Returns the bytes of the rows and index entries of each of these storage ids.
async fn stored_bytes(client: &Client, storage_ids: &[u64]) -> SqlResult<Vec<u64>> {
    let requests = Vec::from_iter(storage_ids.iter().map(|id| client.size(table_range(SQL_KEYSPACE, *id))));
    Ok(stream::iter(requests).buffered(MAX_PARALLEL_REQUESTS).try_collect().await?)
}
