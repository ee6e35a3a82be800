//! Fetches and caches the public keys of token issuers.
//!
//! Each issuer has at most one fetch at a time, in a standing task. A timer starts one, so that a withdrawn key stops
//! working and no login waits for that. A token with an unknown key id starts one too, at a limited rate. A failed fetch
//! keeps the known keys, so their tokens work while the issuer is down.
//!
//! The timer ends when nobody has used the issuer for a day. The next login then waits for a fetch.

use std::{collections::HashMap, error::Error, time::Duration};

use gateway::login::provider::{DISCOVERY_PATH, is_protected_url};
use kv::{Clock, Instant, Supervise};
use parking_lot::Mutex;
use platform::clock::{SystemClock, Tasks, on_thread};
use serde_json::Value;
use tokio::{sync::watch, time::timeout};

use super::{token::PublicKey, verdict::Failure};

/// A login waits for a fetch if the last one ended this long ago, less the time that it may have taken.
const MAX_AGE: Duration = Duration::from_secs(300).saturating_sub(FETCH_TIMEOUT);
/// The pause of the timer. The next fetch ends before [`MAX_AGE`].
const REFRESH_AFTER: Duration = Duration::from_secs(240);
/// The time without a login after which the timer ends, because the rules may no longer name the issuer.
const IDLE_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// The least time between two fetches for unknown key ids.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The time limit for the discovery document and the keys together.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a document of the issuer.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

type FetchError = Box<dyn Error + Send + Sync>;

/// The keys of the issuers that login rules have named, by the issuer's URL.
pub(super) struct Issuers<C = SystemClock> {
    key_sets: Mutex<HashMap<String, watch::Sender<KeySet>>>,
    tasks: Tasks,
    clock: C,
}

#[derive(Default)]
struct KeySet {
    keys: Vec<PublicKey>,
    is_fetching: bool,
    /// When the last fetch ended.
    fetched_at: Option<Instant>,
    /// When a login last asked for the keys.
    used_at: Instant,
    /// Why the last fetch failed, if it did.
    error: Option<String>,
}

impl KeySet {
    fn has_key(&self, key_id: Option<&str>) -> bool {
        self.keys.iter().any(|key| key.has_id(key_id))
    }

    /// Returns whether a token with `key_id` can be judged without a fetch.
    fn suffices(&self, key_id: Option<&str>, now: Instant) -> bool {
        self.has_key(key_id) && self.fetched_at.is_some_and(|at| now.since(at) < MAX_AGE)
    }

    /// Marks a fetch as running if a token with `key_id` calls for one. Returns whether the caller must start it.
    fn claim_fetch(&mut self, key_id: Option<&str>, now: Instant) -> bool {
        self.used_at = now;
        !self.suffices(key_id, now) && self.claim_after(RETRY_AFTER, now)
    }

    /// Like `claim_fetch`, for the timer of the fetch that ended at `ended_at`. A later fetch has a timer of its own.
    fn claim_refresh(&mut self, ended_at: Instant, now: Instant) -> bool {
        let is_in_use = now.since(self.used_at) < IDLE_AFTER;
        is_in_use && self.fetched_at == Some(ended_at) && self.claim_after(Duration::ZERO, now)
    }

    fn claim_after(&mut self, pause: Duration, now: Instant) -> bool {
        let is_due = !self.is_fetching && self.fetched_at.is_none_or(|at| now.since(at) >= pause);
        self.is_fetching |= is_due;
        is_due
    }

    fn end_fetch(&mut self, fetched: Result<Vec<PublicKey>, String>, now: Instant) {
        self.is_fetching = false;
        self.fetched_at = Some(now);
        self.error = fetched.as_ref().err().cloned();
        if let Ok(keys) = fetched {
            self.keys = keys;
        }
    }

    fn keys_with_id(&self, key_id: Option<&str>) -> Result<Vec<PublicKey>, Failure> {
        let keys = Vec::from_iter(self.keys.iter().filter(|key| key.has_id(key_id)).cloned());
        match &self.error {
            Some(error) if keys.is_empty() => Err(Failure::Unavailable(error.clone())),
            _ => Ok(keys),
        }
    }
}

impl<C: Clock + Clone> Issuers<C> {
    /// Creates an empty cache, whose fetches run among `tasks`.
    pub fn new(tasks: Tasks, clock: C) -> Self {
        Issuers { key_sets: Mutex::default(), tasks, clock }
    }

