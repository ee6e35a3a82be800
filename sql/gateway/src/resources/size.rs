//! The measured size of a database that has a `flaredb.max_database_size`.
//!
//! A node measures a database only while sessions with a limit run statements in it, so an idle database costs
//! nothing. A measurement sums the stores' estimates for one replica, which include old row versions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::{CatalogSnapshot, error::SqlResult};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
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
pub(super) enum Freshness {
    Fresh,
    /// The last measurement may be used while a new one runs.
    Due,
    /// There is no measurement, or an old one.
    Outdated,
}

/// One node's knowledge of the size of one database.
#[derive(Debug, Default)]
pub(super) struct DatabaseSize {
    bytes: AtomicU64,
    /// When the next measurement is due; `None` before the first.
    due_at: Mutex<Option<Instant>>,
    /// Held during a measurement.
    measuring: Arc<tokio::sync::Mutex<()>>,
}

impl DatabaseSize {
    /// Returns the last measurement; 0 before the first.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub fn freshness(&self, now: Instant) -> Freshness {
        match *self.due_at.lock() {
            Some(due_at) if now < due_at => Freshness::Fresh,
            Some(due_at) if now < due_at + MAX_OVERDUE => Freshness::Due,
            _ => Freshness::Outdated,
        }
    }

    /// Starts to measure the database of `catalog` in the background, unless a measurement runs.
    pub fn start_measuring(self: &Arc<Self>, config: &GatewayConfig, catalog: Arc<CatalogSnapshot>) {
        let Ok(measuring) = Arc::clone(&self.measuring).try_lock_owned() else { return };
        let size = Arc::clone(self);
        let client = config.client.clone();
        let clock = Arc::clone(&config.clock);

        let measure = async move {
            let began = clock.now();
            match stored_bytes(&client, &catalog).await {
                Ok(bytes) => size.bytes.store(bytes, Relaxed),
                Err(error) => tracing::warn!(%error, "a database could not be measured, so its last size applies"),
            }

            let now = clock.now();
            let interval = (now.since(began) * INTERVAL_PER_DURATION).clamp(INTERVAL.0, INTERVAL.1);
            *size.due_at.lock() = Some(now + interval);
            drop(measuring);
        };
        config.spawn.spawn(measure.boxed());
    }

    /// Waits until the running measurement has ended.
    pub async fn await_measurement(&self) {
        drop(self.measuring.lock().await);
    }
}

/// Returns the bytes of the tables, indexes and large objects of the database of `catalog`.
async fn stored_bytes(client: &Client, catalog: &CatalogSnapshot) -> SqlResult<u64> {
    let large_objects = catalog.database_by_id(catalog.database_id()).map(|database| database.unique_id());
    let storage_ids = catalog.tables().map(|table| table.storage_id).chain(large_objects);
    let requests = Vec::from_iter(storage_ids.map(|id| client.size(table_range(SQL_KEYSPACE, id))));

    let sizes: Vec<u64> = stream::iter(requests).buffered(MAX_PARALLEL_REQUESTS).try_collect().await?;
    Ok(sizes.iter().sum())
}
