//! Bounds the work that a store has accepted and not finished: its *debt*. This module does no I/O.
//!
//! A stall of RocksDB stops every writer alike, and with it the store loop, PD's region and all leases. So its stalls
//! are turned off, as in TiKV, and each of their causes is counted here instead. A write is held back before it is
//! proposed, where that delays nobody else. What is committed is always applied.
//!
//! ```text
//!   debt   0 ──────────────────────── 100 ─────────────────── 150 ────────────── 175
//!          `kv` delays writes by size │ no heavy proposals,   │ no proposals     │ no appends
//!                                     │ no snapshots          │                  │
//! ```
//!
//! A writer must end the locks of a finished transaction, often many at once. So heavy proposals that end locks pass up
//! to a debt of 125. The rest is left to small writes. Readers then go on without ending the locks.
//!
//! PD's region is exempt at each level. It adds some hundred bytes a second.
//!
//! Followers apply as much as their leader, so stores tell each other their debts, and a leader obeys the debt of its
//! quorum. A minority only slows large writes, as CockroachDB's flow tokens do. If that is not enough it falls behind,
//! like a store with a full disk, and catches up later. A leader that is itself in that minority resigns.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use proto::{
    PD_REGION, PeerRole, Region, RegionId, StoreId,
    wire::{DiskRoom, RegionError, ServerBusy, region_error::Kind},
};

use crate::engine::EngineBacklog;

/// From this debt on, a store counts as slow and garbage collection pauses. Large writes get 4 MiB/s here.
pub const HIGH_DEBT: u32 = 50;
/// From this debt on, heavy proposals and snapshots are refused.
pub const LARGE_WRITES_STOP_DEBT: u32 = 100;
/// From this debt on, heavy proposals are refused even if they end locks.
const LARGE_RELEASES_STOP_DEBT: u32 = 125;
/// From this debt on, all proposals are refused.
const ALL_WRITES_STOP_DEBT: u32 = 150;
/// The highest debt, at which a follower drops appends. A quorum stops before it, so that the proposals under way still
/// commit, and a new leader can take office.
pub(crate) const APPENDS_STOP_DEBT: u32 = 175;
/// The pause that a refusal by flow control asks for, in ms.
pub const FLOW_CONTROL_BACKOFF_MS: u64 = 100;

// Each range goes from a debt of 0 to one of 100.

/// The unflushed bytes of the families that wait for a flush, in memtables of `data`. A healthy store flushes one
/// memtable while it fills the next.
const UNFLUSHED_MEMTABLE_SIZES: Range<u64> = 2..5;
/// The memtables of one family that wait for a flush. Each read searches all of them, however small they are.
const IMMUTABLE_MEMTABLES: Range<u64> = 8..40;
/// The files in level 0 of one family. By default, RocksDB would delay writes in the middle of this range.
const LEVEL_0_FILES: Range<u64> = 10..30;
/// The bytes that await compaction in one family. The middle is RocksDB's default too.
const PENDING_COMPACTION_BYTES: Range<u64> = 16 << 30..112 << 30;
/// From the start of this range on, where RocksDB would stop all writes, those bytes add to [`ALL_WRITES_STOP_DEBT`].
/// Below it they stop only large writes.
const EXCESS_PENDING_COMPACTION_BYTES: Range<u64> = 256 << 30..352 << 30;
/// The bytes of committed entries that wait for the apply thread.
const APPLY_BYTES: Range<u64> = 32 << 20..96 << 20;
/// The heavy tasks of the apply thread. One may be small, so bytes alone do not limit the lag.
const APPLY_TASKS: Range<u64> = 128..512;
/// The age of the apply thread's task, in ms. A heavy entry behind one that hangs would hold its whole region up.
const APPLY_TASK_MS: Range<u64> = 5_000..10_000;

/// A flush, a sync or a task of the apply thread is slow if it takes this long. A healthy one takes up to a second.
const SLOW_BACKGROUND_WORK: Duration = Duration::from_secs(10);
/// A write of the store loop is slow if it takes this long. It only copies to memory and to the page cache.
const SLOW_INLINE_APPLY: Duration = Duration::from_millis(500);

/// One measurement of a store's unfinished work. A duration is zero if no such work is running.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) engine: EngineBacklog,
    /// Whether compactions are off for a damaged file.
    pub(crate) are_compactions_paused: bool,
    pub(crate) apply_bytes: u64,
    pub(crate) apply_tasks: u64,
    pub(crate) inline_apply_age: Duration,
    pub(crate) background_apply_age: Duration,
    pub(crate) sync_age: Duration,
}

