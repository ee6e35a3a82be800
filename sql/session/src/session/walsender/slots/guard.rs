//! A session's exclusive use of a slot.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use catalog::{
    LeasedCatalog,
    error::{SqlError, SqlResult},
};
use futures::FutureExt;
use gateway::{
    backend::{Backend, SlotClaim},
    config::GatewayConfig,
};
use kv::Instant;
use parking_lot::Mutex;
use proto::{Timestamp, wire::SenderStatus};
use replication::{
    Lsn, OutputOptions,
    slots::{
        self,
        maintenance::GRACE,
        record::{ChangeSelection, Slot, age, idle_position},
    },
};

use super::{SlotAccess, check_slot_valid, slot_in_use_error};

/// How often a reader checks that its slot is still valid and its own.
const SLOT_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a reader may go on without such a check. It must stop before an invalidated slot's data is deleted.
const MAX_TIME_WITHOUT_SLOT_CHECK: Duration = GRACE.saturating_sub(Duration::from_secs(10));

/// The progress of a replication stream, for `pg_stat_replication`. A position of 0 means none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SenderProgress {
    pub sent: Lsn,
    pub written: Lsn,
    pub flushed: Lsn,
    pub applied: Lsn,
    /// The end of the last transaction that was sent.
    pub last_transaction_end: Lsn,
    /// The time of the client's last report by its own clock, in microseconds since 1970; 0 for none.
    pub reply_us: u64,
    /// Whether the stream has reached the present once.
    pub is_streaming: bool,
}

/// An acquired slot. Dropping the guard frees the slot at once.
pub(crate) struct SlotGuard {
    acquired_slot: Arc<AcquiredSlot>,
    _claim: SlotClaim,
}

/// The state that a guard shares with its background task.
struct AcquiredSlot {
    gateway_config: GatewayConfig,
    catalog: Arc<LeasedCatalog>,
    backend: Arc<Backend>,
    /// The slot's record when it was acquired.
    slot: Slot,
    state: Mutex<AcquiredSlotState>,
}

struct AcquiredSlotState {
    confirmed_lsn: Lsn,
    /// When the record was last seen to be valid and held by this acquisition.
    verified_at: Instant,
    /// Why the slot can no longer be read.
    failure: Option<SqlError>,
    /// The transactions and bytes that the record does not count yet.
    unstored_txns_and_bytes: (u64, u64),
    /// What the reader has asked for.
    requested_change_filter: Option<ChangeSelection>,
}

impl SlotGuard {
    pub(super) fn new(access: &SlotAccess, slot: Slot, claim: SlotClaim) -> SlotGuard {
        let config = access.gateway.config().clone();
        let catalog = Arc::clone(&access.catalog);
        let backend = Arc::clone(&access.backend);
        let state = Mutex::new(AcquiredSlotState {
            confirmed_lsn: slot.start(),
            verified_at: config.clock.now(),
            failure: None,
            unstored_txns_and_bytes: (0, 0),
            requested_change_filter: None,
        });
        let acquisition = Arc::new(AcquiredSlot { gateway_config: config, catalog, backend, slot, state });

        // The task has only a weak reference, so it ends after the guard is dropped.
        let GatewayConfig { spawn, clock, .. } = &acquisition.gateway_config;
        spawn.spawn(verify_slot_periodically(Arc::downgrade(&acquisition), Arc::clone(clock)).boxed());
        SlotGuard { acquired_slot: acquisition, _claim: claim }
    }

    /// Returns the position from which the slot is to be read.
    pub(crate) fn confirmed_lsn(&self) -> Lsn {
        self.acquired_slot.state.lock().confirmed_lsn
    }

    /// Begins to read with `options`, and returns the position to start at: `start`, unless the slot is past it. Fails
    /// with 55000 if the slot has skipped changes that these options may select.
    pub(crate) fn begin_decoding_at(&self, start: Lsn, options: &OutputOptions) -> SqlResult<Lsn> {
        let selection = ChangeSelection::from(options);
        self.acquired_slot.slot.check_selection(start, &selection)?;
        self.acquired_slot.state.lock().requested_change_filter = Some(selection);
        Ok(start.max(self.confirmed_lsn()))
    }

    /// Moves the slot durably to `flushed`, but neither backwards nor beyond the present. Each move is a commit, so the
    /// caller limits their rate. Fails like [`SlotGuard::check_readable`].
    pub(crate) async fn confirm_flushed_lsn(&mut self, flushed: Lsn) -> SqlResult<()> {
        self.acquired_slot.verify_and_store_progress(flushed).await
    }

