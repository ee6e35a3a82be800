//! Tests stores with very many regions, which must elect leaders, write and hibernate without disturbing each other.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use proto::{Batch, Cf, Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, StoreId, wire::RaftMessage};
use raftstore::{
    Applier, Event, Instant, MonotonicClock, Role, StoreConfig, StoreCore, StoreHandle, Target, bootstrap,
    effect::{ProposeRequest, RequestId},
    engine::memory::MemoryEngine,
    log::{LogEngine, MemoryLog},
};

const REGIONS: u64 = 1000;

#[derive(Default)]
struct Clock(AtomicU64);

impl MonotonicClock for Clock {
    fn now(&self) -> Instant {
        Instant(Duration::from_millis(self.0.load(Ordering::Relaxed)))
    }
}

struct Store {
    core: StoreCore,
    handle: StoreHandle,
    log: Arc<MemoryLog>,
    applier: Applier,
}

/// Three stores that share a clock, with counts of their messages, log writes and answers.
struct Cluster {
    clock: Arc<Clock>,
    stores: Vec<Store>,
    messages: usize,
    log_writes: usize,
    answers: usize,
}

fn region(id: u64) -> Region {
    let border = |at: u64| if at == 0 || at == REGIONS { String::new() } else { format!("{at:06}") };
    let peer = |store| Peer { id: PeerId(id * 10 + store), store: StoreId(store), role: PeerRole::Voter };
    Region {
        id: RegionId(id),
        range: KeyRange::new(border(id - 1), border(id)),
        epoch: Epoch { conf_ver: 1, version: 1 },
        // Each store is the first peer, and so the first leader, of a third of the regions.
        peers: (0..3).map(|i| peer((id + i) % 3 + 1)).collect(),
    }
}

impl Cluster {
    fn new() -> Self {
        let clock = Arc::new(Clock::default());
        let regions: Vec<_> = (1..=REGIONS).map(region).collect();
        let store = |id| {
            let engine = Arc::new(MemoryEngine::new());
            let log = Arc::new(MemoryLog::new());
            bootstrap(&*engine, &*log, StoreId(id), &regions).unwrap();
            // Turn off the pause that batches log appends. The test's clock advances only in whole ticks, so a delayed
            // append would be counted in the next step of the test.
            let config = StoreConfig { spare_pause: Duration::ZERO, ..StoreConfig::new(StoreId(id), id) };
            let applier = Applier::new(engine.clone(), &config);
            let (core, handle) = StoreCore::open(config, engine, log.clone(), clock.clone()).unwrap();
            Store { core, handle, log, applier }
        };
        Cluster { stores: (1..=3).map(store).collect(), clock, messages: 0, log_writes: 0, answers: 0 }
    }

    /// Runs events of one store, and everything that follows from them.
    fn run(&mut self, store: usize, events: Vec<Event>) {
        let mut waiting = VecDeque::from([(store, events)]);
        while let Some((store, events)) = waiting.pop_front() {
            let Store { core, log, applier, handle } = &mut self.stores[store];
            let mut effects = core.turn(self.clock.now(), events);
            self.answers += effects.replies.len();
            handle.answer(&mut effects);

            let mut completions = Vec::new();
            if let Some(write) = effects.log {
                self.log_writes += 1;
                log.write(write.batch, write.sync).unwrap();
                completions.push(Event::LogWritten(write.sequence));
            }
            if !effects.apply.is_empty() {
                completions.push(Event::Applied(applier.run(effects.apply).unwrap()));
            }
            if !completions.is_empty() {
                waiting.push_back((store, completions));
            }

            for (to, messages) in effects.sends {
                let messages: Vec<RaftMessage> = messages;
                self.messages += messages.len();
                waiting.push_back((to.0 as usize - 1, vec![Event::Received(messages)]));
            }
        }
    }

    fn tick(&mut self) {
        self.clock.0.fetch_add(100, Ordering::Relaxed);
        for store in 0..3 {
            self.run(store, Vec::new());
        }
    }

    fn led_by(&self, store: usize) -> Vec<RegionId> {
        let statuses = self.stores[store].handle.statuses();
        statuses.iter().filter(|s| s.view.role == Role::Leader).map(|s| s.view.region.id).collect()
    }
}

#[test]
fn a_thousand_regions_share_a_store() {
    let mut cluster = Cluster::new();
    for _ in 0..3 {
        cluster.tick();
    }
    let led: Vec<_> = (0..3).map(|store| cluster.led_by(store)).collect();
    assert_eq!(led.iter().map(Vec::len).sum::<usize>() as u64, REGIONS, "every region has one leader");
    assert!(led.iter().all(|regions| regions.len() as u64 >= REGIONS / 3), "spread as the first peers are");

    // One batch of writes to every region that a store leads costs one log write there, and one on each other store.
    cluster.log_writes = 0;
    let propose = |(ticket, &id): (usize, &RegionId)| {
        let target = Target { region: id, epoch: region(id.0).epoch, term: None };
        let mut batch = Batch::default();
        batch.put(Cf::Data, format!("{:06}/key", id.0 - 1).into(), "value".into());
        Event::Propose(ProposeRequest {
            ticket: RequestId(ticket as u64),
            target,
            ops: batch.ops,
            bytes: 20,
            fullest_disk: batch.fullest_disk,
        })
    };
    let proposals: Vec<_> = led[0].iter().enumerate().map(propose).collect();
    let count = proposals.len();
    let before = cluster.answers;
    cluster.run(0, proposals);
    assert_eq!(cluster.answers - before, count, "all are answered");
    assert_eq!(cluster.log_writes, 3, "one write a store for all regions");

    // When idle, the stores exchange only heartbeats, and write only an occasional sync that probes the disk.
    let beats = 10 / 2 * 3 * 2;
    cluster.messages = 0;
    cluster.log_writes = 0;
    for _ in 0..10 {
        cluster.tick();
    }
    let heartbeats = 10 / 2 * 2 * 2;
    assert!(cluster.messages <= heartbeats * REGIONS as usize + beats, "{} messages in ten ticks", cluster.messages);
    assert!(cluster.log_writes <= 3 * 2, "{} log writes", cluster.log_writes);

    // After a while all regions but PD's hibernate, and only its Raft heartbeats and the store-level heartbeats remain.
    for _ in 0..20 {
        cluster.tick();
    }
    cluster.messages = 0;
    for _ in 0..10 {
        cluster.tick();
    }
    assert!(cluster.messages <= heartbeats + beats, "{} messages while all sleep", cluster.messages);
}
