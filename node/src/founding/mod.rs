//! Cluster bootstrap: how nodes that know only each other's addresses form exactly one cluster.
//!
//! The founders are the nodes named in `--join`. They agree on a founding record: the cluster's id and initial members.
//!
//! ```text
//!   Looking ──all founders empty, I am the first──▶ compose ─┐
//!      │  └──somebody holds a record that names me───────────┤ sync
//!      │                                                     ▼
//!      │                                                  Holding ──all named founders hold it──▶ Start
//!      └──a record that does not name my UUID──▶ Join (a new store)
//! ```
//!
//! A cluster must never be founded twice, despite crashes, wiped disks and delayed messages. Three rules ensure that:
//!
//! 1. A record is composed only when *all* founders are reachable and empty, and a founder that holds one
//!    accepts no other.
//! 2. No region runs until every founder has synced the record, or is known to have lost its data directory (its
//!    address answers with another UUID). Then no node is left that could found a different cluster.
//! 3. A data directory is identified by its random UUID, not by its address. A wiped founder becomes a new store, and
//!    never reuses its old peer ids, whose votes it has forgotten.
//!
//! A sole founder has nobody to ask, so after a wipe it does found again. The members of its former cluster keep calling
//! its address, and the first call stops it. A node without `--join` is stopped only while its directory is new: later
//! it is taken for an unrelated one that has the same default address.
//!
//! `FoundingState` takes the other nodes' answers once per round, and returns the next step. It does no I/O:
//! `Membership` probes, syncs and sends records. After its store has started, a node never takes part in a bootstrap
//! again.

pub mod fork;
pub mod record;

use proto::{
    StoreId,
    version::OLDEST,
    wire::{FoundingRecord, ProbeRequest, ProbeResponse},
};

use record::{Founder, Proposal};

/// The results of one round of probes: each address, with its answer or the reason for the failure.
pub type ProbeResults = Vec<(String, Result<ProbeResponse, String>)>;

/// What a node must do next to bootstrap or join a cluster, given the other nodes' latest answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Probe the other nodes again after a pause. The string tells the user what this node is waiting for.
    Wait(String),
    /// The caller must write this founding record (the new cluster's id and first members) durably to disk, call
    /// [`FoundingState::synced`], and then query the other nodes again at once.
    Sync(FoundingRecord),
    /// Send this node's founding record (the new cluster's id and initial members) to these addresses, then probe
    /// again. The string tells the user what this node is waiting for.
    Hand(Vec<String>, String),
    /// The cluster is bootstrapped: mark the store as started and run.
    Start(StoreId),
    /// This data directory is not one of the cluster's initial members. Register it with PD as a new store.
    Join(FoundingRecord),
    /// Cluster bootstrap cannot continue until an administrator intervenes. The string is the reason.
    Fail(String),
}

/// One node's state machine for bootstrapping (founding) a cluster.
#[derive(Clone, Debug)]
pub struct FoundingState {
    me: Founder,
    /// The addresses of the cluster's initial members (`--join`), sorted and deduplicated. Every initial member must be
    /// started with this same list.
    founders: Vec<String>,
    /// The cluster id and settings to use if this node is the one that bootstraps the cluster.
    proposal: Proposal,
    stored_record: Option<FoundingRecord>,
    started: bool,
    /// A remembered configuration error: another initial member has probed this node with a conflicting `--join` list
    /// or UUID. It is kept because that node may have exited since.
    conflict: Option<String>,
}

impl FoundingState {
    /// Creates the bootstrap state machine from the node's durable state. `record` is the persisted founding record
    /// (the new cluster's id and first members), if any. `started` tells whether the node's store has ever run.
    pub fn new(
        me: Founder,
        join: &[String],
        proposal: Proposal,
        record: Option<FoundingRecord>,
        started: bool,
    ) -> Self {
        let mut founders = join.to_vec();
        founders.sort();
        founders.dedup();
        FoundingState { me, founders, proposal, stored_record: record, started, conflict: None }
    }

