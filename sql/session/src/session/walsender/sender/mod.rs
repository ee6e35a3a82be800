//! Streams a slot's changes to a client, for START_REPLICATION.
//!
//! ```text
//!   decoder, on a thread ── batches ──► WalSender ── data, keepalives ──► connection
//!                  slot ◄── confirmed position ──┴◄────── feedback ───────┘
//! ```
//!
//! The decoder and the writes to the slot run beside the connection, so neither delays keepalives or feedback. A client
//! that does not read stops the decoder.

mod protocol;

use std::{sync::Arc, time::Duration};

use ::replication::{Decoder, Lsn, Output};
use catalog::error::SqlResult;
use futures::{
    FutureExt,
    future::{BoxFuture, Fuse, FusedFuture},
};
use gateway::{Gateway, cancel::CancelToken, thread};
use kv::Clock;
use tokio::sync::{Mutex, mpsc};

use self::protocol::StreamState;
use super::slots::SlotGuard;
use crate::session::{SessionView, settings::values::parse_timeout};

pub use self::protocol::StreamMessage;

/// How often a sender without other events checks its timers and its slot.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The least time between two reads of the change feed. Each read sends a request to every store.
const MIN_FEED_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The interval is this many times as long as the last read took, so that a busy cluster is asked less often.
const POLL_INTERVAL_TO_READ_TIME_RATIO: u32 = 10;
/// The longest interval while there are changes.
const MAX_POLL_INTERVAL_WITH_CHANGES: Duration = Duration::from_millis(100);
/// The time to which the interval grows while there are no changes.
const MAX_IDLE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of batches by which the decoder may be ahead of the connection.
const MAX_QUEUED_BATCHES: usize = 2;

/// The result of one call of the decoder.
struct DecodedBatch {
    stream_items: Vec<Output>,
    is_caught_up: bool,
}

/// The server's side of a running START_REPLICATION. It holds the slot until it is finished or dropped.
pub struct WalSender {
    state: StreamState,
    /// Locked while `confirm_flush_lsn_task` runs.
    slot: Arc<Mutex<SlotGuard>>,
    /// The running write of the slot's confirmed position.
    confirm_flush_lsn_task: Fuse<BoxFuture<'static, SqlResult<()>>>,
    /// Runs the decoder, which fills `decoded_batches`. Dropping it ends the decoder's thread.
    decoder_task: Fuse<BoxFuture<'static, ()>>,
    decoded_batches: mpsc::Receiver<SqlResult<DecodedBatch>>,
    /// The numbers of transactions and bytes that have been sent, and are not yet part of the slot's statistics.
    unreported_txns_and_bytes: (u64, u64),
    tick_timer: BoxFuture<'static, ()>,
    clock: Arc<dyn Clock>,
    cancel: CancelToken,
    gateway: Arc<Gateway>,
}

impl WalSender {
    /// Creates the sender of what `decoder` reads from `slot`. `current_lsn` is the present position of the database.
    pub(super) fn new(view: &SessionView<'_>, slot: SlotGuard, decoder: Decoder, current_lsn: Lsn) -> Self {
        let clock = Arc::clone(&view.gateway.config().clock);
        let timeout = view.settings.show("wal_sender_timeout").ok().and_then(parse_timeout);

        let (queue, batches) = mpsc::channel(MAX_QUEUED_BATCHES);
        let decoder_clock = Arc::clone(&clock);
        let decoding = thread::drive(async move {
            if let Err(error) = run_decoder(decoder, &queue, &*decoder_clock).await {
                // Sending fails only if the stream has ended.
                drop(queue.send(Err(error)).await);
            }
        });

        WalSender {
            state: StreamState::new(slot.confirmed_lsn(), current_lsn, timeout, clock.now()),
            slot: Arc::new(Mutex::new(slot)),
            confirm_flush_lsn_task: Fuse::terminated(),
            decoder_task: decoding.boxed().fuse(),
            decoded_batches: batches,
            unreported_txns_and_bytes: (0, 0),
            tick_timer: clock.sleep(TICK_INTERVAL),
            clock,
            cancel: view.backend.cancel.clone(),
            gateway: Arc::clone(view.gateway),
        }
    }

    /// Waits for the next messages to send. While the connection has no room for them, it only keeps the slot and the
    /// timers going. Cancel-safe.
    ///
    /// Fails if the decoder or the slot fails, with 57014 or 57P01 if the session is interrupted, with a fatal
    /// 08006 after `wal_sender_timeout` without feedback, and with a fatal 57P03 if the node is cut off.
    pub async fn next(&mut self, has_room: bool) -> SqlResult<Vec<StreamMessage>> {
        loop {
            let now = self.clock.now();
            if let Err(error) = self.state.check_timeout(now) {
                tracing::info!("{}", error.message);
                return Err(error);
            }
            self.gateway.check_connected()?;
            self.report_progress_to_slot()?;

            if has_room && let Some(keepalive) = self.state.keepalive(now) {
                return Ok(vec![keepalive]);
            }

            tokio::select! {
                biased;
                error = self.cancel.cancelled() => return Err(error),
                confirmed = &mut self.confirm_flush_lsn_task => confirmed?,
                () = &mut self.decoder_task => {}
                Some(batch) = self.decoded_batches.recv(), if has_room => return Ok(self.batch_to_messages(batch?)),
                () = &mut self.tick_timer => self.tick_timer = self.clock.sleep(TICK_INTERVAL),
            }
        }
    }

