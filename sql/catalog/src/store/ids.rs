//! The allocation of oids.
//!
//! As in PostgreSQL, one counter serves the whole cluster. It is stored with 64 bits, of which the low 32 are the oid,
//! so the oids wrap around. The allocator skips those that are built in, reserved or still in use.
//!
//! A gateway reserves a block of counter values, which saves a commit for each object. Oids should follow the order of
//! creation, so it gives up its block once another gateway has reserved a later one. It looks for that only after the
//! catalog has changed.
//!
//! Where the counter passes the oids of old objects, the next free oid is often that of the object dropped last. Its
//! traces may outlast it, so a transaction does not draw the oids that it has freed, an index does not get the oid of
//! one whose entries are still there, and the restore of a database moves the counter past its oids.

use std::ops::Range;

use kv::{Client, Txn};
use pg::oids::{FIRST_USER, RESERVED, drawn_after};
use proto::keyspace::FIRST_USER_TABLE;

use super::{COUNTER_ATTEMPTS, NEXT_ID, commit, next_id, set_counter, storage_ids};
use crate::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, sql_error},
};

/// The counter values that a gateway reserves in advance. The number doubles while no other gateway reserves any.
const MIN_AHEAD: u64 = 64;
const MAX_AHEAD: u64 = 8192;
/// The number of counter values after which the oids repeat.
const CYCLE: u64 = 1 << 32;
/// The end of the oids that the counter yields. It is early, so that a caller can count up to the end of its run.
const END_OF_OIDS: u32 = u32::MAX - 1;

/// The values with which the counters of a new cluster start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitialCounters {
    /// The value of the oid counter.
    pub oid: u64,
    /// The first storage id.
    pub storage_id: u64,
}

impl InitialCounters {
    /// The counters of a real cluster.
    pub const NEW: Self = InitialCounters { oid: FIRST_USER as u64, storage_id: FIRST_USER_TABLE };
    /// The counters of a test cluster: within its first few tables the oids wrap, and the storage ids pass 32 bits.
    pub const OLD: Self = InitialCounters { oid: CYCLE - 32, storage_id: (1 << 32) - 2 };
}

/// Returns true if the cluster has never drawn an oid or a storage id. Fails with 55000 during a restore.
pub async fn are_unused(txn: &Txn) -> SqlResult<bool> {
    let counters = InitialCounters { oid: next_id(txn).await?, storage_id: storage_ids::next(txn).await? };
    Ok([InitialCounters::NEW, InitialCounters::OLD].contains(&counters))
}

/// Moves the counter past the oids of a restored database that lie ahead of it, so that later objects sort after the
/// restored ones. Fails with 55000 during the restore of a whole cluster.
pub async fn skip_past(client: &Client, restored: &CatalogSnapshot) -> SqlResult<()> {
    let next_oid = next_id(&client.begin().await?).await? as u32;
    if let Some(distance) = distance_to_last_oid(restored, next_oid) {
        reserve(client, distance + 1).await?;
    }
    Ok(())
}

/// Returns how far the last oid of a database lies ahead of `next_oid`, or `None` if all lie behind it.
fn distance_to_last_oid(catalog: &CatalogSnapshot, next_oid: u32) -> Option<u64> {
    let oids = (catalog.tables().flat_map(|table| table.oids()))
        .chain(catalog.sequences().map(|sequence| sequence.id))
        .chain(catalog.objects().flat_map(|object| object.oids()));
    oids.filter_map(|oid| u64::try_from(drawn_after(next_oid, oid)).ok()).max()
}

/// The oids that this gateway has reserved in advance.
#[derive(Default)]
pub struct OidAllocator(tokio::sync::Mutex<Block>);

#[derive(Default)]
struct Block {
    /// The counter values that are reserved and not yet used.
    remaining: Range<u64>,
    /// The number of values that the last reservation took in advance.
    ahead: u64,
    /// The database and the catalog version for which this was last known to be the cluster's latest block.
    latest_in: (u32, u64),
}