    /// Returns the addresses of the other nodes to probe.
    pub fn targets(&self) -> Vec<String> {
        let all: Vec<_> = match &self.stored_record {
            Some(record) if !self.started => record.founders.iter().map(|f| f.address.clone()).collect(),
            _ => self.founders.clone(),
        };
        all.into_iter().filter(|a| *a != self.me.address).collect()
    }

    /// Returns the request with which this node asks the others for their identity and bootstrap state.
    pub fn question(&self) -> ProbeRequest {
        ProbeRequest {
            founders: self.founders.clone(),
            uuid: self.me.uuid.clone(),
            address: self.me.address.clone(),
            ..ProbeRequest::default()
        }
    }

    /// Answers another node's bootstrap probe with this node's UUID, its `--join` list, and the cluster that it knows,
    /// if any. The answer is a refusal if the two nodes have the same UUID or different `--join` lists.
    pub fn answer(&mut self, request: &ProbeRequest) -> ProbeResponse {
        let refusal = if request.uuid == self.me.uuid {
            format!(
                "{} has the data directory of {}: it is a copy, or both addresses are one node; give every node its own \
                 directory and spell its address as in --join",
                request.address, self.me.address
            )
        } else if self.stored_record.is_none() && request.founders != self.founders {
            format!(
                "the --join lists differ: {} has [{}], {} has [{}]; start all founders with the same list",
                self.me.address,
                self.founders.join(","),
                request.address,
                request.founders.join(",")
            )
        } else {
            String::new()
        };

        // If the probing node is in the `--join` list, remember the conflict, so that this node stops too. A probing
        // node outside the list is only refused.
        if !refusal.is_empty() && self.founders.contains(&request.address) {
            self.conflict = Some(refusal.clone());
        }

        ProbeResponse {
            uuid: self.me.uuid.clone(),
            founders: self.founders.clone(),
            record: self.stored_record.clone(),
            refusal,
            started: self.started,
            max_version: self.proposal.max_version,
            ..ProbeResponse::default()
        }
    }

    /// Checks a founding record (the new cluster's id and initial members) that another node has sent. On `Ok(true)`,
    /// the caller must store it durably and call [`FoundingState::synced`]. `Ok(false)` means that this node already
    /// has it.
    pub fn accept(&self, record: &FoundingRecord) -> Result<bool, String> {
        let me = &self.me.address;
        if let Some(stored_record) = &self.stored_record {
            if stored_record.cluster_id != record.cluster_id {
                return Err(format!(
                    "{me} belongs to cluster {:x} and does not take the record of {:x}",
                    stored_record.cluster_id, record.cluster_id
                ));
            }
            return Ok(false);
        }

        record::regions(record)?;
        if record.cluster_version < OLDEST {
            return Err(format!("{me} founds no cluster below cluster version {OLDEST}"));
        }
        if !record.founders.iter().any(|f| f.address == *me && f.uuid == self.me.uuid) {
            return Err(format!(
                "the record of cluster {:x} does not name {me} with its data directory",
                record.cluster_id
            ));
        }
        Ok(true)
    }

    /// Notes that this node has durably stored `record`, which holds the new cluster's id and first members.
    pub fn synced(&mut self, record: FoundingRecord) {
        assert!(self.stored_record.as_ref().is_none_or(|h| *h == record), "a founder holds one record for good");
        self.stored_record = Some(record);
    }

    /// Records that the store has started.
    pub fn started(&mut self) {
        assert!(self.stored_record.is_some());
        self.started = true;
    }

