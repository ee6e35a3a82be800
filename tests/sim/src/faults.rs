//! Fault injection. The kind, time and duration of each fault are drawn from the seed. Faults mostly follow one
//! another, and sometimes overlap.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures::future::{Either, select};
use proto::{RegionId, StoreId, Term};
use tokio::sync::oneshot;

use rand::{RngExt, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;

use crate::{
    disk::{DISK_BYTES, Disk},
    machines::node_of,
    network::{LinkQuality, Network},
    runtime::{NodeIndex, Owner, World},
};

/// The operations that fault injection needs from a cluster.
pub trait FaultTarget: Send + Sync + 'static {
    /// Returns the number of nodes.
    fn nodes(&self) -> usize;
    /// Crashes a node. A random suffix of its unsynced writes is lost.
    fn crash(&self, node: NodeIndex);
    /// Restarts a node from the contents of its disk.
    fn boot(&self, node: NodeIndex);
    /// Returns whether the node is the Raft leader of any region. Faults prefer to hit leaders.
    fn leads(&self, node: NodeIndex) -> bool;
    /// Returns whether the node leads PD's region.
    fn leads_pd(&self, node: NodeIndex) -> bool;
    /// Returns the regions that `node` leads although it could hand them over to another voter. Each comes with its
    /// Raft term.
    fn leads_beside_heirs(&self, node: NodeIndex) -> BTreeSet<(RegionId, Term)>;
    /// Returns a channel that receives the id of the next store to win a Raft election, in any region.
    fn next_election(&self) -> oneshot::Receiver<StoreId>;
    /// The node's disk.
    fn disk(&self, node: NodeIndex) -> &Disk;
    /// Returns a channel that receives the id of the next store that starts to apply a Raft snapshot.
    fn next_snapshot(&self) -> oneshot::Receiver<StoreId>;
    /// Returns a channel that receives the id of the next store to apply a region merge.
    fn next_merge(&self) -> oneshot::Receiver<StoreId>;
    /// Moves the node's wall clock.
    fn jump_clock(&self, node: NodeIndex, by_ms: i64);
}

/// The kinds of faults that the simulator can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// One node dies and comes back.
    Crash,
    /// All nodes die at once and come back.
    CrashAll,
    /// All machines reboot, and their wall clocks are then an hour behind. So no node knows how much time has passed.
    RebootAll,
    /// Two nodes crash at once. Writes that only these two acknowledged survive only if they were synced to disk.
    CrashMajority,
    /// One node is cut off from all others, both ways.
    Isolate,
    /// One direction of one link is cut.
    OneWay,
    /// Two nodes are cut off from each other. A third, which reaches both, may restart repeatedly.
    Bridge,
    /// A leader is cut off from the network. Right after the next election, the new leader and the other voters crash,
    /// and the old leader is reconnected.
    Coup,
    /// A node is cut off until it needs a snapshot, and then crashes while applying that snapshot.
    Relapse,
    /// A node crashes soon after applying a region merge. If it has not synced the merged state yet, that state is
    /// lost.
    HeirDies,
    /// All links lose, delay, duplicate and reorder messages.
    RoughLinks,
    /// A node is frozen for a while, as by SIGSTOP, and then resumes.
    Pause,
    /// A node's disk takes many times longer than usual to sync.
    SlowDisk,
    /// A node's disk completes no sync for a while.
    StalledDisk,
    /// A disk fills up until its free space is below the minimum that the store reserves. The store must then transfer
    /// its Raft leaderships, without waiting for an election timeout.
    FullDisk,
    /// All disks fill up until they have no room for the fills of branches, but still for other writes. That lasts
    /// until the next such fault.
    ShortDisks,
    /// A log write fails, and the store crashes.
    FailedLog,
    /// A node's wall clock jumps forwards or backwards by up to five seconds.
    ClockJump,
    /// All wall clocks are set back again and again, by too little to count as far off. Meanwhile the physical part of
    /// PD's timestamps mostly stands still, and only their logical counter advances.
    StandingClock,
    /// A node's wall clock is wrong by a minute, an hour or 40 days, and the node may crash meanwhile.
    WrongClock,
    /// Like `WrongClock`, for all wall clocks. They may stay wrong.
    WrongClocks,
    /// A node is cut off for longer than its SQL catalog lease lasts. It is isolated, or unable to receive, or paused.
    Exile,
    /// Like `Exile` (a node is isolated or paused), but for longer, so that the other nodes also treat its leases as
    /// expired.
    LongExile,
    /// A node is paused or isolated for so long that its catalog lease expires. Schema changes stop waiting for it, and
    /// complete before it returns.
    Absence,
    /// A node runs only a tenth of the time, in short bursts, as on an overloaded machine.
    Starvation,
    /// Like `Pause`, but the node's monotonic clock stops too. The node stays cut off for a while after it resumes.
    MachinePause,
}

