//! Flow control: delays writes in proportion to their size while a state engine or a follower is behind. Pure logic,
//! without I/O.
//!
//! A store refuses proposals once its [debt](raftstore::debt) is too high, and a follower that lags beyond the
//! retained log needs a snapshot. Well before either happens, each write is delayed by a time proportional to its bytes
//! and to the square of a *pressure*. That of large writes grows steeply towards the debt at which they stop, so their
//! rate settles at what the disk takes, however slow it is. Smaller writes have their own queues, a least rate, and
//! ignore followers outside the quorum. So neither a bulk load nor one slow store holds short transactions up.
//!
//! A request can wait only briefly. At a high debt, the rest of its delay falls on the group's next writes, which
//! are refused until it has passed. So more writers do not write more.
//!
//! *Pacing* protects the latency of short transactions. While they commit, a large transaction's work comes in small
//! pieces, and the store pauses after each for a multiple of its duration. The pauses of parallel requests add up.
//!
//! Delays and pauses add up within each resource group, and the groups that wait share the store's rate by weight. So
//! the largest writer bears the delay, and a tenant that writes little waits only for its own bytes.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use proto::{LogIndex, RegionId, Timestamp};
use raftstore::{
    Instant,
    debt::{HIGH_DEBT, LARGE_WRITES_STOP_DEBT, RegionDebt},
};

use crate::runtime::resource_group::Share;

/// A write with at least this many bytes counts as large.
pub(crate) const LARGE_WRITE_BYTES: usize = 32 << 10;
/// A write with fewer bytes counts as tiny. It does not wait behind a stream of writes that are just below large.
const TINY_WRITE_BYTES: usize = 2 << 10;
/// The rate of each queue at a pressure of 1, in bytes per second.
const BYTES_PER_SECOND_AT_UNIT_PRESSURE: f64 = (4 << 20) as f64;
/// The highest debt that writes below [`LARGE_WRITE_BYTES`] feel. It leaves each of their queues 256 KiB/s.
const MAX_DEBT_OF_SMALL_WRITES: u32 = 80;
/// The longest that one write keeps the next out. It leaves a write with a deadline several turns.
const MAX_WRITE_COST: Duration = Duration::from_secs(3);
/// The maximum delay of a write: half of the client's first request timeout.
const MAX_WRITE_DELAY: Duration = Duration::from_millis(500);
/// Two thresholds for a follower's replication lag, in bytes. Writes are delayed above the first. The delay is longest
/// at the second, which is the most that a region's Raft log retains.
const FOLLOWER_LAG_THRESHOLD_BYTES: (usize, usize) = (16 << 20, 64 << 20);
/// Maximum number of regions whose large writes are tracked. Beyond it, all tracking is reset.
const MAX_TRACKED_REGIONS: usize = 1024;
/// Bulk work is paced for this long after another transaction has committed.
const BULK_PACING_AFTER_FOREIGN_COMMIT: Duration = Duration::from_millis(200);

/// Work of a large transaction that gives way to short ones.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ThrottledWorkKind {
    /// Storing locks. A client waits for it.
    Spill,
    /// Turning locks into versions after the commit.
    Resolve,
}

impl ThrottledWorkKind {
    /// Returns the pause after this work on `keys` keys, which took `duration`. The limit for each key keeps a slow
    /// network from starving the work: pauses alone never hold it below 250,000 and 50,000 keys a second.
    fn pause_duration(self, duration: Duration, keys: usize) -> Duration {
        let (factor, max_per_key) = match self {
            ThrottledWorkKind::Spill => (1, Duration::from_micros(4)),
            ThrottledWorkKind::Resolve => (3, Duration::from_micros(20)),
        };
        (duration * factor).min(max_per_key * keys as u32)
    }
}

/// How far a region's log is replicated, as its leader knows.
#[derive(Clone, Copy, Debug)]
pub struct Replication {
    /// The log index up to which a quorum has the entries.
    pub committed: LogIndex,
    /// The log index up to which all peers have the entries. Peers that do not respond or need a snapshot are ignored.
    pub replicated: LogIndex,
}

