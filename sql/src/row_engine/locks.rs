//! FOR UPDATE and its kin: the rows that a statement picks are locked before it runs.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    directory::words,
    error::{SqlError, SqlResult},
    names,
};
use kv::OnLocked;

use super::run::{Run, Tables};
use crate::{
    dml::locking::{MAX_ROUNDS, changed_since, restless},
    query::binder::mode,
    work::Work,
};

/// Locks them. When one has changed since the snapshot, or may not be had, the statement picks again.
pub(super) async fn lock(run: &Run<'_>, tables: &mut Tables, work: &Work<'_>) -> SqlResult<()> {
    let locking = work.locking.as_ref().ok_or_else(|| SqlError::internal("a statement without a way to lock rows"))?;
    let texts = names::texts(&run.plan.sql, &run.plan.catalog);
    let of_all = on_locked(&texts).ok();
    let mut reader = work.reader.clone();
    let mut locked: HashSet<Bytes> = HashSet::new();
    for _ in 0..MAX_ROUNDS {
        let (plan, values) = (Arc::clone(&run.plan), Arc::clone(&tables.values));
        let marked = run.on_thread(move |part, run| plan.parts.last().unwrap_or(part).statement.marked(run, &values));
        let (mut changed, mut left_out) = (false, false);
        for marked in marked.await? {
            let Some((oid, table)) = run.plan.tables.iter().find(|(oid, _)| *oid == marked.table) else { continue };
            let found = tables.found.get(oid).map(Vec::as_slice).unwrap_or_default();
            let keys = marked.rows.iter().filter_map(|at| found.get(*at)).map(|row| row.key.clone());
            let keys: Vec<Bytes> = keys.filter(|key| !locked.contains(key)).collect();
            if keys.is_empty() {
                continue;
            }
            let on_locked = of_all.map_or_else(|| on_locked(&reaching(table, &texts, &run.plan.catalog)), Ok)?;
            let txn = reader.txn(table.storage_id);
            let rows = locking.lock_as(txn, table, &keys, mode(marked.strength), on_locked).await?;
            changed |= changed_since(txn, &rows).await?;
            for (key, row) in keys.into_iter().zip(&rows) {
                left_out |= row.skipped;
                if row.skipped {
                    run.left_out.lock().insert(key)
                } else {
                    locked.insert(key)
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

/// The statements in these texts that may lock rows of a table. A statement that names only other plain tables cannot.
fn reaching(table: &Table, texts: &[String], catalog: &CatalogSnapshot) -> Vec<String> {
    let may_reach = |statement: &&str| {
        let words = words(statement);
        let named = Vec::from_iter(catalog.tables().filter(|known| words.contains(&known.name)));
        named.is_empty()
            || words.contains("execute")
            || statement.contains(&table.name)
            || named.iter().any(|known| known.id == table.id || known.family.has_others_rows())
            || catalog.of_kind(pg::ObjectKind::View).any(|view| words.contains(&view.name))
    };
    texts.iter().flat_map(|text| text.split(';')).filter(may_reach).map(str::to_owned).collect()
}

/// What the locking clauses of these texts say of rows that others hold. An analysed statement does not tell, so all must say the same: 0A000.
pub(super) fn on_locked(texts: &[String]) -> SqlResult<OnLocked> {
    let (mut clauses, mut skip, mut refuse) = (0, 0, 0);
    for text in texts {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
        let count = |words: &[&str]| words.iter().map(|words| text.matches(words).count()).sum::<usize>();
        clauses += count(&[" for update", " for no key update", " for share", " for key share"]);
        skip += count(&[" skip locked"]);
        refuse += count(&[" nowait"]);
    }
    match (skip, refuse) {
        (0, 0) => Ok(OnLocked::Wait),
        (skip, 0) if skip == clauses => Ok(OnLocked::Skip),
        (0, refuse) if refuse == clauses => Ok(OnLocked::Refuse),
        _ => Err(SqlError::unsupported("a statement whose row locks wait and do not wait")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_clauses_say_the_same_of_locked_rows() {
        let said = |texts: &[&str]| on_locked(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        assert_eq!(said(&["SELECT 1"]).unwrap(), OnLocked::Wait);
        assert_eq!(said(&["SELECT a FROM t FOR UPDATE"]).unwrap(), OnLocked::Wait);
        assert_eq!(said(&["SELECT a FROM t\n FOR  UPDATE OF t SKIP\tLOCKED"]).unwrap(), OnLocked::Skip);
        assert_eq!(said(&["SELECT f()", "(SELECT a FROM t FOR SHARE NOWAIT)"]).unwrap(), OnLocked::Refuse);
        assert!(said(&["SELECT a FROM t FOR UPDATE", "SELECT a FROM t FOR UPDATE SKIP LOCKED"]).is_err());
    }
}
