//! What becomes of a store that was set aside: it is put back, or its files are deleted.
//!
//! Until PD has registered the successor, that has promised nothing, and the old store may still return as after any
//! restart. From then on the old files are only a last copy. A part of them goes when its regions are rebuilt
//! elsewhere, which reads them whole.

use std::{
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::{bail, ensure};
use kv::{Clock, Pd};
use node::{identity::Identity, replacement};
use platform::{
    clock::{SystemClock, on_thread},
    data_dir::{
        quarantine::{self, SetAsideStore},
        unreadable::{self, Extent},
    },
};
use proto::{KeyRange, Region, StoreId, Timestamp, wire::DiskRoom};
use raftstore::{
    encryption::Encryption,
    engine::{
        DamageDetection,
        ledger::SyncLedger,
        rocks::{RocksEngine, RocksOptions, discard_tables},
    },
    log::FileLog,
};

use super::Restart;
use crate::process::Server;

/// The pause before the first check of a store that was set aside. It doubles up to [`MAX_CHECK_PAUSE`].
const FIRST_CHECK_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause between two checks.
const MAX_CHECK_PAUSE: Duration = Duration::from_secs(16);
/// How often the node looks whether files can be deleted.
const CLEAN_UP_EVERY: Duration = Duration::from_secs(1);
/// The pause after room was made, which opens a database.
const MAKE_ROOM_PAUSE: Duration = Duration::from_secs(15);
/// How many regions one request asks PD for.
const REGIONS_PAGE: u32 = 1024;

/// Completes if the store that this node has set aside is sound, while its successor is not registered. The caller
/// must poll the node's start in the same task, and drop it at once, so that no registration comes in between.
pub async fn sound_predecessor(server: &Server) -> Restart {
    let is_unregistered = || matches!(server.node.identity(), Ok(None));
    let options = server.settings.memory.rocks();

    let mut backoff = kv::Backoff::new(FIRST_CHECK_PAUSE, MAX_CHECK_PAUSE);
    while !matches!(server.node.identity(), Ok(Some(_))) {
        SystemClock.sleep(backoff.next_pause()).await;

        // A failed read may hide the store for a while, so its absence does not end the loop.
        let Some(store) = server.storage.data_dir.store_to_check_again() else { continue };
        let id = store.id;
        let encryption = server.storage.data_dir.encryption();
        match on_thread(move || check_soundness(&store, options, encryption)).await {
            Ok(()) if is_unregistered() => return Restart::WithPredecessor(id),
            Ok(()) => {}
            Err(error) => tracing::info!(store = id, reason = format!("{error:#}"), "the store is still damaged"),
        }
    }
    std::future::pending().await
}

/// Fails unless the store passes the checks of a start, and all its files can be read.
fn check_soundness(store: &SetAsideStore, options: RocksOptions, encryption: Encryption) -> anyhow::Result<()> {
    let ledger = Arc::new(open_ledger(&store.sync_ledger())?);
    let integrity = DamageDetection { ledger: Some(ledger), ..DamageDetection::default() };
    FileLog::open_checked(&store.log(), integrity.clone(), encryption.clone())?;

    let engine = Arc::new(RocksEngine::open_checked(&store.state(), options, integrity, encryption)?);
    let id = Identity::look(engine)?.and_then(|identity| identity.store);
    ensure!(id == Some(StoreId(store.id)), "its state is missing");

    if let Some(file) = unreadable::find(&store.folder, Extent::Whole) {
        bail!("{file}");
    }
    Ok(())
}

fn open_ledger(path: &Path) -> anyhow::Result<SyncLedger> {
    ensure!(!SyncLedger::is_lost(path)?, "{} is damaged or missing", path.display());
    Ok(SyncLedger::open(path)?)
}

/// Deletes the files of replaced stores when all their replicas are rebuilt. While the rebuild lacks room, it deletes
/// those of the rebuilt regions. Runs until the server is dropped.
pub async fn clean_up(server: Weak<Server>) {
    loop {
        let Some(server) = server.upgrade() else { return };
        let pause = clean_up_once(server).await.unwrap_or_else(|error| {
            tracing::warn!(error = format!("{error:#}"), "the files of a damaged store stay for now");
            MAKE_ROOM_PAUSE
        });
        SystemClock.sleep(pause).await;
    }
}

/// Returns the pause before the next round.
async fn clean_up_once(server: Arc<Server>) -> anyhow::Result<Duration> {
    let data_dir = server.storage.data_dir.clone();
    let stores = data_dir.quarantined_stores();
    if stores.is_empty() || server.sql_listener.gateway().is_none() {
        return Ok(CLEAN_UP_EVERY);
    }

    // After an unsafe recovery the files may have the commits that it lost.
    if !server.node.client().timeline_start().await.is_ok_and(|start| start == Timestamp::ZERO) {
        return Ok(CLEAN_UP_EVERY);
    }

    if !server.node.is_rebuilding() {
        on_thread(move || data_dir.delete_quarantined_stores()).await?;
        return Ok(CLEAN_UP_EVERY);
    }
    if !lacks_room(&server) {
        return Ok(CLEAN_UP_EVERY);
    }

    // A region that has moved on to another predecessor, which is damaged too, does not count as rebuilt.
    let Some(identity) = quarantine::read_identity(data_dir.path()) else { return Ok(CLEAN_UP_EVERY) };
    let mut predecessors = identity.predecessors;
    predecessors.extend(stores.iter().map(|store| store.id));
    let ranges = replacement::rebuilt_ranges(&all_regions(&server).await?, &predecessors);

    tracing::warn!("the rebuild lacks room: the damaged store keeps only the regions that are not rebuilt yet");
    let options = server.settings.memory.rocks();
    let encryption = data_dir.encryption();
    on_thread(move || stores.iter().try_for_each(|store| discard_ranges(store, options, &encryption, &ranges))).await?;
    Ok(MAKE_ROOM_PAUSE)
}

fn lacks_room(server: &Server) -> bool {
    let disk = server.node.disk_space();
    pd::scheduling_view::is_full((disk.capacity_bytes, disk.available_bytes))
        || server.node.store_handle().disk_room() != DiskRoom::Enough
}

fn discard_ranges(
    store: &SetAsideStore,
    options: RocksOptions,
    encryption: &Encryption,
    ranges: &[KeyRange],
) -> anyhow::Result<()> {
    let ledger = open_ledger(&store.sync_ledger())?;
    Ok(discard_tables(&store.state(), options, &ledger, encryption, ranges)?)
}

/// Returns the regions that PD knows, in key order.
async fn all_regions(server: &Server) -> anyhow::Result<Vec<Region>> {
    let pd = server.node.pd_client();
    let mut regions = Vec::<Region>::new();
    let mut rest = KeyRange::default();
    loop {
        for status in pd.regions(&rest, REGIONS_PAGE).await? {
            let region = Region::try_from(status.region.unwrap_or_default());
            regions.push(region.map_err(|error| anyhow::anyhow!("PD's answer: {error}"))?);
        }

        match regions.last().map(|region| region.range.end.clone()) {
            Some(end) if end > rest.start => rest.start = end,
            _ => return Ok(regions),
        }
    }
}
