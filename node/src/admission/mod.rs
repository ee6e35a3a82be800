//! Admission: keeps a copy of a data directory from displacing a live store, and an older copy from voting.
//!
//! ```text
//!   new process ── probe ──► each peer ── probe ──► the address of the process that the peer has admitted
//!                                           it answers or still sends ─► duplicate: the new process exits
//!                                           it has ended ─► an older directory at that address ─► lost writes
//!                                                        ├► an older directory elsewhere ─► duplicate
//!                                                        └► admitted
//! ```
//!
//! Each process (*incarnation*) has a random id, which it puts on its Raft traffic and heartbeats. The receiver drops
//! those until it has admitted the process, so safety does not rest on the sender. `registry` holds the receiver's
//! rules, and `announce` is the side of the process that asks. No peer can tell a fresh copy from an original that has
//! moved, so `relocation` leaves that to the operator. `docs/internals/admission.md` has the details.

mod announce;
mod lineage;
mod registry;
pub(crate) mod relocation;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::{Either, select};
use parking_lot::Mutex;
use proto::{
    ClusterId, StoreId,
    wire::{
        AdmissionRecord, AdmissionVerdict, Incarnation, IncarnationStamp, PdResponse, ProbeRequest, ProbeResponse,
        RegionError, RegisterStoreRequest,
    },
};
use raftstore::{Planted, engine::EngineError};
use tokio::sync::{Notify, oneshot};

use self::registry::{Occupant, Registry, SuccessorLocation, duplicate_reason, stamp_of};
use crate::{AddressBook, CallError, Drivers, Membership, NodeConfig, identity};

/// The bounds of a probe's timeout, which is twice the duration of the last probe of that address. A probe opens a
/// connection, so it takes several round trips.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// The pause between two checks of an incumbent's address. A live store sends at least one beat in it.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often the directory's generation advances. A copy that is younger than this may pass as current.
const GENERATION_INTERVAL: Duration = Duration::from_secs(1);
/// A directory beyond this generation has run for so long that each running peer has called its address.
const ESTABLISHED_GENERATION: u64 = 10;

/// The stamp of this process, which all its Raft traffic and heartbeats carry.
#[derive(Debug, Default)]
pub struct OwnStamp {
    incarnation: AtomicU64,
    generation: AtomicU64,
}

impl OwnStamp {
    /// Returns the stamp with the newest generation that is on disk.
    pub fn get(&self) -> IncarnationStamp {
        let incarnation = self.incarnation.load(Ordering::Relaxed);
        IncarnationStamp { incarnation, generation: self.generation.load(Ordering::Relaxed) }
    }
}

/// Admits the processes of other stores, and has this process admitted by them.
pub(crate) struct Admission {
    drivers: Drivers,
    membership: Arc<Membership>,
    book: Arc<AddressBook>,
    join: Vec<String>,
    /// Where the data directory is.
    location: proto::wire::DirectoryLocation,
    planted: Planted,
    /// The directory's record as this process has found it, without the peers.
    record_at_start: AdmissionRecord,
    /// This process without its stamp, once it has a store.
    own_process: OnceLock<Incarnation>,
    /// The record to write next, without the peers. It is locked during the write.
    record: Mutex<AdmissionRecord>,
    registry: Mutex<Registry>,
    /// The timeout of the next probe, for each address whose last probe was slow.
    probe_timeouts: Mutex<BTreeMap<String, Duration>>,
    /// Notified when a store has a new incumbent, which must soon be on disk.
    incumbent_changed: Notify,
}

