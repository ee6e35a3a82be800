//! Does the I/O of cluster bootstrap for the state machine `FoundingState`. It persists this node's membership, probes
//! the other nodes, and sends them the founding record (the new cluster's id and initial members).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{Either, join_all, select};
use kv::Clock;
use parking_lot::Mutex;
use proto::{
    ClusterId, StoreId,
    wire::{AcceptRequest, AcceptResponse, FoundingRecord, ProbeRequest, ProbeResponse, Region, Store, StoreIdentity},
};
use raftstore::engine::EngineError;

use crate::{
    NodeRpc,
    admission::OwnStamp,
    founding::{
        FoundingState, ProbeResults, Step,
        record::{Founder, Proposal},
    },
    identity::Identity,
};

/// The first pause between two rounds of probing the other nodes. It is short, because cluster bootstrap takes a few
/// rounds once all founders are up. It doubles up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The longest pause between two rounds of probing the other nodes.
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// The timeout of a call to another node during cluster bootstrap.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// While cluster bootstrap is waiting, it repeats its log message once in this many rounds of probing the other nodes
/// (about every ten seconds). A new reason for the wait is logged at once.
const REPEAT_REASON_ROUNDS: u32 = 50;
/// How long a running node waits before it again contacts a `--join` address that did not answer.
const LOOK_AROUND: Duration = Duration::from_millis(500);

/// Why a node could not join a cluster, or must leave it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum FoundingError {
    /// The node cannot join or stay in the cluster until an administrator intervenes. The string is the reason.
    #[error("{0}")]
    Refused(String),
    /// The disk failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The result of cluster bootstrap for this node: it is an initial member, or must join the existing cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundingOutcome {
    /// This node is a member of the cluster with this store id, and its store may start.
    As(StoreId),
    /// This node has found the cluster but is not an initial member, so it must register with PD as a new store.
    Newcomer,
}

struct BootstrapState {
    founding: FoundingState,
    identity: Identity,
}

impl BootstrapState {
    fn persist_record(&mut self, record: FoundingRecord) -> Result<(), EngineError> {
        self.identity.hold(record.clone())?;
        self.founding.synced(record);
        Ok(())
    }
    fn start(&mut self, store: StoreId) -> Result<(), EngineError> {
        self.identity.start(store)?;
        self.founding.started();
        Ok(())
    }
}

/// Runs cluster bootstrap for this node, and persists the cluster's id and initial members. The disk write happens
/// under a mutex, so that the node cannot agree to two different clusters concurrently.
pub struct Membership {
    address: String,
    stamp: Arc<OwnStamp>,
    state: Mutex<BootstrapState>,
    /// PD's last word on whether a store that this one has replaced awaits its rebuild; `None` before PD's first answer.
    awaits_rebuild: Mutex<Option<bool>>,
}

impl Membership {
    /// Creates the cluster membership state of the node at `address`. `proposal` holds the new cluster's id and
    /// settings, which are used only if this node is the one that bootstraps the cluster.
    pub fn new(identity: Identity, address: String, join: &[String], proposal: Proposal) -> Self {
        let me = Founder { address: address.clone(), uuid: identity.uuid.clone() };
        let record = identity.record.clone();
        let started = identity.store.is_some();
        let founding = FoundingState::new(me, join, proposal, record, started);
        let state = Mutex::new(BootstrapState { founding, identity });
        Membership { address, stamp: Arc::default(), state, awaits_rebuild: Mutex::default() }
    }