/// The standard set of faults, which every kind of simulated cluster must tolerate.
pub const USUAL: &[Fault] = &[
    Fault::Crash,
    Fault::CrashAll,
    Fault::CrashMajority,
    Fault::Isolate,
    Fault::OneWay,
    Fault::Bridge,
    Fault::Coup,
    Fault::Relapse,
    Fault::RoughLinks,
    Fault::Pause,
    Fault::SlowDisk,
    Fault::StalledDisk,
    Fault::ClockJump,
];

/// A fault mix that mostly delays writes, so that they land long after they got their timestamps. It also causes some
/// Raft leader changes.
pub const DELAYS: &[Fault] = &[
    Fault::SlowDisk,
    Fault::StalledDisk,
    Fault::StandingClock,
    Fault::RoughLinks,
    Fault::Pause,
    Fault::OneWay,
    Fault::Isolate,
    Fault::Crash,
];

/// Wall clocks that are far off, and faults that move PD or leave locks behind.
pub const WRONG_CLOCKS: &[Fault] = &[
    Fault::WrongClock,
    Fault::WrongClock,
    Fault::WrongClocks,
    Fault::WrongClocks,
    Fault::Crash,
    Fault::CrashAll,
    Fault::Isolate,
    Fault::Pause,
];

/// Faults that make a disk unwritable. The cluster must keep serving without it.
pub const DEAD_DISKS: &[Fault] = &[Fault::FullDisk, Fault::FullDisk, Fault::FailedLog];

/// A fault mix that mostly pauses or isolates a node until it is presumed dead, and then lets it resume.
#[cfg(feature = "sql")]
pub const ABSENCES: &[Fault] = &[
    Fault::Absence,
    Fault::Absence,
    Fault::Absence,
    Fault::Absence,
    Fault::Crash,
    Fault::Isolate,
    Fault::OneWay,
    Fault::RoughLinks,
    Fault::Pause,
    Fault::ClockJump,
];

/// Mostly CPU starvation, plus a few other faults.
#[cfg(feature = "sql")]
pub const OVERLOAD: &[Fault] =
    &[Fault::Starvation, Fault::Starvation, Fault::Starvation, Fault::SlowDisk, Fault::Crash];