/// A queue of delayed work in which each resource group has its own line, as in generalised processor sharing (Parekh
/// and Gallager, 1993).
#[derive(Default)]
struct FairQueue {
    /// For each group that waits: its weight, and when the delay of its latest work ends.
    lines: BTreeMap<u64, (u32, Instant)>,
}

impl FairQueue {
    /// Returns how long work must wait that would take `delay` if it had the queue to itself. The group's line then
    /// ends in at most `limit`.
    fn enqueue(&mut self, now: Instant, share: Share, delay: Duration, limit: Duration) -> Duration {
        self.lines.retain(|_, (_, ends_at)| *ends_at > now);
        let starts_at = self.lines.remove(&share.group).map_or(now, |(_, ends_at)| ends_at);

        let other_weights: f64 = self.lines.values().map(|(weight, _)| f64::from(*weight)).sum();
        let slowdown = 1.0 + other_weights / f64::from(share.weight);
        let ends_at = (starts_at + delay.min(limit).mul_f64(slowdown)).min(now + limit);
        self.lines.insert(share.group, (share.weight, ends_at));
        ends_at.since(now).min(MAX_WRITE_DELAY)
    }

    /// Returns how long a write must wait, or `None` if its turn is too far off. `debt` is that of its region's quorum.
    fn enqueue_write(
        &mut self,
        now: Instant,
        share: Share,
        bytes: usize,
        pressure: f64,
        debt: u32,
    ) -> Option<Duration> {
        if pressure == 0.0 {
            return Some(Duration::ZERO);
        }

        // A refused commit may run out of time, which only an overloaded quorum justifies.
        let delay = Duration::from_secs_f64(bytes as f64 * pressure * pressure / BYTES_PER_SECOND_AT_UNIT_PRESSURE);
        if debt < HIGH_DEBT {
            return Some(self.enqueue(now, share, delay, MAX_WRITE_DELAY));
        }

        if self.lines.get(&share.group).is_some_and(|(_, ends_at)| *ends_at > now + MAX_WRITE_DELAY) {
            return None;
        }
        Some(self.enqueue(now, share, delay, MAX_WRITE_DELAY + MAX_WRITE_COST))
    }
}

/// Returns the pressure of a debt below [`LARGE_WRITES_STOP_DEBT`]. It is 1 at half of that.
fn pressure_of_debt(debt: u32) -> f64 {
    f64::from(debt) / f64::from(LARGE_WRITES_STOP_DEBT - debt)
}

/// The flow control state of one store.
#[derive(Default)]
pub(crate) struct FlowControl {
    tiny_writes: FairQueue,
    small_writes: FairQueue,
    large_writes: FairQueue,
    /// For each region, the large writes that a follower may still lack. Each entry has the commit index at the time of
    /// the write, and the write's size in bytes.
    unreplicated_write_sizes: BTreeMap<RegionId, VecDeque<(LogIndex, usize)>>,
    /// The store's highest commit timestamp when bulk work last looked, and when that was seen to rise.
    last_commit_ts_and_seen_at: (Timestamp, Option<Instant>),
    bulk_pauses: FairQueue,
}

impl FlowControl {
    /// Returns whether the bulk work of a transaction must be paced. `newest_commit` is the store's highest commit
    /// timestamp. Commits up to `own_ts`, the transaction's start or commit timestamp, do not count.
    pub(crate) fn must_pace_bulk_work(&mut self, now: Instant, newest_commit: Timestamp, own_ts: Timestamp) -> bool {
        // A new commit shows that other transactions are active. Pacing lasts for a while after the latest one.
        if newest_commit > self.last_commit_ts_and_seen_at.0.max(own_ts) {
            self.last_commit_ts_and_seen_at = (newest_commit, Some(now));
        }
        self.last_commit_ts_and_seen_at.1.is_some_and(|time| now.since(time) < BULK_PACING_AFTER_FOREIGN_COMMIT)
    }

    /// Returns how long to pause after paced `work` on `keys` keys, which took `duration`.
    pub(crate) fn pause_duration_after_bulk_work(
        &mut self,
        now: Instant,
        share: Share,
        work: ThrottledWorkKind,
        duration: Duration,
        keys: usize,
    ) -> Duration {
        self.bulk_pauses.enqueue(now, share, work.pause_duration(duration, keys), MAX_WRITE_DELAY)
    }

