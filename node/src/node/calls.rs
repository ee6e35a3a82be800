//! Dispatches the calls of other nodes to the parts that answer them.

use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use proto::{
    ClusterId, PD_REGION, StoreId,
    wire::{
        AcceptRequest, AcceptResponse, HeartbeatRequest, HeartbeatResponse, KvRequest, KvResponse, PdRequest,
        PdResponse, PingRequest, PingResponse, ProbeRequest, ProbeResponse, RaftFrame, RegionError, SnapshotHead,
        VerifyRequest, VerifyResponse, kv_request, pd_request,
    },
};
use raftstore::snapshot::SnapshotReceiver;

use super::Node;
use crate::{frames, verify::answer::answer};

/// The maximum number of entries in `Node::refusal_reasons`, which keeps refused Raft traffic from being logged repeatedly. The
/// limit bounds the memory that messages with forged store ids can use.
const REFUSED_SENDERS_AT_MOST: usize = 1_000;

/// The reason for refusing a message of a process that [`crate::admission`] has not let in.
const NOT_ADMITTED: &str = "this node has not admitted the sending process";

/// The handlers of other nodes' calls. They may also be called before the node has started.
impl Node {
    /// Answers another node's request for this node's identity. Nodes send such probes to bootstrap or join a cluster, and
    /// to find PD.
    pub fn probe(&self, request: &ProbeRequest) -> ProbeResponse {
        self.heed_other_cluster(request);

        let mut answer = self.membership.probe(request);
        self.admission.answer_probe(request, &mut answer);

        let candidates = self.running.get().into_iter().flat_map(|running| running.pd.candidates());
        ProbeResponse {
            stores: self.book.records(),
            pd_candidates: candidates.map(|store| store.0).collect(),
            ..answer
        }
    }

