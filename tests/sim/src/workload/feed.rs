//! The change feed's workload: replaying the feed must give the tables as they are at each resolved timestamp.
//!
//! Sessions commit in every way that `kv` has, and bulk-load ranges that a row of a directory then makes visible. Other
//! sessions advance each consumer's rows by one step of the feed, check each change's old value, and compare the
//! result with a snapshot. Like replication slots, the consumers outlive crashes and move between nodes. One of them is
//! rarely advanced, so that it needs catch-up scans. One table is mostly left alone, so that its region hibernates.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{
    Change, CommitOptions, Error, FeedOptions, OnLocked, RowLock, RowLockMode, ScanOptions, SortedRunBuilder, Txn,
};
use parking_lot::Mutex;
use proto::{
    KeyRange, Timestamp,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix, index_range},
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload};
use crate::{
    cluster::nodes::{Application, StartedNode},
    runtime::World,
};

/// A table index, as the table's offset from the first user table and the index's id.
type Index = (u32, u32);

/// The indexes that are written all the time. They start in different regions.
const BUSY: [Index; 2] = [(0, 0), (1, 0)];
/// The index with one row for each bulk load that is visible.
const DIRECTORY: Index = (0, 1);
/// The index that bulk loads fill.
const LOADED: Index = (1, 1);
/// The index that is read and written only in one second out of [`QUIET_SECONDS`].
const QUIET: Index = (2, 0);
const QUIET_SECONDS: u64 = 8;
/// The number of keys in a busy or quiet index.
const KEYS: u64 = 24;
/// The number of rows in one bulk load.
const LOAD_ROWS: u64 = 3;
/// The number of consumers. The first is the one that lags.
const CONSUMERS: usize = 3;
/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(120);
/// The maximum time for which a large transaction stays open after it has spilled.
const OPEN_MAX: Duration = Duration::from_millis(800);

/// Gives the nodes' clients such tiny write buffers that a transaction spills whenever it makes room.
pub struct FeedApplication;

impl Application for FeedApplication {
    type Client = kv::Client;

    fn client_config(&self, _: &mut dyn rand::Rng) -> kv::ClientConfig {
        kv::ClientConfig { spill_bytes: 250, flush_keys: 1, ..kv::ClientConfig::default() }
    }

    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<kv::Client, String>> {
        Box::pin(async move { Ok(floor.node.client()) })
    }
}

fn key((table, index): Index, number: u64) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, FIRST_USER_TABLE + u64::from(table), index)[..], &number.to_be_bytes()].concat().into()
}

fn range((table, index): Index) -> KeyRange {
    index_range(SQL_KEYSPACE, FIRST_USER_TABLE + u64::from(table), index)
}

/// Returns the range that a row of the directory makes visible; `None` for other keys.
fn loaded_range(row: &[u8]) -> Option<KeyRange> {
    let load = u64::from_be_bytes(*row.last_chunk().filter(|_| range(DIRECTORY).contains(row))?);
    Some(KeyRange::new(key(LOADED, load * LOAD_ROWS), key(LOADED, (load + 1) * LOAD_ROWS)))
}

fn is_quiet_time(world: &World) -> bool {
    !world.now().as_secs().is_multiple_of(QUIET_SECONDS)
}

type Rows = BTreeMap<Bytes, Bytes>;

async fn scan(txn: &Txn, range: KeyRange, rows: &mut Rows) -> Result<(), Error> {
    let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await? {
        rows.extend(page.rows);
    }
    Ok(())
}

/// Reads the visible rows at `ts`. Those of the quiet index are read only if `with_quiet` is set.
async fn read_snapshot(client: &kv::Client, ts: Timestamp, with_quiet: bool) -> Result<Rows, Error> {
    let txn = client.begin_at(ts);
    let mut rows = Rows::new();
    let mut loaded = Rows::new();
    for index in &[BUSY[0], BUSY[1], DIRECTORY, QUIET][..3 + usize::from(with_quiet)] {
        scan(&txn, range(*index), &mut rows).await?;
    }
    scan(&txn, range(LOADED), &mut loaded).await?;
    let visible = Vec::from_iter(rows.keys().filter_map(|row| loaded_range(row)));
    rows.extend(loaded.into_iter().filter(|(key, _)| visible.iter().any(|range| range.contains(key))));
    Ok(rows)
}

async fn read_feed(client: &kv::Client, options: FeedOptions) -> Result<Vec<Change>, Error> {
    let mut scan = client.changes(options);
    let mut changes = Vec::new();
    while let Some(page) = scan.next_page().await? {
        changes.extend(page);
    }
    Ok(changes)
}

/// The visible rows at a resolved timestamp, as the feed has given them.
#[derive(Clone, Default)]
struct FeedConsumer {
    /// Zero if the consumer has to start from a snapshot.
    resolved_ts: Timestamp,
    rows: Rows,
}

