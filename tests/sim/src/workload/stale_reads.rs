//! The historical read workload: the state at a timestamp must be the same from any replica at any time. While money
//! moves, sessions on all nodes repeatedly read the same past timestamps, from the nearest replica or from leaders.
//!
//! Each read must have the right sum, contain the transfers acknowledged before its timestamp, and agree with all other
//! reads at that timestamp. Some reads try the row cache of their own node first, and some transactions bulk-load a row
//! at a snapshot that their follower already serves.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::Timestamp;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{
    SessionEnvironment, Workload,
    bank::{
        ACCOUNTS, Accounts, INITIAL, Outcome, TABLES, {self},
    },
    cached_reads,
};
use crate::{
    check::ledger::{
        Transfer, {self},
    },
    cluster::nodes::HASTY_GC,
    runtime::World,
};

/// The maximum age of a timestamp that is read: less than the GC retention.
const AGE_MAX: Duration = Duration::from_secs(7);
/// Half of the reads use a timestamp that is at most this old. Followers may not be able to serve such a recent one
/// yet.
const YOUNG: Duration = Duration::from_millis(2_000);
/// How long GC keeps old row versions, in milliseconds.
const RETENTION_MS: u64 = 10_000;
/// The number of recently acknowledged transfers that each read must find.
const SOUGHT: usize = 3;
/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(60);
/// A limit on the bytes per scan response, so small that a scan takes several requests.
const PAGE_BYTES: u64 = 60;

/// Returns PD's configuration for this workload: scheduling is disabled, and GC keeps old versions long enough for the
/// past timestamps that the workload reads.
pub fn rules() -> node::Rules {
    let mut rules =
        node::Rules { gc: node::GcRules { retention_ms: RETENTION_MS, ..HASTY_GC }, ..node::Rules::default() };
    rules.limits.operators = 0;
    rules
}

/// A past timestamp that sessions read repeatedly.
#[derive(Clone)]
struct PastSnapshot {
    ts: Timestamp,
    taken_at: Duration,
    /// The number of bank transfers that had been acknowledged when this snapshot's timestamp was taken.
    acknowledged_count: usize,
    /// The balances that the first read at this timestamp saw.
    first_balances: Option<BTreeMap<u64, u64>>,
}

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    next_transfer: u64,
    next_load: u64,
    /// The id and payer of each acknowledged transfer.
    acknowledged_transfers: Vec<(u64, u64)>,
    past_snapshots: VecDeque<PastSnapshot>,
}

/// The historical read workload: reads at a past timestamp must give the same result on any replica at any time.
#[derive(Default)]
pub struct StaleReadWorkload(Mutex<WorkloadState>);

/// How a session reads all accounts: one request per account, one batch request, or a range scan. The last two ask
/// the row cache of the session's node first, table by table.
#[derive(Clone, Copy, Debug)]
enum ReadMethod {
    OneByOne,
    Together,
    Scan,
    CachedKeys,
    CachedSpans,
}

async fn read_balances(txn: &kv::Txn, way: ReadMethod) -> Result<BTreeMap<u64, u64>, kv::Error> {
    let mut balances = BTreeMap::new();
    match way {
        ReadMethod::OneByOne => {
            for account in 0..ACCOUNTS {
                if let Some(value) = txn.get(&bank::account_key(account)).await? {
                    balances.insert(account, bank::decode_balance(Some(value)));
                }
            }
        }
        ReadMethod::Together => {
            let keys: Vec<Bytes> = (0..ACCOUNTS).map(bank::account_key).collect();
            let values = txn.get_many(&keys).await?;
            let numbers =
                (0..).zip(values).filter_map(|(account, value)| Some((account, bank::decode_balance(Some(value?)))));
            balances.extend(numbers);
        }
        ReadMethod::Scan => {
            for table in 0..TABLES {
                let range = bank::index_range(table, 1);
                let mut scan = txn.scan(kv::ScanOptions { range, page_bytes: PAGE_BYTES, ..Default::default() });
                while let Some(page) = scan.next_page().await? {
                    balances.extend(
                        page.rows
                            .iter()
                            .map(|(key, value)| (bank::record_id(key), bank::decode_balance(Some(value.clone())))),
                    );
                }
            }
        }
        ReadMethod::CachedKeys => {
            for table in 0..TABLES {
                let accounts = (table..ACCOUNTS).step_by(TABLES as usize);
                let keys: Vec<Bytes> = accounts.clone().map(bank::account_key).collect();
                let values = accounts.zip(cached_reads::get_many(txn, &keys).await?);
                balances
                    .extend(values.filter_map(|(account, value)| Some((account, bank::decode_balance(Some(value?))))));
            }
        }
        ReadMethod::CachedSpans => {
            for table in 0..TABLES {
                let rows = cached_reads::scan(txn, bank::index_range(table, 1)).await?;
                balances.extend(
                    rows.into_iter().map(|(key, value)| (bank::record_id(&key), bank::decode_balance(Some(value)))),
                );
            }
        }
    }
    Ok(balances)
}