/// The longest single pause of a node during CPU starvation (`Fault::Starvation`). It is a little shorter than a Raft
/// election timeout.
const STARVED_PAUSE_MAX: Duration = Duration::from_millis(800);
/// The step by which `Fault::StandingClock` sets the wall clocks back.
const CLOCK_STEP: Duration = Duration::from_millis(400);
/// The errors of a wrong wall clock, in ms: a minute, an hour and 40 days.
const CLOCK_ERRORS_MS: [i64; 3] = [60_000, 3_600_000, 40 * 86_400_000];
/// The range of the quiet time between two faults: from less than an election to long enough for normal work.
const QUIET_MIN: Duration = Duration::from_millis(50);
const QUIET_MAX: Duration = Duration::from_millis(1500);
/// The range of a fault's duration: from a hiccup to several election timeouts.
const LASTS_MIN: Duration = Duration::from_millis(20);
const LASTS_MAX: Duration = Duration::from_millis(3000);
/// The range of times for which `Fault::Exile` cuts a node off. The node's SQL catalog lease (8 s) expires meanwhile,
/// but its pending operations do not time out.
const EXILE_MIN: Duration = Duration::from_millis(8300);
const EXILE_MAX: Duration = Duration::from_millis(9900);
const LONG_EXILE_MAX: Duration = Duration::from_secs(14);
/// The minimum time for which `Fault::Absence` pauses or isolates a node. After 10 s the node counts as dead, and
/// schema changes complete without it. The fault ends before the node's own operations time out, at 15 s.
const ABSENCE_MIN: Duration = Duration::from_millis(12_000);
const ABSENCE_MAX: Duration = Duration::from_millis(14_500);
/// The minimum and maximum length of a brief node downtime, or of a disk stall before a crash. Both are much shorter
/// than a Raft election.
const BLINK_MIN: Duration = Duration::from_millis(10);
const BLINK_MAX: Duration = Duration::from_millis(250);
/// `Fault::Bridge` cuts the link between two nodes, and restarts the third node at most this many times.
const RESTARTS_MAX: u32 = 8;
/// The minimum time for which `Fault::Relapse` isolates a node. That is long enough for the others to truncate the Raft
/// log entries that it misses, so that it needs a snapshot.
const AWAY_MIN: Duration = Duration::from_millis(1800);
/// How long `Fault::Relapse` waits for a store to start applying a Raft snapshot, in order to crash it then.
const SNAPSHOT_WAIT: Duration = Duration::from_millis(2000);
/// When a store starts to apply a Raft snapshot, `Fault::Relapse` crashes it within this time. That is roughly how long
/// applying a snapshot takes.
const SNAPSHOT_STEPS_MAX: Duration = Duration::from_millis(8);
/// How long `Fault::HeirDies`, which crashes a node right after a region merge, waits for such a merge.
const MERGE_WAIT: Duration = Duration::from_millis(4000);
/// The maximum delay between a region merge and the injected crash: about one log write and sync. The crash should come
/// after the source region's Raft log is deleted, but before the merged state is synced.
const HEIR_LIVES_MAX: Duration = Duration::from_millis(60);
/// How long `Fault::Coup` waits for a new Raft leader to be elected, after cutting off the old one.
const ELECTION_WAIT: Duration = Duration::from_millis(3000);
/// The free space, in bytes, that `Fault::FullDisk` leaves on a disk; one of the two is chosen at random. The first is
/// below the minimum that a store keeps free, and the second is too little even for a Raft log append.
const FREE_BYTES: [u64; 2] = [300 << 20, 10 << 20];
/// The free space, in bytes, that `Fault::ShortDisks` leaves.
const SHORT_FREE_BYTES: u64 = 600 << 20;
/// The time within which a store with a full disk must transfer its leaderships to other voters. It allows for a disk
/// that was stalled, and for splits or merges in progress.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
/// If a store with a full disk still leads a region, it is checked again after this delay before the run fails. That
/// lets a leadership transfer in progress finish.
const LOOK_AGAIN: Duration = Duration::from_millis(1200);
/// `Fault::Coup` crashes a newly elected Raft leader within this time of its election. That is about how long the
/// leader takes to write its first log entry.
const GRACE_MAX: Duration = Duration::from_millis(2);

/// Injects faults of `kinds` until `until`, then heals everything and boots the nodes that are down.
pub async fn torment(
    world: World,
    network: Network,
    victim: Arc<dyn FaultTarget>,
    mut kinds: Vec<Fault>,
    until: Duration,
) {
    let mut rng = world.rng("faults");
    // Each seed uses its own random subset of the fault kinds, so that some seeds repeat a few faults many times.
    kinds.shuffle(&mut rng);
    kinds.truncate(rng.random_range(2..=kinds.len()));

    let mut nemesis = Nemesis { world: world.clone(), network, target: victim, rng };
    while world.now() < until {
        let quiet = nemesis.rng.random_range(QUIET_MIN..QUIET_MAX);
        world.sleep(Owner::Harness, quiet).await;
        let kind = kinds[nemesis.rng.random_range(0..kinds.len())];
        nemesis.inject(kind).await;
    }

    nemesis.heal();
}

struct Nemesis {
    world: World,
    network: Network,
    target: Arc<dyn FaultTarget>,
    rng: ChaCha8Rng,
}