    /// Shows the progress of the slot's stream to other sessions.
    pub(crate) fn report_progress(&self, progress: SenderProgress) {
        self.acquired_slot.backend.set_sender(SenderStatus {
            sent: progress.sent.0,
            written: progress.written.0,
            flushed: progress.flushed.0,
            applied: progress.applied.0,
            last_transaction_end: progress.last_transaction_end.0,
            reply_us: progress.reply_us,
            is_streaming: progress.is_streaming,
        });
    }

    /// Counts decoded transactions and their bytes for `pg_stat_replication_slots`.
    pub(crate) fn add_decoding_stats(&self, transactions: u64, bytes: u64) {
        let counts = &mut self.acquired_slot.state.lock().unstored_txns_and_bytes;
        *counts = (counts.0 + transactions, counts.1 + bytes);
    }

    /// Fails if what was just read from the slot must not be sent: with 55000 if the slot is invalid, with 55006 or
    /// 42704 if it was taken over, and with 57P03 if its record has been out of reach for too long.
    pub(crate) fn check_readable(&self) -> SqlResult<()> {
        let state = self.acquired_slot.state.lock();
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        if self.acquired_slot.gateway_config.clock.now().since(state.verified_at) > MAX_TIME_WITHOUT_SLOT_CHECK {
            return Err(SqlError::unavailable("the state of the replication slot cannot be read"));
        }
        Ok(())
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        let AcquiredSlot { gateway_config: config, slot, state, .. } = &*self.acquired_slot;
        let (transactions, bytes) = std::mem::take(&mut state.lock().unstored_txns_and_bytes);
        if transactions == 0 && bytes == 0 {
            return;
        }

        let client = config.client.clone();
        let name = slot.name.clone();
        let id = slot.id;
        let count = move |slot: &mut Slot, _: Timestamp| {
            if slot.id == id {
                slot.transactions += transactions;
                slot.bytes += bytes;
            }
        };
        // The counts are only statistics, so a failure is ignored.
        config.spawn.spawn(async move { drop(slots::update(&client, &name, count).await) }.boxed());
    }
}

async fn verify_slot_periodically(acquisition: Weak<AcquiredSlot>, clock: Arc<dyn kv::Clock>) {
    loop {
        clock.sleep(SLOT_CHECK_INTERVAL).await;
        let Some(acquisition) = acquisition.upgrade() else { return };
        if let Err(error) = acquisition.verify_and_store_progress(Lsn(0)).await {
            tracing::debug!(slot = acquisition.slot.name, %error, "a replication slot was not verified");
        }
    }
}

impl AcquiredSlot {
    /// Verifies the slot's record, and writes the position `flushed` and the counts to it.
    async fn verify_and_store_progress(&self, flushed: Lsn) -> SqlResult<()> {
        let name = self.slot.name.as_str();
        let holder = self.slot.holder;
        // The record counts as verified from the start of the request, since it may change before the reply arrives.
        let requested_at = self.gateway_config.clock.now();
        let catalog = self.catalog.current();
        let limits = slots::limits(&self.gateway_config.client, &catalog).await?;
        let idle_until = self.backend.sender().as_ref().and_then(idle_position).unwrap_or_default();
        let (transactions, bytes) = std::mem::take(&mut self.state.lock().unstored_txns_and_bytes);
        let selection = self.state.lock().requested_change_filter.clone();

        let change = move |slot: &mut Slot, now: Timestamp| {
            // Leave a slot alone if another session has taken it over, or if it has been invalidated.
            if slot.holder != holder || slot.invalidated_ms != 0 {
                return;
            }

            // The position must not pass the end of the previous millisecond, after which commits may still arrive.
            let present = Lsn::at(Timestamp::new(now.physical_ms(), 0).prev());
            slot.confirmed = slot.confirmed.max(flushed.min(present).0);

            // Skip what the client has not confirmed only to save the slot, because another reader might want it.
            let is_at_risk = limits.keep_time.is_some_and(|limit| age(slot.start(), now) > limit / 2);
            if is_at_risk && idle_until.min(present) > slot.start() {
                slot.idle_until = idle_until.min(present).0;
                slot.idle_selection = selection.clone();
            }

            slot.transactions += transactions;
            slot.bytes += bytes;
            slot.invalidate_if_lost(now, limits);
        };

        let start = match slots::update(&self.gateway_config.client, name, change).await? {
            None => Err(slots::missing(name)),
            Some(slot) if slot.holder != holder => Err(slot_in_use_error(name, slot.holder)),
            Some(slot) => check_slot_valid(&slot).map(|()| slot.start()),
        };

        // Remember the outcome for `check_readable`.
        let mut state = self.state.lock();
        match &start {
            Ok(start) => {
                state.confirmed_lsn = state.confirmed_lsn.max(*start);
                state.verified_at = state.verified_at.max(requested_at);
            }
            Err(error) => state.failure = Some(error.clone()),
        }
        start.map(drop)
    }
}