impl Admission {
    /// Reads what the data directory remembers, and gives this process its incarnation id.
    pub(crate) fn open(
        config: &NodeConfig,
        drivers: Drivers,
        membership: Arc<Membership>,
        book: Arc<AddressBook>,
    ) -> Result<Arc<Admission>, EngineError> {
        let random = u128::from_be_bytes(config.fresh_uuid);
        let incarnation = ((random >> 64) as u64 ^ random as u64).wrapping_add(membership.boot_id());
        membership.stamp().incarnation.store(incarnation, Ordering::Relaxed);

        let mut record = identity::read_admission(&*drivers.engine)?;
        let planted = config.store.planted;
        let registry = Registry::new(drivers.clock.now(), std::mem::take(&mut record.peers), planted);

        Ok(Arc::new(Admission {
            drivers,
            membership,
            book,
            join: config.join.clone(),
            location: config.location.clone(),
            planted,
            record_at_start: record.clone(),
            own_process: OnceLock::new(),
            record: Mutex::new(record),
            registry: Mutex::new(registry),
            probe_timeouts: Mutex::default(),
            incumbent_changed: Notify::new(),
        }))
    }

    /// Describes this process; `None` until it has a store.
    fn own_process(&self) -> Option<Incarnation> {
        if self.own_process.get().is_none() {
            let process = Incarnation {
                cluster_id: self.membership.cluster()?.0,
                store_id: self.membership.store()?.0,
                uuid: self.membership.uuid(),
                boot_id: self.membership.boot_id(),
                address: self.membership.address().to_owned(),
                stamp: None,
                ancestors: self.record_at_start.lineage.clone(),
            };
            self.own_process.get_or_init(|| process);
        }

        let process = self.own_process.get()?.clone();
        Some(Incarnation { stamp: Some(self.membership.stamp().get()), ..process })
    }

    /// Returns whether the data directory has run for more than about ten seconds, in all its processes together.
    pub(crate) fn is_directory_established(&self) -> bool {
        let generation_at_start = self.record_at_start.lineage.last().map_or(0, |stamp| stamp.generation);
        generation_at_start.max(self.membership.stamp().get().generation) > ESTABLISHED_GENERATION
    }

    /// Returns whether a message of `store` comes from its admitted process. A build without stamps is trusted.
    pub(crate) fn admits(&self, store: StoreId, stamp: Option<IncarnationStamp>) -> bool {
        let Some(stamp) = stamp else { return true };
        let now = self.drivers.clock.now();
        self.update_registry(|registry| registry.on_message(now, store, stamp))
    }

    /// Returns whether the process with this boot id may declare the earlier processes of its store ended.
    pub(crate) fn may_fence(&self, store: StoreId, boot_id: u64) -> bool {
        if let Some(own_process) = self.own_process.get().filter(|process| process.store_id == store.0) {
            return boot_id <= own_process.boot_id;
        }
        self.registry.lock().may_fence(store, boot_id)
    }

    /// Adds this process, and the decision on the caller's, to the answer to a probe.
    pub(crate) fn answer_probe(self: &Arc<Self>, request: &ProbeRequest, answer: &mut ProbeResponse) {
        answer.incarnation = self.own_process();

        if let Some(process) = &request.incarnation
            && self.introduce(process)
        {
            let verdict = self.registry.lock().verdict(StoreId(process.store_id), stamp_of(process).incarnation);
            answer.verdict = verdict.kind as i32;
            answer.verdict_reason = verdict.reason;
        }
    }

    /// Begins to judge a process. Returns `false` if it is not one of another store of this cluster.
    fn introduce(self: &Arc<Self>, process: &Incarnation) -> bool {
        let store = StoreId(process.store_id);
        let cluster = ClusterId(process.cluster_id);
        let is_other_directory = self.book.uuid(store).is_some_and(|uuid| uuid != process.uuid);
        if self.membership.cluster() != Some(cluster) || self.membership.store() == Some(store) || is_other_directory {
            return false;
        }

        let now = self.drivers.clock.now();
        let needs_check = self.update_registry(|registry| registry.introduce(now, process));
        if needs_check {
            self.drivers.spawn.spawn(Box::pin(self.clone().check_incumbent(process.clone())));
        }
        true
    }

