//! LISTEN and NOTIFY across all nodes, with PostgreSQL's guarantees: a notification is delivered if and only if its
//! transaction commits, in commit order, to every listener.
//!
//! ```text
//!   COMMIT   lock the counter row ─► write the notifications under the next numbers ─► commit ─► wake all gateways
//!   gateway  when woken, or on a timer: counter changed? ─► read the new notifications ─► deliver to its sessions
//! ```
//!
//! The counter row serialises the commits of notifying transactions, like PostgreSQL's lock on its queue. The wake-up
//! message only reduces latency, because gateways also poll.
//!
//! Each listener has a *position*: the number of the last notification that it was offered. A gateway reads from the
//! lowest position of its listeners. So a session that moves takes its position along, with what is still queued for its
//! client, and goes on exactly there, whether its new gateway is ahead or behind.
//!
//! Notifications are numbered without gaps, so a gateway notices if some were deleted before it read them. It then
//! terminates the listeners that have missed them, so that the loss is not silent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult, sql_error};
use futures::{FutureExt, future::select};
use kv::{CommitOptions, CommitTsFloor, OnLocked, RowLock, RowLockMode, ScanOptions, Supervise, Txn};
use memory::KeptMemory;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::{
    backend::Backend,
    config::GatewayConfig,
    notification::{Change, Notification, decode, encode, newest_key, number_of, sent_after, sent_key},
};

/// How often a gateway polls for new notifications. Bounds the delay if the sender's wake-up message is lost.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How long notifications are stored. A gateway that cannot read for this long may miss some.
const KEPT: Duration = Duration::from_secs(60);
/// How long a COMMIT waits for its notifications to reach the listeners of its own gateway.
const OWN_PATIENCE: Duration = Duration::from_secs(1);
/// How many notifications are written before the transaction may spill them, and how many one transaction deletes.
const BATCH_SIZE: usize = 2048;
/// The memory of one channel on which a session listens, or is about to. A name has at most 63 bytes.
const CHANNEL_BYTES: usize = 128;

/// Fails with 53200 if the calling session may not listen on `count` more channels. A commit cannot refuse them.
pub fn check_room_for_channels(count: usize) -> SqlResult<()> {
    KeptMemory::try_new(count * CHANNEL_BYTES).map(drop)
}

fn corrupt_record_error() -> SqlError {
    sql_error!(DATA_CORRUPTED, "a notification's record is damaged")
}

fn decode_counter(value: Option<Bytes>) -> SqlResult<u64> {
    let Some(value) = value else { return Ok(0) };
    value[..].try_into().map(u64::from_be_bytes).map_err(|_| corrupt_record_error())
}

/// Writes a session's notifications in its transaction, just before the commit. Returns the number of the last one.
pub async fn write(txn: &Txn, backend: &Backend, notifications: Vec<(String, String)>) -> SqlResult<u64> {
    // The counter stays locked until the commit, so that notifications are numbered in commit order.
    let label = Bytes::from_static(b"NOTIFY");
    let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Wait, absent: true, label };
    let locked = txn.lock_rows(&[newest_key()], &lock).await?;

    let mut newest = decode_counter(locked.into_iter().next().and_then(|row| row.value))?;
    for (position, (channel, payload)) in notifications.into_iter().enumerate() {
        if (position + 1).is_multiple_of(BATCH_SIZE) {
            txn.make_room().await?;
        }

        newest += 1;
        let channel = backend.qualified_channel(&channel);
        txn.put(sent_key(newest), encode(&Notification { pid: backend.pid, channel, payload }))?;
    }
    txn.put(newest_key(), newest.to_be_bytes().to_vec())?;
    Ok(newest)
}

/// Deletes the stored notifications `first` to `last`.
async fn delete(client: &kv::Client, first: u64, last: u64) -> Result<(), kv::Error> {
    for start in (first..=last).step_by(BATCH_SIZE) {
        let txn = client.begin().await?;
        for number in (start..=last).take(BATCH_SIZE) {
            txn.delete(sent_key(number))?;
        }
        txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await?;
    }
    Ok(())
}

/// The listening sessions of a gateway, and the delivery of notifications to them.
pub struct Channels {
    config: GatewayConfig,
    state: Mutex<State>,
    delivery_signal: Notify,
    /// No listener's position is below this; `None` while no delivery task runs. It changes only while `state` is locked.
    last_delivered: watch::Sender<Option<u64>>,
}

#[derive(Default)]
struct State {
    /// By process id.
    listeners: BTreeMap<u32, Listener>,
}

impl State {
    fn lowest_position(&self) -> Option<u64> {
        self.listeners.values().map(|listener| listener.position).min()
    }
}

/// A session that listens, with its channels.
struct Listener {
    backend: Arc<Backend>,
    channels: BTreeSet<String>,
    /// The number of the last notification that the session was offered, on any channel.
    position: u64,
    memory: KeptMemory,
}

