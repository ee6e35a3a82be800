//! This node's estimate of the cluster's time, from PD's responses and the monotonic clock.
//!
//! The estimate replaces a wall clock that differs from PD's, so that `now()` on any node names the commits before it.
//! It also tells a new PD how much time has passed. An *anchor* on disk carries it over a restart of the process, as
//! long as the machine has not rebooted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use kv::Clock;
use parking_lot::Mutex;
use pd::tso::timekeeper::MAX_SKEW_MS;
use prost::Message;
use proto::{
    Cf,
    clock_history::ClockHistory,
    wire::{TimeAnchor, TimeEstimate, TimeSample},
};
use raftstore::{
    Instant,
    engine::{Engine, EngineError, WriteBatch, WriteOp},
};

/// The anchor's key in the `meta` column family.
const ANCHOR_KEY: &[u8] = b"Nc";
/// The anchor is written again when the estimate has moved by more than this many ms.
const MAX_ANCHOR_ERROR_MS: u64 = 200;
/// The estimate is made of readings in whole milliseconds, so a wall clock within this many µs of it may be the better.
const ROUNDING_ERROR_US: u64 = 3_000;
/// How long a wall clock is far off before the node reports it. A jump of all clocks reaches cluster time sooner.
const REPORT_SKEW_AFTER: Duration = Duration::from_secs(3);
/// The value of `ClusterClock::cluster_origin_ms` while the node has no estimate.
const NO_ESTIMATE: i64 = i64::MIN;

/// The cluster's time as this node knows it.
pub struct ClusterClock {
    clock: Arc<dyn Clock>,
    engine: Arc<dyn Engine>,
    /// Cluster time minus the monotonic clock, in ms. It follows from `state`, and spares each statement the lock.
    cluster_origin_ms: AtomicI64,
    skew_ms: AtomicI64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The physical part of timestamps minus the monotonic clock, in ms.
    origin_ms: Option<i64>,
    history: Arc<ClockHistory>,
    /// Whether `history` has come from PD. That of the anchor may be one that an unsafe recovery has undone.
    has_heard_pd: bool,
    /// The origin and the history's revision in the anchor.
    anchor: Option<(i64, u64)>,
    far_off_since: Option<Instant>,
}

fn millis(instant: Instant) -> i64 {
    instant.0.as_millis() as i64
}

impl ClusterClock {
    /// Starts from the anchor in `engine`, if there is one. Writes nothing.
    pub fn open(engine: Arc<dyn Engine>, clock: Arc<dyn Clock>) -> Result<ClusterClock, EngineError> {
        let record = engine.snapshot().get(Cf::Meta, ANCHOR_KEY)?.unwrap_or_default();
        let anchor =
            TimeAnchor::decode(record).map_err(|error| EngineError::Corrupt(format!("time anchor: {error}")))?;

        let mut state = State { history: Arc::new(anchor.history.unwrap_or_default().into()), ..State::default() };
        let is_same_boot = clock.machine_boot_id().is_some_and(|id| id == anchor.machine_boot_id);
        if is_same_boot && anchor.monotonic_ms <= millis(clock.now()) {
            state.origin_ms = Some(anchor.origin_ms);
            state.anchor = Some((anchor.origin_ms, state.history.revision()));
        }

        let cluster_origin_ms = AtomicI64::new(state.cluster_origin_ms());
        Ok(ClusterClock { clock, engine, cluster_origin_ms, skew_ms: AtomicI64::new(0), state: Mutex::new(state) })
    }

    /// Returns the estimate of the physical time for PD, if this node has one.
    pub fn estimate(&self) -> Option<TimeEstimate> {
        let state = self.state.lock();
        let physical_ms = millis(self.clock.now()).saturating_add(state.origin_ms?).max(0).cast_unsigned();
        Some(TimeEstimate { physical_ms, history_revision: state.history.revision() })
    }

    /// Returns the physical time in ms. Without an estimate, it rests on the wall clock.
    pub fn physical_ms(&self) -> u64 {
        let unix_ms = self.cluster_time_us(self.clock.wall_us()) / 1000;
        unix_ms.saturating_add_signed(self.history().offset_ms().saturating_neg())
    }

    /// The latest clock history that this node has received.
    pub fn history(&self) -> Arc<ClockHistory> {
        self.state.lock().history.clone()
    }

    /// See [`kv::Pd::cluster_time_us`].
    pub fn cluster_time_us(&self, wall_us: u64) -> u64 {
        let origin_ms = self.cluster_origin_ms.load(Ordering::Relaxed);
        if origin_ms == NO_ESTIMATE {
            return wall_us;
        }

        let estimate_us = (self.clock.now().0.as_micros() as u64).saturating_add_signed(origin_ms.saturating_mul(1000));
        if estimate_us.abs_diff(wall_us) <= ROUNDING_ERROR_US { wall_us } else { estimate_us }
    }