    /// Handles the content of a CopyData message from the client. Fails with 08P01 if it is malformed, and with 57014
    /// or 57P01 if the session is interrupted.
    pub fn receive(&mut self, data: &[u8]) -> SqlResult<()> {
        self.state.receive(data, self.clock.now())?;
        self.cancel.check()
    }

    /// Returns the time for [`StreamMessage::encode`], in microseconds since 1970.
    pub fn now_us(&self) -> u64 {
        self.gateway.now_us()
    }

    /// Ends the stream: writes the last position that the client has flushed to the slot, and frees the slot. On a
    /// node that is cut off, it fails at once, because the write would keep the client waiting.
    pub async fn finish(self) -> SqlResult<()> {
        self.gateway.check_connected()?;

        let WalSender {
            state,
            slot,
            confirm_flush_lsn_task: confirm_task,
            decoder_task,
            unreported_txns_and_bytes: (transactions, bytes),
            ..
        } = self;
        drop(decoder_task);
        // A running write holds the slot's mutex, and makes progress only if it is polled.
        if !confirm_task.is_terminated() {
            confirm_task.await?;
        }

        let mut slot = slot.lock().await;
        slot.add_decoding_stats(transactions, bytes);
        if state.progress.flushed > slot.confirmed_lsn() {
            slot.confirm_flushed_lsn(state.progress.flushed).await?;
        }
        Ok(())
    }

    /// Turns a batch of the decoder into messages for the client, and counts its transactions and bytes.
    fn batch_to_messages(&mut self, batch: DecodedBatch) -> Vec<StreamMessage> {
        self.state.progress.is_streaming |= batch.is_caught_up;
        for output in &batch.stream_items {
            if let Output::Message { data, ends_transaction, .. } = output {
                // Count for the slot's statistics.
                let (transactions, bytes) = &mut self.unreported_txns_and_bytes;
                *transactions += u64::from(*ends_transaction);
                *bytes += data.len() as u64;
            }
        }
        batch.stream_items.into_iter().filter_map(|output| self.state.send(output)).collect()
    }

    /// Reports the progress to the slot, and begins to write its confirmed position if that is due. Does nothing during
    /// such a write. Fails if the slot has become invalid.
    fn report_progress_to_slot(&mut self) -> SqlResult<()> {
        let Ok(mut slot) = Arc::clone(&self.slot).try_lock_owned() else { return Ok(()) };
        slot.check_readable()?;
        slot.report_progress(self.state.progress);

        if let (transactions, bytes @ 1..) = std::mem::take(&mut self.unreported_txns_and_bytes) {
            slot.add_decoding_stats(transactions, bytes);
        }

        if let Some(flushed) = self.state.confirmation(self.clock.now()) {
            self.confirm_flush_lsn_task = async move { slot.confirm_flushed_lsn(flushed).await }.boxed().fuse();
        }
        Ok(())
    }
}

/// Puts the batches of `decoder` into `queue`, until its receiver is dropped.
async fn run_decoder(
    mut decoder: Decoder,
    queue: &mpsc::Sender<SqlResult<DecodedBatch>>,
    clock: &dyn Clock,
) -> SqlResult<()> {
    // The decoder computes, sorts and reads files, which must not delay the node's other tasks.
    thread::enter().await?;
    let mut interval = MIN_FEED_POLL_INTERVAL;
    let mut last_poll = clock.now();
    let mut has_changes = false;
    loop {
        let outputs = decoder.next().await?;
        let is_caught_up = decoder.is_caught_up();
        has_changes |= outputs.iter().any(|output| matches!(output, Output::Message { .. }));
        if !outputs.is_empty() && queue.send(Ok(DecodedBatch { stream_items: outputs, is_caught_up })).await.is_err() {
            return Ok(());
        }

        if is_caught_up {
            // Pause before the next read: in proportion to this read's cost if it had changes, and ever longer while
            // idle.
            let read_time = clock.now().since(last_poll);
            interval = if has_changes {
                (POLL_INTERVAL_TO_READ_TIME_RATIO * read_time)
                    .clamp(MIN_FEED_POLL_INTERVAL, MAX_POLL_INTERVAL_WITH_CHANGES)
            } else {
                MAX_IDLE_POLL_INTERVAL.min(2 * interval)
            };
            clock.sleep((last_poll + interval).since(clock.now())).await;
            last_poll = clock.now();
            has_changes = false;
        } else {
            // The thread notices the end of the stream only between two polls.
            thread::yield_now().await;
        }
    }
}
