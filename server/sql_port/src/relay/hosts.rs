//! The hosts that an entry or a stopping node uses: whether each answers and takes sessions, and the calls to it.
//!
//! The kernel of a hung process still acknowledges packets, so only the process's own answer shows that it lives. Each
//! host gets its pings on one connection, however many sessions it has, and as long as somebody holds its [`Host`].

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
    time::Duration,
};

use kv::Clock;
use parking_lot::Mutex;
use platform::{
    channels::Channels,
    clock::{SystemClock, Tasks},
    socket::Socket,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::messages::{self, HostRequest, HostResponse, HostStatus, Refusal, Request};

/// The pause between two pings.
pub(crate) const PING_PAUSE: Duration = Duration::from_millis(250);
/// A host that has not answered a ping within this time does not count as ready.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The sessions of a host end once it has been silent for this long.
pub(super) const SILENCE_LIMIT: Duration = Duration::from_secs(10);
/// A silence counts only after this many failed pings, because the entry's own process may have been paused.
const FAILED_PINGS_MIN: u32 = 3;

/// A node as a host of sessions.
pub struct Host {
    /// Its gRPC address.
    pub address: String,
    /// The outcome of the last ping; `None` before the first.
    status: Mutex<Option<Result<HostStatus, String>>>,
    heard_at: Mutex<Instant>,
    /// The sessions that it has reported, and those that have been offered to it since.
    load: AtomicU32,
    /// The sessions that it runs for this entry.
    pub(super) sessions: AtomicUsize,
    /// Changes each time that the host is found silent.
    pub(super) silence: watch::Sender<()>,
}

impl Host {
    fn new(address: &str) -> Host {
        Host {
            address: address.to_owned(),
            status: Mutex::default(),
            heard_at: Mutex::new(Instant::now()),
            load: AtomicU32::new(0),
            sessions: AtomicUsize::new(0),
            silence: watch::Sender::new(()),
        }
    }

    /// Returns why the host takes no sessions, if it takes none.
    pub fn obstacle(&self) -> Option<String> {
        match &*self.status.lock() {
            None => Some("the node has not answered yet".to_owned()),
            Some(Ok(status)) => status.obstacle.clone(),
            Some(Err(reason)) => Some(reason.clone()),
        }
    }

    /// Returns the number of sessions that the host runs for this entry.
    pub fn sessions(&self) -> usize {
        self.sessions.load(Ordering::Relaxed)
    }

    /// Returns the answer to the last ping, if there was one.
    pub(crate) fn status(&self) -> Option<HostStatus> {
        self.status.lock().clone()?.ok()
    }

    /// Counts a session that is about to be offered, so that a burst of them does not all go to this host.
    pub(crate) fn expect_session(&self) {
        self.load.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn note_answer(&self) {
        *self.heard_at.lock() = Instant::now();
    }

    fn record(&self, outcome: io::Result<HostStatus>) {
        if let Ok(status) = &outcome {
            self.note_answer();
            self.load.store(status.sessions, Ordering::Relaxed);
        }

        let former = self.status.lock().replace(outcome.map_err(|error| error.to_string()));
        let was_failing = matches!(former, Some(Err(_)));
        if !was_failing && self.status().is_none() {
            tracing::info!(address = self.address, reason = self.obstacle(), "a host of sessions does not answer");
        }
    }
}

/// The hosts that are pinged.
pub struct Hosts {
    channels: Arc<Channels>,
    pub(super) tasks: Tasks,
    by_address: Mutex<BTreeMap<String, Arc<Host>>>,
    /// The hosts among which sessions are placed.
    members: Mutex<Vec<Arc<Host>>>,
    /// Changes after each ping.
    pings: watch::Sender<()>,
}

impl Hosts {
    pub(crate) fn new(channels: Arc<Channels>, tasks: Tasks) -> Arc<Hosts> {
        let pings = watch::Sender::new(());
        Arc::new(Hosts { channels, tasks, by_address: Mutex::default(), members: Mutex::default(), pings })
    }

    /// Returns the host at `address`, which is pinged from now on.
    pub(crate) fn watch(self: &Arc<Self>, address: &str) -> Arc<Host> {
        let mut by_address = self.by_address.lock();
        let host = by_address.entry(address.to_owned()).or_insert_with(|| {
            let host = Arc::new(Host::new(address));
            self.tasks.run("pings of a host", Arc::clone(self).keep_pinging(Arc::clone(&host)));
            host
        });
        Arc::clone(host)
    }

    /// Replaces the hosts among which sessions are placed.
    pub(crate) fn set_members(self: &Arc<Self>, addresses: impl IntoIterator<Item = String>) {
        let members = Vec::from_iter(addresses.into_iter().map(|address| self.watch(&address)));
        *self.members.lock() = members;
    }

    /// Returns the hosts among which sessions are placed: first those that are ready, and those by their sessions.
    pub fn members(&self) -> Vec<Arc<Host>> {
        let mut members = self.members.lock().clone();
        members.sort_by_cached_key(|host| (host.obstacle().is_some(), host.load.load(Ordering::Relaxed)));
        members
    }

    /// Returns those of them that are ready. If none is, it first waits for the first ping of each.
    pub(super) async fn ready_members(&self) -> Vec<Arc<Host>> {
        let mut pings = self.pings.subscribe();
        loop {
            let mut members = self.members();
            let are_all_known = members.iter().all(|host| host.status.lock().is_some());
            members.retain(|host| host.obstacle().is_none());
            if are_all_known || !members.is_empty() || pings.changed().await.is_err() {
                return members;
            }
        }
    }

    /// Returns the number of sessions that all hosts run for this entry.
    pub fn open_sessions(&self) -> usize {
        self.by_address.lock().values().map(|host| host.sessions()).sum()
    }

    /// Sends a request on a new connection, and returns that with a duplicate of its descriptor if the request is
    /// granted. The caller must limit the wait.
    pub(crate) async fn call(&self, address: &str, request: Request) -> Result<(Box<dyn Socket>, OwnedFd), Refusal> {
        let exchange = async {
            let (mut socket, descriptor) = self.channels.connect_for_session(address).await?;
            messages::send(&mut socket, &HostRequest { request: Some(request) }).await?;
            let response: HostResponse = messages::receive(&mut socket).await?;
            Ok(response.refusal.map_or(Ok((socket, descriptor)), Err))
        };
        exchange.await.map_err(explain_failure)?
    }

    /// Pings a host on a connection of its own.
    pub(super) async fn ping_once(&self, address: &str) -> io::Result<HostStatus> {
        timeout(PING_TIMEOUT, self.ping(address, &mut None)).await?
    }

    async fn keep_pinging(self: Arc<Self>, host: Arc<Host>) {
        let mut connection = None;
        let mut failed_pings = 0_u32;
        loop {
            let outcome = timeout(PING_TIMEOUT, self.ping(&host.address, &mut connection)).await;
            let outcome = outcome.unwrap_or_else(|_| Err(io::Error::other("the node does not answer in time")));
            failed_pings = if outcome.is_ok() { 0 } else { failed_pings.saturating_add(1) };
            host.record(outcome);
            self.pings.send_replace(());
            if failed_pings >= FAILED_PINGS_MIN && host.heard_at.lock().elapsed() >= SILENCE_LIMIT {
                host.silence.send_replace(());
            }

            SystemClock.sleep(PING_PAUSE).await;
            if self.forget_if_unused(&host) {
                return;
            }
        }
    }

    /// Pings a host. The connection is kept only after an answer, so that no late one is taken for the next.
    async fn ping(&self, address: &str, connection: &mut Option<Box<dyn Socket>>) -> io::Result<HostStatus> {
        let mut socket = match connection.take() {
            Some(socket) => socket,
            None => self.call(address, Request::Watch(())).await?.0,
        };
        messages::send(&mut socket, &()).await?;
        let status = messages::receive(&mut socket).await?;
        *connection = Some(socket);
        Ok(status)
    }

    /// Forgets a host that only the map and the task of its pings hold.
    fn forget_if_unused(&self, host: &Arc<Host>) -> bool {
        let mut by_address = self.by_address.lock();
        Arc::strong_count(host) == 2 && by_address.remove(&host.address).is_some()
    }
}

/// Names the usual causes if a port has taken the connection, and has then not answered as a host does.
fn explain_failure(error: io::Error) -> Refusal {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, UnexpectedEof};

    match error.kind() {
        UnexpectedEof | ConnectionReset | BrokenPipe => Refusal::because(
            "the port closes the connection without an answer. If that lasts, check that it is the gRPC port of a node \
             later than release 0.2, and that both sides have --certs-dir or neither",
        ),
        InvalidData => Refusal::because(format!(
            "TLS has failed ({error}). Check that it is the gRPC port of a node, under a name that its certificate \
             has, and that both sides have --certs-dir with the same CA"
        )),
        _ => error.into(),
    }
}