impl StaleReadWorkload {
    async fn transfer(&self, client: &mut kv::Client, environment: &mut SessionEnvironment) {
        let from = environment.rng.random_range(0..ACCOUNTS);
        // Half of the transfers stay within one table, and so usually within one region, which exercises one-phase
        // commit.
        let to = if environment.rng.random_bool(0.5) {
            (from + TABLES) % ACCOUNTS
        } else {
            (from + environment.rng.random_range(1..ACCOUNTS)) % ACCOUNTS
        };
        let amount = environment.rng.random_range(1..=INITIAL / 4);

        let id = {
            let mut state = self.0.lock();
            state.next_transfer += 1;
            state.next_transfer
        };

        if let Outcome::Done(()) = client.transfer(id, Transfer { from, to, amount }).await {
            environment.world.count("transfers", 1);
            self.0.lock().acknowledged_transfers.push((id, from));
        }
    }

    /// Bulk-loads a row at a transaction's snapshot, as CREATE INDEX does, and checks that the transaction sees it.
    async fn bulk_load(&self, client: &kv::Client, environment: &SessionEnvironment) {
        let id = {
            let mut state = self.0.lock();
            state.next_load += 1;
            state.next_load
        };

        let key = bank::loaded_key(id);
        let loaded = async {
            let txn = cached_reads::with_barrier(client.begin().await?);
            cached_reads::get(&txn, key.clone()).await?;
            let mut rows = kv::SortedRunBuilder::default();
            rows.push(&key, &bank::encode_number(id));
            txn.load_at(txn.start_ts(), rows.sort()?).await?;
            cached_reads::get(&txn, key.clone()).await
        };

        match loaded.await {
            Ok(Some(_)) => environment.world.count("rows loaded at a snapshot", 1),
            Ok(None) => environment.world.fail(format!("row {id} is missing in the transaction that has loaded it")),
            Err(_) => {}
        }
    }

    /// Takes a current timestamp and records it for later reads.
    async fn record_snapshot(&self, client: &kv::Client, environment: &SessionEnvironment) {
        let acknowledged = self.0.lock().acknowledged_transfers.len();
        let taken = environment.world.now();
        let Ok(ts) = client.timestamp().await else { return };
        let mut notes = self.0.lock();
        notes.past_snapshots.retain(|moment| taken.saturating_sub(moment.taken_at) < AGE_MAX);
        notes.past_snapshots.push_back(PastSnapshot {
            ts,
            taken_at: taken,
            acknowledged_count: acknowledged,
            first_balances: None,
        });
    }

    /// Picks a previously recorded snapshot timestamp, and some bank transfers that a read at that timestamp must see.
    fn pick_snapshot(&self, environment: &mut SessionEnvironment) -> Option<(PastSnapshot, Vec<(u64, u64)>)> {
        let now = environment.world.now();
        let young = environment.rng.random_bool(0.5);
        let age = if young { YOUNG } else { AGE_MAX };
        let notes = self.0.lock();
        let fit = || notes.past_snapshots.iter().filter(|moment| now.saturating_sub(moment.taken_at) < age);
        let chosen = fit().nth(environment.rng.random_range(0..fit().count().max(1)))?.clone();
        let before = &notes.acknowledged_transfers[..chosen.acknowledged_count];
        Some((chosen, before[before.len().saturating_sub(SOUGHT)..].to_vec()))
    }

