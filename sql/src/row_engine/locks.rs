//! FOR UPDATE and its kin: the rows that a statement picks are locked before it runs.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use catalog::error::{SqlError, SqlResult};
use pg::tree::WaitPolicy;

use super::run::{Run, Tables};
use crate::{
    dml::locking::{MAX_ROUNDS, changed_since, restless},
    query::binder::{mode, on_locked},
    work::Work,
};

/// Locks them. When one has changed since the snapshot, or may not be had, the statement picks again.
pub(super) async fn lock(run: &Run<'_>, tables: &mut Tables, work: &Work<'_>) -> SqlResult<()> {
    let locking = work.locking.as_ref().ok_or_else(|| SqlError::internal("a statement without a way to lock rows"))?;
    let mut reader = work.reader.clone();
    let mut locked: HashSet<(Bytes, kv::RowLockMode)> = HashSet::new();
    for _ in 0..MAX_ROUNDS {
        let (plan, values) = (Arc::clone(&run.plan), Arc::clone(&tables.values));
        let marked = run.on_thread(move |part, run| plan.parts.last().unwrap_or(part).statement.marked(run, &values));
        let (mut changed, mut left_out) = (false, false);
        // A skipped row changes what the other clauses pick, so they lock only when no row is skipped any more.
        let mut clauses = marked.await?;
        clauses.sort_by_key(|marked| marked.wait != WaitPolicy::Skip);
        for marked in clauses {
            if left_out && marked.wait != WaitPolicy::Skip {
                break;
            }
            let Some((oid, table)) = run.plan.tables.iter().find(|(oid, _)| *oid == marked.table) else { continue };
            let found = tables.found.get(oid).map(Vec::as_slice).unwrap_or_default();
            let keys = marked.rows.iter().filter_map(|at| found.get(*at)).map(|row| row.key.clone());
            let keys: Vec<Bytes> = keys.filter(|key| !locked.contains(&(key.clone(), mode(marked.strength)))).collect();
            if keys.is_empty() {
                continue;
            }
            let txn = reader.txn(table.storage_id);
            let rows = locking.lock_as(txn, table, &keys, mode(marked.strength), on_locked(marked.wait)).await?;
            changed |= changed_since(txn, &rows).await?;
            for (key, row) in keys.into_iter().zip(&rows) {
                left_out |= row.skipped;
                if row.skipped {
                    run.left_out.lock().insert(key)
                } else {
                    locked.insert((key, mode(marked.strength)))
                };
            }
        }
        run.functions.check_repeatable("in the conditions or the order of a query with a locking clause")?;
        if !changed && !left_out {
            return Ok(());
        }
        if changed {
            reader = reader.at_fresh_snapshot();
        }
        *tables = run.tables(&work.reading(reader.clone())).await?;
    }
    Err(restless())
}
