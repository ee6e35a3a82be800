//! Decides whether the disks have room for a fill. Pure logic, without I/O.
//!
//! A fill can wait, and other writers cannot. So each [kind](FillKind) of fill stops at its own margin above the stores'
//! reserve, before the stores refuse writes.
//!
//! Only a move goes on once a store is so full that the branch takes no writes. Then it is the
//! way out: it frees what else its source holds, and ends the claim that keeps old versions.
//!
//! The free space comes from the stores' heartbeats, which lag, so a client subtracts what it has filled in the last
//! seconds.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use proto::{
    StoreId,
    wire::{DiskRoom, StoreState, StoreStatus},
};
use raftstore::{DEFAULT_DISK_RESERVE, Instant, TIGHT_DISK_MARGIN};

/// How long a report of the disks is used.
const REPORT_LIFE: Duration = Duration::from_secs(1);
/// The time after which a write shows in the reports.
const REPORT_LAG: Duration = Duration::from_secs(3);
/// A filled byte is written to the Raft log, and to the state engine.
const WRITES_PER_BYTE: u64 = 2;
/// A copy leaves one part in so many of a disk free, above the reserve.
const COPY_MARGIN_DIVISOR: u64 = 20;
/// The least that a copy leaves above the reserve, in bytes.
const MIN_COPY_MARGIN: u64 = 256 << 20;
/// What a move leaves above the reserve, in bytes.
const MOVE_MARGIN: u64 = 128 << 20;
/// What a move leaves on a full disk, in bytes: somewhat more than the lower half of the reserve.
const MOVE_FLOOR_IN_RESERVE: u64 = DEFAULT_DISK_RESERVE / 2 + (64 << 20);
/// What the fill for a lock or a write leaves above the reserve, in bytes.
const WRITE_MARGIN: u64 = 32 << 20;

/// Why keys are filled, which decides how much room they may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillKind {
    /// Nothing depends on the fill, and it takes room for good.
    Copy,
    /// The caller deletes the keys of the source afterwards, so the room comes back.
    Move,
    /// The keys are about to be locked or written.
    Write,
}

#[derive(Clone, Copy)]
struct Disk {
    capacity: u64,
    free: u64,
    /// Whether the store refuses ordinary writes.
    is_full: bool,
}

impl Disk {
    /// Returns the bytes that a fill must leave free.
    fn floor(&self, kind: FillKind) -> u64 {
        let margin = match kind {
            FillKind::Copy => (self.capacity / COPY_MARGIN_DIVISOR).clamp(MIN_COPY_MARGIN, TIGHT_DISK_MARGIN),
            FillKind::Move if self.is_full || self.free <= self.floor(FillKind::Write) => return MOVE_FLOOR_IN_RESERVE,
            FillKind::Move => MOVE_MARGIN,
            FillKind::Write => WRITE_MARGIN,
        };
        DEFAULT_DISK_RESERVE + margin
    }
}

/// The room of one store for fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Headroom {
    pub store: StoreId,
    /// The free bytes, less those of fills that are not reported yet.
    pub free: u64,
    /// The bytes that a fill must leave free.
    pub floor: u64,
}

impl Headroom {
    /// Returns the bytes that fills may still take.
    pub(super) fn spare(&self) -> u64 {
        self.free.saturating_sub(self.floor)
    }
}

/// What a client knows about the stores' disks.
#[derive(Default)]
pub(super) struct Room {
    disks: BTreeMap<StoreId, Disk>,
    /// The times of the recent reports, oldest first, each with the bytes that were filled before the next one.
    fills_by_report: VecDeque<(Instant, u64)>,
}

impl Room {
    /// Returns whether a new report is due.
    pub(super) fn needs_report(&self, now: Instant) -> bool {
        self.fills_by_report.back().is_none_or(|(reported_at, _)| now.since(*reported_at) >= REPORT_LIFE)
    }