    async fn read_past_snapshot(&self, client: &kv::Client, environment: &mut SessionEnvironment) {
        let Some((moment, sought)) = self.pick_snapshot(environment) else { return };
        let is_cached = environment.rng.random_bool(0.3);
        let near = !is_cached && environment.rng.random_bool(0.8);
        let txn = if near { client.begin_near(moment.ts) } else { client.begin_at(moment.ts) };
        let (txn, way) = if is_cached {
            (
                cached_reads::with_barrier(txn),
                [ReadMethod::CachedKeys, ReadMethod::CachedSpans][environment.rng.random_range(0..2)],
            )
        } else {
            (txn, [ReadMethod::OneByOne, ReadMethod::Together, ReadMethod::Scan][environment.rng.random_range(0..3)])
        };

        let read = async {
            let balances = read_balances(&txn, way).await?;
            let keys: Vec<Bytes> = sought.iter().map(|(id, from)| bank::record_key(*id, *from)).collect();
            Ok::<_, kv::Error>((balances, txn.get_many(&keys).await?))
        };
        let (balances, records) = match read.await {
            Ok(read) => read,
            Err(kv::Error::SnapshotTooOld { .. }) => return environment.world.count("moments too old", 1),
            Err(_) => return environment.world.count("looks without an answer", 1),
        };

        match (is_cached, near) {
            (true, _) => environment.world.count("looks at the past through the row cache", 1),
            (_, true) => environment.world.count("looks at the past nearby", 1),
            _ => environment.world.count("looks at the past at leaders", 1),
        }

        let missing = sought.iter().zip(records).find(|(_, record)| record.is_none());
        let verdict = ledger::check_snapshot(&balances, ACCOUNTS, INITIAL).and_then(|()| match missing {
            Some(((id, _), _)) => Err(format!("transfer {id} was acknowledged before and is not there")),
            None => self.check_repeatable(&moment, balances, &environment.world),
        });
        if let Err(reason) = verdict {
            environment.world.fail(format!("at {}, near {near}, {way:?}: {reason}", moment.ts));
        }
    }

    /// Checks that the balances `seen` equal those that the first read at the same timestamp returned.
    fn check_repeatable(&self, moment: &PastSnapshot, seen: BTreeMap<u64, u64>, world: &World) -> Result<(), String> {
        let mut notes = self.0.lock();
        let Some(existing) = notes.past_snapshots.iter_mut().find(|candidate| candidate.ts == moment.ts) else {
            return Ok(());
        };
        let first = existing.first_balances.get_or_insert_with(|| seen.clone());
        world.count("looks that agree", 1);
        if *first == seen { Ok(()) } else { Err(format!("{seen:?} is seen now, {first:?} was before")) }
    }
}

impl Workload<kv::Client> for StaleReadWorkload {
    fn prepare(self: Arc<Self>, mut client: kv::Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move { client.open().await })
    }

    fn session(self: Arc<Self>, mut client: kv::Client, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.0.lock().stopped {
                match environment.rng.random_range(0..10) {
                    0..4 => self.transfer(&mut client, &mut environment).await,
                    4 if environment.rng.random_bool(0.2) => self.bulk_load(&client, &environment).await,
                    4 => self.record_snapshot(&client, &environment).await,
                    _ => self.read_past_snapshot(&client, &mut environment).await,
                }
                let pause = environment.rng.random_range(Duration::ZERO..PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        <kv::Client as Accounts>::border(rng)
    }

    fn stop(&self) {
        self.0.lock().stopped = true;
    }

    fn judge(self: Arc<Self>, client: kv::Client, _: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            let ts = client.timestamp().await.map_err(|e| e.to_string())?;
            let seen = read_balances(&client.begin_near(ts), ReadMethod::Together).await.map_err(|e| e.to_string())?;
            Ok(ledger::check_snapshot(&seen, ACCOUNTS, INITIAL))
        })
    }
}
