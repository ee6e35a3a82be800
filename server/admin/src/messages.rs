//! Converts what PD and the nodes report into the API's messages.

use pd::admin::holds::PINNED;
use platform::admin_api::{self as api, duration_of_ms, time_of_ms};
use prost::Message;
use proto::{
    Timestamp,
    clock_history::ClockHistory,
    store::EncryptionCounts,
    wire::{self, RefusalCode},
};

use super::status::refusal_status;

pub(crate) fn cluster(status: wire::ClusterStatusResponse, serves_sql: bool) -> api::Cluster {
    let history = ClockHistory::from(status.clock_history.unwrap_or_default());
    let encryption = EncryptionCounts::of(status.stores.iter().filter_map(|status| status.store.as_ref()));
    let replication = status.replication.unwrap_or_default();
    api::Cluster {
        id: format!("{:016x}", status.cluster_id),
        ready: status.ready,
        serves_sql,
        stores: status.stores.into_iter().map(store).collect(),
        region_count: status.regions,
        regions_without_leader: status.regions_without_leader,
        replaced_store_ids: status.replaced_stores,
        replicas_to_rebuild: status.replicas_to_rebuild,
        pd: status.pd_leader.as_ref().map(replica),
        pd_term: status.pd_term,
        last_timestamp: status.last_timestamp,
        time: time_of_ms(history.unix_ms(Timestamp(status.last_timestamp))),
        unconfirmed_jump: duration_of_ms(history.unconfirmed_jump_ms()),
        gc_safe_point: status.safe_point.map_or(0, |safe_point| safe_point.refuse_below),
        version: status.version.unwrap_or_default().active,
        encryption: encryption.name().to_owned(),
        under_replicated_regions: replication.under_replicated_regions,
        lagging_store_ids: replication.lagging_stores,
    }
}

pub(crate) fn store(status: wire::StoreStatus) -> api::Store {
    let record = status.store.unwrap_or_default();
    let snapshots = status.snapshots.unwrap_or_default();
    let state = match record.state() {
        wire::StoreState::Up => api::StoreState::Up,
        wire::StoreState::Disconnected => api::StoreState::Disconnected,
        wire::StoreState::Down => api::StoreState::Down,
        wire::StoreState::Draining => api::StoreState::Draining,
        wire::StoreState::Removed => api::StoreState::Removed,
        wire::StoreState::Full => api::StoreState::Full,
        wire::StoreState::Damaged => api::StoreState::Damaged,
    };

    api::Store {
        id: record.id,
        state: state.into(),
        release: record.reported_build().release,
        address: record.address,
        sql_address: record.sql_address,
        http_address: record.http_address,
        labels: record.labels.into_iter().collect(),
        replica_count: status.regions,
        leader_count: status.leaders,
        silence: duration_of_ms(status.silent_ms),
        capacity_bytes: status.capacity_bytes,
        available_bytes: status.available_bytes,
        load: status.load.map(load),
        cpu_percent: status.cpu_percent,
        slow_score: status.slow_score,
        clock_skew_ms: status.clock_skew_ms,
        snapshots_sent: snapshots.sent,
        snapshots_received: snapshots.received,
        snapshots_running: snapshots.sending + snapshots.receiving,
        draining: status.draining || state == api::StoreState::Draining,
    }
}

pub(crate) fn may_stop(response: wire::MayStopResponse) -> api::MayStopResponse {
    let obstacle = |obstacle: wire::StopObstacle| api::StopObstacle {
        region_id: obstacle.region_id,
        current_voters: obstacle.current_voters,
        quorum: obstacle.quorum,
        unfit_voters: obstacle.unfit_voters.into_iter().map(unfit_voter).collect(),
        lacks_leader: obstacle.lacks_leader,
    };
    api::MayStopResponse {
        may_stop: response.may_stop,
        reason: response.reason,
        reserved: response.is_reserved,
        obstacles: response.obstacles.into_iter().map(obstacle).collect(),
        blocking_region_count: response.blocking_regions,
        unreplicated_region_count: response.unreplicated_regions,
    }
}

fn unfit_voter(voter: wire::UnfitVoter) -> api::UnfitVoter {
    let trouble = match voter.trouble() {
        wire::VoterTrouble::Silent | wire::VoterTrouble::Unconfirmed => api::VoterTrouble::Silent,
        wire::VoterTrouble::Unreachable => api::VoterTrouble::Unreachable,
        wire::VoterTrouble::Lagging => api::VoterTrouble::Lagging,
        wire::VoterTrouble::Rebuilding => api::VoterTrouble::Rebuilding,
        wire::VoterTrouble::Damaged => api::VoterTrouble::Damaged,
        wire::VoterTrouble::Stopping => api::VoterTrouble::Stopping,
    };
    api::UnfitVoter { store_id: voter.store_id, trouble: trouble.into() }
}

fn load(load: wire::RegionLoad) -> api::Load {
    api::Load {
        reads_per_second: load.reads_per_s,
        writes_per_second: load.writes_per_s,
        read_bytes_per_second: load.read_bytes_per_s,
        write_bytes_per_second: load.write_bytes_per_s,
    }
}

fn replica(peer: &wire::Peer) -> api::Replica {
    let role = match peer.role() {
        wire::PeerRole::Voter => api::ReplicaRole::Voter,
        wire::PeerRole::Learner => api::ReplicaRole::Learner,
        wire::PeerRole::IncomingVoter => api::ReplicaRole::IncomingVoter,
        wire::PeerRole::DemotingVoter => api::ReplicaRole::OutgoingVoter,
    };
    api::Replica { id: peer.id, store_id: peer.store_id, role: role.into(), ..api::Replica::default() }
}

