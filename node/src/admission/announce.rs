//! The side of the process that wants to be admitted: it introduces itself to its peers, and obeys their verdicts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::{join, join_all};
use proto::{
    StoreId,
    wire::{AdmissionVerdict, Incarnation, ProbeResponse},
};
use raftstore::{Instant, Planted, StoreHandle, damage::Severity};
use tokio::sync::watch;

use super::{
    Admission, CHECK_INTERVAL, advise_on_duplicate,
    registry::{Occupant, SILENCE_LIMIT, duplicate_reason, is_planted, stamp_of},
    relocation,
};
use crate::{CallError, FoundingError, StartError};

/// The first pause before a starting process asks again for a verdict. It doubles up to [`CHECK_INTERVAL`].
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// How often a running process asks the peers that have admitted it again. So it learns that it was displaced during a
/// long silence, and stores that share no region learn each other's generations.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// Why this process must not run its store.
enum Rejection {
    Duplicate(String),
    Outdated(String),
}

/// The answers to one round of introductions.
#[derive(Default)]
struct Round {
    /// The addresses of the nodes that have admitted this process, or have no say.
    settled_addresses: Vec<String>,
    /// The reason of each node that has not decided yet, by its address.
    pending_reasons: BTreeMap<String, String>,
    rejection: Option<Rejection>,
}

impl Admission {
    /// Completes when no peer that answers objects to this process, and its first generation is on disk. Fails if
    /// another process runs the store, or if it has moved without a confirmation. An outdated directory is reported as
    /// damage, and the call never completes.
    pub(crate) async fn enter(self: &Arc<Self>, store: StoreId) -> Result<(), StartError> {
        let incumbents = self.registry.lock().incumbents();
        for process in &incumbents {
            self.record_address(process);
        }

        let (duplicate, rejection) = join(self.check_last_address(store), self.ask_until_decided()).await;
        let known_rejection = Some(self.record_at_start.outdated_reason.clone()).filter(|reason| !reason.is_empty());
        match duplicate.or(rejection).or(known_rejection.map(Rejection::Outdated)) {
            Some(Rejection::Duplicate(reason)) => Err(StartError::Refused(advise_on_duplicate(&reason))),
            Some(Rejection::Outdated(reason)) => {
                self.give_up_directory(reason);
                std::future::pending().await
            }
            None => {
                relocation::check(&self.record_at_start, store, self.membership.address(), &self.location, &incumbents)
                    .map_err(StartError::Refused)?;
                self.advance_generation().map_err(|error| FoundingError::Engine(error).into())
            }
        }
    }