    /// See [`kv::Pd::clock_skew_ms`].
    pub fn skew_ms(&self) -> i64 {
        self.skew_ms.load(Ordering::Relaxed)
    }

    /// Takes a history from PD, unless this node knows a newer one.
    pub(super) fn learn_history(&self, history: ClockHistory) {
        let mut state = self.state.lock();
        let is_first = !std::mem::replace(&mut state.has_heard_pd, true);
        if !is_first && history.revision() <= state.history.revision() {
            return;
        }

        let jump_ms = history.offset_ms().saturating_sub(state.history.offset_ms());
        let unconfirmed_jump_ms = history.unconfirmed_jump_ms();
        if history.suspect_jump_ms() > 0 {
            tracing::warn!(
                unconfirmed_jump_ms,
                "the cluster's clocks have jumped forward: rows expire that much later. \
                 If the time is right, run `flaredb ctl cluster confirm-time`"
            );
        } else if jump_ms != 0 && !is_first {
            tracing::warn!(jump_ms, "the cluster's clocks have jumped");
        } else if unconfirmed_jump_ms > 0 {
            tracing::info!(unconfirmed_jump_ms, "the machines were off: rows expire that much later");
        } else if state.history.unconfirmed_jump_ms() > 0 {
            tracing::info!("the jump of the cluster's clocks is confirmed");
        }

        state.history = Arc::new(history);
        self.cluster_origin_ms.store(state.cluster_origin_ms(), Ordering::Relaxed);
    }

    /// Takes the time that PD has read between `requested_at` and now.
    pub(super) fn learn_time(&self, requested_at: Instant, sample: TimeSample) {
        let now_ms = millis(self.clock.now());
        let history = ClockHistory::from(sample.history.unwrap_or_default());
        let by_wall_ms = self.clock.wall_ms().cast_signed().saturating_sub(history.offset_ms()).saturating_sub(now_ms);
        self.learn_history(history);

        // The estimate moves only as far as the sample demands, so a slow response does not spoil it.
        let earliest_ms = sample.physical_ms.cast_signed().saturating_sub(now_ms);
        let latest_ms = sample.physical_ms.cast_signed().saturating_sub(millis(requested_at));
        let mut state = self.state.lock();
        state.origin_ms = Some(state.origin_ms.unwrap_or(by_wall_ms).min(latest_ms).max(earliest_ms));
        self.cluster_origin_ms.store(state.cluster_origin_ms(), Ordering::Relaxed);
    }

    /// Writes the anchor, unless that on disk is still good.
    pub(super) fn save_anchor(&self) -> Result<(), EngineError> {
        let mut state = self.state.lock();
        let Some(origin_ms) = state.origin_ms else { return Ok(()) };
        let revision = state.history.revision();
        if state.anchor.is_some_and(|old| old.0.abs_diff(origin_ms) <= MAX_ANCHOR_ERROR_MS && old.1 == revision) {
            return Ok(());
        }

        // A failed write is not repeated at each heartbeat: without an anchor, rows only expire later.
        state.anchor = Some((origin_ms, revision));
        let history = Some(state.history.to_wire());
        drop(state);

        let machine_boot_id = self.clock.machine_boot_id().unwrap_or_default();
        let anchor = TimeAnchor { machine_boot_id, monotonic_ms: millis(self.clock.now()), origin_ms, history };
        let put = WriteOp::Put(Cf::Meta, Bytes::from_static(ANCHOR_KEY), anchor.encode_to_vec().into());
        self.engine.write(WriteBatch { ops: vec![put] })?;
        self.engine.sync()
    }

    /// Compares the wall clock with cluster time, and logs when it becomes far off or right again.
    pub(super) fn check_wall_clock(&self) {
        let wall_us = self.clock.wall_us();
        let skew_ms = wall_us.cast_signed().saturating_sub(self.cluster_time_us(wall_us).cast_signed()) / 1000;
        if skew_ms.unsigned_abs() <= MAX_SKEW_MS {
            self.state.lock().far_off_since = None;
            if self.skew_ms.swap(0, Ordering::Relaxed) != 0 {
                tracing::info!("this node's clock agrees with the cluster's time again");
            }
            return;
        }

        let now = self.clock.now();
        let far_off_since = *self.state.lock().far_off_since.get_or_insert(now);
        if now.since(far_off_since) >= REPORT_SKEW_AFTER && self.skew_ms.swap(skew_ms, Ordering::Relaxed) == 0 {
            tracing::warn!(skew_ms, "this node's clock is far off: it uses the cluster's time, and avoids leading PD");
        }
    }
}

impl State {
    fn cluster_origin_ms(&self) -> i64 {
        self.origin_ms.map_or(NO_ESTIMATE, |origin_ms| origin_ms.saturating_add(self.history.offset_ms()))
    }
}