fn epoch(epoch: wire::RegionEpoch) -> api::Epoch {
    api::Epoch { conf_version: epoch.conf_ver, version: epoch.version }
}

fn hold(hold: &wire::RegionHold) -> api::Hold {
    let pinned = hold.remaining_ms == PINNED;
    let remaining = if pinned { None } else { duration_of_ms(hold.remaining_ms) };
    api::Hold { pinned, remaining, leader_store_id: hold.leader_store }
}

/// Returns a region without its operator, and without the texts of its borders.
pub fn region(status: wire::RegionStatus) -> api::Region {
    let region = status.region.unwrap_or_default();
    let range = region.range.unwrap_or_default();
    let with_progress = |peer: &wire::Peer| match status.progress.iter().find(|progress| progress.peer_id == peer.id) {
        Some(progress) => api::Replica {
            entries_behind: status.committed_index.saturating_sub(progress.matched),
            needs_snapshot: progress.needs_snapshot,
            silent: !progress.active,
            ..replica(peer)
        },
        None => replica(peer),
    };

    api::Region {
        id: region.id,
        start_key: hex::encode(range.start_key),
        end_key: hex::encode(range.end_key),
        epoch: region.epoch.map(epoch),
        leader_store_id: status.leader.map_or(0, |leader| leader.store_id),
        replicas: region.peers.iter().map(with_progress).collect(),
        term: status.term,
        applied_index: status.applied_index,
        committed_index: status.committed_index,
        approximate_bytes: status.approximate_bytes,
        approximate_keys: status.approximate_keys,
        load: status.load.map(load),
        gateway_store_id: status.affinity.map_or(0, |affinity| affinity.gateway_store),
        violations: status.placement.map(|placement| placement.violations).unwrap_or_default(),
        hold: status.hold.as_deref().map(hold),
        ..api::Region::default()
    }
}

pub(crate) fn verification(region_id: u64, response: wire::VerifyRegionResponse) -> api::Verification {
    let outcome = match response.outcome() {
        wire::VerifyOutcome::Equal => api::VerificationOutcome::Equal,
        wire::VerifyOutcome::Differs => api::VerificationOutcome::Differs,
        wire::VerifyOutcome::Incomplete => api::VerificationOutcome::Incomplete,
    };
    let replica = |verdict: wire::ReplicaVerdict| api::VerifiedReplica {
        store_id: verdict.store_id,
        answered: verdict.answered,
        trouble: verdict.trouble,
        records: verdict.records,
    };
    let range = |range: wire::KeyRange| api::KeyRange {
        start_key: hex::encode(range.start_key),
        end_key: hex::encode(range.end_key),
    };
    let difference = |difference: wire::ReplicaDifference| api::Difference {
        store_id: difference.store_id,
        reference_store_id: difference.than_store_id,
        ranges: difference.ranges.into_iter().map(range).collect(),
        region: difference.region,
    };

    api::Verification {
        region_id,
        outcome: outcome.into(),
        epoch: response.region.and_then(|region| region.epoch).map(epoch),
        index: response.index,
        replicas: response.replicas.into_iter().map(replica).collect(),
        differences: response.differences.into_iter().map(difference).collect(),
    }
}

pub(crate) fn table_fault(fault: wire::TableFault) -> api::TableFault {
    let wire::TableFault { database, table, kind, object, detail } = fault;
    api::TableFault { database, table, kind, object, detail }
}

pub(crate) fn operator(status: wire::OperatorStatus) -> api::Operator {
    let state = match status.state() {
        wire::OperatorState::Running => api::OperatorState::Running,
        wire::OperatorState::Done => api::OperatorState::Done,
        wire::OperatorState::Cancelled => api::OperatorState::Cancelled,
        wire::OperatorState::Replaced => api::OperatorState::Replaced,
        wire::OperatorState::TimedOut => api::OperatorState::TimedOut,
        wire::OperatorState::Failed => api::OperatorState::Failed,
    };

    api::Operator {
        id: status.id,
        region_id: status.region_id,
        rule: status.rule,
        reason: status.reason,
        steps: status.steps,
        finished_steps: status.done,
        state: state.into(),
        outcome: status.outcome,
        age: duration_of_ms(status.age_ms),
        duration: if state == api::OperatorState::Running { None } else { duration_of_ms(status.ran_ms) },
    }
}

pub(crate) fn scheduler(status: wire::SchedulerStatus) -> api::Scheduler {
    api::Scheduler { name: status.name, enabled: status.enabled, description: status.does }
}

pub(crate) fn operation(operation: wire::Operation) -> api::Operation {
    let has_ended = operation.ended_unix_ms != 0;
    let state = match operation.failure.as_ref().map(wire::Refusal::code) {
        _ if !has_ended => api::OperationState::Running,
        None => api::OperationState::Succeeded,
        Some(RefusalCode::Cancelled) => api::OperationState::Cancelled,
        Some(_) => api::OperationState::Failed,
    };
    let failure = operation.failure.as_ref().map(|failure| refusal_status("", failure));

    api::Operation {
        id: operation.id,
        method: operation.method,
        state: state.into(),
        progress: operation.progress,
        error: failure.map(|status| api::Error { code: status.code().into(), message: status.message().to_owned() }),
        start_time: time_of_ms(operation.started_unix_ms),
        end_time: if has_ended { time_of_ms(operation.ended_unix_ms) } else { None },
        region_ids: operation.region_ids,
        operator_ids: operation.operator_ids,
        backup: if operation.result.is_empty() { None } else { api::Backup::decode(operation.result).ok() },
    }
}
