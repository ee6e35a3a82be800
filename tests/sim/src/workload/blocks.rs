//! The workload for the stores' columnar cache (column blocks) and for bulk loads. Sessions put, delete and load rows.
//! They read each snapshot twice, from the column blocks and through the row cache, and both reads must be equal. Every
//! acknowledged load must be complete.
//!
//! The workload also tests two variants: reading from followers, and scanning only the newest rows (so that the cache
//! skips blocks by their statistics).

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{CommitOptions, Error, ScanChunk, ScanOptions, ScanSink, SortedRunBuilder, StoreScan, Txn};
use parking_lot::Mutex;
use prost::Message;
use proto::{
    KeyRange, Timestamp,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix},
    wire::{GetResponse, Interval, KeyValue},
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload};
use crate::runtime::World;

/// Keys below this number are written by transactions, the keys above by bulk loads.
const KEYS: u64 = 48;
/// The number of rows in one bulk load.
const LOAD_ROWS: u64 = 5;
/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(80);

/// How far in the past a follower read's timestamp lies, in milliseconds. It must be older than the closed timestamp,
/// up to which followers may serve reads.
const FOLLOWER_LAG_MS: u64 = 1_800;

/// Limits for the stores' caches. They are so small that entries are constantly merged, evicted and rejected.
pub const LIMITS: kv::CacheLimits = kv::CacheLimits {
    blocks: kv::BlockLimits { memory_bytes: 8 << 10, rows: 8 },
    rows: kv::RowCacheLimits { memory_bytes: 16 << 10, rows: 4 },
    feed: kv::FeedLimits { memory_bytes: 8 << 10, listed_locks: 6, page_bytes: 2 << 10, page_records: 40 },
    read_leases: kv::ReadLeaseLimits { quiet_period: Duration::from_millis(100) },
};
/// The payload of a scan request that makes the store's test scanner (`PairScan`) return keys without values.
const ONLY_KEYS: Bytes = Bytes::from_static(b"keys");
/// The scan specification that asks the store for whole rows, as keys and values.
const WHOLE_ROWS: Bytes = Bytes::from_static(b"rows");

/// A minimal stand-in for the stores' columnar scan. It returns plain key-value pairs instead of Arrow batches.
pub struct PairScan;

struct PairChunk(Bytes, Vec<KeyValue>);

fn chunk_pairs(chunk: &ScanChunk) -> &Vec<KeyValue> {
    chunk.downcast_ref().expect("a chunk of pairs")
}

fn project_pair(spec: &Bytes, key: &[u8], value: &[u8]) -> KeyValue {
    KeyValue { key: key.to_vec().into(), value: if *spec == ONLY_KEYS { Bytes::new() } else { value.to_vec().into() } }
}

/// Returns the start timestamp of the transaction that wrote a row, or 0 for a bulk-loaded row.
fn writer_start_ts(row: &KeyValue) -> i64 {
    row.value[..].try_into().map_or(0, i64::from_be_bytes)
}

impl ScanSink for PairChunk {
    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        self.1.push(project_pair(&self.0, key, value));
        Ok(())
    }
    fn finish(self: Box<Self>) -> Result<ScanChunk, String> {
        Ok(Arc::new(self.1))
    }
}

