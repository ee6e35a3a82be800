//! Refusals (0A000) for statements that this engine would store otherwise than PostgreSQL.
//!
//! The engine computes all rows from a copy of the tables before it writes the first, and computes again after a lock wait. The guards
//! see when that order matters. `tests/known_failures.txt` lists the kinds.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
};
use pg::WriteKind;

use super::{RowChange, RowPlan, run::Run};
use crate::work::Work;

/// Counts what the functions do that one run of a statement calls, at any depth.
#[derive(Debug)]
pub struct FunctionAccess {
    /// The calling statement.
    plan: Arc<RowPlan>,
    /// Statements of VOLATILE functions that read what the calling statement writes.
    target_reads: AtomicU64,
    /// Statements that write.
    writes: AtomicU64,
}

impl FunctionAccess {
    pub(super) fn new(plan: &Arc<RowPlan>) -> Arc<Self> {
        Arc::new(FunctionAccess { plan: Arc::clone(plan), target_reads: 0.into(), writes: 0.into() })
    }

    /// Records a statement of a function.
    pub fn record(&self, inner: &RowPlan, is_volatile: bool) {
        let reads_target = is_volatile && self.plan.changes().any(|change| reads(inner, change));
        self.target_reads.fetch_add(reads_target.into(), Ordering::Relaxed);
        self.writes.fetch_add(inner.changes().count() as u64, Ordering::Relaxed);
    }

    /// Starts to count anew, before rows are computed.
    pub(super) fn reset(&self) {
        self.target_reads.store(0, Ordering::Relaxed);
        self.writes.store(0, Ordering::Relaxed);
    }

    /// 0A000 when functions have read the target while several `rows` were computed: each call must see the rows before its own.
    pub(super) fn check_visibility(&self, rows: usize) -> SqlResult<()> {
        let is_per_row = || self.plan.parts.iter().any(|part| part.statement.calls_users_per_row());
        if rows < 2 || self.target_reads.load(Ordering::Relaxed) < 2 || !is_per_row() {
            return Ok(());
        }
        Err(SqlError::unsupported("a volatile function that reads the rows that its statement writes")
            .with_hint("Write one row in each statement, or declare the function STABLE if it need not see them."))
    }

    /// 0A000 when functions have written while rows were computed that are about to be computed again. `place` says where they stand.
    pub(super) fn check_repeatable(&self, place: &str) -> SqlResult<()> {
        match self.writes.load(Ordering::Relaxed) {
            0 => Ok(()),
            _ => Err(SqlError::unsupported(format!("a function that writes, {place},"))
                .with_hint("Lock the rows with a SELECT ... FOR UPDATE of its own first.")),
        }
    }
}

/// Whether `plan` reads a column that `change` assigns, or aggregates or sorts a table whose rows it adds or removes.
///
/// A plain lookup in such a table passes: policies and generators of unique codes make them, and seldom meet the written rows.
fn reads(plan: &RowPlan, change: &RowChange) -> bool {
    let is_member = |oid: &u32| change.members.iter().any(|(member, _)| member == oid);
    let is_target = |oid: &u32| is_member(oid) || plan.families.get(oid).is_some_and(|all| all.iter().any(is_member));
    let assigned = || Vec::from_iter(change.assigned.iter().map(|at| change.table.columns[*at].name.clone()));
    plan.parts.iter().any(|part| {
        let mut targets = part.scans.iter().map(|scan| scan.table).filter(is_target);
        targets.any(|oid| match change.kind {
            WriteKind::Update => part.statement.reads_columns(oid, &assigned()),
            _ => part.statement.aggregates_or_sorts(),
        })
    })
}

impl Run<'_> {
    /// Whether the statement, or a function or trigger of it, has written one of these rows since the tables were read.
    pub async fn has_written(&self, table: &Table, keys: &[Bytes], work: &Work<'_>) -> SqlResult<bool> {
        let Some(view) = &self.view else { return Ok(false) };
        let (before, now) = (view.txn(table.storage_id), work.reader.txn(table.storage_id));
        Ok(match now.has_spilled() {
            true => before.get_many(keys).await? != now.get_many(keys).await?,
            false => keys.iter().any(|key| before.own(key) != now.own(key)),
        })
    }

    /// The error for a row that [`Run::has_written`]: 0A000 with several writing parts, otherwise PostgreSQL's 27000.
    pub fn written_twice(&self, kind: WriteKind) -> SqlError {
        if self.has_earlier_part() {
            return SqlError::unsupported("changing one row in two parts of a WITH statement");
        }
        let verb = if kind == WriteKind::Delete { "deleted" } else { "updated" };
        let message =
            format!("tuple to be {verb} was already modified by an operation triggered by the current command");
        SqlError::new(SqlState("27000"), message).with_hint(
            "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.",
        )
    }
}