    /// Probes the incumbent of the candidate's store until it is known to be alive or to have ended.
    async fn check_incumbent(self: Arc<Self>, candidate: Incarnation) {
        let store = StoreId(candidate.store_id);
        let stamp = stamp_of(&candidate);
        let address_to_check = || self.registry.lock().address_to_check(store, stamp.incarnation);

        while let Some(address) = address_to_check() {
            let occupant = self.find_occupant(store, &address).await;
            let now = self.drivers.clock.now();
            self.registry.lock().on_check(now, store, stamp.incarnation, occupant);
            if address_to_check().is_some() {
                self.drivers.clock.sleep(CHECK_INTERVAL).await;
            }
        }

        let verdict = self.registry.lock().verdict(store, stamp.incarnation);
        if matches!(verdict.kind, AdmissionVerdict::Duplicate | AdmissionVerdict::Outdated) {
            let address = candidate.address;
            tracing::warn!(address, reason = verdict.reason, "a process with a copied data directory is refused");
        } else {
            self.admits(store, Some(stamp));
        }
    }

    /// Changes the registry, and enters the addresses of new incumbents in the address book.
    fn update_registry<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        let mut registry = self.registry.lock();
        let outcome = change(&mut registry);
        for process in registry.take_new_incumbents() {
            self.record_address(&process);
            self.incumbent_changed.notify_one();
        }
        outcome
    }

    fn record_address(&self, process: &Incarnation) {
        if self.book.seen_at(&process.uuid, process.boot_id, &process.address) {
            tracing::info!(store = process.store_id, address = process.address, "a store has moved");
        }
    }

    /// Returns the response that refuses or delays a new store, if a store that it claims to replace may be alive.
    pub(crate) async fn check_successor(&self, request: &RegisterStoreRequest) -> Option<PdResponse> {
        let new_address = request.store.as_ref().map(|store| store.address.as_str());
        for store in request.predecessors.iter().copied().map(StoreId) {
            let incumbent_address = self.registry.lock().incumbent(store).map(|process| process.address.clone());
            let Some(address) = incumbent_address.or_else(|| self.book.address(store)) else { continue };

            let answer = self.probe(&address, None).await;
            let occupant = self.occupant_in(store, &answer);
            let location = locate_successor(request, &address, &answer);
            let now = self.drivers.clock.now();
            let verdict = self.registry.lock().judge_successor(now, store, occupant, location);

            // The registry hears nothing of this node's own store, and a probe of it may time out.
            if verdict == AdmissionVerdict::Duplicate || self.membership.store() == Some(store) {
                tracing::warn!(store = store.0, address = new_address, "the successor of a live store is refused");
                let refusal = advise_on_duplicate(&duplicate_reason(store, &address));
                return Some(PdResponse { refusal, ..PdResponse::default() });
            }
            if verdict == AdmissionVerdict::Pending {
                let message = format!("store {} may still be running at {address}", store.0);
                let error = RegionError { message, ..RegionError::server_busy("", CHECK_INTERVAL.as_millis() as u64) };
                return Some(PdResponse { error: Some(error), ..PdResponse::default() });
            }
        }
        None
    }

    /// Finds out whether a process of `store` is at `address`.
    async fn find_occupant(&self, store: StoreId, address: &str) -> Occupant {
        let answer = self.probe(address, None).await;
        self.occupant_in(store, &answer)
    }

    fn occupant_in(&self, store: StoreId, answer: &Result<ProbeResponse, CallError>) -> Occupant {
        let process = match answer {
            Ok(answer) => answer.incarnation.as_ref(),
            Err(CallError::ConnectionRefused(_)) => None,
            Err(CallError::Unreachable(_) | CallError::Lost(_)) => return Occupant::Unknown,
        };

        let cluster = self.membership.cluster();
        process
            .filter(|process| process.store_id == store.0 && Some(ClusterId(process.cluster_id)) == cluster)
            .map_or(Occupant::Nobody, |process| Occupant::Process(stamp_of(process).incarnation))
    }

    /// Probes `address`. With `incarnation`, it asks the node there to admit that process.
    async fn probe(&self, address: &str, incarnation: Option<Incarnation>) -> Result<ProbeResponse, CallError> {
        // A process that PD has never answered may be left over from a cluster that was given up.
        let calls_member = self.membership.is_confirmed() && self.book.has_member_at(address);
        let member_address = if calls_member { address.to_owned() } else { String::new() };

        let request = ProbeRequest { incarnation, member_address, ..self.membership.question() };
        let timeout = self.probe_timeouts.lock().get(address).copied().unwrap_or(PROBE_TIMEOUT_MIN);
        let sent_at = self.drivers.clock.now();
        let answer = match select(self.drivers.rpc.probe(address, request), self.drivers.clock.sleep(timeout)).await {
            Either::Left((answer, _)) => answer,
            Either::Right(_) => Err(CallError::Lost(format!("{address}: nothing within {timeout:?}"))),
        };

        let next_timeout = (self.drivers.clock.now().since(sent_at) * 2).min(PROBE_TIMEOUT_MAX);
        if next_timeout > PROBE_TIMEOUT_MIN {
            self.probe_timeouts.lock().insert(address.to_owned(), next_timeout);
        } else {
            self.probe_timeouts.lock().remove(address);
        }
        answer
    }

    /// Advances the directory's generation and persists those of the peers, until the node stops.
    pub(crate) async fn keep_generations(self: Arc<Self>) {
        let mut has_failed = false;
        loop {
            let incumbent_changed = Box::pin(self.incumbent_changed.notified());
            select(incumbent_changed, self.drivers.clock.sleep(GENERATION_INTERVAL)).await;

            // A disk that hangs must not block the threads that answer probes.
            let (sender, receiver) = oneshot::channel();
            let admission = self.clone();
            self.drivers.spawn.offload(Box::new(move || drop(sender.send(admission.advance_generation()))));
            let Ok(outcome) = receiver.await else { return };

            if let Err(error) = &outcome
                && !has_failed
            {
                tracing::warn!(%error, "the generation of the data directory cannot be written");
            }
            has_failed = outcome.is_err();
        }
    }

    /// Syncs the directory's next generation. Only then may peers learn of it.
    fn advance_generation(&self) -> Result<(), EngineError> {
        let own_stamp = self.membership.stamp();
        let mut record = self.record.lock();
        let stamp = lineage::advance(&mut record.lineage, own_stamp.get().incarnation);
        record.address = self.membership.address().to_owned();
        record.location = Some(self.location.clone());
        record.confirmed_inode = 0;

        self.persist(&record)?;
        own_stamp.generation.store(stamp.generation, Ordering::Relaxed);
        Ok(())
    }

    fn persist(&self, record: &AdmissionRecord) -> Result<(), EngineError> {
        let peers = self.registry.lock().incumbents();
        identity::write_admission(&*self.drivers.engine, &AdmissionRecord { peers, ..record.clone() })
    }
}

/// Tells where the new store of `request` runs, from the `answer` to a probe of its predecessor's `address`.
fn locate_successor(
    request: &RegisterStoreRequest,
    address: &str,
    answer: &Result<ProbeResponse, CallError>,
) -> SuccessorLocation {
    let Some(successor) = request.store.as_ref().filter(|store| store.address == address) else {
        return SuccessorLocation::Elsewhere;
    };

    if answer.as_ref().is_ok_and(|answer| answer.uuid == successor.uuid) {
        return SuccessorLocation::InPlace;
    }
    SuccessorLocation::Unverified
}

/// Returns the message with which a second process of a store ends.
fn advise_on_duplicate(reason: &str) -> String {
    format!(
        "{reason}, and this data directory is a copy of its own. Start this node with an empty directory, or turn \
         copies into a cluster of their own with `flaredb fork`: see docs/operate/copies.md"
    )
}