impl Listener {
    fn new(backend: &Arc<Backend>, position: u64) -> Self {
        let memory = KeptMemory::of_session(backend.resources.memory());
        Listener { backend: Arc::clone(backend), channels: BTreeSet::new(), position, memory }
    }

    fn add_channel(&mut self, channel: String) {
        self.channels.insert(channel);
        self.memory.set(self.channels.len() * CHANNEL_BYTES);
    }

    /// Queues those of `page` that the session listens to and has not had. `page` follows the notification `previous`.
    fn offer(&mut self, previous: u64, page: &[Notification]) {
        // A session that has arrived during the read may need earlier ones first. The next read begins with those.
        let Some(known_count) = self.position.checked_sub(previous) else { return };
        for notification in page.iter().skip(known_count as usize) {
            self.position += 1;
            if self.channels.contains(&notification.channel) {
                self.backend.queue_notification(notification.clone());
            }
        }
    }
}

/// What a session that moves takes along of LISTEN.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MigratableListener {
    #[prost(string, repeated, tag = "1")]
    channels: Vec<String>,
    #[prost(uint64, tag = "2")]
    position: u64,
    /// The notifications up to `position` that the client has not had.
    #[prost(message, repeated, tag = "3")]
    queued: Vec<Notification>,
}

impl Channels {
    /// Creates the registry, without listeners.
    pub(crate) fn new(config: GatewayConfig) -> Arc<Self> {
        let seen = watch::Sender::new(None);
        let poked = Notify::new();
        Arc::new(Channels { config, state: Mutex::default(), delivery_signal: poked, last_delivered: seen })
    }

    /// Applies a committed transaction's LISTENs and UNLISTENs. Every notification committed after a LISTEN is
    /// delivered, and so are the transaction's own, whose numbers begin at `first_own`.
    pub async fn apply(
        self: &Arc<Self>,
        backend: &Arc<Backend>,
        changes: Vec<Change>,
        first_own: Option<u64>,
    ) -> SqlResult<()> {
        for change in changes {
            match change {
                Change::Listen(channel) => self.listen(backend, backend.qualified_channel(&channel), first_own).await?,
                Change::Unlisten(channel) => self.unlisten(backend.pid, Some(&backend.qualified_channel(&channel))),
                Change::UnlistenAll => self.unlisten(backend.pid, None),
            }
        }
        Ok(())
    }

    async fn listen(
        self: &Arc<Self>,
        backend: &Arc<Backend>,
        channel: String,
        first_own: Option<u64>,
    ) -> SqlResult<()> {
        let newest = decode_counter(self.config.client.get_latest(&newest_key()).await?)?;

        let mut state = self.state.lock();
        let delivered = self.last_delivered.borrow().unwrap_or(newest);
        let position = first_own.map_or(delivered, |first| delivered.min(first - 1));
        state.listeners.entry(backend.pid).or_insert_with(|| Listener::new(backend, position)).add_channel(channel);
        self.deliver_from(&state, position);
        Ok(())
    }

    /// Makes sure that a task delivers all that follows `position`. While `state` is locked, a running task cannot decide
    /// to stop.
    fn deliver_from(self: &Arc<Self>, _state: &State, position: u64) {
        let delivered = *self.last_delivered.borrow();
        self.last_delivered.send_replace(Some(delivered.map_or(position, |delivered| delivered.min(position))));
        if delivered.is_none() {
            let this = Arc::clone(self);
            self.config.spawn.spawn_restartable("notifications", move || Arc::clone(&this).deliver_while_listened());
        }
    }

    /// Returns what a session needs to go on listening on another gateway. It listens on here too.
    pub(crate) fn migratable(&self, backend: &Backend) -> MigratableListener {
        // The lock keeps the queue and the position in step.
        let state = self.state.lock();
        let listener = state.listeners.get(&backend.pid);
        let stored = listener.into_iter().flat_map(|listener| &listener.channels);
        MigratableListener {
            channels: stored.filter_map(|channel| backend.own_channel(channel)).map(str::to_owned).collect(),
            position: listener.map_or(0, |listener| listener.position),
            queued: backend.queued_notifications(),
        }
    }

    /// Lets a session that has moved here listen on from where it was.
    pub(crate) fn restore(self: &Arc<Self>, backend: &Arc<Backend>, saved: &MigratableListener) {
        for notification in &saved.queued {
            backend.queue_notification(notification.clone());
        }
        if saved.channels.is_empty() {
            return;
        }

        let mut listener = Listener::new(backend, saved.position);
        for channel in &saved.channels {
            listener.add_channel(backend.qualified_channel(channel));
        }

        let mut state = self.state.lock();
        state.listeners.insert(backend.pid, listener);
        self.deliver_from(&state, saved.position);
        self.wake_delivery();
    }

    /// Returns the channel at `place` among those on which a session listens, in the order of their names.
    pub fn channel_of(&self, backend: &Backend, place: usize) -> Option<String> {
        let state = self.state.lock();
        let stored = state.listeners.get(&backend.pid)?.channels.iter().nth(place)?;
        backend.own_channel(stored).map(str::to_owned)
    }

