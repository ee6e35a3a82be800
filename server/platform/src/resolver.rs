//! Turns names into addresses for outgoing connections, so that a slow or dead name server keeps none from opening.
//!
//! The system's resolver waits 5 s for a dead name server before it asks the next (resolv.conf(5)), which is longer
//! than most callers wait. So a lookup runs on a thread of its own, and its answer is kept even if its caller has left.
//!
//! Each connection asks anew, because the address of a name may have changed. If the name has had an answer before,
//! the new one gets only [`FRESH_ANSWER_WAIT`]. The last answer serves while lookups are slower than that, or fail.

use std::{
    collections::HashMap,
    fmt, io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures::{
    FutureExt,
    channel::oneshot,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// How long after the start of a lookup its callers turn to the last answer. A name server that works is faster.
const FRESH_ANSWER_WAIT: Duration = Duration::from_millis(200);
/// The maximum number of names with a kept answer, far above any cluster's size. At the limit all are forgotten.
const NAMES_MAX: usize = 4096;

/// Finds the addresses of `HOST:PORT`, and may block.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A source of addresses, with its last answers. Clones share them. The default is the system's, one for the process.
#[derive(Clone)]
pub struct Resolver {
    look_up: Arc<LookUp>,
    names: Arc<Mutex<HashMap<String, KnownName>>>,
}

#[derive(Default)]
struct KnownName {
    last_answer: Option<Vec<SocketAddr>>,
    /// All callers share one lookup, so a dead name server costs one thread for each name.
    running: Option<Lookup>,
}

#[derive(Clone)]
struct Lookup {
    started_at: Instant,
    answer: Shared<BoxFuture<'static, Result<Vec<SocketAddr>, String>>>,
}

impl Default for Resolver {
    fn default() -> Resolver {
        static SYSTEM: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|address| Ok(address.to_socket_addrs()?.collect())));
        SYSTEM.clone()
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    /// Creates a resolver that gets the addresses of `HOST:PORT` from `look_up`, which may block.
    pub fn new(look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Resolver {
        Resolver { look_up: Arc::new(look_up), names: Arc::default() }
    }

    /// Returns the addresses of `HOST:PORT`. Only for a name that has never had an answer does this wait for as long as
    /// the lookup takes, and fail with it.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(numeric) = address.parse() {
            return Ok(vec![numeric]);
        }

        let (lookup, last_answer) = self.join_lookup(address)?;
        let Some(last_answer) = last_answer else { return lookup.answer.await.map_err(io::Error::other) };
        match timeout_at(lookup.started_at + FRESH_ANSWER_WAIT, lookup.answer).await {
            Ok(Ok(fresh_answer)) => Ok(fresh_answer),
            Ok(Err(_)) | Err(_) => Ok(last_answer),
        }
    }

    /// Returns the running lookup of `address`, which it starts if there is none, and the last answer.
    fn join_lookup(&self, address: &str) -> io::Result<(Lookup, Option<Vec<SocketAddr>>)> {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX {
            names.retain(|_, name| name.running.is_some());
        }

        let name = names.entry(address.to_owned()).or_default();
        let lookup = match name.running.take() {
            Some(running) => running,
            None => self.start_lookup(address.to_owned())?,
        };
        name.running = Some(lookup.clone());
        Ok((lookup, name.last_answer.clone()))
    }

    fn start_lookup(&self, address: String) -> io::Result<Lookup> {
        let (sender, receiver) = oneshot::channel();
        let resolver = self.clone();
        std::thread::Builder::new().name("name lookup".to_owned()).spawn(move || {
            let answer = (resolver.look_up)(&address).map_err(|error| error.to_string());
            if let Some(name) = resolver.names.lock().get_mut(&address) {
                name.running = None;
                if let Ok(addresses) = &answer {
                    name.last_answer = Some(addresses.clone());
                }
            }
            // All callers may have left.
            let _ = sender.send(answer);
        })?;

        let answer = receiver.map(|received| received.unwrap_or_else(|_| Err("the lookup has failed".to_owned())));
        Ok(Lookup { started_at: Instant::now(), answer: answer.boxed().shared() })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Returns a resolver whose lookups each block until the test sends their answer.
    pub(crate) fn scripted() -> (Resolver, mpsc::Sender<io::Result<Vec<SocketAddr>>>) {
        let (answers, received) = mpsc::channel();
        let received = Mutex::new(received);
        (Resolver::new(move |_| received.lock().recv().map_err(io::Error::other)?), answers)
    }

    fn loopback(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port))]
    }

    async fn lookup_ended(resolver: &Resolver, address: &str) {
        let running = resolver.names.lock()[address].running.clone();
        if let Some(lookup) = running {
            let _ = lookup.answer.await;
        }
    }

    #[tokio::test]
    async fn the_last_answer_serves_while_lookups_hang_or_fail() {
        let (resolver, answers) = scripted();
        answers.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(resolver.resolve("db:1").await.unwrap_err().to_string(), "no such name");

        // The first caller leaves before the answer.
        assert!(resolver.resolve("db:1").now_or_never().is_none());
        answers.send(Ok(loopback(1))).unwrap();
        lookup_ended(&resolver, "db:1").await;
        assert_eq!(resolver.resolve("db:1").await.unwrap(), loopback(1), "while the next lookup hangs");

        answers.send(Err(io::Error::other("no name server"))).unwrap();
        lookup_ended(&resolver, "db:1").await;
        assert_eq!(resolver.resolve("db:1").await.unwrap(), loopback(1), "after it has failed");

        answers.send(Ok(loopback(2))).unwrap();
        lookup_ended(&resolver, "db:1").await;
        assert_eq!(resolver.resolve("db:1").await.unwrap(), loopback(2), "a late answer counts");
    }

    #[tokio::test]
    async fn a_numeric_address_needs_no_lookup() {
        let resolver = Resolver::new(|_| Err(io::Error::other("no name server")));
        assert_eq!(resolver.resolve("127.0.0.1:7").await.unwrap(), loopback(7));
    }
}
