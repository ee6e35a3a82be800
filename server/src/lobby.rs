//! The connections of a port that have not shown who they are. Their number is bounded, and they cannot keep other clients out.
//!
//! A full lobby does not refuse the newcomer. The lobby closes a connection of the address that has the most: the oldest silent one first.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use kv::Clock;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// A client that has not said who it is by then is sent away.
pub const DEADLINE: Duration = Duration::from_secs(15);

/// Between attempts to accept when the process is out of file descriptors.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// A port and its unidentified connections.
pub struct Lobby {
    listener: TcpListener,
    capacity: usize,
    last_number: u64,
    waiting: Arc<Mutex<Waiting>>,
}

/// By address; then by whether the client has sent anything, and by arrival.
type Waiting = HashMap<IpAddr, BTreeMap<(bool, u64), CancellationToken>>;

/// A connection's place in the lobby.
#[derive(Debug)]
pub struct Guest {
    /// Where the client comes from.
    pub address: SocketAddr,
    number: u64,
    evicted: CancellationToken,
    waiting: Arc<Mutex<Waiting>>,
}

impl Lobby {
    /// For `capacity` connections at most.
    pub fn new(listener: TcpListener, capacity: usize) -> Lobby {
        Lobby { listener, capacity, last_number: 0, waiting: Arc::default() }
    }

    /// The next connection. Safe to cancel.
    pub async fn accept(&mut self) -> (TcpStream, Guest) {
        loop {
            match self.listener.accept().await {
                Ok((stream, from)) => {
                    return (stream, self.enter(SocketAddr::new(from.ip().to_canonical(), from.port())));
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    SystemClock.sleep(ACCEPT_AGAIN_AFTER).await;
                }
            }
        }
    }

    fn enter(&mut self, address: SocketAddr) -> Guest {
        let mut waiting = self.waiting.lock();
        if waiting.values().map(BTreeMap::len).sum::<usize>() >= self.capacity
            && let Some(busiest) = waiting
                .values_mut()
                .max_by_key(|guests| (guests.len(), std::cmp::Reverse(guests.keys().next().copied())))
            && let Some((_, evicted)) = busiest.pop_first()
        {
            evicted.cancel();
        }
        self.last_number += 1;
        let (number, evicted) = (self.last_number, CancellationToken::new());
        waiting.entry(address.ip()).or_default().insert((false, number), evicted.clone());
        Guest { address, number, evicted, waiting: self.waiting.clone() }
    }
}

impl Guest {
    /// Runs `talk` until it ends, or until the lobby needs the place.
    pub async fn unless_evicted<T>(&self, talk: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        self.evicted
            .run_until_cancelled(talk)
            .await
            .unwrap_or_else(|| Err(io::Error::other("too many connections wait for their login")))
    }

    /// Waits for the client's first byte, which stays unread. Small messages leave at once from now on.
    pub async fn first_byte(&self, stream: &TcpStream) -> io::Result<u8> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(guests) = self.waiting.lock().get_mut(&self.address.ip())
            && let Some(evicted) = guests.remove(&(false, self.number))
        {
            guests.insert((true, self.number), evicted);
        }
        stream.set_nodelay(true)?;
        Ok(first[0])
    }

    /// Gives the place back. The connection cannot be evicted any more.
    pub fn leave(&self) {
        let mut waiting = self.waiting.lock();
        let Some(guests) = waiting.get_mut(&self.address.ip()) else { return };
        guests.remove(&(false, self.number));
        guests.remove(&(true, self.number));
        if guests.is_empty() {
            waiting.remove(&self.address.ip());
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_flood_evicts_only_its_own_connections() {
        let mut lobby = Lobby::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), 3);
        let mut enter = |host: u8| lobby.enter(([10, 0, 0, host], 1).into());
        let (other, logged_in) = (enter(1), enter(2));
        logged_in.leave();
        let flood = [2; 5].map(enter);
        assert_eq!(flood.each_ref().map(|guest| guest.evicted.is_cancelled()), [true, true, true, false, false]);
        assert!(!other.evicted.is_cancelled() && !logged_in.evicted.is_cancelled());
        drop((other, flood));
        assert!(lobby.waiting.lock().is_empty());
    }
}