    /// Returns the delay of a small write, or `None` if it is refused. `debt` is that of its region's quorum.
    pub(crate) fn small_write_delay(
        &mut self,
        now: Instant,
        share: Share,
        bytes: usize,
        debt: u32,
    ) -> Option<Duration> {
        let queue = if bytes < TINY_WRITE_BYTES { &mut self.tiny_writes } else { &mut self.small_writes };
        queue.enqueue_write(now, share, bytes, pressure_of_debt(debt.min(MAX_DEBT_OF_SMALL_WRITES)), debt)
    }

    /// Returns the delay of a large write to a region, or `None` if it is refused.
    pub(crate) fn large_write_delay(
        &mut self,
        now: Instant,
        share: Share,
        bytes: usize,
        debt: RegionDebt,
        (region, log): (RegionId, Replication),
    ) -> Option<Duration> {
        if debt.quorum >= LARGE_WRITES_STOP_DEBT {
            return None;
        }
        if self.unreplicated_write_sizes.len() >= MAX_TRACKED_REGIONS {
            self.unreplicated_write_sizes.clear();
        }

        let writes = self.unreplicated_write_sizes.entry(region).or_default();
        let (low, high) = FOLLOWER_LAG_THRESHOLD_BYTES;
        // Forget the writes that all followers have.
        writes.retain(|(after, _)| *after >= log.replicated);

        // Count only committed writes as follower lag. Uncommitted writes need no extra delay, because their clients
        // are still waiting for the quorum.
        let committed = writes.iter().filter(|(after, _)| *after < log.committed);
        let lag: usize = committed.map(|(_, bytes)| bytes).sum();

        // The lag's pressure rises from 0 at the low threshold to 1 at the high one. A store outside the quorum gives no
        // more either, so that it cannot stop the region.
        let lag_pressure = (lag.clamp(low, high) - low) as f64 / (high - low) as f64;
        let debt_pressure = pressure_of_debt(debt.quorum.max(debt.highest.min(HIGH_DEBT)));
        let delay = self.large_writes.enqueue_write(now, share, bytes, lag_pressure.max(debt_pressure), debt.quorum)?;

        // Beyond the longest delay, further entries would only take memory.
        if lag > high || writes.len() > 2 * high / LARGE_WRITE_BYTES {
            writes.pop_front();
        }
        writes.push_back((log.committed, bytes));
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const REGION: RegionId = RegionId(7);
    const TENANT: Share = Share { group: 1, weight: 100 };

    fn log(committed: u64, replicated: u64) -> (RegionId, Replication) {
        (REGION, Replication { committed: LogIndex(committed), replicated: LogIndex(replicated) })
    }

    fn debt(debt: u32) -> RegionDebt {
        RegionDebt { quorum: debt, highest: debt }
    }

    /// Returns the MiB that `writers` write in 100 s, if each attempt takes 10 ms plus its delay.
    fn throughput(writers: usize, debt: RegionDebt) -> u64 {
        let mut control = FlowControl::default();
        let mut times = vec![Instant::default(); writers];
        let mut written = 0;
        while let Some(now) = times.iter_mut().min()
            && now.0 < Duration::from_secs(100)
        {
            let delay = control.large_write_delay(*now, TENANT, MIB, debt, log(written, written));
            *now = *now + Duration::from_millis(10) + delay.unwrap_or_default();
            written += u64::from(delay.is_some());
        }
        written
    }

    #[test]
    fn a_writer_slows_down_step_by_step_with_the_debt() {
        let mib = [0, 25, 50, 75, 99, 100, 150].map(|percent| throughput(1, debt(percent)));
        assert_eq!(mib, [10_000, 2648, 385, 45, 34, 0, 0]);
    }

    #[test]
    fn more_writers_write_no_more() {
        assert_eq!(throughput(50, debt(75)), throughput(1, debt(75)));
    }

    #[test]
    fn a_store_outside_the_quorum_slows_large_writes_but_never_stops_them() {
        let minority = RegionDebt { quorum: 0, highest: 150 };
        assert_eq!(throughput(1, minority), throughput(1, debt(50)));

        let mut control = FlowControl::default();
        assert!(
            (0..50).all(|_| control.large_write_delay(Instant::default(), TENANT, MIB, minority, log(1, 1)).is_some())
        );
    }

    #[test]
    fn a_lagging_follower_delays_large_writes_only_until_it_has_caught_up() {
        let mut control = FlowControl::default();
        let at = |index| Instant(Duration::from_secs(index));
        let delay = |index| control.large_write_delay(at(index), TENANT, MIB, debt(0), log(index, 0)).unwrap();
        let delays = Vec::from_iter((0..200).map(delay));
        assert!(delays[16].is_zero() && !delays[17].is_zero() && delays.is_sorted());
        assert_eq!(delays[199], Duration::from_millis(250));
        assert!(control.unreplicated_write_sizes[&REGION].len() < 70);
        assert_eq!(control.small_write_delay(at(199), TENANT, 1000, 0), Some(Duration::ZERO));
        assert_eq!(control.large_write_delay(at(200), TENANT, MIB, debt(0), log(200, 195)), Some(Duration::ZERO));
    }

    #[test]
    fn bulk_work_is_paced_only_while_later_transactions_commit() {
        let mut control = FlowControl::default();
        let at = |ms| Instant(Duration::from_millis(ms));
        let mut is_paced =
            |ms, newest_commit| control.must_pace_bulk_work(at(ms), Timestamp(newest_commit), Timestamp(10));
        let answers = [(0, 9), (1, 10), (2, 11), (150, 11), (300, 11), (301, 12)].map(|(ms, ts)| is_paced(ms, ts));
        assert_eq!(answers, [false, false, true, true, false, true]);
    }

    #[test]
    fn the_rests_of_parallel_requests_add_up_and_are_bounded() {
        let mut control = FlowControl::default();
        let now = Instant::default();
        let duration = Duration::from_millis(1);
        let mut pause = |duration, keys| {
            control.pause_duration_after_bulk_work(now, TENANT, ThrottledWorkKind::Resolve, duration, keys)
        };
        let first = pause(duration, 1000);
        assert!(first > duration && pause(duration, 1000) == 2 * first);
        assert!(pause(1000 * duration, 10) < 2 * first + duration, "a slow network starves the work");
        assert_eq!(pause(1000 * duration, 1_000_000), MAX_WRITE_DELAY);
    }

    #[test]
    fn writes_queue_behind_each_other_up_to_a_bound() {
        let mut control = FlowControl::default();
        let now = Instant::default();
        let delays = [0; 4].map(|_| control.large_write_delay(now, TENANT, MIB, debt(50), log(1, 1)));
        assert_eq!(delays, [Some(Duration::from_millis(250)), Some(MAX_WRITE_DELAY), Some(MAX_WRITE_DELAY), None]);

        let admitted = (0..100).filter_map(|_| control.small_write_delay(now, TENANT, 16 << 10, 120)).count();
        assert_eq!(admitted, 9);
        assert_eq!(control.small_write_delay(now, TENANT, 1024, 120), Some(Duration::from_secs(1) / 256));
    }

    #[test]
    fn groups_share_the_write_rate_by_weight_whatever_their_writers() {
        let mut control = FlowControl::default();
        let favoured = Share { group: 2, weight: 300 };
        let mut writers = vec![(Instant::default(), TENANT); 6];
        writers.push((Instant::default(), favoured));

        let mut written = BTreeMap::<u64, usize>::new();
        while let Some((now, share)) = writers.iter_mut().min_by_key(|(now, _)| *now)
            && now.0 < Duration::from_secs(20)
        {
            // The next write arrives just before the last one's delay ends, as those of parallel requests do.
            let delay = control.small_write_delay(*now, *share, 20_000, 50).unwrap();
            *now = *now + (delay - Duration::from_micros(1));
            *written.entry(share.group).or_default() += 20_000;
        }
        assert_eq!([TENANT, favoured].map(|share| (written[&share.group] + MIB) / (20 * MIB)), [1, 3]);
    }
}