    /// Stops this node if `request` shows that it has founded a cluster in the place of a wiped member of another.
    fn heed_other_cluster(&self, request: &ProbeRequest) {
        // A cluster that others have joined is no accident.
        let reason = self.membership.forgotten_cluster(request).filter(|_| self.book.stores().len() <= 1);
        let Some(reason) = reason else { return };

        // Unrelated single nodes share the default address, and this one was there before the caller's cluster ran.
        let is_unrelated = self.config.is_single_node && self.admission.is_directory_established();
        if !is_unrelated {
            self.stop_reason.send_replace(Some(reason));
        } else if !self.has_logged_other_cluster.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                caller = request.address,
                "another cluster has a store at this node's address. This node is no part of it, and goes on alone"
            );
        }
    }

    /// Handles a bootstrap message from another node, with the new cluster's id and initial members (the founding
    /// record).
    pub fn accept(&self, request: AcceptRequest) -> AcceptResponse {
        self.membership.accept(request)
    }

    /// Answers another node's ping with the state of this node's links.
    pub fn ping(&self, request: &PingRequest) -> PingResponse {
        self.drivers.links.as_ref().map(|links| links.ping(request)).unwrap_or_default()
    }

    /// Answers a PD request, or refuses it if this node is not PD.
    pub fn pd(&self, request: PdRequest) -> BoxFuture<'_, PdResponse> {
        Box::pin(async move {
            let refuse = |error| PdResponse { error: Some(error), ..PdResponse::default() };
            let Some(running) = self.running.get() else {
                return refuse(RegionError::region_not_found(PD_REGION));
            };

            let cluster_id = ClusterId(request.header.as_ref().map_or(0, |h| h.cluster_id));
            if cluster_id != running.cluster {
                return refuse(RegionError::cluster_mismatch(running.cluster, cluster_id));
            }

            if let Some(pd_request::Body::RegisterStore(registration)) = &request.body
                && running.role.is_running()
                && let Some(refusal) = Box::pin(self.admission.check_successor(registration)).await
            {
                return refusal;
            }
            running.role.call(request).await
        })
    }

    /// Handles a store's heartbeat, or refuses it if this node is not PD.
    pub fn heartbeat(&self, request: HeartbeatRequest) -> BoxFuture<'_, HeartbeatResponse> {
        Box::pin(async move {
            let refuse = |refusal: &str| HeartbeatResponse { refusal: refusal.into(), ..Default::default() };
            let Some(running) = self.running.get() else { return refuse("this node is not in a cluster yet") };

            // PD itself refuses a heartbeat of another cluster, or one without a store.
            let sender = request.store.as_ref().and_then(|status| status.store.as_ref()).map(|store| StoreId(store.id));
            if request.cluster_id == running.cluster.0
                && sender.is_some_and(|store| !self.admission.admits(store, request.stamp))
            {
                return refuse(NOT_ADMITTED);
            }
            running.role.heartbeat(request).await
        })
    }

    /// Serves another node's kv request to one of this store's regions.
    pub fn kv(&self, request: KvRequest) -> BoxFuture<'_, KvResponse> {
        Box::pin(async move {
            match self.running.get() {
                Some(_) if self.is_unadmitted_fence(&request) => {
                    let error = RegionError { kind: None, message: NOT_ADMITTED.into() };
                    KvResponse { region_error: Some(error), ..KvResponse::default() }
                }
                Some(running) => running.kv_rpc.answer(request).await,
                None => {
                    let region = proto::RegionId(request.header.as_ref().map_or(0, |h| h.region_id));
                    KvResponse { region_error: Some(RegionError::region_not_found(region)), ..KvResponse::default() }
                }
            }
        })
    }

    /// Returns whether a process that is not admitted asks to refuse the writes of its store's other processes.
    fn is_unadmitted_fence(&self, request: &KvRequest) -> bool {
        let (Some(kv_request::Body::Outlive(_)), Some(header)) = (&request.body, &request.header) else { return false };
        !self.admission.may_fence(StoreId(header.caller_store), header.caller_boot)
    }

    /// Handles a request of a replica consistency check. The request either proposes the log entry at which all
    /// replicas hash their data, or asks for this replica's hash at such an entry.
    pub fn verify(&self, request: VerifyRequest) -> BoxFuture<'_, VerifyResponse> {
        Box::pin(async move {
            let refuse = |refusal: String| VerifyResponse { refusal, hash: None };
            match self.running.get() {
                Some(running) if request.cluster_id == running.cluster.0 => answer(&running.store, &request).await,
                Some(running) => {
                    refuse(RegionError::cluster_mismatch(running.cluster, ClusterId(request.cluster_id)).to_string())
                }
                None => refuse("this node is not in a cluster yet".into()),
            }
        })
    }

    /// Delivers a batch of Raft messages to the store. Fails with the reason if it is not for this store; the stream
    /// should then end.
    pub fn raft(&self, frame: RaftFrame) -> Result<(), String> {
        let Some(running) = self.running.get() else { return Err("this node is not in a cluster yet".into()) };
        let too_old = || self.drivers.version.current().check_peer(frame.max_version).err();
        if let Some(reason) = frames::refusal(&running.sender, &self.book, &frame).or_else(too_old) {
            let mut refusal_reasons = self.refusal_reasons.lock();
            if refusal_reasons.len() < REFUSED_SENDERS_AT_MOST
                && refusal_reasons.insert(frame.from_store, reason.clone()).as_ref() != Some(&reason)
            {
                tracing::warn!(from = frame.from_store, reason, "Raft frames are refused");
            }
            return Err(reason);
        }

        // The stream stays open, because the sender may be admitted in a moment.
        if !self.admission.admits(StoreId(frame.from_store), frame.stamp) {
            return Ok(());
        }

        // If the store's inbox is full, the messages are dropped. That is harmless, because Raft retransmits.
        let _ = running.store.deliver(frame);
        Ok(())
    }

    /// Starts to receive a snapshot from another store. Fails with the reason if it is refused.
    pub fn receive_snapshot(&self, head: SnapshotHead) -> Result<SnapshotReceiver, String> {
        let Some(running) = self.running.get() else { return Err("this node is not in a cluster yet".into()) };
        if let Some(reason) = frames::refusal(&running.sender, &self.book, &head) {
            return Err(reason);
        }
        if !self.admission.admits(StoreId(head.from_store), head.stamp) {
            return Err(NOT_ADMITTED.into());
        }
        running.store.receive_snapshot(head.message.ok_or("a snapshot without a message")?)
    }
}