    /// Takes the other nodes' answers to one round of probes, and returns the next step.
    pub fn round(&self, answers: &ProbeResults) -> Step {
        for (address, answer) in answers {
            match answer {
                // A refused probe is fatal only while this node does not know its cluster yet (it has no founding
                // record).
                Ok(a) if !a.refusal.is_empty() && self.stored_record.is_none() => {
                    return Step::Fail(format!("{address} refuses: {}", a.refusal));
                }
                Ok(a) if a.max_version < OLDEST && self.stored_record.is_none() => {
                    return Step::Fail(format!(
                        "{address} runs a build below cluster version {OLDEST}, with which this one cannot share a \
                         cluster: start a new cluster, and copy each database into it with pg_dump"
                    ));
                }
                Ok(a) if a.uuid == self.me.uuid => {
                    return Step::Fail(format!(
                        "{address} is this very node, which calls itself {}; spell its address as in --join",
                        self.me.address
                    ));
                }
                _ => {}
            }
        }

        match &self.stored_record {
            Some(record) => self.step_with_record(record, answers),
            None => self.step_without_record(answers),
        }
    }

    /// Returns an error message if the probe answers show that a node in the `--join` list belongs to another cluster.
    /// Used after this node has started. A store that advertises another address does not count, because a name may
    /// lead to it by accident for a while.
    pub fn stray(&self, answers: &ProbeResults) -> Option<String> {
        let cluster_id = self.stored_record.as_ref()?.cluster_id;
        let foreign = |(at, answer): &(String, Result<ProbeResponse, String>)| {
            let is_meant = |answer: &&ProbeResponse| answer.incarnation.as_ref().is_none_or(|it| it.address == *at);
            let answer = answer.as_ref().ok().filter(is_meant)?;
            let record = answer.record.as_ref().filter(|r| r.cluster_id != cluster_id)?;
            Some(format!(
                "this data directory belongs to cluster {cluster_id:x}, but {at} of --join to cluster {:x}: start it with the \
                 addresses of its own cluster, or with an empty directory",
                record.cluster_id
            ))
        };
        answers.iter().find_map(foreign)
    }

    /// Returns an error message if this node is a sole founder, and the caller's running cluster has a store at its address.
    pub fn forgotten_cluster(&self, request: &ProbeRequest) -> Option<String> {
        let me = &self.me.address;
        let cluster_id = request.incarnation.as_ref()?.cluster_id;
        let is_member = self.stored_record.as_ref().is_some_and(|record| record.cluster_id == cluster_id);
        let is_sole_founder = self.founders.iter().all(|founder| founder == me);
        if is_member || !is_sole_founder || request.member_address != *me {
            return None;
        }

        let caller = &request.address;
        Some(format!(
            "the running cluster {cluster_id:x} has a member at {me}, with another data directory, so this node \
             must not found another cluster there. If it is that member, start it with its old directory, or with an \
             empty one and --join {caller}. If it is not, its data is intact: give it another address with --listen, \
             or first remove the store at this address from that cluster with `flaredb ctl store remove`"
        ))
    }

    fn step_without_record(&self, answers: &ProbeResults) -> Step {
        if let Some(reason) = &self.conflict {
            return Step::Fail(reason.clone());
        }

        let records: Vec<_> =
            answers.iter().filter_map(|(address, a)| Some((address, a.as_ref().ok()?.record.as_ref()?))).collect();
        if let Some((first_address, record)) = records.first() {
            if let Some((address, other)) = records.iter().find(|(_, r)| r.cluster_id != record.cluster_id) {
                return Step::Fail(format!(
                    "{first_address} belongs to cluster {:x}, {address} to {:x}: --join must name one cluster",
                    record.cluster_id, other.cluster_id
                ));
            }
            return match record::regions(record) {
                Err(reason) => Step::Fail(format!("{first_address}: {reason}")),
                Ok(_) if record::store_of(record, &self.me.uuid).is_some() => Step::Sync((*record).clone()),
                Ok(_) => Step::Join((*record).clone()),
            };
        }

        if !self.founders.contains(&self.me.address) {
            return Step::Wait(format!(
                "{} is not in --join and waits for a founder of the cluster to answer with its record ({})",
                self.me.address,
                describe_unreachable(answers).unwrap_or("none holds one".into())
            ));
        }
        if let Some(reason) = describe_unreachable(answers) {
            return Step::Wait(format!("founding needs every founder: {reason}"));
        }
        if self.founders.first() != Some(&self.me.address) {
            return Step::Wait(format!("{} is to propose the founding record", self.founders[0]));
        }

        let others = answers.iter().filter_map(|(_, answer)| Some(answer.as_ref().ok()?.max_version));
        let proposal = Proposal { max_version: others.fold(self.proposal.max_version, u32::min), ..self.proposal };
        Step::Sync(record::compose(proposal, &self.initial_members(answers)))
    }