    /// Returns this node's gRPC address, as other nodes know it.
    pub fn address(&self) -> &str {
        &self.address
    }
    /// Returns the stamp that this process puts on its messages.
    pub fn stamp(&self) -> &Arc<OwnStamp> {
        &self.stamp
    }
    /// Returns the UUID of the data directory.
    pub fn uuid(&self) -> Bytes {
        self.state.lock().identity.uuid.clone()
    }
    /// Returns the boot id: the number of times that a process has been started on this data directory.
    pub fn boot_id(&self) -> u64 {
        self.state.lock().identity.boot_id
    }
    /// Returns this node's store id; `None` until the node has become a member of a cluster.
    pub fn store(&self) -> Option<StoreId> {
        self.state.lock().identity.store
    }
    /// Returns this node's stored founding record: the cluster's id and initial members, as fixed at bootstrap.
    pub fn record(&self) -> Option<FoundingRecord> {
        self.state.lock().identity.record.clone()
    }
    /// Returns the cluster's id; `None` until this node has bootstrapped or joined a cluster.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.state.lock().identity.cluster()
    }
    /// Returns PD's region (region 1) and the stores' addresses as they were last persisted.
    pub fn remembered(&self) -> Result<(Option<Region>, Vec<Store>), EngineError> {
        let state = self.state.lock();
        Ok((state.identity.pd_region()?, state.identity.addresses()?))
    }
    /// Returns the ids of the plans of the unsafe recoveries that were applied to this data directory.
    pub fn recovery_plans(&self) -> Result<Vec<u64>, EngineError> {
        Ok(self.state.lock().identity.recoveries()?.notes.iter().map(|note| note.plan_id).collect())
    }
    /// Persists the peers of region 1, so that PD can be found after a restart.
    pub fn remember_pd_region(&self, region: &Region) -> Result<(), EngineError> {
        self.state.lock().identity.set_pd_region(region)
    }
    /// Persists the stores' addresses for the next start.
    pub fn remember_addresses(&self, stores: &[Store]) -> Result<(), EngineError> {
        self.state.lock().identity.set_addresses(stores)
    }

    /// Returns a copy of this node's identity; see [`Identity::copy`].
    pub fn identity(&self) -> Result<Option<StoreIdentity>, EngineError> {
        self.state.lock().identity.copy()
    }
    /// Returns the ids of the damaged stores that this one replaces, until they are removed from the cluster.
    pub fn predecessors(&self) -> Vec<u64> {
        self.state.lock().identity.predecessors.clone()
    }
    /// Persists that this store's predecessors are removed from the cluster.
    pub fn forget_predecessors(&self) -> Result<(), EngineError> {
        self.state.lock().identity.forget_predecessors()
    }

    /// Records PD's answer to a heartbeat that it has accepted.
    pub(crate) fn confirm(&self, awaits_rebuild: bool) {
        *self.awaits_rebuild.lock() = Some(awaits_rebuild);
    }
    /// Returns whether PD has accepted a heartbeat of this process.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.awaits_rebuild.lock().is_some()
    }
    /// Returns whether this store has taken the place of one whose replicas are not all rebuilt yet.
    pub fn awaits_rebuild(&self) -> bool {
        *self.awaits_rebuild.lock() == Some(true)
    }

    /// Returns why this node must stop, if `request` shows that it founds a cluster in the place of a member of another.
    pub(crate) fn forgotten_cluster(&self, request: &ProbeRequest) -> Option<String> {
        self.state.lock().founding.forgotten_cluster(request)
    }

    /// Answers another node's request for this node's identity and bootstrap state.
    pub fn probe(&self, request: &ProbeRequest) -> ProbeResponse {
        self.state.lock().founding.answer(request)
    }

    /// Returns the request with which this node asks another for its identity.
    pub(crate) fn question(&self) -> ProbeRequest {
        self.state.lock().founding.question()
    }

    /// Handles a bootstrap message with the new cluster's id and initial members (the founding record). Responds once
    /// the record is durable.
    pub fn accept(&self, request: AcceptRequest) -> AcceptResponse {
        let mut state = self.state.lock();
        let outcome = match &request.record {
            None => Err("no record in the message".to_string()),
            Some(record) => state.founding.accept(record).and_then(|is_new| {
                let persist_result = if is_new { state.persist_record(record.clone()) } else { Ok(()) };
                persist_result.map_err(|e| format!("{} could not sync the record: {e}", self.address))
            }),
        };

        match outcome {
            Ok(()) => AcceptResponse::default(),
            Err(refusal) => {
                tracing::warn!(refusal, "a founding record was not taken");
                AcceptResponse { refusal }
            }
        }
    }

    /// Persists the store id that PD has assigned to this node.
    pub fn registered(&self, store: StoreId) -> Result<(), EngineError> {
        self.state.lock().start(store)
    }

    /// Takes part in cluster bootstrap until this node knows its role. Either it is one of the cluster's initial
    /// members, or it must join the cluster as a new store.
    pub async fn found(&self, rpc: &dyn NodeRpc, clock: &dyn Clock) -> Result<FoundingOutcome, FoundingError> {
        if let Some(store) = self.store() {
            return Ok(FoundingOutcome::As(store));
        }

        let mut last_message = String::new();
        let mut rounds = 0;
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        loop {
            let answers = self.probe_all(rpc, clock, Vec::new()).await;
            let reason = match self.decide(&answers)? {
                Step::Sync(_) => {
                    backoff.reset();
                    continue;
                }
                Step::Start(store) => return Ok(FoundingOutcome::As(store)),
                Step::Join(_) => return Ok(FoundingOutcome::Newcomer),
                Step::Fail(reason) => return Err(FoundingError::Refused(reason)),
                Step::Wait(reason) => reason,
                Step::Hand(to, reason) => {
                    self.send_record(rpc, clock, to).await;
                    reason
                }
            };

            rounds += 1;
            if last_message != reason || rounds % REPEAT_REASON_ROUNDS == 0 {
                tracing::info!(address = self.address, reason, "founding waits");
                last_message = reason;
            }

            clock.sleep(backoff.next_pause()).await;
        }
    }

    /// Chooses the next step of founding, and persists what it demands.
    fn decide(&self, answers: &ProbeResults) -> Result<Step, EngineError> {
        let mut state = self.state.lock();
        let step = state.founding.round(answers);
        match &step {
            Step::Sync(record) => {
                tracing::info!(address = self.address, cluster = %format!("{:x}", record.cluster_id), "holds the founding record");
                state.persist_record(record.clone())?;
            }
            Step::Start(store) => {
                state.start(*store)?;
                tracing::info!(address = self.address, %store, "the cluster is founded");
            }
            Step::Join(record) => {
                tracing::info!(
                    address = self.address,
                    cluster = %format!("{:x}", record.cluster_id),
                    uuid = hex::encode(&state.identity.uuid),
                    "the founding record does not name this data directory: it joins as a new store"
                );
                if state.identity.record.is_none() {
                    state.persist_record(record.clone())?;
                }
            }
            Step::Wait(_) | Step::Hand(..) | Step::Fail(_) => {}
        }
        Ok(step)
    }

    /// Probes the founders, and those addresses of `others` that are not this node's.
    pub(crate) async fn probe_all(
        &self,
        rpc: &dyn NodeRpc,
        clock: &dyn Clock,
        mut others: Vec<String>,
    ) -> ProbeResults {
        let question = self.question();
        let targets = self.state.lock().founding.targets();
        others.retain(|address| *address != self.address && !targets.contains(address));

        let probe = |address: String| {
            let question = question.clone();
            async move {
                let answer = with_timeout(clock, rpc.probe(&address, question)).await;
                (address, answer)
            }
        };
        join_all(targets.into_iter().chain(others).map(probe)).await
    }

    async fn send_record(&self, rpc: &dyn NodeRpc, clock: &dyn Clock, to: Vec<String>) {
        let record = self.record();
        let send = |address: String| {
            let request = AcceptRequest { record: record.clone() };
            async move {
                match with_timeout(clock, rpc.accept(&address, request)).await {
                    Ok(answer) if answer.refusal.is_empty() => {}
                    Ok(answer) => {
                        tracing::warn!(founder = address, refusal = answer.refusal, "a founder refused the record")
                    }
                    Err(reason) => tracing::info!(founder = address, reason, "a founder did not take the record yet"),
                }
            }
        };
        join_all(to.into_iter().map(send)).await;
    }

    /// Probes the `--join` addresses of a started node until all of them answer. If one of those nodes belongs to
    /// another cluster, returns an error message, and this node must stop.
    pub async fn look_around(&self, rpc: &dyn NodeRpc, clock: &dyn Clock) -> Option<String> {
        loop {
            let answers = self.probe_all(rpc, clock, Vec::new()).await;
            let stray = self.state.lock().founding.stray(&answers);
            if stray.is_some() || answers.iter().all(|(_, answer)| answer.is_ok()) {
                return stray;
            }
            clock.sleep(LOOK_AROUND).await;
        }
    }
}

async fn with_timeout<T>(
    clock: &dyn Clock,
    call: impl Future<Output = Result<T, crate::CallError>>,
) -> Result<T, String> {
    match select(std::pin::pin!(call), clock.sleep(ANSWER_WITHIN)).await {
        Either::Left((answer, _)) => answer.map_err(|e| e.to_string()),
        Either::Right(_) => Err(format!("no answer within {ANSWER_WITHIN:?}")),
    }
}