/// A store's debt by cause, each from 0 to [`APPENDS_STOP_DEBT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DebtByCause {
    pub(crate) flush: u32,
    pub(crate) compaction: u32,
    pub(crate) apply: u32,
    /// Whether the state engine is slow now, which raises the store's slow score.
    pub(crate) is_slow: bool,
}

impl DebtByCause {
    /// Returns the store's debt, which is that of the worst cause.
    pub(crate) fn debt(&self) -> u32 {
        self.flush.max(self.compaction).max(self.apply)
    }
}

fn scale(value: u64, range: Range<u64>) -> u32 {
    let percent = value.saturating_sub(range.start).saturating_mul(100) / (range.end - range.start).max(1);
    percent.min(APPENDS_STOP_DEBT.into()) as u32
}

fn debt_of_pending_compaction(bytes: u64) -> u32 {
    if bytes < EXCESS_PENDING_COMPACTION_BYTES.start {
        return scale(bytes, PENDING_COMPACTION_BYTES).min(LARGE_WRITES_STOP_DEBT);
    }
    (ALL_WRITES_STOP_DEBT + scale(bytes, EXCESS_PENDING_COMPACTION_BYTES)).min(APPENDS_STOP_DEBT)
}

/// Rates a series of measurements.
#[derive(Debug, Default)]
pub(crate) struct BacklogRater {
    immutable_memtables: u64,
    /// For how long memtables have waited without the end of any flush.
    flush_age: Duration,
}

impl BacklogRater {
    /// Rates a measurement that was taken `elapsed` after the previous one.
    pub(crate) fn rate(&mut self, elapsed: Duration, backlog: &Backlog) -> DebtByCause {
        let engine = &backlog.engine;
        let is_same_flush = (1..=engine.immutable_memtables).contains(&self.immutable_memtables);
        self.flush_age = if is_same_flush { self.flush_age + elapsed } else { Duration::ZERO };
        self.immutable_memtables = engine.immutable_memtables;

        let Range { start, end } = UNFLUSHED_MEMTABLE_SIZES;
        let memory = scale(engine.unflushed_bytes, start * engine.memtable_bytes..end * engine.memtable_bytes);
        let flush = memory.max(scale(engine.immutable_memtables, IMMUTABLE_MEMTABLES));

        let level_0 = scale(engine.level_0_files, LEVEL_0_FILES);
        let mut compaction = level_0.max(debt_of_pending_compaction(engine.pending_compaction_bytes));
        // Waiting would not pay this debt, and the repair that ends the pause needs snapshots.
        if backlog.are_compactions_paused {
            compaction = compaction.min(HIGH_DEBT);
        }

        // A task that hangs takes no memory, so small writes go on.
        let hang = scale(backlog.background_apply_age.as_millis() as u64, APPLY_TASK_MS).min(LARGE_RELEASES_STOP_DEBT);
        let apply = hang.max(scale(backlog.apply_bytes, APPLY_BYTES)).max(scale(backlog.apply_tasks, APPLY_TASKS));

        let is_slow = flush.max(compaction).max(apply) >= HIGH_DEBT
            || self.flush_age.max(backlog.sync_age) >= SLOW_BACKGROUND_WORK
            || backlog.inline_apply_age >= SLOW_INLINE_APPLY;
        DebtByCause { flush, compaction, apply, is_slow }
    }
}

/// The debts that a region's leader obeys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionDebt {
    /// The highest debt in the best quorum that has the leader.
    pub quorum: u32,
    /// The highest debt of any live replica.
    pub highest: u32,
}

impl RegionDebt {
    /// Returns whether a proposal must be refused. `is_heavy` is called only if that matters.
    ///
    /// A batch that ends locks may use the whole reserve of a disk, so `fullest_disk` tells it apart. Large writes of
    /// the catalog and garbage collection may too, but they are held back before they are proposed.
    pub(crate) fn refuses(self, region: RegionId, fullest_disk: DiskRoom, is_heavy: impl FnOnce() -> bool) -> bool {
        let may_end_locks = fullest_disk == DiskRoom::LowReserve;
        let heavy_stop_debt = if may_end_locks { LARGE_RELEASES_STOP_DEBT } else { LARGE_WRITES_STOP_DEBT };
        let has_reached = |debt| self.quorum >= debt && region != PD_REGION;
        has_reached(ALL_WRITES_STOP_DEBT) || (has_reached(heavy_stop_debt) && is_heavy())
    }
}