    /// Records the stores' states. A store that is away, or has not reported yet, stops no fill.
    pub(super) fn record_report(&mut self, now: Instant, statuses: &[StoreStatus]) {
        let disk_of = |status: &StoreStatus| {
            let store = status.store.as_ref()?;
            let is_present = matches!(store.state(), StoreState::Up | StoreState::Full);
            let is_full = status.room() != DiskRoom::Enough;
            let disk = Disk { capacity: status.capacity_bytes, free: status.available_bytes, is_full };
            (is_present && disk.capacity > 0).then_some((StoreId(store.id), disk))
        };
        self.disks = statuses.iter().filter_map(disk_of).collect();

        self.fills_by_report.retain(|(reported_at, _)| now.since(*reported_at) < REPORT_LIFE + REPORT_LAG);
        self.fills_by_report.push_back((now, 0));
    }

    /// Records that this client has filled so many bytes of keys and values.
    pub(super) fn record_fill(&mut self, bytes: u64) {
        if let Some((_, filled)) = self.fills_by_report.back_mut() {
            *filled += bytes;
        }
    }

    /// Returns the room of the tightest store that `is_written` selects, if any is known.
    pub(super) fn tightest(&self, kind: FillKind, is_written: impl Fn(StoreId) -> bool) -> Option<Headroom> {
        let unreported = WRITES_PER_BYTE * self.fills_by_report.iter().map(|(_, bytes)| bytes).sum::<u64>();
        let headroom = |(store, disk): (&StoreId, &Disk)| Headroom {
            store: *store,
            free: disk.free.saturating_sub(unreported),
            floor: disk.floor(kind),
        };
        self.disks.iter().filter(|(store, _)| is_written(**store)).map(headroom).min_by_key(Headroom::spare)
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::Store;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(Duration::from_secs(seconds))
    }

    fn status(id: u64, state: StoreState, capacity_mib: u64, free_mib: u64) -> StoreStatus {
        let store = Some(Store { id, state: state as i32, ..Store::default() });
        StoreStatus { store, capacity_bytes: capacity_mib << 20, available_bytes: free_mib << 20, ..Default::default() }
    }

    #[test]
    fn the_tightest_of_the_written_stores_decides() {
        let mut room = Room::default();
        let statuses = [
            status(1, StoreState::Up, 2_000, 700),
            status(2, StoreState::Up, 20_000, 2_000),
            status(3, StoreState::Up, 1_000_000, 10_000),
            status(4, StoreState::Down, 2_000, 0),
            status(5, StoreState::Up, 0, 0),
        ];
        room.record_report(at(0), &statuses);

        let spare_mib = |kind, first| room.tightest(kind, |store| store.0 >= first).map(|room| room.spare() >> 20);
        assert_eq!([1, 2, 3, 4].map(|first| spare_mib(FillKind::Copy, first)), [Some(0), Some(488), Some(5_392), None]);
        assert_eq!([FillKind::Move, FillKind::Write].map(|kind| spare_mib(kind, 1)), [Some(60), Some(156)]);
    }

    #[test]
    fn only_a_move_uses_the_reserve() {
        let mut room = Room::default();
        let full = StoreStatus { room: DiskRoom::Reserve as i32, ..status(1, StoreState::Full, 2_000, 500) };
        room.record_report(at(0), &[full]);

        let spare_mib = |kind| room.tightest(kind, |_| true).unwrap().spare() >> 20;
        assert_eq!([FillKind::Copy, FillKind::Move, FillKind::Write].map(spare_mib), [0, 180, 0]);
    }

    #[test]
    fn a_fill_counts_until_the_reports_show_it() {
        let mut room = Room::default();
        let statuses = [status(1, StoreState::Up, 2_000, 868)];
        let spare_mib = |room: &Room| room.tightest(FillKind::Copy, |_| true).unwrap().spare() >> 20;
        room.record_report(at(0), &statuses);
        room.record_fill(30 << 20);
        assert!(!room.needs_report(at(0)) && room.needs_report(at(1)));

        room.record_report(at(3), &statuses);
        assert_eq!(spare_mib(&room), 40);
        room.record_report(at(4), &statuses);
        assert_eq!(spare_mib(&room), 100);
    }
}