impl Nemesis {
    async fn inject(&mut self, fault: Fault) {
        let duration = self.rng.random_range(LASTS_MIN..LASTS_MAX);
        let node = self.choose_node();
        self.world.trace("fault", fault as u64);
        tracing::debug!(now = ?self.world.now(), ?fault, node, lasts = ?duration, "fault");

        match fault {
            Fault::Crash => self.crash(&[node], duration).await,
            Fault::Bridge => self.partition_with_bridge(node, duration).await,
            Fault::Coup => self.crash_new_leader(node).await,
            Fault::Relapse => self.crash_during_snapshot(node, duration).await,
            Fault::HeirDies => self.crash_after_merge().await,
            Fault::CrashAll => {
                let all: Vec<_> = (0..self.target.nodes()).collect();
                self.crash(&all, duration / 4).await;
            }
            Fault::RebootAll => self.reboot_all(duration / 4).await,
            Fault::CrashMajority => {
                let majority: Vec<_> = (0..self.target.nodes()).filter(|n| *n != node).collect();
                self.crash(&majority, duration / 4).await;
            }
            Fault::Isolate => {
                self.world.count("partitions", 1);
                self.isolate(node, duration).await;
            }
            Fault::OneWay => {
                self.world.count("one-way cuts", 1);
                let other = (node + self.rng.random_range(1..self.target.nodes())) % self.target.nodes();
                self.network.cut(node, other);
                self.wait(duration).await;
                self.network.heal();
            }
            Fault::RoughLinks => {
                self.world.count("rough links", 1);
                self.network.set_quality(LinkQuality::ROUGH);
                self.wait(duration).await;
                self.network.set_quality(LinkQuality::CALM);
            }
            Fault::Pause => {
                self.world.count("pauses", 1);
                self.world.pause(node, duration);
                self.wait(duration).await;
            }
            Fault::MachinePause => self.pause_machine(node, duration).await,
            Fault::Starvation => self.pause_repeatedly(node, duration * 4).await,
            Fault::Exile => self.outlast_lease(node, EXILE_MIN..EXILE_MAX).await,
            Fault::LongExile => self.outlast_lease(node, EXILE_MAX..LONG_EXILE_MAX).await,
            Fault::Absence => self.cut_off_until_dead(node).await,
            // Do not wait for these two disk faults to end, so that they overlap with the faults that are injected
            // next.
            Fault::SlowDisk => self.target.disk(node).slow_down(duration),
            Fault::StalledDisk => self.target.disk(node).stall(duration),
            Fault::FullDisk => self.fill_disk(node, duration).await,
            Fault::ShortDisks => self.toggle_short_disks(),
            Fault::FailedLog => {
                let failed = self.target.disk(node).fail();
                if let Either::Left((Ok(()), _)) =
                    select(failed, pin!(self.world.sleep(Owner::Harness, duration))).await
                {
                    self.crash(&[node], duration).await;
                }
                self.target.disk(node).heal();
            }
            Fault::ClockJump => {
                self.world.count("clock jumps", 1);
                self.target.jump_clock(node, self.rng.random_range(-5_000..5_000));
            }
            Fault::StandingClock => self.hold_clocks(duration).await,
            Fault::WrongClock => self.falsify_clocks(node..node + 1, duration).await,
            Fault::WrongClocks => self.falsify_clocks(0..self.target.nodes(), duration).await,
        }
    }

    async fn pause_machine(&mut self, node: NodeIndex, lasts: Duration) {
        self.world.count("paused machines", 1);
        self.world.pause_machine(node, lasts);
        // The first message of a new leader would end the node's leases.
        self.isolate(node, lasts + BLINK_MAX).await;
    }

    fn jump_clocks(&self, nodes: std::ops::Range<NodeIndex>, by_ms: i64) {
        for node in nodes {
            self.target.jump_clock(node, by_ms);
        }
    }

    async fn reboot_all(&mut self, down: Duration) {
        self.world.count("reboots", 1);
        let nodes = 0..self.target.nodes();
        self.world.reboot_machines();
        self.jump_clocks(nodes.clone(), -CLOCK_ERRORS_MS[1]);
        self.crash(&Vec::from_iter(nodes), down).await;
    }

    async fn hold_clocks(&mut self, duration: Duration) {
        self.world.count("standing clocks", 1);
        let step_ms = CLOCK_STEP.as_millis() as i64;
        for _ in 0..duration.as_millis().div_ceil(CLOCK_STEP.as_millis()) {
            self.jump_clocks(0..self.target.nodes(), -step_ms);
            self.wait(CLOCK_STEP).await;
            self.jump_clocks(0..self.target.nodes(), step_ms);
        }
    }

    async fn falsify_clocks(&mut self, nodes: std::ops::Range<NodeIndex>, duration: Duration) {
        let is_all = nodes.len() > 1;
        self.world.count(if is_all { "all clocks wrong" } else { "one clock wrong" }, 1);
        let size_ms = CLOCK_ERRORS_MS[self.rng.random_range(0..CLOCK_ERRORS_MS.len())];
        let error_ms = if self.rng.random_bool(0.5) { size_ms } else { -size_ms };
        self.jump_clocks(nodes.clone(), error_ms);
        self.wait(duration).await;

        if self.rng.random_bool(0.5) {
            let node = self.choose_node();
            self.crash(&[node], duration).await;
        }
        if !is_all || self.rng.random_bool(0.5) {
            self.jump_clocks(nodes, -error_ms);
        }
    }

