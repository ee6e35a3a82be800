//! The golden table of commit plans: each command lists a transaction's facts, and prints its plan.

use std::time::Duration;

use goldenscript::ArgumentConsumer;

use super::script::{Outcome, key, rest};
use crate::client::commit::plan::{CommitFacts, CommitPlan, UnwrittenLocks, plan_commit};

pub(super) struct Script;

impl super::script::Script for Script {
    /// Script command: `plan FACT… [keys=N] [key_bytes=N] [value_bytes=N] [lease_ms=AGE]`.
    fn command(&mut self, _: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let mut facts = CommitFacts {
            keys: key(args, "keys")?,
            key_bytes: key(args, "key_bytes")?,
            value_bytes: key(args, "value_bytes")?,
            allows_async_commit: true,
            ..CommitFacts::default()
        };
        if let age_ms @ 1.. = key(args, "lease_ms")? {
            facts.unwritten_locks = UnwrittenLocks::Leased(Duration::from_millis(age_ms));
        }

        for fact in rest(args) {
            match fact.as_str() {
                "spilled" => facts.has_spilled = true,
                "async_commit_off" => facts.allows_async_commit = false,
                "leader_can_ask_pd" => facts.can_leader_ask_pd = true,
                "reads" => facts.has_reads = true,
                "serializable" => facts.is_serializable = true,
                "late_snapshot" => facts.has_late_snapshot = true,
                "unleasable" => facts.unwritten_locks = UnwrittenLocks::Unleasable,
                "unleased" => facts.unwritten_locks = UnwrittenLocks::Unleased,
                "ended_transactions" => facts.predecessors.ended_transactions = true,
                "renewed_snapshot" => facts.predecessors.renewed_snapshot = true,
                "locked_version" => facts.predecessors.locked_version = true,
                "lock_owners" => facts.predecessors.lock_owners = true,
                "sequence_reserve" => facts.predecessors.sequence_reserve = true,
                "missed_writes" => facts.predecessors.missed_writes = true,
                _ => return Err(format!("{fact} is no fact").into()),
            }
        }

        let CommitPlan { floor, locks, protocols } = plan_commit(&facts);
        Ok(format!("floor={floor:?} locks={locks:?} protocols={protocols:?}"))
    }
}