    /// Asks the address at which this directory last ran, until its process is known to be alive or to have ended.
    /// This stops copies whose only reachable peers are copies too.
    async fn check_last_address(&self, store: StoreId) -> Option<Rejection> {
        let recorded_address = Some(self.record_at_start.address.clone()).filter(|address| !address.is_empty());
        let address = recorded_address.or_else(|| self.book.address(store))?;
        if address == self.membership.address() || is_planted(self.planted, Planted::AdmitTwin) {
            return None;
        }

        let began_at = self.drivers.clock.now();
        let own_id = self.membership.stamp().get().incarnation;
        let mut is_first_probe = true;
        loop {
            match self.find_occupant(store, &address).await {
                Occupant::Process(id) if id != own_id => {
                    return Some(Rejection::Duplicate(duplicate_reason(store, &address)));
                }
                Occupant::Process(_) | Occupant::Nobody => return None,
                Occupant::Unknown if is_first_probe => {
                    tracing::info!(address, "the store's last address is silent: it may still be running there");
                }
                Occupant::Unknown if self.drivers.clock.now().since(began_at) >= SILENCE_LIMIT => return None,
                Occupant::Unknown => {}
            }

            is_first_probe = false;
            self.drivers.clock.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Introduces this process to all peers, and asks again while one that answers has not decided.
    async fn ask_until_decided(self: &Arc<Self>) -> Option<Rejection> {
        let mut addresses = self.peer_addresses();
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, CHECK_INTERVAL);
        let mut has_logged = false;
        loop {
            let round = self.announce(addresses).await;
            if round.rejection.is_some() || round.pending_reasons.is_empty() {
                return round.rejection;
            }

            let pause = backoff.next_pause();
            if pause == CHECK_INTERVAL && !has_logged {
                tracing::info!(reasons = ?round.pending_reasons, "the node waits for its peers to admit it");
                has_logged = true;
            }
            addresses = round.pending_reasons.into_keys().collect();
            self.drivers.clock.sleep(pause).await;
        }
    }

    /// Introduces the running process to the peers that have not admitted it lately. Sets `stop_reason` and returns if
    /// another process runs the store, or if the store's history is not that of the cluster.
    pub(crate) async fn keep_admitted(self: Arc<Self>, store: StoreHandle, stop_reason: watch::Sender<Option<String>>) {
        let stop = |reason: String| {
            tracing::error!(reason, "this node must stop");
            stop_reason.send_replace(Some(reason));
        };

        let mut settled_at = BTreeMap::<String, Instant>::new();
        loop {
            // The store is not replaced, because it may have the only copy of those commits.
            if let Some(region) = store.diverged_region() {
                return stop(format!(
                    "the leader of {region} contradicts what this store has committed: other nodes run on older copies \
                     of their data directories. This node keeps its files: see docs/operate/copies.md"
                ));
            }

            let now = self.drivers.clock.now();
            settled_at.retain(|_, time| now.since(*time) < RENEWAL_INTERVAL);
            // A sole founder that was wiped must hear of its cluster before clients use the one that it has founded.
            if let [sole_founder] = &self.join[..]
                && self.registry.lock().has_fallen_silent(now, sole_founder)
            {
                settled_at.remove(sole_founder);
            }

            let mut addresses = self.peer_addresses();
            addresses.retain(|address| !settled_at.contains_key(address));

            let round = self.announce(addresses).await;
            match round.rejection {
                Some(Rejection::Duplicate(reason)) => return stop(advise_on_duplicate(&reason)),
                Some(Rejection::Outdated(reason)) => return self.give_up_directory(reason),
                None => settled_at.extend(round.settled_addresses.into_iter().map(|address| (address, now))),
            }
            self.drivers.clock.sleep(CHECK_INTERVAL * 2).await;
        }
    }

    /// Returns the addresses of `--join` and of all other stores.
    fn peer_addresses(&self) -> BTreeSet<String> {
        let own_store = self.own_process().map(|process| StoreId(process.store_id));
        let other_stores = self.book.stores().into_iter().filter(|store| Some(*store) != own_store);
        let addresses = other_stores.filter_map(|store| self.book.address(store)).chain(self.join.iter().cloned());
        addresses.filter(|address| address != self.membership.address()).collect()
    }

    /// Introduces this process to the nodes at `addresses`, and their processes to this node.
    async fn announce(self: &Arc<Self>, addresses: BTreeSet<String>) -> Round {
        let mut round = Round::default();
        if addresses.is_empty() {
            return round;
        }
        let Some(own_process) = self.own_process() else { return round };

        let exchanges = Vec::from_iter(addresses.iter().map(|address| self.exchange(address, &own_process)));
        let answers = join_all(exchanges).await;
        for (address, answer) in addresses.into_iter().zip(answers) {
            if let Ok(answer) = answer {
                round.add(address, &own_process, answer);
            }
        }
        round
    }

    /// Introduces the two processes to each other. It does not wait for other answers, which a silent peer delays.
    async fn exchange(self: &Arc<Self>, address: &str, own_process: &Incarnation) -> Result<ProbeResponse, CallError> {
        let answer = self.probe(address, Some(own_process.clone())).await?;
        if let Some(process) = &answer.incarnation {
            self.introduce(process);
        }
        Ok(answer)
    }

    /// Treats the directory like one that has lost writes. That lasts across restarts, after which the peer that knows
    /// better may be away.
    fn give_up_directory(&self, reason: String) {
        let damage = format!("the data directory is an older copy: {reason}. See docs/operate/copies.md");

        let mut record = self.record.lock();
        record.outdated_reason = reason;
        if let Err(error) = self.persist(&record) {
            tracing::error!(%error, "the data directory cannot be marked as outdated");
        }
        self.drivers.engine.damage().report(Severity::LostWrites, &damage);
    }
}

impl Round {
    /// Adds the answer of the node at `address`. A duplicate outweighs an outdated directory, because it ends the
    /// process without touching its files.
    fn add(&mut self, address: String, own_process: &Incarnation, answer: ProbeResponse) {
        let is_running_twin = |process: &Incarnation| {
            process.cluster_id == own_process.cluster_id
                && process.store_id == own_process.store_id
                && stamp_of(process).generation > 0
        };
        let is_starting = stamp_of(own_process).generation == 0;
        if is_starting && answer.incarnation.as_ref().is_some_and(is_running_twin) {
            self.rejection = Some(Rejection::Duplicate(duplicate_reason(StoreId(own_process.store_id), &address)));
            return;
        }

        match answer.verdict() {
            AdmissionVerdict::None | AdmissionVerdict::Admitted => self.settled_addresses.push(address),
            AdmissionVerdict::Pending => {
                self.pending_reasons.insert(address, answer.verdict_reason);
            }
            AdmissionVerdict::Duplicate => self.rejection = Some(Rejection::Duplicate(answer.verdict_reason)),
            AdmissionVerdict::Outdated => {
                let reason = format!("{address} remembers that {}", answer.verdict_reason);
                self.rejection.get_or_insert(Rejection::Outdated(reason));
            }
        }
    }
}