impl StoreScan for PairScan {
    fn start(&self, spec: &Bytes) -> Result<Box<dyn ScanSink>, String> {
        Ok(Box::new(PairChunk(spec.clone(), Vec::new())))
    }
    #[cfg(feature = "sql")]
    fn row_test(&self, conditions: &Bytes) -> Option<kv::RowTest> {
        table::read::row_filter::decode_filter(conditions)
    }
    #[cfg(feature = "sql")]
    fn entry_keys(&self, index_change: &Bytes) -> Option<kv::EntryKeys> {
        table::write::entry_locks::decode_index_change(index_change)
    }
    fn widen(&self, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<Option<Bytes>, String> {
        Ok((*held_spec == ONLY_KEYS && *wanted_spec == WHOLE_ROWS).then_some(WHOLE_ROWS))
    }
    fn project(&self, chunk: &ScanChunk, _: &Bytes, wanted_spec: &Bytes) -> Result<ScanChunk, String> {
        Ok(Arc::new(Vec::from_iter(
            chunk_pairs(chunk).iter().map(|row| project_pair(wanted_spec, &row.key, &row.value)),
        )))
    }
    fn splice(&self, chunks: &[ScanChunk], slices: &[(usize, Range<usize>)]) -> Result<ScanChunk, String> {
        Ok(Arc::new(Vec::from_iter(
            slices.iter().flat_map(|(at, rows)| chunk_pairs(&chunks[*at])[rows.clone()].to_vec()),
        )))
    }
    fn compress(&self, chunk: &ScanChunk) -> Result<ScanChunk, String> {
        Ok(Arc::clone(chunk))
    }
    fn statistics(&self, chunk: &ScanChunk, spec: &Bytes) -> Result<Vec<Interval>, String> {
        let greatest = chunk_pairs(chunk).iter().map(writer_start_ts).max().filter(|_| *spec == WHOLE_ROWS);
        Ok(Vec::from_iter(greatest.map(|greatest| Interval { column: 0, least: 0, greatest })))
    }
    fn bytes(&self, chunk: &ScanChunk) -> usize {
        chunk_pairs(chunk).iter().map(Message::encoded_len).sum()
    }
    fn encode(&self, chunk: &ScanChunk) -> Result<Bytes, String> {
        let pairs = chunk_pairs(chunk).clone();
        // Add a length prefix, so that the encoding is never empty, just as a real Arrow stream never is.
        Ok(GetResponse { pairs, ..Default::default() }.encode_length_delimited_to_vec().into())
    }
    fn decode(&self, bytes: Bytes) -> Result<ScanChunk, String> {
        Ok(Arc::new(GetResponse::decode_length_delimited(bytes).map_err(|error| error.to_string())?.pairs))
    }
}

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    load_count: u64,
    /// The keys that each acknowledged bulk load has written, as a range of key numbers.
    loaded_ranges: Vec<Range<u64>>,
}

/// The workload that tests the stores' columnar cache and bulk loads.
#[derive(Default)]
pub struct Blocks(Mutex<WorkloadState>);

fn key(number: u64) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, FIRST_USER_TABLE, 0)[..], &number.to_be_bytes()].concat().into()
}

async fn scan(txn: &Txn, numbers: &Range<u64>, pushdown: Option<Bytes>) -> Result<Vec<KeyValue>, Error> {
    scan_with(txn, numbers, ScanOptions { pushdown, ..Default::default() }).await
}

async fn scan_with(txn: &Txn, numbers: &Range<u64>, options: ScanOptions) -> Result<Vec<KeyValue>, Error> {
    let range = KeyRange::new(key(numbers.start), key(numbers.end));
    let mut scan = txn.scan(ScanOptions { range, ..options });
    let mut rows = Vec::new();
    while let Some(page) = scan.next_page().await? {
        rows.extend(page.chunk.iter().flat_map(chunk_pairs).cloned());
        rows.extend(page.rows.into_iter().map(|(key, value)| KeyValue { key, value }));
    }
    Ok(rows)
}

async fn write(client: &kv::Client, environment: &mut SessionEnvironment) -> Result<&'static str, Error> {
    let txn = client.begin().await?;
    for _ in 0..environment.rng.random_range(1..4) {
        let key = key(environment.rng.random_range(0..KEYS));
        if environment.rng.random_bool(0.25) {
            txn.delete(key)?
        } else {
            txn.put(key, txn.start_ts().0.to_be_bytes().to_vec())?
        }
    }
    if environment.rng.random_bool(0.1) {
        let keys = (environment.rng.random_range(0..12)..KEYS).step_by(12).map(key).collect();
        super::large::put_sorted(&txn, keys, &txn.start_ts().0.to_be_bytes()).await?;
    }
    txn.commit(CommitOptions::default()).await.map(|_| "rows changed")
}

/// Makes a random replica of each region fill its columnar cache in advance, as happens before a leader transfer.
async fn warm_up(client: &kv::Client, environment: &mut SessionEnvironment) -> Result<&'static str, Error> {
    for route in client.regions(&KeyRange::new(key(0), key(KEYS))).await? {
        let store = route.region.peers[environment.rng.random_range(0..route.region.peers.len())].store;
        client.build_blocks_on(store, &route.region, route.part, WHOLE_ROWS).await?;
    }
    Ok("replicas warmed up")
}