    /// Chooses the node to hit: half of the time a leader, otherwise any node.
    fn choose_node(&mut self) -> NodeIndex {
        let all = self.target.nodes();
        let leaders: Vec<_> = (0..all).filter(|node| self.target.leads(*node)).collect();
        let any = self.rng.random_range(0..all);
        if leaders.is_empty() || self.rng.random_bool(0.5) {
            any
        } else {
            leaders[self.rng.random_range(0..leaders.len())]
        }
    }

    async fn isolate(&self, node: NodeIndex, lasts: Duration) {
        for other in (0..self.target.nodes()).filter(|other| *other != node) {
            self.network.cut(node, other);
            self.network.cut(other, node);
        }
        self.wait(lasts).await;
        self.network.heal();
    }

    async fn pause_repeatedly(&mut self, node: NodeIndex, lasts: Duration) {
        self.world.count("starvations", 1);
        let until = self.world.now() + lasts;
        let longest = self.rng.random_range(LASTS_MIN..STARVED_PAUSE_MAX);
        while self.world.now() < until {
            let pause = self.rng.random_range(longest / 2..longest);
            self.world.pause(node, pause);
            self.wait(pause + pause / 9).await;
        }
    }

    async fn outlast_lease(&mut self, node: NodeIndex, lasts: std::ops::Range<Duration>) {
        self.world.count("exiles", 1);
        let lasts = self.rng.random_range(lasts);
        match self.rng.random_range(0..3) {
            0 => self.isolate(node, lasts).await,
            1 => {
                for other in (0..self.target.nodes()).filter(|other| *other != node) {
                    self.network.cut(other, node);
                }
                self.wait(lasts).await;
                self.network.heal();
            }
            _ => {
                self.world.pause(node, lasts);
                self.wait(lasts).await;
            }
        }
    }

    /// Injects `Fault::Absence`: pauses or isolates a node until PD declares that node's SQL layer dead. It usually
    /// avoids the PD leader's node, because electing a new PD leader would delay that declaration.
    async fn cut_off_until_dead(&mut self, any: NodeIndex) {
        self.world.count("absences", 1);
        let lasts = self.rng.random_range(ABSENCE_MIN..ABSENCE_MAX);
        let away = self.target.leads_pd(any) && self.rng.random_bool(0.8);
        let node = if away { (any + 1) % self.target.nodes() } else { any };
        if self.rng.random_bool(0.3) {
            return self.isolate(node, lasts).await;
        }
        self.world.pause(node, lasts);
        self.wait(lasts).await;
    }

    async fn fill_disk(&mut self, node: NodeIndex, lasts: Duration) {
        self.world.count("full disks", 1);
        let free = FREE_BYTES[self.rng.random_range(0..FREE_BYTES.len())];
        self.target.disk(node).fill(free);
        self.wait(lasts.max(HAND_OVER_MAX)).await;
        let led = self.target.leads_beside_heirs(node);
        if !led.is_empty() {
            self.wait(LOOK_AGAIN).await;
        }
        if let Some((region, term)) = led.intersection(&self.target.leads_beside_heirs(node)).next() {
            self.world
                .fail(format!("the disk of node {node} is full, and it goes on leading {region} in term {}", term.0));
        }
        self.target.disk(node).fill(DISK_BYTES);
    }

    fn toggle_short_disks(&self) {
        let is_short = self.target.disk(0).free() == SHORT_FREE_BYTES;
        let free = if is_short { DISK_BYTES } else { SHORT_FREE_BYTES };
        for node in 0..self.target.nodes() {
            self.target.disk(node).fill(free);
        }
    }

    async fn partition_with_bridge(&mut self, middle: NodeIndex, duration: Duration) {
        self.world.count("bridges", 1);
        let ends: Vec<_> = (0..self.target.nodes()).filter(|node| *node != middle).collect();
        for &(from, to) in &[(ends[0], ends[1]), (ends[1], ends[0])] {
            self.network.cut(from, to);
        }

        for _ in 0..self.rng.random_range(0..=RESTARTS_MAX) {
            let up = self.rng.random_range(BLINK_MIN..BLINK_MAX * 2);
            let down = self.rng.random_range(BLINK_MIN..BLINK_MAX / 3);
            self.wait(up).await;

            // While `middle` restarts, also cut it off from one of the other two nodes for a moment. That varies which
            // of the two it hears from first.
            let mute = ends[self.rng.random_range(0..ends.len())];
            let muted = self.rng.random_range(BLINK_MIN..BLINK_MAX);
            self.network.cut(mute, middle);
            self.network.cut(middle, mute);

            self.world.count("crashes", 1);
            self.target.crash(middle);
            self.wait(down).await;
            self.target.boot(middle);
            self.wait(muted).await;

            self.network.mend(mute, middle);
            self.network.mend(middle, mute);
        }

        self.wait(duration).await;
        self.network.heal();
    }

