//! The names of the tables of all databases, with which the console labels regions.
//!
//! They are read from the stored catalog, without loading any database. A long read goes on in the background, and is
//! followed by a longer pause, so that a cluster with many tables and much DDL spends little on it.

use std::{sync::Arc, time::Duration};

use admin::table_name;
use catalog::{Table, error::SqlResult, store};
use gateway::Gateway;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use web_console::cluster::TableNames;

/// How long a caller waits for new names before it takes the old ones.
const PATIENCE: Duration = Duration::from_millis(500);
/// The pause after a read, for each table that it has found.
const PAUSE_PER_TABLE: Duration = Duration::from_micros(500);

/// The names as of a recent catalog version.
#[derive(Default)]
pub(crate) struct TableNameCache {
    names: Arc<Mutex<Option<Arc<TableNames>>>>,
    /// Locked while the names are read.
    last_read: Arc<tokio::sync::Mutex<Option<Read>>>,
}

struct Read {
    version: u64,
    pause_end: Instant,
}

impl TableNameCache {
    /// Returns the names, which are read again if the catalog has changed.
    pub(crate) async fn get(&self, gateway: &Arc<Gateway>) -> Arc<TableNames> {
        let version = gateway.known_catalog().version;
        if let Ok(mut last_read) = Arc::clone(&self.last_read).try_lock_owned()
            && last_read.as_ref().is_none_or(|read| read.version != version && read.pause_end <= Instant::now())
        {
            let spawn = Arc::clone(&gateway.config().spawn);
            let gateway = Arc::clone(gateway);
            let names = Arc::clone(&self.names);
            spawn.spawn(Box::pin(async move {
                let Ok(tables) = read_names(&gateway).await else { return };
                let pause = PAUSE_PER_TABLE.mul_f64(tables.len() as f64);
                *last_read = Some(Read { version, pause_end: Instant::now() + pause });
                *names.lock() = Some(Arc::new(TableNames::new(tables.into_iter())));
            }));

            // The read releases the lock when it ends, and goes on after the timeout.
            let _ = timeout(PATIENCE, self.last_read.lock()).await;
        }
        self.names.lock().clone().unwrap_or_else(|| Arc::new(TableNames::new(std::iter::empty())))
    }
}

/// Reads the storage id and the name of each table.
async fn read_names(gateway: &Gateway) -> SqlResult<Vec<(u64, String)>> {
    let cluster = gateway.known_catalog();
    let mut names = Vec::new();
    let mut collect =
        |database: u32, table: Table| names.push((table.storage_id, table_name(&cluster, database, &table)));
    store::visit_tables(&gateway.client().begin().await?, &mut collect).await?;
    Ok(names)
}
