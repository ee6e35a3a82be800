//! Limits a port's unauthenticated connections, in a way that a flood of them cannot lock other clients out.
//!
//! At the limit, a new connection is not refused. Instead, the IP address with the most unauthenticated connections
//! loses one. Its oldest connection that has sent nothing is closed first, unless that is in the younger half: each
//! client is silent for a moment, and must outlast a flood that talks.
//!
//! The new connection goes on only when the evicted one has ended. So a flood never has more descriptors than the limit.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use kv::Clock;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::clock::SystemClock;

/// The time within which a new connection must authenticate, or be closed.
pub const DEADLINE: Duration = Duration::from_secs(15);

/// The pause after a failed `accept`, for example when the process is out of file descriptors.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// How long an evicted connection may take to end before another one is evicted. It may just have logged in.
const EVICT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A listener and its unauthenticated connections.
pub struct PreauthListener {
    listener: TcpListener,
    places: Arc<Semaphore>,
    last_number: u64,
    connections: Arc<Mutex<PreauthConnections>>,
}

/// The unauthenticated connections of each IP address, by their ids. So older ones come first.
type PreauthConnections = HashMap<IpAddr, BTreeMap<u64, PreauthConnection>>;

#[derive(Debug)]
struct PreauthConnection {
    is_silent: bool,
    eviction_token: CancellationToken,
}

/// Closes one of the connections of an IP address.
fn evict_one(connections: &mut BTreeMap<u64, PreauthConnection>) {
    let mut older_half = connections.iter().take(connections.len().div_ceil(2));
    let victim = older_half.find(|(_, connection)| connection.is_silent).or(connections.first_key_value());
    if let Some((&id, connection)) = victim {
        connection.eviction_token.cancel();
        connections.remove(&id);
    }
}

/// Returns the IPv4 form of an address that a socket for both families reports in that of IPv6.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The registration of one unauthenticated connection, which is released on drop.
#[derive(Debug)]
pub struct PreauthPermit {
    /// The client's address.
    pub address: SocketAddr,
    /// The address to which the client has connected.
    pub local_address: SocketAddr,
    id: u64,
    place: Mutex<Option<OwnedSemaphorePermit>>,
    eviction_token: CancellationToken,
    connections: Arc<Mutex<PreauthConnections>>,
}

impl PreauthListener {
    /// Wraps a listener that may have at most `capacity` unauthenticated connections.
    pub fn new(listener: TcpListener, capacity: usize) -> PreauthListener {
        PreauthListener::with_places(listener, Arc::new(Semaphore::new(capacity)))
    }

    /// Wraps a listener each of whose connections takes one of `places`. Others may hold some of them, but never all.
    pub fn with_places(listener: TcpListener, places: Arc<Semaphore>) -> PreauthListener {
        PreauthListener { listener, places, last_number: 0, connections: Arc::default() }
    }

    /// Accepts the next connection, evicting another one if at the limit. Dropping the future may close the new one.
    pub async fn accept(&mut self) -> (TcpStream, PreauthPermit) {
        loop {
            let accepted = self.listener.accept().await;
            match accepted.and_then(|(stream, from)| Ok((from, stream.local_addr()?, stream))) {
                Ok((from, to, stream)) => {
                    let place = self.take_place().await;
                    return (stream, self.issue_permit(canonical(from), canonical(to), Some(place)));
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    SystemClock.sleep(ACCEPT_AGAIN_AFTER).await;
                }
            }
        }
    }

    async fn take_place(&self) -> OwnedSemaphorePermit {
        loop {
            if self.places.available_permits() == 0 {
                self.evict_from_busiest_address();
            }
            if let Ok(Ok(place)) = timeout(EVICT_AGAIN_AFTER, Arc::clone(&self.places).acquire_owned()).await {
                return place;
            }
        }
    }

    fn evict_from_busiest_address(&self) {
        let mut waiting = self.connections.lock();
        let busiest = waiting
            .values_mut()
            .max_by_key(|permits| (permits.len(), std::cmp::Reverse(permits.keys().next().copied())));
        if let Some(busiest) = busiest {
            evict_one(busiest);
        }
    }

    fn issue_permit(
        &mut self,
        address: SocketAddr,
        local_address: SocketAddr,
        place: Option<OwnedSemaphorePermit>,
    ) -> PreauthPermit {
        self.last_number += 1;
        let permit = PreauthPermit {
            address,
            local_address,
            id: self.last_number,
            place: Mutex::new(place),
            eviction_token: CancellationToken::new(),
            connections: self.connections.clone(),
        };
        permit.expose();
        permit
    }
}

