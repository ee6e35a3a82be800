//! Money transfers over a network that loses, delays and duplicates messages. The total must stay constant, every
//! acknowledged transfer must be present, and no failed one.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::*;
use crate::{ClientConfig, CommitOptions, Error, ScanOptions, client::Txn, planted::PlantedSlot};

/// An `Rpc` that loses, delays and duplicates messages, determined by a seed.
struct FaultyRpc {
    service: Service,
    clock: Arc<dyn Clock>,
    rng_state: AtomicU64,
    lost_message_count: AtomicU32,
}

impl FaultyRpc {
    fn random_below(&self, sides: u64) -> u64 {
        let step = |x: u64| x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let before = self.rng_state.try_update(Ordering::SeqCst, Ordering::SeqCst, |x| Some(step(x))).unwrap();
        (step(before) >> 33) % sides
    }

    fn deliver_later(&self, request: KvRequest) {
        let service = self.service.clone();
        let pause = self.clock.sleep(Duration::from_millis(self.random_below(40)));
        LocalSpawner.spawn(
            async move {
                pause.await;
                service.call(request).await;
            }
            .boxed(),
        );
    }
}

#[async_trait]
impl Rpc for FaultyRpc {
    async fn call(&self, store: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let lost = || {
            self.lost_message_count.fetch_add(1, Ordering::Relaxed);
            Err(RpcError::Lost(store, "on a bad wire".into()))
        };
        // Of 20 calls, one is never sent, two lose the response, two time out and arrive late, and one arrives twice.
        match self.random_below(20) {
            0 => Err(RpcError::Unreachable(store, "a bad wire".into())),
            1 | 2 => {
                self.service.call(request).await;
                lost()
            }
            3 | 4 => {
                self.deliver_later(request);
                lost()
            }
            5 => {
                self.deliver_later(request.clone());
                Ok(self.service.call(request).await)
            }
            _ => Ok(self.service.call(request).await),
        }
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

const ACCOUNT_COUNT: u64 = 9;
const INITIAL_BALANCE: i64 = 100;
const WORKER_COUNT: u64 = 6;
const TRANSFERS_PER_WORKER: u64 = 25;

fn account_key(n: u64) -> Bytes {
    Bytes::from(format!("{}account", ["a", "b", "c", "h", "i", "j", "t", "u", "v"][n as usize]))
}

fn transfer_receipt_key(worker: u64, n: u64) -> Bytes {
    Bytes::from(format!("{}receipt{worker}.{n:03}", ["a", "h", "t"][(n % 3) as usize]))
}

fn parse_balance(value: Option<Bytes>) -> i64 {
    value.and_then(|v| std::str::from_utf8(&v).ok()?.parse().ok()).expect("an account holds a number")
}

/// Makes one attempt to transfer money between two random accounts, which may lie in different regions.
async fn transfer(client: &Client, wire: &FaultyRpc, receipt: Bytes) -> Result<(), Error> {
    let txn = client.begin().await?;
    let from = wire.random_below(ACCOUNT_COUNT);
    let to = wire.random_below(ACCOUNT_COUNT);
    let amount = wire.random_below(5) as i64;

    let from_balance = parse_balance(txn.get(&account_key(from)).await?);
    let to_balance = parse_balance(txn.get(&account_key(to)).await?);
    if from != to {
        txn.put(account_key(from), (from_balance - amount).to_string())?;
        txn.put(account_key(to), (to_balance + amount).to_string())?;
    }
    txn.insert(receipt, "done")?;
    txn.commit(CommitOptions::default()).await.map(|_| ())
}

async fn total_balance(txn: &Txn) -> Result<i64, Error> {
    let mut sum = 0;
    let mut scan = txn.scan(ScanOptions { page_bytes: 60, ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await? {
        let balances = page.rows.into_iter().filter(|(key, _)| key.ends_with(b"account"));
        sum += balances.map(|(_, value)| parse_balance(Some(value))).sum::<i64>();
    }
    Ok(sum)
}

/// Runs concurrent transfers over a faulty network, with the bug in `plant` if any. Panics if a snapshot has the wrong
/// total, or if a transfer's reported outcome is not what was stored.
async fn run_bank_workload(seed: u64, plant: PlantedSlot) {
    let local = LocalKv::start(&[Bytes::from("d"), Bytes::from("m")], None);
    let service = local.service.clone();
    let clock = local.clock.clone();
    let wire =
        Arc::new(FaultyRpc { service, clock, rng_state: AtomicU64::new(seed), lost_message_count: AtomicU32::new(0) });
    let config = ClientConfig { seed, lock_ttl: Duration::from_millis(40), plant, ..ClientConfig::default() };
    let client = Client::with_config(wire.clone(), local.pd.clone(), local.clock.clone(), local.spawn.clone(), config);

    let setup = local.client.begin().await.unwrap();
    for n in 0..ACCOUNT_COUNT {
        setup.put(account_key(n), INITIAL_BALANCE.to_string()).unwrap();
    }
    setup.commit(CommitOptions::default()).await.unwrap();

    let worker = |worker: u64| {
        let client = client.clone();
        let wire = wire.clone();
        async move {
            let mut outcomes = Vec::new();
            for n in 0..TRANSFERS_PER_WORKER {
                let outcome = transfer(&client, &wire, transfer_receipt_key(worker, n)).await;
                outcomes.push((transfer_receipt_key(worker, n), outcome));
                let snapshot = client.begin().await.unwrap();
                assert_eq!(total_balance(&snapshot).await, Ok(ACCOUNT_COUNT as i64 * INITIAL_BALANCE), "seed {seed}");
            }
            outcomes
        }
    };
    let workers = (0..WORKER_COUNT).map(|n| tokio::runtime::Handle::current().spawn(worker(n)));

    // Each transfer has also inserted a receipt, which shows whether it was committed.
    let mut committed = 0;
    for outcomes in workers.collect::<Vec<_>>() {
        for (receipt, outcome) in outcomes.await.unwrap() {
            let has_receipt = local.client.get_latest(&receipt).await.unwrap().is_some();
            match outcome {
                Ok(()) => assert!(has_receipt, "seed {seed}: an acknowledged transfer is lost"),
                Err(Error::CommitUnknown(_)) => {}
                Err(error) => {
                    assert!(!has_receipt, "seed {seed}: a transfer that failed ({error}) was committed");
                    assert!(error.is_retryable(), "seed {seed}: {error}");
                }
            }
            committed += u32::from(has_receipt);
        }
    }
    assert!(committed > 10 && wire.lost_message_count.load(Ordering::Relaxed) > 100, "seed {seed} tested too little");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faulty_rpc_preserves_balance() {
    for seed in 1..=3 {
        run_bank_workload(seed, PlantedSlot::default()).await;
    }
}

/// Holds the prewrite of one key back until four other prewrites are done.
struct DelayedPrewriteRpc {
    service: Service,
    key: &'static str,
    finished_prewrites: tokio::sync::watch::Sender<u32>,
}

#[async_trait]
impl Rpc for DelayedPrewriteRpc {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let Some(proto::wire::kv_request::Body::Prewrite(prewrite)) = &request.body else {
            return Ok(self.service.call(request).await);
        };
        if prewrite.mutations[0].key == self.key {
            self.finished_prewrites.subscribe().wait_for(|done| *done >= 4).await.unwrap();
        }
        let reply = self.service.call(request).await;
        self.finished_prewrites.send_modify(|done| *done += 1);
        Ok(reply)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

/// Two commits write "h" and "t", and each is delayed so that it meets the other's lock. The older one must fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_commits_that_wait_for_each_other_the_older_gives_way() {
    let local = LocalKv::start(&[Bytes::from("d"), Bytes::from("m")], None);
    let done = tokio::sync::watch::Sender::new(0);
    let mut both = Vec::new();
    for (primary, key) in [("a", "h"), ("b", "t")] {
        let wire =
            Arc::new(DelayedPrewriteRpc { service: local.service.clone(), key, finished_prewrites: done.clone() });
        let client = Client::with_config(
            wire,
            local.pd.clone(),
            local.clock.clone(),
            local.spawn.clone(),
            ClientConfig::default(),
        );
        let txn = client.begin().await.unwrap();
        for key in [primary, "h", "t"] {
            txn.put(Bytes::from(key), "written").unwrap();
        }
        both.push(txn);
    }

    let outcomes = futures::future::join_all(both.iter().map(|txn| txn.commit(CommitOptions::default()))).await;
    assert!(matches!(outcomes[..], [Err(Error::Conflict { .. }), Ok(_)]), "{outcomes:?}");
}

#[cfg(feature = "planted-bugs")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planted_bugs_of_the_client_are_found() {
    use crate::planted::Planted;
    for bug in [Planted::DropSecondaryCommit, Planted::LostIsRefused] {
        let outcome = tokio::runtime::Handle::current().spawn(run_bank_workload(1, PlantedSlot::of(bug))).await;
        assert!(outcome.is_err_and(|e| e.is_panic()), "{bug:?} was not found");
    }
}