impl FeedConsumer {
    /// Replays the feed up to `until`, and fails the run if a change does not fit.
    async fn advance(&mut self, client: &kv::Client, until: Timestamp, world: &World) -> Result<(), Error> {
        let mut ranges = [BUSY[0], BUSY[1], DIRECTORY, QUIET].map(range).to_vec();
        ranges.extend(self.rows.keys().filter_map(|row| loaded_range(row)));
        let options = |ranges, since| FeedOptions { ranges, since, until, old_values: true };
        let mut changes = read_feed(client, options(ranges, self.resolved_ts)).await?;

        let loads = Vec::from_iter(changes.iter().filter_map(|row| Some((loaded_range(&row.key)?, row.commit_ts))));
        for (range, visible_at) in loads {
            scan(&client.begin_at(visible_at), range.clone(), &mut self.rows).await?;
            changes.extend(read_feed(client, options(vec![range], visible_at)).await?);
            world.count("loaded ranges followed", 1);
        }

        world.count("changes replayed", changes.len() as u64);
        changes.sort_by_key(|change| (change.commit_ts, change.start_ts, change.key.clone()));
        if let Some(pair) = changes.windows(2).find(|pair| pair[0] == pair[1]) {
            world.fail(format!("the feed has given {:?} twice", pair[0]));
        }

        for change in changes {
            let before = match &change.value {
                Some(value) => self.rows.insert(change.key.clone(), value.clone()),
                None => self.rows.remove(&change.key),
            };
            if before != change.old_value || change.commit_ts <= self.resolved_ts || change.commit_ts > until {
                world.fail(format!("from {} to {until}, {change:?} does not follow {before:?}", self.resolved_ts));
            }
        }

        self.resolved_ts = until;
        Ok(())
    }

    /// Fails the run unless the consumer equals a snapshot at its resolved timestamp.
    async fn check_against_snapshot(&self, client: &kv::Client, with_quiet: bool, world: &World) -> Result<(), Error> {
        let stored = read_snapshot(client, self.resolved_ts, with_quiet).await?;
        let quiet = range(QUIET);
        let mut keys = stored.keys().chain(self.rows.keys().filter(|key| with_quiet || !quiet.contains(key)));
        if let Some(key) = keys.find(|key| stored.get(*key) != self.rows.get(*key)) {
            let stored = stored.get(key);
            let replayed = self.rows.get(key);
            world.fail(format!("at {}, {key:?} is {stored:?}, and the feed has given {replayed:?}", self.resolved_ts));
        }
        Ok(())
    }
}

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    load_count: u64,
    /// The bulk loads that are known to be visible.
    visible_loads: Vec<u64>,
    consumers: [FeedConsumer; CONSUMERS],
}

/// The workload that tests the change feed.
#[derive(Default)]
pub struct FeedWorkload(Mutex<WorkloadState>);

impl FeedWorkload {
    fn random_key(&self, environment: &mut SessionEnvironment) -> Bytes {
        let state = self.0.lock();
        match environment.rng.random_range(0..10) {
            0 if !is_quiet_time(&environment.world) => key(QUIET, environment.rng.random_range(0..KEYS)),
            1 if !state.visible_loads.is_empty() => {
                let load = state.visible_loads[state.visible_loads.len() - 1];
                key(LOADED, load * LOAD_ROWS + environment.rng.random_range(0..LOAD_ROWS))
            }
            _ => key(BUSY[environment.rng.random_range(0..BUSY.len())], environment.rng.random_range(0..KEYS)),
        }
    }

    /// Writes or deletes a few rows. No other transaction writes the same value.
    fn write_rows(&self, txn: &Txn, environment: &mut SessionEnvironment) -> Result<(), Error> {
        for _ in 0..environment.rng.random_range(1..4) {
            let key = self.random_key(environment);
            if environment.rng.random_bool(0.2) {
                txn.delete(key)?
            } else {
                txn.put(key, txn.start_ts().0.to_be_bytes().to_vec())?
            }
        }
        Ok(())
    }

