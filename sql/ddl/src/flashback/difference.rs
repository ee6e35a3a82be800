//! Compares the keys that a search has found with their values of the flashback's time.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, sql_error},
    large_object,
};
use futures::future::try_join;
use gateway::{Gateway, thread::yield_now};
use kv::{Job, Txn};
use prost::Message;
use proto::{Timestamp, keyspace::TOAST_INDEX};
use table::{
    counters::{Counter, SessionCounters},
    spill::RecordStore,
};

use super::{
    Plan, Search, large_objects,
    search::{IndexId, index_of},
};

/// The number of keys that are read at a time.
const BATCH_KEYS: usize = 1024;
/// The same for the chunks of long values.
const BATCH_CHUNKS: usize = 16;
/// How often a store has a written key on its disk at most: as a lock, and as a version.
const COPIES_ON_DISK: u64 = 2;
/// The bytes of a lock or a version beside its key and value.
const KEY_OVERHEAD: u64 = 32;

/// A key whose value differs.
#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyDifference {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value that it gets.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub restored: Option<Bytes>,
    /// The value that it has. It is left empty unless logical decoding needs it.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub current: Option<Bytes>,
}

/// How many keys of an index come, change and go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

/// All keys that a flashback writes, in key order.
pub struct Difference {
    /// The timestamp at which the keys had their current values: the moment before the flashback.
    pub compared_at: Timestamp,
    /// The number of transactions whose writes are discarded.
    pub discarded_commits: u64,
    records: RecordStore,
    counts: BTreeMap<IndexId, Counts>,
    bytes: u64,
}

impl Difference {
    /// Compares the keys of a `search` that has caught up with `plan`.
    pub async fn new(gateway: &Gateway, plan: &Plan, mut search: Search, job: Option<&Job>) -> SqlResult<Self> {
        let mut difference = Difference {
            compared_at: search.until,
            discarded_commits: search.count_writers()?,
            records: RecordStore::new(&search.space),
            counts: BTreeMap::new(),
            bytes: 0,
        };
        let readers = [plan.ts, search.until].map(|ts| gateway.client().begin_at(ts));
        let restored = plan.restored_indexes();

        let mut batch = Vec::<Bytes>::new();
        let mut last_key = Vec::new();
        while let Some((key, _)) = search.keys.read()? {
            if key == last_key || !restored.contains(&index_of(key)) {
                continue;
            }
            key.clone_into(&mut last_key);
            batch.push(Bytes::copy_from_slice(key));
            if batch.len() >= if index_of(key).1 == TOAST_INDEX { BATCH_CHUNKS } else { BATCH_KEYS } {
                difference.compare(plan, &readers, std::mem::take(&mut batch)).await?;
                job.inspect(|job| job.update_status(|status| status.total = difference.len() as u64));
                yield_now().await;
            }
        }
        difference.compare(plan, &readers, batch).await?;
        job.inspect(|job| job.update_status(|status| status.total = difference.len() as u64));
        Ok(difference)
    }

    async fn compare(&mut self, plan: &Plan, [past, present]: &[Txn; 2], keys: Vec<Bytes>) -> SqlResult<()> {
        let (old_values, values) = try_join(past.get_many(&keys), present.get_many(&keys)).await?;
        for ((key, mut restored), current) in keys.into_iter().zip(old_values).zip(values) {
            let index @ (storage_id, index_id) = index_of(&key);
            // The metadata of a large object is its lock, so it is written whenever the object was.
            let is_metadata = plan.large_objects() == Some(storage_id) && large_object::is_metadata_key(&key);
            if is_metadata {
                restored = large_objects::restored_metadata(plan, present, &key, restored, current.as_deref()).await?;
            }
            if restored == current && !(is_metadata && current.is_some()) {
                continue;
            }

            let counts = self.counts.entry(index).or_default();
            match (&restored, &current) {
                (Some(_), None) => counts.inserted += 1,
                (Some(_), Some(_)) => counts.updated += 1,
                (None, _) => counts.deleted += 1,
            }
            self.bytes += KEY_OVERHEAD + (key.len() + restored.as_ref().map_or(0, Bytes::len)) as u64;

            let table = plan.target().table_with_storage(storage_id).filter(|_| index_id == 0);
            let is_decoded = table.is_some_and(|table| plan.target().publishes(table.id));
            let current = current.map(|value| if is_decoded { value } else { Bytes::new() });
            self.records.push(&KeyDifference { key, restored, current }.encode_to_vec())?;
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn get(&mut self, at: usize) -> SqlResult<KeyDifference> {
        let record = self.records.get(at)?.and_then(|record| KeyDifference::decode(record).ok());
        record.ok_or_else(|| SqlError::internal("a record of a temporary file is damaged"))
    }

    pub(super) fn counts(&self, index: IndexId) -> Counts {
        self.counts.get(&index).copied().unwrap_or_default()
    }

    /// Counts the rows that are written, for the planner and the cumulative statistics.
    pub fn count_writes(&self, plan: &Plan, counters: &SessionCounters) {
        for table in plan.tables() {
            if plan.has_returning_storage(table) {
                counters.replaced_rows(table.id);
                continue;
            }
            let Counts { inserted, updated, deleted } = self.counts((table.storage_id, 0));
            for (counter, rows) in
                [(Counter::Inserted, inserted), (Counter::Updated, updated), (Counter::Deleted, deleted)]
            {
                counters.wrote(counter, table, rows);
            }
        }
    }

    /// Fails with 53100 unless each store has room for all the keys.
    pub async fn check_room(&self, gateway: &Gateway) -> SqlResult<()> {
        let needed = self.bytes * COPIES_ON_DISK;
        let room = gateway.client().room_for_writes().await?;
        if needed <= room {
            return Ok(());
        }

        let detail = format!(
            "It needs up to {} MiB on a store, and one has {} MiB to spare.",
            needed.div_ceil(1 << 20),
            room >> 20
        );
        Err(sql_error!(DISK_FULL, "the disks have no room for this flashback")
            .with_detail(detail)
            .with_hint("Add room, or take fewer tables back at a time. A purge would give up the past that you need."))
    }
}