    /// Returns the keys of `issuer` that may have signed a token with `key_id`.
    pub async fn keys(&self, issuer: &str, key_id: Option<&str>) -> Result<Vec<PublicKey>, Failure> {
        let key_set = self.key_set(issuer);
        if key_set.send_if_modified(|set| set.claim_fetch(key_id, self.clock.now())) {
            self.start_refresh(issuer.to_owned(), key_set.clone());
        }

        if !key_set.borrow().suffices(key_id, self.clock.now()) {
            // The fetch has a time limit, and this function holds a sender.
            let _ = key_set.subscribe().wait_for(|set| !set.is_fetching).await;
        }
        key_set.borrow().keys_with_id(key_id)
    }

    /// Logins wait for the claimed fetch, so it must end also after a panic. A restart repeats it.
    fn start_refresh(&self, issuer: String, key_set: watch::Sender<KeySet>) {
        let clock = self.clock.clone();
        let start = move || refresh(issuer.clone(), key_set.clone(), clock.clone());
        self.tasks.spawn_restartable("keys of token issuers", start);
    }

    fn key_set(&self, issuer: &str) -> watch::Sender<KeySet> {
        let mut key_sets = self.key_sets.lock();
        key_sets.entry(issuer.to_owned()).or_insert_with(|| watch::Sender::new(KeySet::default())).clone()
    }
}

/// Runs the fetch that the caller has claimed, and then those of its timer.
async fn refresh(issuer: String, key_set: watch::Sender<KeySet>, clock: impl Clock) {
    loop {
        let fetched = match timeout(FETCH_TIMEOUT, fetch_keys(&issuer)).await {
            Ok(fetched) => fetched.map_err(|error| format!("cannot fetch the keys of {issuer}: {error:?}")),
            Err(_) => Err(format!("{issuer} did not answer in time")),
        };
        if let Err(reason) = &fetched {
            tracing::warn!(reason = reason.as_str(), "an issuer's keys were not refreshed");
        }
        let ended_at = clock.now();
        key_set.send_modify(|set| set.end_fetch(fetched, ended_at));

        clock.sleep(REFRESH_AFTER).await;
        if !key_set.send_if_modified(|set| set.claim_refresh(ended_at, clock.now())) {
            return;
        }
    }
}

/// Gives the HTTP client the node's resolver, whose answers outlast a fetch that has timed out.
struct NodeResolver;

impl reqwest::dns::Resolve for NodeResolver {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        // The client replaces the port 0 with that of the URL.
        let address = format!("{}:0", name.as_str());
        Box::pin(async move {
            let addresses = platform::resolver::Resolver::default().resolve(&address).await?;
            Ok(Box::new(addresses.into_iter()) as reqwest::dns::Addrs)
        })
    }
}

async fn fetch_keys(issuer: &str) -> Result<Vec<PublicKey>, FetchError> {
    let builder = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
    let builder = builder.dns_resolver(std::sync::Arc::new(NodeResolver));
    let builder = if issuer.starts_with("https://") { builder.https_only(true) } else { builder.no_proxy() };
    // Building a client reads the system's root certificates from disk.
    let client = on_thread(move || builder.build()).await?;

    let discovery_url = format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'));
    let discovery = fetch_json(&client, &discovery_url).await?;
    if discovery["issuer"].as_str() != Some(issuer) {
        return Err(format!("the discovery document names the issuer {}", discovery["issuer"]).into());
    }

    let keys_url = discovery["jwks_uri"].as_str().filter(|url| is_protected_url(url));
    let keys_url = keys_url.ok_or("the discovery document has no jwks_uri with https://")?;
    let document = fetch_json(&client, keys_url).await?;
    let keys = document["keys"].as_array().ok_or("the key set has no keys")?;
    Ok(keys.iter().filter_map(PublicKey::from_jwk).collect())
}