impl PreauthPermit {
    /// Runs `talk`, the connection's handshake or login. Fails if the connection is evicted first to admit a newer one.
    pub async fn unless_evicted<T>(&self, talk: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        self.eviction_token
            .run_until_cancelled(talk)
            .await
            .unwrap_or_else(|| Err(io::Error::other("too many connections wait for their login")))
    }

    /// Waits for the client's first byte and returns it without consuming it. Also sets `TCP_NODELAY`.
    pub async fn first_byte(&self, stream: &TcpStream) -> io::Result<u8> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        self.note_first_byte();
        stream.set_nodelay(true)?;
        Ok(first[0])
    }

    fn note_first_byte(&self) {
        if let Some(permits) = self.connections.lock().get_mut(&self.address.ip())
            && let Some(connection) = permits.get_mut(&self.id)
        {
            connection.is_silent = false;
        }
    }

    /// Returns a future that is ready, at each poll, once the connection has been evicted.
    pub fn evicted(&self) -> BoxFuture<'static, ()> {
        self.eviction_token.clone().cancelled_owned().boxed()
    }

    /// Returns whether the connection has been evicted.
    pub fn is_evicted(&self) -> bool {
        self.eviction_token.is_cancelled()
    }

    /// Gives the connection's place back, because another limit counts it from now on. It can no longer be evicted.
    pub fn leave(&self) {
        self.protect();
        *self.place.lock() = None;
    }

    /// Lets newer connections evict this one.
    pub fn expose(&self) {
        let connection = PreauthConnection { is_silent: true, eviction_token: self.eviction_token.clone() };
        self.connections.lock().entry(self.address.ip()).or_default().entry(self.id).or_insert(connection);
    }

    /// Keeps the connection from being evicted. It keeps its place.
    pub fn protect(&self) {
        let mut waiting = self.connections.lock();
        let Some(permits) = waiting.get_mut(&self.address.ip()) else { return };
        permits.remove(&self.id);
        if permits.is_empty() {
            waiting.remove(&self.address.ip());
        }
    }
}

impl Drop for PreauthPermit {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Admits a connection from this host without waiting for the end of the one that it evicts.
    fn admit(preauth: &mut PreauthListener, host: u8) -> PreauthPermit {
        let place = Arc::clone(&preauth.places).try_acquire_owned().ok();
        if place.is_none() {
            preauth.evict_from_busiest_address();
        }
        preauth.issue_permit(([10, 0, 0, host], 1).into(), ([10, 0, 0, 0], 2).into(), place)
    }

    #[tokio::test]
    async fn a_new_connection_waits_for_the_end_of_the_evicted_one() {
        let mut preauth = PreauthListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 1);
        let first = admit(&mut preauth, 1);
        let mut place = std::pin::pin!(preauth.take_place());
        assert!(place.as_mut().now_or_never().is_none());
        assert!(first.is_evicted());

        drop(first);
        assert_eq!(place.await.num_permits(), 1);
    }

    #[tokio::test]
    async fn a_flood_evicts_only_its_own_connections() {
        let mut preauth = PreauthListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 3);
        let mut enter = |host: u8| admit(&mut preauth, host);
        let other = enter(1);
        let logged_in = enter(2);
        logged_in.leave();

        let flood = [2; 5].map(enter);
        assert_eq!(
            flood.each_ref().map(|permit| permit.eviction_token.is_cancelled()),
            [true, true, true, false, false]
        );
        assert!(!other.eviction_token.is_cancelled() && !logged_in.eviction_token.is_cancelled());

        drop((other, flood));
        assert!(preauth.connections.lock().is_empty());
    }

    #[tokio::test]
    async fn a_client_outlasts_a_flood_that_is_silent_or_talks() {
        for does_flood_talk in [false, true] {
            let mut preauth = PreauthListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 8);
            let mut enter = |talks: bool| {
                let permit = admit(&mut preauth, 1);
                if talks {
                    permit.note_first_byte();
                }
                permit
            };
            let _earlier = [does_flood_talk; 8].map(&mut enter);
            let client = enter(!does_flood_talk);

            let later_count = if does_flood_talk { 4 } else { 100 };
            let _later = Vec::from_iter((0..later_count).map(|_| enter(does_flood_talk)));
            assert!(!client.eviction_token.is_cancelled(), "{does_flood_talk}");
        }
    }
}
