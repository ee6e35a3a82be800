//! Replication slots: replicated records of how far a consumer has read, which any node can serve.
//!
//! ```text
//!   record        the position, and the session that has last acquired the slot
//!   maintenance   moves each slot's service safe point after its position, and invalidates lost slots
//! ```
//!
//! A reader lists the slot's name in its session's status, and then writes itself into the record. It frees the slot
//! just by ending that listing. Every later write checks the record's holder, so a reader that was wrongly taken for
//! dead moves nothing.
//!
//! A slot is invalidated in its record before its service safe point is removed. So a valid record proves that the
//! slot's changes are still there.
//!
//! Because the reader's own node knows whether it still has the slot, freeing a slot needs no write. A silent node
//! loses its slots after three seconds.

pub mod maintenance;
pub mod record;

use std::time::Duration;

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState, sql_error},
    store::commit,
};
use gateway::liveness::{Liveness, LivenessRule, SessionList};
use kv::{Client, ScanOptions, Txn};
use proto::{Timestamp, settings::Setting};

use self::record::{Slot, SlotLimits};

/// The maximum number of slots in the cluster, which the setting `max_replication_slots` shows. Every gateway reads all
/// of them every few seconds.
pub const MAX_SLOTS: usize = 200;
/// The only output plugin.
pub const PLUGIN: &str = "pgoutput";
/// The maximum number of attempts at a transaction on slots that meets write conflicts.
const ATTEMPTS: usize = 100;

/// The state of a slot, for monitoring.
#[derive(Clone, Debug)]
pub struct SlotStatus {
    /// The slot's name.
    pub name: String,
    /// The name of the slot's database.
    pub database: String,
    /// The process id of the session that has the slot.
    pub active_pid: Option<u32>,
    /// Whether the slot has lagged too far or predates an unsafe recovery, and can no longer be read.
    pub is_lost: bool,
    /// The age of the oldest change that the consumer may not have confirmed.
    pub lag: Duration,
    /// The slot as it is stored. Its holder may have died since.
    pub record: Slot,
}

/// Returns the current conditions under which a slot stays valid.
pub async fn limits(client: &Client, catalog: &CatalogSnapshot) -> SqlResult<SlotLimits> {
    let keep_time = catalog.cluster_settings().duration(Setting::MaxSlotKeepTime);
    Ok(SlotLimits { keep_time, timeline_start: client.timeline_start().await? })
}

/// Returns the error 42704 for a slot that does not exist.
pub fn missing(name: &str) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "replication slot \"{name}\" does not exist")
}

/// Returns the slot `name` as `txn` sees it.
pub async fn read(txn: &Txn, name: &str) -> SqlResult<Option<Slot>> {
    txn.get(&record::key(name)).await?.map(|stored| Slot::from_record(&stored)).transpose()
}

async fn read_all(txn: &Txn) -> SqlResult<Vec<Slot>> {
    let mut slots = Vec::new();
    let mut scan = txn.scan(ScanOptions { range: record::range(), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (_, stored) in page.rows {
            slots.push(Slot::from_record(&stored)?);
        }
    }
    Ok(slots)
}

/// Tells whether the recorded holder of `slot` still has it. Fetch `sessions` after reading the slot, because a session
/// lists a slot before it becomes the holder.
pub async fn holder_liveness<'a>(slot: &Slot, sessions: &'a SessionList) -> SqlResult<Liveness<'a>> {
    let Some(holder) = slot.holder else { return Ok(Liveness::Gone) };
    match sessions.liveness(holder.session, LivenessRule::Silence).await? {
        Liveness::Alive(session) if !session.slots.contains(&slot.name) => Ok(Liveness::Gone),
        liveness => Ok(liveness),
    }
}

/// Returns the slots of all databases in `catalog`, sorted by name.
pub async fn statuses(client: &Client, catalog: &CatalogSnapshot) -> SqlResult<Vec<SlotStatus>> {
    let txn = client.begin().await?;
    let slots = read_all(&txn).await?;
    let now = txn.start_ts();
    if slots.is_empty() {
        return Ok(Vec::new());
    }

    let sessions = SessionList::fetch(client).await?;
    let limits = limits(client, catalog).await?;

    let mut statuses = Vec::new();
    for slot in slots {
        let Some(database) = catalog.database_by_id(slot.database).cloned() else { continue };
        let (active_pid, sender) = match holder_liveness(&slot, &sessions).await? {
            Liveness::Gone if slot.is_temporary => continue,
            Liveness::Gone => (None, None),
            Liveness::Unknown => (slot.holder.map(|holder| holder.session.pid), None),
            Liveness::Alive(session) => (Some(session.pid), session.sender.as_ref()),
        };

        let lag = record::age(slot.start().max(sender.and_then(record::idle_position).unwrap_or_default()), now);
        let name = slot.name.clone();
        let is_lost = slot.is_lost(now, limits);
        statuses.push(SlotStatus { name, database: database.name, active_pid, is_lost, lag, record: slot });
    }
    Ok(statuses)
}