/// Returns the error for a write that flow control refuses.
pub fn flow_control_error(region: RegionId) -> RegionError {
    let message =
        format!("{region}: its stores are behind with flushes or compactions; write less, or look at the disks");
    let busy = ServerBusy { backoff_ms: FLOW_CONTROL_BACKOFF_MS, is_throttled: true };
    RegionError { kind: Some(Kind::ServerBusy(busy)), message }
}

/// The debts of a store and of its live peers. Empty while nobody has any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreDebts(BTreeMap<StoreId, u32>);

impl StoreDebts {
    pub(crate) fn new(debts: impl Iterator<Item = (StoreId, u32)> + Clone) -> StoreDebts {
        if debts.clone().all(|(_, debt)| debt == 0) { StoreDebts::default() } else { StoreDebts(debts.collect()) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the debts of a region that `leader` leads. Silent stores are no part of its quorum.
    pub(crate) fn of_region(&self, region: &Region, leader: StoreId) -> RegionDebt {
        let debt_of = |store| self.0.get(&store).copied();
        let voters = || region.peers.iter().filter(|peer| peer.role != PeerRole::Learner);
        let mut voter_debts = Vec::from_iter(voters().filter_map(|peer| debt_of(peer.store)));
        voter_debts.sort_unstable();
        voter_debts.truncate(voters().count() / 2 + 1);

        RegionDebt {
            quorum: voter_debts.last().copied().max(debt_of(leader)).unwrap_or(0),
            highest: region.peers.iter().filter_map(|peer| debt_of(peer.store)).max().unwrap_or(0),
        }
    }

    /// Returns whether `leader` should hand a region over to `successor`, under which its large writes would go on.
    /// That takes a quorum without the old leader, which may refuse the successor's first entry.
    pub(crate) fn should_hand_over(&self, region: &Region, leader: StoreId, successor: StoreId) -> bool {
        region.id != PD_REGION
            && self.0.get(&leader).is_some_and(|debt| *debt >= LARGE_WRITES_STOP_DEBT)
            && self.0.get(&successor).is_some_and(|debt| *debt < HIGH_DEBT)
            && self.of_region(region, successor).quorum < LARGE_WRITES_STOP_DEBT
    }
}

#[cfg(test)]
mod tests {
    use proto::{Epoch, KeyRange, Peer, PeerId};

    use super::*;

    const MIB: u64 = 1 << 20;
    const SECOND: Duration = Duration::from_secs(1);

    fn backlog(change: impl FnOnce(&mut Backlog)) -> Backlog {
        let mut backlog = Backlog::default();
        backlog.engine.memtable_bytes = 64 * MIB;
        change(&mut backlog);
        backlog
    }

    fn rate(change: impl FnOnce(&mut Backlog)) -> DebtByCause {
        BacklogRater::default().rate(SECOND, &backlog(change))
    }

    #[test]
    fn each_cause_of_a_stall_raises_the_debt() {
        let steps = [0, 50, 100, 150];
        assert_eq!([128, 224, 320, 416].map(|mib| rate(|b| b.engine.unflushed_bytes = mib * MIB).flush), steps);
        assert_eq!([8, 24, 40, 56].map(|count| rate(|b| b.engine.immutable_memtables = count).flush), steps);
        assert_eq!([10, 20, 30, 40].map(|count| rate(|b| b.engine.level_0_files = count).compaction), steps);
        assert_eq!([1, 64, 112, 256].map(|gib| rate(|b| b.engine.pending_compaction_bytes = gib << 30).debt()), steps);
        assert_eq!([32, 64, 96, 128].map(|mib| rate(|b| b.apply_bytes = mib * MIB).apply), steps);
        assert_eq!([128, 320, 512, 704].map(|count| rate(|b| b.apply_tasks = count).debt()), steps);
    }

    #[test]
    fn a_hanging_task_and_paused_compactions_leave_small_writes_alone() {
        assert_eq!(rate(|b| b.background_apply_age = 3600 * SECOND).debt(), LARGE_RELEASES_STOP_DEBT);
        let damaged = rate(|b| {
            b.engine.level_0_files = 100;
            b.are_compactions_paused = true;
        });
        assert_eq!(damaged.debt(), HIGH_DEBT);
    }

    #[test]
    fn pending_compaction_stops_small_writes_only_where_rocksdb_would() {
        let debts = [160, 255, 256, 280, 1000].map(|gib| debt_of_pending_compaction(gib << 30));
        assert_eq!(debts, [100, 100, 150, 175, 175]);
    }

    #[test]
    fn an_engine_is_slow_while_no_flush_ends() {
        let mut rater = BacklogRater::default();
        let mut is_slow = |count| rater.rate(6 * SECOND, &backlog(|b| b.engine.immutable_memtables = count)).is_slow;
        assert_eq!([0, 0, 0, 1, 2, 1, 1].map(&mut is_slow), [false; 7]);
        assert_eq!([2, 2, 1].map(&mut is_slow), [true, true, false]);

        assert!(rate(|b| b.sync_age = 10 * SECOND).is_slow && !rate(|b| b.sync_age = SECOND).is_slow);
        assert!(rate(|b| b.inline_apply_age = SECOND).is_slow);
        assert!(rate(|b| b.engine.level_0_files = 20).is_slow && !rate(|b| b.engine.level_0_files = 19).is_slow);
    }

    #[test]
    fn heavy_proposals_that_end_locks_stop_after_other_heavy_ones_and_before_light_ones() {
        let first_refusal = |region, fullest_disk, is_heavy: bool| {
            let debts = (0..=APPENDS_STOP_DEBT).map(|debt| RegionDebt { quorum: debt, highest: debt });
            debts.filter(|debt| debt.refuses(region, fullest_disk, || is_heavy)).map(|debt| debt.quorum).min()
        };

        assert_eq!(first_refusal(RegionId(2), DiskRoom::Enough, true), Some(100));
        assert_eq!(first_refusal(RegionId(2), DiskRoom::Reserve, true), Some(100));
        assert_eq!(first_refusal(RegionId(2), DiskRoom::LowReserve, true), Some(125));
        assert_eq!(first_refusal(RegionId(2), DiskRoom::LowReserve, false), Some(150));
        assert_eq!(first_refusal(PD_REGION, DiskRoom::Enough, true), None);
    }

    #[test]
    fn a_leader_obeys_itself_and_its_best_quorum() {
        let peer = |id, role| Peer { id: PeerId(id), store: StoreId(id), role };
        let voter = |id| peer(id, PeerRole::Voter);
        let peers = vec![voter(1), voter(2), voter(3), peer(4, PeerRole::Learner)];
        let region = Region { id: RegionId(2), range: KeyRange::default(), epoch: Epoch::default(), peers };
        let debts = |of_stores: &[u32]| {
            let debt =
                StoreDebts::new((1..).map(StoreId).zip(of_stores.iter().copied())).of_region(&region, StoreId(1));
            [debt.quorum, debt.highest]
        };

        assert_eq!(debts(&[0, 0, 0, 0, 150]), [0, 0], "a store without a replica");
        assert_eq!(debts(&[0, 0, 120, 150]), [0, 150]);
        assert_eq!(debts(&[0, 70, 120, 0]), [70, 120]);
        assert_eq!(debts(&[120, 0, 0, 0]), [120, 120]);
        assert_eq!(debts(&[0, 120]), [120, 120], "the third voter is silent");
    }

    #[test]
    fn a_leader_that_stops_large_writes_hands_over_to_a_healthy_quorum() {
        let voter = |id| Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter };
        let hands_over = |id, of_stores: &[u32]| {
            let peers = vec![voter(1), voter(2), voter(3)];
            let region = Region { id, range: KeyRange::default(), epoch: Epoch::default(), peers };
            let debts = StoreDebts::new((1..).map(StoreId).zip(of_stores.iter().copied()));
            debts.should_hand_over(&region, StoreId(1), StoreId(2))
        };

        assert!(hands_over(RegionId(2), &[100, 49, 99]));
        assert!(!hands_over(RegionId(2), &[99, 0, 0]));
        assert!(!hands_over(RegionId(2), &[150, 50, 0]), "the successor is slow too");
        assert!(!hands_over(RegionId(2), &[150, 0, 100]), "so is its quorum");
        assert!(!hands_over(RegionId(2), &[175, 0]), "the third voter is silent");
        assert!(!hands_over(PD_REGION, &[150, 0, 0]), "no debt holds PD back");
    }
}
