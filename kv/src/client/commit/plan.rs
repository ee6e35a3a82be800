//! Plans a commit: a pure function from a transaction's facts to three choices.
//!
//! | choice | question |
//! |---|---|
//! | [`Floor`] | Which timestamp must the commit exceed, and who fetches it? |
//! | [`LockProtection`] | What proves that rows which were locked but not written are still locked at the commit? |
//! | [`Protocols`] | Which request decides the commit? |
//!
//! A plan is a commit's first attempt. A leader may still decline it, and the committer then falls back to two phases.
//! `kv/testscripts/commit_plan` is the specification, with one case a line.

use std::time::Duration;

use super::committer::Protocols;
use crate::concurrency::row_locks::LOCK_LEASE_DURATION;

/// Maximum number of keys in an async commit. The primary lock lists them all, and a resolver has to check each.
const MAX_ASYNC_COMMIT_KEYS: usize = 256;
/// Maximum total bytes of an async commit's keys, which the primary lock lists.
const MAX_ASYNC_COMMIT_KEY_BYTES: usize = 16 << 10;
/// Maximum total bytes of an async commit's values. Flow control may delay more for long, and no reader can pass the
/// locks of an async commit.
const MAX_ASYNC_COMMIT_VALUE_BYTES: usize = 1 << 20;

/// All that a commit's plan depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitFacts {
    /// The number of written keys.
    pub keys: usize,
    /// Their total length.
    pub key_bytes: usize,
    /// The total length of their values.
    pub value_bytes: usize,
    /// Whether the writes already lie at the stores as locks.
    pub has_spilled: bool,
    /// Whether the shortcut is switched on.
    pub allows_async_commit: bool,
    /// Whether PD is on another node, and one store leads all keys of a small commit.
    pub can_leader_ask_pd: bool,
    /// Whether a serializable transaction has reads to validate.
    pub has_reads: bool,
    /// Whether the transaction is serializable.
    pub is_serializable: bool,
    /// Whether the transaction's snapshot is later than its start timestamp. Its reads can then be validated at it.
    pub has_late_snapshot: bool,
    /// The rows that are locked but not written.
    pub unwritten_locks: UnwrittenLocks,
    /// What may have happened since the transaction's snapshot, and must precede its commit.
    pub predecessors: Predecessors,
}

/// What a commit must follow, although it may be later than the transaction's snapshot. Each needs a new timestamp from
/// PD: one more than a timestamp that was seen could run ahead of PD, and later snapshots would then miss the commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Predecessors {
    /// All transactions that have ended before COMMIT was sent, as a transaction block promises.
    pub ended_transactions: bool,
    /// What a later statement of the transaction has read at its own snapshot.
    pub renewed_snapshot: bool,
    /// The version of a locked row that is newer than the snapshot.
    pub locked_version: bool,
    /// The earlier owners of a row lock, who may have left no version in that row.
    pub lock_owners: bool,
    /// The commit of a sequence's reserve. A snapshot with a drawn value but without that would repeat the value.
    pub sequence_reserve: bool,
    /// The concurrent writes that a serializable transaction has missed, if it cannot be ordered before them.
    pub missed_writes: bool,
}

/// The state of the rows that a transaction has locked but not written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnwrittenLocks {
    /// There are none.
    #[default]
    None,
    /// They are too many for leases, one cannot have any, or the shortcut is switched off.
    Unleasable,
    /// They can have leases. One has none now, or its end cannot be told to a leader, whose clock is unknown.
    Unleased,
    /// All have leases, and the oldest has this age.
    Leased(Duration),
}

/// How a transaction commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitPlan {
    /// The source of the commit timestamp's lower bound.
    pub floor: Floor,
    /// The protection of the rows that are locked but not written.
    pub locks: LockProtection,
    /// The protocols to try.
    pub protocols: Protocols,
}

/// The source of a commit timestamp's lower bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Floor {
    /// The transaction's snapshot, which costs no request.
    Snapshot,
    /// A timestamp that the client fetches from PD before the prewrites.
    Pd,
    /// A timestamp that the leader fetches from PD. That saves a round trip if PD runs on the leader's node.
    Leader,
}

/// What proves that the rows which are locked but not written are still locked at the commit timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockProtection {
    /// There are no such rows.
    NotNeeded,
    /// Their leases. Each leader chooses its timestamp before these end, or falls back to two phases.
    Lease,
    /// Their leases, which are renewed first. That shares its round trip with the request to PD.
    RenewedLease,
    /// A check between the two phases, after the commit timestamp is fetched.
    Check,
}

/// Returns the plan for a transaction with writes.
pub fn plan_commit(facts: &CommitFacts) -> CommitPlan {
    if facts.has_spilled {
        let has_locks = facts.unwritten_locks != UnwrittenLocks::None;
        let locks = if has_locks { LockProtection::Check } else { LockProtection::NotNeeded };
        return CommitPlan { floor: Floor::Pd, locks, protocols: Protocols::SecondPhase };
    }

    let needs_new_ts = needs_new_timestamp(facts);
    let locks = protect_locks(facts.unwritten_locks, needs_new_ts);
    let floor = if !needs_new_ts {
        Floor::Snapshot
    } else if can_leader_fetch_floor(facts, locks) {
        Floor::Leader
    } else {
        Floor::Pd
    };
    CommitPlan { floor, locks, protocols: choose_protocols(facts, locks) }
}

fn needs_new_timestamp(facts: &CommitFacts) -> bool {
    // Reads need a timestamp for their validation, and leases might not outlast a later request for it.
    let uses_leases = matches!(facts.unwritten_locks, UnwrittenLocks::Unleased | UnwrittenLocks::Leased(_));
    let lacks_validation_ts = uses_leases && facts.has_reads && !facts.has_late_snapshot;
    lacks_validation_ts || facts.predecessors != Predecessors::default()
}

fn protect_locks(locks: UnwrittenLocks, asks_pd_first: bool) -> LockProtection {
    // A lease is at least one round trip old. It must last for one more, or for two if PD is asked first.
    let max_age = if asks_pd_first { LOCK_LEASE_DURATION / 4 } else { LOCK_LEASE_DURATION * 2 / 5 };
    match locks {
        UnwrittenLocks::None => LockProtection::NotNeeded,
        UnwrittenLocks::Unleasable => LockProtection::Check,
        UnwrittenLocks::Leased(age) if age < max_age => LockProtection::Lease,
        UnwrittenLocks::Leased(_) | UnwrittenLocks::Unleased => LockProtection::RenewedLease,
    }
}

/// A serializable client needs the timestamp itself. So does one that has to send another request first anyway.
fn can_leader_fetch_floor(facts: &CommitFacts, locks: LockProtection) -> bool {
    let needs_no_request = matches!(locks, LockProtection::NotNeeded | LockProtection::Lease);
    facts.can_leader_ask_pd && !facts.is_serializable && needs_no_request
}

fn choose_protocols(facts: &CommitFacts, locks: LockProtection) -> Protocols {
    let is_small = facts.keys <= MAX_ASYNC_COMMIT_KEYS
        && facts.key_bytes <= MAX_ASYNC_COMMIT_KEY_BYTES
        && facts.value_bytes <= MAX_ASYNC_COMMIT_VALUE_BYTES;
    if locks == LockProtection::Check {
        Protocols::TwoPc
    } else if is_small && facts.allows_async_commit {
        Protocols::OnePcOrAsync
    } else {
        Protocols::OnePcOrTwoPc
    }
}