/// Commits `txn`, and returns `false` if it must be repeated. That includes an unknown outcome.
async fn try_commit(txn: &Txn) -> SqlResult<bool> {
    match commit(txn).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn contention() -> SqlError {
    SqlError::serialization("Replication slots are being changed by too many sessions at once.")
}

/// Applies `change` to the slot `name` durably, and returns the result; `None` if the slot does not exist. `change`
/// also gets a current timestamp, and may be called again after it has taken effect.
pub async fn update(
    client: &Client,
    name: &str,
    change: impl Fn(&mut Slot, Timestamp) + Send + Sync,
) -> SqlResult<Option<Slot>> {
    for _ in 0..ATTEMPTS {
        let txn = client.begin().await?;
        let Some(before) = read(&txn, name).await? else { return Ok(None) };
        let mut slot = before.clone();
        change(&mut slot, txn.start_ts());
        if slot == before {
            return Ok(Some(slot));
        }

        txn.put(record::key(name), slot.to_record())?;
        if try_commit(&txn).await? {
            if slot.invalidated_ms != before.invalidated_ms {
                let cause = if slot.is_of_old_timeline { "an unsafe recovery" } else { "its lag" };
                tracing::warn!(slot = name, cause, "a replication slot is invalid");
            }
            return Ok(Some(slot));
        }
    }
    Err(contention())
}

/// Sets the service safe point of a slot to its position. It does not expire: [`maintenance`] removes it.
async fn set_safe_point(client: &Client, slot: &Slot) -> Result<(), kv::Error> {
    client.set_service_safe_point(&slot.safe_point_name(), slot.start().restart_ts(), Duration::MAX).await
}

/// Removes the service safe point of a slot that does not exist. After a failure, [`maintenance`] does it.
async fn remove_safe_point(client: &Client, slot: &Slot) {
    if let Err(error) = client.remove_service_safe_point(&slot.safe_point_name()).await {
        tracing::debug!(slot = slot.name, %error, "a service safe point was not removed yet");
    }
}

/// Stores a new slot. Fails with 42710 if its name is taken, and with 53400 if there are [`MAX_SLOTS`].
pub async fn create(client: &Client, slot: &Slot) -> SqlResult<()> {
    // The safe point comes first, so that garbage collection cannot pass a slot that exists.
    set_safe_point(client, slot).await?;

    for _ in 0..ATTEMPTS {
        let txn = client.begin().await?;
        let slots = read_all(&txn).await?;
        let refusal = match slots.iter().find(|other| other.name == slot.name) {
            Some(other) if other.id == slot.id => return Ok(()),
            Some(_) => {
                let message = format!("replication slot \"{}\" already exists", slot.name);
                Some(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
            }
            None if slots.len() >= MAX_SLOTS => Some(
                sql_error!(CONFIGURATION_LIMIT_EXCEEDED, "all replication slots are in use")
                    .with_hint(format!("A cluster has at most {MAX_SLOTS} slots. Drop one.")),
            ),
            None => None,
        };
        if let Some(refusal) = refusal {
            remove_safe_point(client, slot).await;
            return Err(refusal);
        }

        // Every creation writes this key, so that two of them conflict and cannot exceed the limit together.
        txn.put(record::creation_key(), Vec::<u8>::new())?;
        txn.put(record::key(&slot.name), slot.to_record())?;
        if try_commit(&txn).await? {
            return Ok(());
        }
    }
    Err(contention())
}

/// Deletes a slot, unless it has been acquired since `slot` was read. Returns whether the slot is gone.
pub async fn remove(client: &Client, slot: &Slot) -> SqlResult<bool> {
    for _ in 0..ATTEMPTS {
        let txn = client.begin().await?;
        if let Some(stored) = read(&txn, &slot.name).await?.filter(|stored| stored.id == slot.id) {
            if stored.holder != slot.holder {
                return Ok(false);
            }
            txn.delete(record::key(&slot.name))?;
            if !try_commit(&txn).await? {
                continue;
            }
        }

        // The safe point goes last, so that a slot that still exists keeps its changes.
        remove_safe_point(client, slot).await;
        return Ok(true);
    }
    Err(contention())
}