    /// Unsubscribes a session from a channel, or from all channels for `None`.
    pub fn unlisten(&self, pid: u32, channel: Option<&str>) {
        let mut state = self.state.lock();
        let Some(Listener { channels, memory, .. }) = state.listeners.get_mut(&pid) else { return };
        match channel {
            Some(channel) => drop(channels.remove(channel)),
            None => channels.clear(),
        }
        memory.set(channels.len() * CHANNEL_BYTES);
        if channels.is_empty() {
            state.listeners.remove(&pid);
        }
    }

    /// Wakes all gateways after a local session has committed the notifications `first` to `last`. Waits briefly for
    /// local delivery, so that local listeners get them before the COMMIT is answered.
    pub async fn sent(self: &Arc<Self>, first: u64, last: u64) {
        self.wake_delivery();
        let client = self.config.client.clone();
        let poke = async move {
            if let Err(error) = client.poke_listeners().await {
                tracing::debug!(%error, "other nodes were not told of notifications; they ask by themselves");
            }
        };
        self.config.spawn.spawn(poke.boxed());

        self.schedule_deletion(first, last);
        if !self.state.lock().listeners.is_empty() {
            let mut last_delivered = self.last_delivered.subscribe();
            let delivered =
                last_delivered.wait_for(|position| position.is_none_or(|number| number >= last)).map(|_| ());
            select(std::pin::pin!(delivered), self.config.clock.sleep(OWN_PATIENCE)).await;
        }
    }

    /// Wakes the delivery task, because there may be new notifications.
    pub(crate) fn wake_delivery(&self) {
        self.delivery_signal.notify_one();
    }

    fn schedule_deletion(&self, first: u64, last: u64) {
        let GatewayConfig { client, clock, .. } = self.config.clone();
        let forget = async move {
            clock.sleep(KEPT).await;
            if let Err(error) = delete(&client, first, last).await {
                // The old notifications stay stored. That is harmless, because listeners only read newer ones.
                tracing::warn!(first, last, %error, "old notifications were not deleted");
            }
        };
        self.config.spawn.spawn(forget.boxed());
    }

    /// Delivers new notifications as long as any session listens.
    async fn deliver_while_listened(self: Arc<Self>) {
        loop {
            select(std::pin::pin!(self.delivery_signal.notified()), self.config.clock.sleep(ASK_EVERY)).await;

            let Some(position) = self.publish_position() else { return };
            if let Err(error) = self.deliver_after(position).await {
                tracing::warn!(%error, "notifications were not read; they are asked for again");
            }
        }
    }

    /// Publishes and returns the lowest position of the listeners. After `None` the delivery task must end.
    fn publish_position(&self) -> Option<u64> {
        let state = self.state.lock();
        let position = state.lowest_position();
        self.last_delivered.send_replace(position);
        position
    }

    /// Delivers all notifications after `position`, a page at a time.
    async fn deliver_after(&self, mut position: u64) -> SqlResult<()> {
        let client = &self.config.client;
        if decode_counter(client.get_latest(&newest_key()).await?)? == position {
            return Ok(());
        }

        let txn = client.begin().await?;
        let newest = decode_counter(txn.get(&newest_key()).await?)?;
        let mut scan = txn.scan(ScanOptions { range: sent_after(position), ..ScanOptions::default() });

        while let Some(page) = scan.next_page().await? {
            let mut notifications = Vec::new();
            for (key, value) in page.rows {
                let number = number_of(&key).ok_or_else(corrupt_record_error)?;
                if number != position + notifications.len() as u64 + 1 {
                    self.terminate_listeners_below(number - 1);
                    return Ok(());
                }
                notifications.push(decode(value).ok_or_else(corrupt_record_error)?);
            }

            self.deliver_to_listeners(position, &notifications);
            position += notifications.len() as u64;
        }

        if position < newest {
            self.terminate_listeners_below(newest);
        }
        Ok(())
    }

    /// Offers all listeners the `page` that follows the notification `previous`.
    fn deliver_to_listeners(&self, previous: u64, page: &[Notification]) {
        let mut state = self.state.lock();
        for listener in state.listeners.values_mut() {
            listener.offer(previous, page);
        }

        let page_end = previous + page.len() as u64;
        self.last_delivered.send_replace(Some(state.lowest_position().unwrap_or(page_end)));
    }

    /// Terminates the listeners that have not had the notification `deleted`. The next read serves the others.
    fn terminate_listeners_below(&self, deleted: u64) {
        let mut state = self.state.lock();
        for (_, listener) in state.listeners.extract_if(.., |_, listener| listener.position < deleted) {
            listener.backend.cancel.terminate(lost_notifications_error());
        }
        self.wake_delivery();
    }
}

fn lost_notifications_error() -> SqlError {
    sql_error!(OUT_OF_MEMORY, "terminating connection because notifications were lost")
        .with_detail(format!("This node did not follow for {} seconds.", KEPT.as_secs()))
        .with_hint("Connect again, LISTEN again, and look at what the notifications would have been about.")
        .fatal()
}