    /// Returns the new cluster's initial members, in order of address, each with the UUID that it has just reported.
    fn initial_members(&self, answers: &ProbeResults) -> Vec<Founder> {
        let uuid_at = |address: &String| match answers.iter().find(|(a, _)| a == address) {
            Some((_, Ok(answer))) => answer.uuid.clone(),
            _ => self.me.uuid.clone(),
        };
        self.founders.iter().map(|a| Founder { address: a.clone(), uuid: uuid_at(a) }).collect()
    }

    fn step_with_record(&self, record: &FoundingRecord, answers: &ProbeResults) -> Step {
        let Some(store) = record::store_of(record, &self.me.uuid) else {
            // The record does not list this node as an initial member. So the node was joining the cluster earlier, and
            // stopped before PD gave it a store id.
            return Step::Join(record.clone());
        };

        // A sole founder has nobody to wait for, even if its address has changed since it synced the record.
        if record.founders.len() == 1 {
            return Step::Start(store);
        }

        let mut holders = 1;
        let mut to_hand = Vec::new();
        let mut waiting = Vec::new();
        for founder in record.founders.iter().filter(|f| f.address != self.me.address) {
            let answer = answers.iter().find(|(address, _)| *address == founder.address).map(|(_, a)| a);
            let same = |r: &FoundingRecord| r.cluster_id == record.cluster_id;
            match answer {
                Some(Ok(a)) if a.uuid == founder.uuid => match &a.record {
                    Some(r) if same(r) && a.started => return Step::Start(store),
                    Some(r) if same(r) => holders += 1,
                    Some(r) => {
                        return Step::Fail(format!(
                            "{} holds the record of cluster {:x}, this node that of {:x}",
                            founder.address, r.cluster_id, record.cluster_id
                        ));
                    }
                    None => to_hand.push(founder.address.clone()),
                },
                // This initial member's address now answers with another UUID, so its data directory was wiped. It
                // cannot take part in any bootstrap any more, so there is no need to wait for it.
                Some(Ok(_)) => {}
                Some(Err(reason)) => waiting.push(format!("{} ({reason})", founder.address)),
                None => waiting.push(founder.address.clone()),
            }
        }

        let reason = format!("every founder must hold the record first; missing: {}", waiting.join(", "));
        if !to_hand.is_empty() {
            return Step::Hand(to_hand, reason);
        }
        if !waiting.is_empty() {
            return Step::Wait(reason);
        }

        if holders * 2 > record.founders.len() {
            return Step::Start(store);
        }
        Step::Fail(format!(
            "only {holders} of {} founders still have the data directory of cluster {:x}, which never ran: empty the \
             data directories of all founders and start again",
            record.founders.len(),
            record.cluster_id
        ))
    }
}

/// Describes the nodes that did not answer, with the reasons.
fn describe_unreachable(answers: &ProbeResults) -> Option<String> {
    let silent: Vec<_> = answers
        .iter()
        .filter_map(|(address, a)| a.as_ref().err().map(|reason| format!("{address} ({reason})")))
        .collect();
    (!silent.is_empty()).then(|| format!("no answer from {}", silent.join(", ")))
}

#[cfg(test)]
mod tests;