    /// Commits a small transaction. It takes one phase or an async commit, or two phases if it has locked a row.
    async fn write(&self, client: &kv::Client, environment: &mut SessionEnvironment) -> Result<&'static str, Error> {
        let variant = environment.rng.random_range(0..6);
        let other = self.random_key(environment);
        let txn = if variant == 0 { client.begin_serializable().await? } else { client.begin().await? };
        let mode = RowLockMode::Share;
        let on_locked = OnLocked::Refuse;
        match variant {
            0 => drop(txn.get(&other).await?),
            1 => drop(txn.lock_rows(&[other], &RowLock { mode, on_locked, absent: true, label: Bytes::new() }).await?),
            2 => txn.lock(other)?,
            _ => {}
        }
        self.write_rows(&txn, environment)?;
        txn.commit(CommitOptions::default()).await.map(|_| "rows changed")
    }

    /// Runs a transaction that spills several times, undoes one of its spills, and stays open for a while.
    async fn write_large(
        &self,
        client: &kv::Client,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, Error> {
        let txn = client.begin().await?;
        for is_undone in [false, true, false] {
            let savepoint = txn.savepoint();
            self.write_rows(&txn, environment)?;
            txn.make_room().await?;
            if is_undone {
                txn.roll_back_to(&savepoint).await?;
            }
        }

        if environment.rng.random_bool(0.5) {
            // Few keys that lie far apart cause few conflicts, and make a run that most splits cut.
            let index = BUSY[environment.rng.random_range(0..BUSY.len())];
            let first = environment.rng.random_range(0..8);
            let keys = (first..KEYS).step_by(8).map(|number| key(index, number)).collect();
            super::large::put_sorted(&txn, keys, &txn.start_ts().0.to_be_bytes()).await?;
        }

        let open = environment.rng.random_range(Duration::ZERO..OPEN_MAX);
        environment.world.sleep(environment.owner, open).await;
        if environment.rng.random_bool(0.25) {
            txn.rollback();
            return Ok("spilled transactions rolled back");
        }
        txn.commit(CommitOptions::default()).await.map(|_| "spilled transactions committed")
    }

    async fn bulk_load(&self, client: &kv::Client) -> Result<&'static str, Error> {
        let load = {
            let mut state = self.0.lock();
            state.load_count += 1;
            state.load_count
        };
        let mut rows = SortedRunBuilder::default();
        for row in 0..LOAD_ROWS {
            rows.push(&key(LOADED, load * LOAD_ROWS + row), b"loaded");
        }
        client.load_in_background(rows, false).await?;
        let txn = client.begin().await?;
        txn.put(key(DIRECTORY, load), "visible")?;
        txn.commit(CommitOptions::default()).await?;
        self.0.lock().visible_loads.push(load);
        Ok("files ingested")
    }

    /// Advances the consumer number `index` to the present, and compares it with a snapshot.
    async fn advance_consumer(&self, client: &kv::Client, index: usize, world: &World) -> Result<&'static str, Error> {
        let (mut consumer, stopped) = {
            let state = self.0.lock();
            (state.consumers[index].clone(), state.stopped)
        };

        let until = client.timestamp().await?;
        let advanced = if consumer.resolved_ts == Timestamp::ZERO {
            None
        } else {
            Some(consumer.advance(client, until, world).await)
        };
        let event = match advanced {
            None | Some(Err(Error::SnapshotTooOld { .. })) => {
                consumer = FeedConsumer { resolved_ts: until, rows: read_snapshot(client, until, true).await? };
                "consumers started from a snapshot"
            }
            Some(advanced) => {
                advanced?;
                consumer.check_against_snapshot(client, stopped || !is_quiet_time(world), world).await?;
                if index == 0 { "backlogs replayed" } else { "consumers compared" }
            }
        };

        let mut state = self.0.lock();
        if state.consumers[index].resolved_ts < until {
            state.consumers[index] = consumer;
        }
        Ok(event)
    }
}

impl Workload<kv::Client> for FeedWorkload {
    fn prepare(self: Arc<Self>, client: kv::Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move { client.timestamp().await.map(drop).map_err(|error| error.to_string()) })
    }

    fn session(self: Arc<Self>, client: kv::Client, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.0.lock().stopped {
                let action = environment.rng.random_range(0..100);
                let consumer = environment.rng.random_range(1..CONSUMERS);
                let result = match action {
                    0 => self.advance_consumer(&client, 0, &environment.world).await,
                    1..25 => self.advance_consumer(&client, consumer, &environment.world).await,
                    25..27 => self.bulk_load(&client).await,
                    27..32 => self.write_large(&client, &mut environment).await,
                    _ => self.write(&client, &mut environment).await,
                };

                if let Err(error @ (Error::Corrupt(_) | Error::BadTimestamp(_))) = &result {
                    environment.world.fail(error.to_string());
                }
                environment.world.count(result.unwrap_or("operations refused"), 1);

                let pause = environment.rng.random_range(Duration::ZERO..PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        let loaded = self.0.lock().load_count * LOAD_ROWS;
        Some(match rng.random_range(0..6) {
            0 => key(QUIET, rng.random_range(0..2) * KEYS / 2),
            1 => key(LOADED, loaded + rng.random_range(0..2 * LOAD_ROWS)),
            _ => key(BUSY[rng.random_range(0..BUSY.len())], rng.random_range(0..KEYS)),
        })
    }

    fn stop(&self) {
        self.0.lock().stopped = true;
    }

    fn judge(
        self: Arc<Self>,
        client: kv::Client,
        world: World,
    ) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            // A consumer that has to start again from a snapshot is compared in the second pass.
            for at in 0..2 * CONSUMERS {
                self.advance_consumer(&client, at % CONSUMERS, &world).await.map_err(|error| error.to_string())?;
            }
            Ok(Ok(()))
        })
    }
}