    async fn crash_during_snapshot(&mut self, node: NodeIndex, lasts: Duration) {
        self.isolate(node, lasts.max(AWAY_MIN)).await;
        // Sometimes send the snapshot over lossy links, which also corrupt its chunks.
        if self.rng.random_bool(0.3) {
            self.network.set_quality(LinkQuality::ROUGH);
        }
        let taken = self.target.next_snapshot();
        let patience = self.world.sleep(Owner::Harness, SNAPSHOT_WAIT);
        if let Either::Left((Ok(store), _)) = select(taken, pin!(patience)).await {
            self.world.count("relapses", 1);
            let steps = self.rng.random_range(Duration::ZERO..SNAPSHOT_STEPS_MAX);
            self.wait(steps).await;
            let down = self.rng.random_range(BLINK_MIN..BLINK_MAX);
            self.crash(&[node_of(store)], down).await;
        }
        self.network.set_quality(LinkQuality::CALM);
    }

    async fn crash_after_merge(&mut self) {
        let merged = self.target.next_merge();
        let patience = self.world.sleep(Owner::Harness, MERGE_WAIT);
        if let Either::Left((Ok(store), _)) = select(merged, pin!(patience)).await {
            self.world.count("heirs killed", 1);
            let lives = self.rng.random_range(Duration::ZERO..HEIR_LIVES_MAX);
            self.wait(lives).await;
            let down = self.rng.random_range(BLINK_MIN..BLINK_MAX);
            self.crash(&[node_of(store)], down).await;
        }
    }

    async fn crash_new_leader(&mut self, old: NodeIndex) {
        let others: Vec<_> = (0..self.target.nodes()).filter(|node| *node != old).collect();
        for &other in &others {
            self.network.cut(old, other);
            self.network.cut(other, old);
        }

        let elected = self.target.next_election();
        let patience = self.world.sleep(Owner::Harness, ELECTION_WAIT);
        let winner = match select(elected, pin!(patience)).await {
            Either::Left((Ok(store), _)) if node_of(store) != old => node_of(store),
            _ => return self.network.heal(),
        };

        self.world.count("coups", 1);
        // Choose a random delay, so that the newly elected leader crashes either before or after the voters have synced
        // its first log entry.
        let grace = self.rng.random_range(Duration::ZERO..GRACE_MAX);
        self.wait(grace).await;
        for &node in &others {
            self.target.crash(node);
        }
        self.network.heal();

        for &node in others.iter().filter(|node| **node != winner).chain([&winner]) {
            let down = self.rng.random_range(BLINK_MIN..BLINK_MAX);
            self.wait(down).await;
            self.target.boot(node);
            // Wait before restarting the next node, so that the nodes that are already up can hold another election.
            let alone = self.rng.random_range(BLINK_MIN..ELECTION_WAIT / 2);
            self.wait(alone).await;
        }
    }

    async fn crash(&mut self, nodes: &[NodeIndex], down: Duration) {
        // In half of the crashes the disks stall first, so that everything appended during the stall is lost.
        if self.rng.random_bool(0.5) {
            let dying = self.rng.random_range(BLINK_MIN..BLINK_MAX);
            for &node in nodes {
                self.target.disk(node).stall(dying * 2);
            }
            self.wait(dying).await;
        }

        for &node in nodes {
            self.world.count("crashes", 1);
            self.target.crash(node);
        }
        self.wait(down).await;

        for &node in nodes {
            self.target.disk(node).heal();
            self.target.boot(node);
            let between = self.rng.random_range(Duration::ZERO..Duration::from_millis(300));
            self.wait(between).await;
        }
    }

    async fn wait(&self, time: Duration) {
        self.world.sleep(Owner::Harness, time).await;
    }

    fn heal(&self) {
        self.network.heal();
        self.network.set_quality(LinkQuality::CALM);
        for node in 0..self.target.nodes() {
            self.target.disk(node).heal();
            if self.world.owner(node).is_none() {
                self.target.boot(node);
            }
        }
    }
}
