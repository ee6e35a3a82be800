//! Keeps the slots' service safe points in step with their records. Every gateway does this, and each step may be
//! repeated, so no node is in charge.

use std::{sync::Arc, time::Duration};

use catalog::{CatalogSnapshot, LeasedCatalog, error::SqlResult, store};
use gateway::{config::GatewayConfig, liveness::SessionList};
use kv::Client;
use proto::Timestamp;

use super::{
    holder_liveness, limits, read_all,
    record::{SERVICE_PREFIX, Slot},
    remove, set_safe_point, update,
};

/// The pause between two rounds. A service safe point is moved when it is at least this far behind its slot.
const PAUSE: Duration = Duration::from_secs(5);
/// How long a service safe point outlasts the invalidation of its slot, so that the slot's reader stops before data is
/// deleted. A safe point without a slot is kept as long after the start of the slot's creation.
pub const GRACE: Duration = Duration::from_secs(30);

/// Maintains the slots forever. Without slots, a round is one request to PD.
pub async fn run(config: GatewayConfig, catalog: Arc<LeasedCatalog>) {
    loop {
        config.clock.sleep(PAUSE).await;
        if catalog.holds()
            && let Err(error) = maintain_slots_once(&config.client, &catalog.current()).await
        {
            tracing::debug!(%error, "replication slots were not maintained");
        }
    }
}

async fn maintain_slots_once(client: &Client, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let mut points = client.service_safe_points().await?;
    points.retain(|point| point.service.starts_with(SERVICE_PREFIX));
    if points.is_empty() {
        return Ok(());
    }

    let now = client.timestamp().await?;
    let slots = purge(client, catalog).await?;
    let limits = limits(client, catalog).await?;

    for slot in &slots {
        if slot.invalidated_ms != 0 {
            continue;
        }
        let point = points.iter().find(|point| point.service == slot.safe_point_name());
        let safe_point_ms = point.map_or(0, |point| Timestamp(point.ts).physical_ms());
        if slot.is_lost(now, limits) {
            update(client, &slot.name, move |slot, now| slot.invalidate_if_lost(now, limits)).await?;
        } else if safe_point_ms + PAUSE.as_millis() as u64 <= slot.start().restart_ts().physical_ms() {
            advance_safe_point(client, slot).await?;
        }
    }

    for point in &points {
        let unused_since_ms = match slots.iter().find(|slot| slot.safe_point_name() == point.service) {
            Some(slot) if slot.invalidated_ms == 0 => continue,
            Some(slot) => slot.invalidated_ms,
            None => Timestamp(point.service[SERVICE_PREFIX.len()..].parse().unwrap_or(0)).physical_ms(),
        };
        if Duration::from_millis(now.physical_ms().saturating_sub(unused_since_ms)) > GRACE {
            client.remove_service_safe_point(&point.service).await?;
        }
    }
    Ok(())
}

/// Moves a slot's service safe point to its position. Invalidates the slot if the changes from there on are gone.
async fn advance_safe_point(client: &Client, slot: &Slot) -> SqlResult<()> {
    match set_safe_point(client, slot).await {
        Err(kv::Error::SnapshotTooOld { .. }) => {
            let position = (slot.id, slot.start(), 0);
            let invalidate = move |stored: &mut Slot, now: Timestamp| {
                if (stored.id, stored.start(), stored.invalidated_ms) == position {
                    stored.invalidated_ms = now.physical_ms();
                }
            };
            update(client, &slot.name, invalidate).await.map(drop)
        }
        result => Ok(result?),
    }
}

/// Deletes the slots of dropped databases, and the temporary slots that their sessions have given up. Returns the
/// others.
pub async fn purge(client: &Client, catalog: &CatalogSnapshot) -> SqlResult<Vec<Slot>> {
    let txn = client.begin().await?;
    let slots = read_all(&txn).await?;
    let has_temporary = slots.iter().any(|slot| slot.is_temporary);
    let sessions = if has_temporary { SessionList::fetch(client).await? } else { SessionList::new(client, Vec::new()) };

    let mut others = Vec::new();
    for slot in slots {
        let is_abandoned = slot.is_temporary && holder_liveness(&slot, &sessions).await?.is_gone();
        // A database that `catalog` lacks may also be newer than `catalog`.
        let is_known = catalog.database_by_id(slot.database).is_some();
        let has_database = is_known || txn.get(&store::id_key(store::DATABASES, slot.database)).await?.is_some();
        let is_removed = (is_abandoned || !has_database) && remove(client, &slot).await?;
        if !is_removed {
            others.push(slot);
        }
    }
    Ok(others)
}