async fn compare_scans(client: &kv::Client, environment: &mut SessionEnvironment) -> Result<&'static str, Error> {
    let mut txn = client.begin().await?;
    if environment.rng.random_bool(0.25) {
        txn = client.begin_near(Timestamp::new(txn.start_ts().physical_ms().saturating_sub(FOLLOWER_LAG_MS), 0));
    }

    // Sometimes wait, so that other sessions write and fill the columnar cache at later timestamps in the meantime.
    if environment.rng.random_bool(0.3) {
        environment.world.sleep(environment.owner, 3 * PAUSE_MAX).await;
    }

    let start = environment.rng.random_range(0..KEYS);
    let numbers =
        if environment.rng.random_bool(0.7) { 0..KEYS } else { start..environment.rng.random_range(start..KEYS) + 1 };
    let spec = if environment.rng.random_bool(0.3) { ONLY_KEYS } else { WHOLE_ROWS };

    let of_blocks = scan(&txn, &numbers, Some(spec.clone())).await?;
    let of_rows =
        Vec::from_iter(scan(&txn, &numbers, None).await?.iter().map(|row| project_pair(&spec, &row.key, &row.value)));
    if of_blocks != of_rows {
        environment
            .world
            .fail(format!("at {} the column blocks of {numbers:?} differ from the row store", txn.start_ts()));
    }

    if let Some(newest) = of_rows.iter().max_by_key(|row| writer_start_ts(row)).filter(|_| spec == WHOLE_ROWS) {
        let intervals = vec![Interval { column: 0, least: writer_start_ts(newest), greatest: i64::MAX }];
        let options = ScanOptions { pushdown: Some(WHOLE_ROWS), wanted: intervals, ..Default::default() };
        let rows = scan_with(&txn, &numbers, options).await?;
        if !rows.contains(newest) {
            environment.world.fail(format!("at {} statistics have skipped the row {:?}", txn.start_ts(), newest.key));
        }
        environment.world.count("rows skipped by statistics", of_rows.len().saturating_sub(rows.len()) as u64);
    }

    let key = key(environment.rng.random_range(numbers));
    let alone = txn.get(&key).await?.map(|value| project_pair(&spec, &key, &value));
    if alone.as_ref() != of_blocks.iter().find(|row| row.key == key) {
        environment.world.fail(format!("at {} the row {key:?} differs from its column block", txn.start_ts()));
    }
    Ok("snapshots read twice")
}

impl Blocks {
    async fn bulk_load(&self, client: &kv::Client, environment: &SessionEnvironment) -> Result<&'static str, Error> {
        let numbers = {
            let mut state = self.0.lock();
            state.load_count += 1;
            KEYS + state.load_count * LOAD_ROWS..KEYS + (state.load_count + 1) * LOAD_ROWS
        };

        // Scan the empty key range first. The store then caches an empty column block, which the bulk load must
        // invalidate.
        scan(&client.begin().await?, &numbers, Some(WHOLE_ROWS)).await?;

        let mut rows = SortedRunBuilder::default();
        for number in numbers.clone().rev() {
            rows.push(&key(number), b"loaded");
        }
        match client.load_in_background(rows, true).await {
            Err(Error::AlreadyExists { .. }) => {
                environment.world.fail(format!("the load of {numbers:?} has met its own rows"))
            }
            loaded => loaded?,
        }

        self.0.lock().loaded_ranges.push(numbers.clone());
        if scan(&client.begin().await?, &numbers, Some(WHOLE_ROWS)).await?.len() as u64 != LOAD_ROWS {
            environment.world.fail(format!("the load of {numbers:?} is not seen"));
        }
        Ok("files ingested")
    }
}

impl Workload<kv::Client> for Blocks {
    fn prepare(self: Arc<Self>, client: kv::Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move { client.timestamp().await.map(drop).map_err(|error| error.to_string()) })
    }

    fn session(self: Arc<Self>, client: kv::Client, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.0.lock().stopped {
                let done = match environment.rng.random_range(0..20) {
                    0..11 => write(&client, &mut environment).await,
                    11 => self.bulk_load(&client, &environment).await,
                    12 => warm_up(&client, &mut environment).await,
                    _ => compare_scans(&client, &mut environment).await,
                };
                environment.world.count(done.unwrap_or("operations refused"), 1);
                let pause = environment.rng.random_range(Duration::ZERO..PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        let ahead = KEYS + self.0.lock().load_count * LOAD_ROWS;
        Some(key(rng.random_range(0..KEYS) + if rng.random_bool(0.7) { 0 } else { ahead }))
    }

    fn stop(&self) {
        self.0.lock().stopped = true;
    }

    fn judge(self: Arc<Self>, client: kv::Client, _: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            let loaded = self.0.lock().loaded_ranges.clone();
            let rows = async { scan(&client.begin().await?, &(KEYS..u64::MAX), None).await };
            let rows = rows.await.map_err(|error| error.to_string())?;
            let lost = loaded
                .into_iter()
                .flatten()
                .find(|number| rows.binary_search_by(|row| row.key.cmp(&key(*number))).is_err());
            Ok(lost.map_or(Ok(()), |number| Err(format!("row {number} of an acknowledged load is gone"))))
        })
    }
}