async fn fetch_json(client: &reqwest::Client, url: &str) -> Result<Value, FetchError> {
    let mut response = client.get(url).send().await?.error_for_status()?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > DOCUMENT_BYTES_MAX {
            return Err(format!("{url} is too large").into());
        }
    }
    Ok(serde_json::from_slice(&body)?)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    use futures::{FutureExt, future::BoxFuture};
    use kv::MonotonicClock;
    use serde_json::json;
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// A clock that only the test moves.
    #[derive(Clone, Default)]
    struct ManualClock {
        time: watch::Sender<Instant>,
        panics_once: Arc<AtomicBool>,
    }

    impl MonotonicClock for ManualClock {
        fn now(&self) -> Instant {
            assert!(!self.panics_once.swap(false, Ordering::Relaxed), "a planted panic");
            *self.time.borrow()
        }
    }

    impl Clock for ManualClock {
        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            let end = self.now() + duration;
            let mut times = self.time.subscribe();
            async move { while *times.borrow_and_update() < end && times.changed().await.is_ok() {} }.boxed()
        }

        fn wall_ms(&self) -> u64 {
            0
        }
    }

    /// Answers the two requests of one fetch, with a key of this id.
    async fn serve_fetch(listener: &TcpListener, issuer: &str, key_id: &str) {
        let discovery = json!({ "issuer": issuer, "jwks_uri": format!("{issuer}/keys") });
        let keys = json!({ "keys": [{ "kty": "RSA", "kid": key_id, "n": "AQAB", "e": "AQAB" }] });
        for document in [discovery, keys] {
            let (socket, _) = timeout(Duration::from_secs(30), listener.accept()).await.expect("a fetch").unwrap();
            let mut lines = BufReader::new(socket).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}

            let answer = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{document}");
            lines.into_inner().write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_timer_drops_a_withdrawn_key_without_a_login() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let issuers = Issuers::new(Tasks::default(), ManualClock::default());
        let count_keys = async |id: &str| issuers.keys(&issuer, Some(id)).await.ok().map(|keys| keys.len());
        let (count, ()) = tokio::join!(count_keys("first"), serve_fetch(&listener, &issuer, "first"));
        assert_eq!(count, Some(1));

        for (withdrawn, new) in [("first", "second"), ("second", "third")] {
            issuers.clock.time.send_modify(|now| *now = *now + Duration::from_secs(4 * 60));
            serve_fetch(&listener, &issuer, new).await;

            assert_eq!(count_keys(new).await, Some(1));
            assert_eq!(count_keys(withdrawn).await, Some(0));
        }
    }

    #[tokio::test]
    async fn a_login_outlasts_a_panic_of_its_fetch() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let issuers = Issuers::new(Tasks::default(), ManualClock::default());

        let serve_twice = async {
            serve_fetch(&listener, &issuer, "first").await;
            // The fetch reads the clock before it marks itself as ended.
            issuers.clock.panics_once.store(true, Ordering::Relaxed);
            serve_fetch(&listener, &issuer, "first").await;
        };
        let (keys, ()) = tokio::join!(issuers.keys(&issuer, Some("first")), serve_twice);

        assert_eq!(keys.ok().map(|keys| keys.len()), Some(1));
        assert!(issuers.tasks.standing().statuses().iter().any(|status| status.failures == 1));
    }

    #[test]
    fn fetches_are_limited_and_known_keys_outlast_a_failed_one() {
        let key = PublicKey::from_jwk(&json!({ "kty": "RSA", "kid": "a", "n": "AQAB", "e": "AQAB" })).unwrap();
        let (known, unknown) = (Some("a"), Some("b"));
        let start = Instant::default();
        let mut set = KeySet::default();
        assert!(set.claim_fetch(known, start) && !set.claim_fetch(unknown, start));

        set.end_fetch(Ok(vec![key]), start);
        assert!(!set.claim_fetch(unknown, start) && !set.claim_fetch(known, start + RETRY_AFTER));
        assert!(set.claim_fetch(unknown, start + RETRY_AFTER));

        set.end_fetch(Err("down".to_owned()), start);
        assert!(set.keys_with_id(known).is_ok_and(|keys| keys.len() == 1) && set.keys_with_id(unknown).is_err());
        assert!(set.claim_refresh(start, start + REFRESH_AFTER) && set.suffices(known, start + REFRESH_AFTER));

        set.end_fetch(Ok(Vec::new()), start);
        assert!(!set.has_key(known), "a withdrawn key is forgotten");
    }

    #[test]
    fn no_login_passes_on_keys_that_are_five_minutes_old() {
        let key = PublicKey::from_jwk(&json!({ "kty": "RSA", "kid": "a", "n": "AQAB", "e": "AQAB" })).unwrap();
        let start = Instant::default();
        let mut set = KeySet::default();
        set.end_fetch(Ok(vec![key]), start + RETRY_AFTER);
        assert!(!set.claim_refresh(start, start + REFRESH_AFTER), "only the last fetch has a timer");
        assert!(!set.claim_refresh(start + RETRY_AFTER, start + IDLE_AFTER), "an unused issuer is left alone");

        let later = start + RETRY_AFTER + Duration::from_secs(300);
        assert!(!set.suffices(Some("a"), later) && set.claim_fetch(Some("a"), later));
    }
}