impl OidAllocator {
    /// Allocates `count` consecutive oids, and returns the first. They are free in a transaction's `catalog` and in
    /// `committed`, the newest one of its database. Fails with 54000 if there is no such run, and with 55000 while a
    /// backup is being restored.
    pub async fn take(
        &self,
        client: &Client,
        catalog: &CatalogSnapshot,
        committed: &CatalogSnapshot,
        count: u32,
    ) -> SqlResult<u32> {
        let mut block = self.0.lock().await;
        let version = (catalog.database_id(), catalog.version);
        if block.latest_in != version
            && !block.remaining.is_empty()
            && next_id(&client.begin().await?).await? != block.remaining.end
        {
            *block = Block::default();
        }
        block.latest_in = version;

        let is_in_use = |oid: u32| catalog.is_oid_in_use(oid) || committed.is_oid_in_use(oid);
        let mut searched_count = 0;
        while searched_count < CYCLE {
            if let Some(first) = take_run(&mut block.remaining, count, is_in_use) {
                return Ok(first);
            }

            block.ahead = (2 * block.ahead).clamp(MIN_AHEAD, MAX_AHEAD);
            let values = reserve(client, u64::from(count) + block.ahead).await?;
            searched_count += values.end - values.start;
            let start = if values.start == block.remaining.end { block.remaining.start } else { values.start };
            block.remaining = start..values.end;
        }
        Err(sql_error!(PROGRAM_LIMIT_EXCEEDED, "the database's oids are used up"))
    }
}

/// Returns the first counter value from `value` on whose oid is usable.
fn next_usable(value: u64) -> u64 {
    let oid = value as u32;
    let cycle_start = value - u64::from(oid);
    if oid >= END_OF_OIDS {
        return cycle_start + CYCLE + u64::from(FIRST_USER);
    }

    let reserved = RESERVED.into_iter().find(|range| range.contains(&oid));
    cycle_start + u64::from(reserved.map_or(oid.max(FIRST_USER), |range| range.end))
}

/// Takes the first run of `count` free oids from the counter values, and all before it. Returns its first oid. If there
/// is no such run, it leaves only the free values at the end.
fn take_run(values: &mut Range<u64>, count: u32, is_in_use: impl Fn(u32) -> bool) -> Option<u32> {
    let mut end = values.start;
    while end - values.start < u64::from(count) {
        if end == values.end {
            return None;
        }
        if next_usable(end) != end || is_in_use(end as u32) {
            values.start = end + 1;
        }
        end += 1;
    }

    let first = values.start as u32;
    values.start = end;
    Some(first)
}

/// Reserves `count` values of the stored counter, in a transaction of its own.
async fn reserve(client: &Client, count: u64) -> SqlResult<Range<u64>> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        let first = next_usable(next_id(&txn).await?);
        set_counter(&txn, NEXT_ID, first + count)?;
        match commit(&txn).await {
            Ok(_) => return Ok(first..first + count),
            Err(e) if e.is_retryable() || matches!(e, kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::serialization("Oids are being taken by too many statements at once."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_skips_the_built_in_and_the_reserved_oids() {
        let first_user = u64::from(FIRST_USER);
        assert_eq!(next_usable(0), first_user);
        assert_eq!(next_usable(20_000), 20_000);
        for range in RESERVED {
            assert_eq!(next_usable(CYCLE + u64::from(range.start)), CYCLE + u64::from(range.end));
        }
        assert_eq!(next_usable(CYCLE - 1), CYCLE + first_user);
    }

    #[test]
    fn a_run_has_no_oid_in_use_and_does_not_span_the_wrap() {
        let mut values = CYCLE - 4..CYCLE + u64::from(FIRST_USER) + 8;
        let is_in_use = |oid: u32| oid == FIRST_USER + 2;
        assert_eq!(take_run(&mut values, 3, is_in_use), Some(FIRST_USER + 3));

        assert_eq!(take_run(&mut values, 3, is_in_use), None);
        assert_eq!(take_run(&mut values, 2, is_in_use), Some(FIRST_USER + 6));
        assert!(values.is_empty());
    }
}
