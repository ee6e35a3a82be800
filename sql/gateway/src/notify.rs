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
//! Notifications are numbered without gaps, so a gateway notices if some were deleted before it read them. It then
//! terminates its listening sessions, so that the loss is not silent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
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
    /// The number of the last delivered notification; `None` while no session listens.
    last_delivered: watch::Sender<Option<u64>>,
}

#[derive(Default)]
struct State {
    /// By process id.
    listeners: BTreeMap<u32, Listener>,
}

/// A session that listens, with its channels.
struct Listener {
    backend: Arc<Backend>,
    channels: BTreeSet<String>,
    memory: KeptMemory,
}

impl Listener {
    fn new(backend: &Arc<Backend>) -> Self {
        let memory = KeptMemory::of_session(backend.resources.memory());
        Listener { backend: Arc::clone(backend), channels: BTreeSet::new(), memory }
    }
}

impl Channels {
    /// Creates the registry, without listeners.
    pub(crate) fn new(config: GatewayConfig) -> Arc<Self> {
        let seen = watch::Sender::new(None);
        let poked = Notify::new();
        Arc::new(Channels { config, state: Mutex::default(), delivery_signal: poked, last_delivered: seen })
    }

    /// Applies a committed transaction's LISTENs and UNLISTENs. Every notification committed after a LISTEN is
    /// delivered.
    pub async fn apply(self: &Arc<Self>, backend: &Arc<Backend>, changes: Vec<Change>) -> SqlResult<()> {
        for change in changes {
            match change {
                Change::Listen(channel) => self.listen(backend, backend.qualified_channel(&channel)).await?,
                Change::Unlisten(channel) => self.unlisten(backend.pid, Some(&backend.qualified_channel(&channel))),
                Change::UnlistenAll => self.unlisten(backend.pid, None),
            }
        }
        Ok(())
    }

    async fn listen(self: &Arc<Self>, backend: &Arc<Backend>, channel: String) -> SqlResult<()> {
        let newest = decode_counter(self.config.client.get_latest(&newest_key()).await?)?;

        let mut state = self.state.lock();
        let listener = state.listeners.entry(backend.pid).or_insert_with(|| Listener::new(backend));
        listener.channels.insert(channel);
        listener.memory.set(listener.channels.len() * CHANNEL_BYTES);

        // Start the delivery task if none is running. The `state` lock is still held, so a running task cannot decide
        // to stop in the meantime.
        if self.last_delivered.borrow().is_none() {
            self.last_delivered.send_replace(Some(newest));
            let this = Arc::clone(self);
            self.config.spawn.spawn_restartable("notifications", move || Arc::clone(&this).deliver_while_listened());
        }
        Ok(())
    }

    /// Returns the channel at `place` among those on which a session listens, in the order of their names.
    pub fn channel_of(&self, backend: &Backend, place: usize) -> Option<String> {
        let state = self.state.lock();
        let stored = state.listeners.get(&backend.pid)?.channels.iter().nth(place)?;
        backend.own_channel(stored).map(str::to_owned)
    }

    /// Returns the channels on which a session listens.
    pub fn of(&self, backend: &Backend) -> Vec<String> {
        let state = self.state.lock();
        let stored = state.listeners.get(&backend.pid).into_iter().flat_map(|listener| &listener.channels);
        stored.filter_map(|channel| backend.own_channel(channel)).map(str::to_owned).collect()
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

            let position = {
                let state = self.state.lock();
                if state.listeners.is_empty() {
                    self.last_delivered.send_replace(None);
                    return;
                }
                self.last_delivered.borrow().unwrap_or_default()
            };

            match self.deliver_after(position).await {
                Ok(()) => {}
                Err(error) if error.sqlstate == SqlState::OUT_OF_MEMORY => self.terminate_listeners(&error),
                Err(error) => tracing::warn!(%error, "notifications were not read; they are asked for again"),
            }
        }
    }

    /// Delivers all notifications after `position`, a page at a time. Fails with 53200 if some are already deleted.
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
                position += 1;
                if number_of(&key) != Some(position) {
                    return Err(lost_notifications_error());
                }
                notifications.push(decode(value).ok_or_else(corrupt_record_error)?);
            }

            self.deliver_to_listeners(&notifications);
            self.last_delivered.send_replace(Some(position));
        }

        if position < newest {
            return Err(lost_notifications_error());
        }
        Ok(())
    }

    fn deliver_to_listeners(&self, news: &[Notification]) {
        let state = self.state.lock();
        for Listener { backend, channels, .. } in state.listeners.values() {
            for notification in news.iter().filter(|notification| channels.contains(&notification.channel)) {
                backend.queue_notification(notification.clone());
            }
        }
    }

    /// Terminates all listening sessions, because they have missed notifications.
    fn terminate_listeners(&self, error: &SqlError) {
        let mut state = self.state.lock();
        for listener in std::mem::take(&mut state.listeners).into_values() {
            listener.backend.cancel.terminate(error.clone());
        }
    }
}

fn lost_notifications_error() -> SqlError {
    sql_error!(OUT_OF_MEMORY, "terminating connection because notifications were lost")
        .with_detail(format!("This node did not follow for {} seconds.", KEPT.as_secs()))
        .with_hint("Connect again, LISTEN again, and look at what the notifications would have been about.")
        .fatal()
}
