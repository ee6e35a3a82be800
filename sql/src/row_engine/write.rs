//! INSERT, UPDATE, DELETE and MERGE: the engine says what rows become, [`Target`] writes them.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, arrow::datum_at, values},
};
use kv::RowLockMode;
use parking_lot::Mutex;
use pg::{RowCheck, Value, WriteKind, Written};

use super::{
    family::{self, Member},
    fetch::Found,
    plan::RowChange,
    read,
    run::{Run, Tables},
    triggers::Triggers,
};
use crate::{
    counters::Counter,
    dml::{
        Pair, Target,
        conflict::{self, Arbiters},
        locking::{MAX_ROUNDS, changed_since, check_uncontended, restless},
        target::Change,
    },
    query::binder::rows_of,
    reader::Reader,
    work::Work,
};

/// Most rows that one statement changes when all of them are held until it ends.
const MAX_ROWS: usize = 1_000_000;
/// The SQLSTATE prefixes of data exceptions, constraints, policies and check options.
const VALUE_ERRORS: [&str; 4] = ["22", "23", "42501", "44"];

/// The rows that were written: those of the table, with what RETURNING knows of them.
pub(super) type Rows = Vec<(Vec<Datum>, Written)>;

/// Runs a write: how many rows it has written, and what it returns.
///
/// An error about the values of rows that were not locked counts only if no other transaction is changing these rows.
pub(super) async fn run(
    run: &Run<'_>,
    change: &RowChange,
    tables: &mut Tables,
    work: &Work<'_>,
) -> SqlResult<(usize, pg::Rows)> {
    let written = write(run, change, tables, work).await;
    if let Err(error) = &written
        && VALUE_ERRORS.iter().any(|class| error.sqlstate.0.starts_with(class))
    {
        let keys = std::mem::take(&mut *run.unlocked_rows.lock());
        if !keys.is_empty() {
            check_uncontended(work.reader.main(), &keys).await?;
        }
    }
    written
}

async fn write(
    run: &Run<'_>,
    change: &RowChange,
    tables: &mut Tables,
    work: &Work<'_>,
) -> SqlResult<(usize, pg::Rows)> {
    tracing::trace!(write_path = if run.columns.is_some() { "columns" } else { "rows" });
    let named = Member::named(change, work.settings);
    run.begin_events(change.events.iter().map(|kind| change.event(*kind)).collect()).await?;
    let rows = match change.kind {
        WriteKind::Merge => {
            let rows = merge(run, change, &named.target, (tables, work)).await?;
            named.shown(rows)?
        }
        WriteKind::Insert => {
            let written = written(run, (change, &named.target), tables, &work.reader).await?;
            family::insert(run, named, written, (tables, work)).await?
        }
        _ => family::change(run, named, (tables, work)).await?,
    };
    let checks = run.plan.parts.iter().any(|part| part.statement.checks_views());
    if checks && change.kind != WriteKind::Delete {
        let (values, new) = (Arc::clone(&tables.values), rows.iter().map(|(row, _)| row.clone()).collect::<Vec<_>>());
        run.on_thread(move |part, run| match part.statement.checks_views() {
            true => part.statement.check_views(run, &values, &new),
            false => Ok(()),
        })
        .await?;
    }

    let count = rows.len();
    if !change.returns {
        return Ok((count, Vec::new()));
    }
    let values = Arc::clone(&tables.values);
    let returned = run.on_thread(move |part, run| part.statement.returning(run, &values, rows)).await?;
    Ok((count, returned))
}

/// Keeps constraints after rows were changed, with the triggers of what foreign keys change further.
pub(super) async fn settle(run: &Run<'_>, table: &Table, work: &Work<'_>, pairs: Vec<Pair>) -> SqlResult<()> {
    let statements = Mutex::default();
    work.settle_with(table, || pairs, Some(&statements)).await?;
    for statement in statements.into_inner() {
        run.statement(statement).await?;
    }
    Ok(())
}

/// Writes rows that are changed, or takes those away that are deleted.
pub(super) async fn replace(
    (run, triggers): (&Run<'_>, &Triggers<'_, '_>),
    target: &Target,
    (tables, work): (&Tables, &Work<'_>),
    (written, changes): (Vec<Written>, Vec<Change>),
) -> SqlResult<Rows> {
    let (mut kept, mut changed) = (Vec::with_capacity(written.len()), Vec::with_capacity(changes.len()));
    let txn = work.reader.txn(target.table.storage_id);
    let locked = Vec::from_iter(changes.iter().map(|change| change.old_key.clone()));
    run.note_unlocked(&locked, work);
    let generated = triggers.generated()?;
    for part in triggers.parts(written.into_iter().zip(changes).collect()) {
        let (written, changes) = part.into_iter().unzip();
        let (written, mut changes) = triggers.before_changes(target, tables, written, changes).await?;
        let keys = Vec::from_iter(changes.iter().map(|change| change.old_key.clone()));
        if run.has_written(&target.table, &keys, work).await? {
            return Err(run.written_twice(triggers.kind));
        }
        changes.iter_mut().try_for_each(|change| generated.compute(&mut change.row, work))?;
        let certainty = work.certainty(target.table.storage_id);
        match triggers.kind {
            WriteKind::Delete => target.delete(txn, &changes, certainty).await?,
            _ => {
                run.check_rows(
                    RowCheck::Updated,
                    (&target.table, tables),
                    changes.iter().map(|change| &change.row).collect(),
                )
                .await?;
                target.update(txn, &changes, certainty, work.plant).await?;
            }
        }
        let counter = if triggers.kind == WriteKind::Delete { Counter::Deleted } else { Counter::Updated };
        work.reader.wrote(counter, &target.table, changes.len());
        kept.extend(written);
        changed.extend(changes);
    }
    let (written, changes) = (kept, changed);
    if changes.len() < locked.len() {
        txn.downgrade_unwritten(&locked).await;
    }
    match triggers.kind {
        // Rows that move to another partition are settled when they are there.
        WriteKind::Delete if run.change().is_some_and(|change| change.kind == WriteKind::Update) => {}
        WriteKind::Delete => run.queue_constraints(&target.table, || Pair::deleted(&changes)),
        _ => run.queue_constraints(&target.table, || Pair::updated(&changes)),
    }
    triggers.after_changes(tables, &written, &changes)?;
    Ok(changes.into_iter().map(|change| change.row).zip(written).collect())
}

/// MERGE: rows are deleted first, then changed, then inserted, so that a new row may have the key of one that goes.
async fn merge(
    run: &Run<'_>,
    change: &RowChange,
    target: &Target,
    (tables, work): (&mut Tables, &Work<'_>),
) -> SqlResult<Rows> {
    let mut reader = work.reader.clone();
    let mut round = 0;
    let merged = loop {
        let values = Arc::clone(&tables.values);
        run.functions.reset();
        let merged = run.on_thread(move |part, run| part.statement.run_merge(run, &values)).await?;
        run.functions.check_visibility(merged.len())?;
        let kept = tables.found.get(&change.oid).map(Vec::as_slice).unwrap_or_default();
        let mut newest = true;
        for (kind, mode) in [(WriteKind::Delete, RowLockMode::KeyWrite), (WriteKind::Update, RowLockMode::NoKeyWrite)] {
            let old = merged.iter().filter(|merged| merged.kind == kind).filter_map(|merged| kept.get(merged.row.old?));
            let keys: Vec<Bytes> = old.map(|found| found.key.clone()).collect();
            newest &= lock((target, work), &reader, &keys, mode).await?;
        }
        if newest {
            break merged;
        }
        round += 1;
        if round == MAX_ROUNDS {
            return Err(restless());
        }
        reader = read_again(run, merged.len(), (tables, work)).await?;
    };
    let mut rows = Vec::new();
    for kind in change.events.iter().rev() {
        let triggers = &Triggers::new(run, change, *kind);
        let of_kind = merged.iter().filter(|merged| merged.kind == triggers.kind);
        let written: Vec<Written> = of_kind.map(|merged| merged.row.clone()).collect();
        rows.extend(match triggers.kind {
            WriteKind::Insert => insert(run, (change, triggers), target, (tables, work), written).await?,
            kind => {
                let check = if kind == WriteKind::Delete { RowCheck::BeforeDelete } else { RowCheck::BeforeUpdate };
                let old =
                    written.iter().filter_map(|row| Some(&tables.found.get(&change.oid)?.get(row.old?)?.row)).collect();
                run.check_rows(check, (&target.table, tables), old).await?;
                let changes = becoming(kind, (change, target), tables, &written)?;
                replace((run, triggers), target, (tables, work), (written, changes)).await?
            }
        });
    }
    Ok(rows)
}

/// Reads the tables again, because one of the `rows` that were computed has changed. Returns what they were read through.
pub(super) async fn read_again(
    run: &Run<'_>,
    rows: usize,
    (tables, work): (&mut Tables, &Work<'_>),
) -> SqlResult<Reader> {
    // PostgreSQL, too, computes the changed row twice.
    if rows > 1 {
        run.functions.check_repeatable("in a statement that meets a concurrent change of one of its rows")?;
    }
    let reader = run.reader_after_wait(work);
    *tables = run.tables(&work.reading(reader.clone())).await?;
    Ok(reader)
}

pub(super) async fn insert(
    run: &Run<'_>,
    (change, triggers): (&RowChange, &Triggers<'_, '_>),
    target: &Target,
    (tables, work): (&Tables, &Work<'_>),
    written: Vec<Written>,
) -> SqlResult<Rows> {
    let updates_read =
        change.conflict.as_ref().is_some_and(|(_, updates)| *updates) && triggers.of_update().run_statements();
    let parts = if updates_read { triggers.of_update().parts(written) } else { triggers.parts(written) };
    let (mut written, mut rows, generated) = (Vec::new(), Vec::new(), triggers.generated()?);
    let (mut upserted, mut upserted_keys) = (Vec::new(), HashSet::new());
    for part in parts {
        let (part, first) = (triggers.before_rows(part).await?, rows.len());
        for one in &part {
            let mut row = vec![Datum::Null; target.table.columns.len()];
            put(target, &one.new, &mut row)?;
            generated.compute(&mut row, work)?;
            if let Some(at) = target.table.row_id() {
                row[at] = Datum::Int8(work.row_ids.next().await?);
            }
            rows.push(row);
        }
        written.extend(part);
        run.check_rows(RowCheck::Inserted, (&target.table, tables), rows[first..].iter().collect()).await?;
        if let Some((by, updates)) = &change.conflict {
            let part = (work, std::mem::take(&mut rows));
            upserted.extend(upsert((run, triggers), (by, *updates), target, tables, part, &mut upserted_keys).await?);
        } else {
            let (txn, certainty) = (work.reader.txn(target.table.storage_id), work.certainty(target.table.storage_id));
            target.insert(txn, &rows[first..], certainty).await?;
            work.reader.wrote(Counter::Inserted, &target.table, rows.len() - first);
        }
    }
    if change.conflict.is_some() {
        // RETURNING knows nothing of a row but its columns, and whether it is new.
        let blank = written.into_iter().next();
        return Ok(upserted
            .into_iter()
            .filter_map(|(row, is_new)| Some((row, blank.clone()?.after_conflict(is_new))))
            .collect());
    }
    run.queue_constraints(&target.table, || Pair::inserted(&rows));
    triggers.after_rows(&rows)?;
    Ok(rows.into_iter().zip(written).collect())
}

/// What DO UPDATE makes of rows of `table`. A partition may have its columns in another order than the table that the statement names.
async fn on_conflict(
    run: &Run<'_>,
    table: &Table,
    tables: &Tables,
    pairs: Vec<(Vec<Value>, Vec<Value>)>,
) -> SqlResult<Vec<Option<Vec<Value>>>> {
    let (values, table) = (Arc::clone(&tables.values), Arc::clone(table));
    run.on_thread(move |part, run| {
        let named = part.change.as_ref().map_or(&table, |change| &change.table);
        let places = |from: &Table, to: &Table| {
            Vec::from_iter(
                to.visible().filter_map(|(_, column)| from.visible().position(|(_, known)| known.name == column.name)),
            )
        };
        let (as_named, as_own) = (places(&table, named), places(named, &table));
        let ordered = |mut row: Vec<Value>, places: &[usize]| {
            Vec::from_iter(places.iter().map(|at| std::mem::replace(&mut row[*at], Value::Null)))
        };
        let pairs = pairs.into_iter().map(|(old, excluded)| (ordered(old, &as_named), ordered(excluded, &as_named)));
        let updated = part.statement.run_conflicts(run, &values, pairs.collect())?;
        Ok(updated.into_iter().map(|row| row.map(|row| ordered(row, &as_own))).collect())
    })
    .await
}

/// INSERT … ON CONFLICT: the written rows, and whether each is new. `written_keys` collects the rows of the whole INSERT.
async fn upsert(
    (run, triggers): (&Run<'_>, &Triggers<'_, '_>),
    (by, updates): (&Arbiters, bool),
    target: &Target,
    tables: &Tables,
    (work, rows): (&Work<'_>, Vec<Vec<Datum>>),
    written_keys: &mut HashSet<Bytes>,
) -> SqlResult<Vec<(Vec<Datum>, bool)>> {
    let (txn, certainty) = (work.reader.txn(target.table.storage_id), work.certainty(target.table.storage_id));
    let met = conflict::meet(target, by, updates, txn, rows, certainty).await?;
    let keys = met.pairs().iter().map(|pair| target.codec.key(&pair.old)).collect::<SqlResult<Vec<Bytes>>>()?;
    run.note_unlocked(&keys, work);
    if keys.iter().any(|key| written_keys.contains(key)) {
        return Err(conflict::twice());
    }
    if run.has_earlier_part() && run.has_written(&target.table, &keys, work).await? {
        return Err(run.written_twice(WriteKind::Update));
    }
    run.check_rows(RowCheck::BeforeUpdate, (&target.table, tables), met.pairs().iter().map(|pair| &pair.old).collect())
        .await?;
    let visible = |row: &[Datum]| read::visible(&target.table, row);
    let pairs = met.pairs().iter().map(|pair| Ok((visible(&pair.old)?, visible(&pair.excluded)?)));
    let pairs = pairs.collect::<SqlResult<Vec<_>>>()?;
    let updated = on_conflict(run, &target.table, tables, pairs).await?;
    let mut changed = Vec::with_capacity(updated.len());
    let old = met.pairs().iter().map(|pair| visible(&pair.old)).collect::<SqlResult<Vec<_>>>()?;
    let of_update = triggers.of_update();
    let (updated, generated) = (of_update.before_updates(&old, updated).await?, of_update.generated()?);
    for (pair, new) in met.pairs().iter().zip(updated) {
        let mut row = pair.old.clone();
        changed.push(match new {
            None => None,
            Some(new) => {
                put(target, &new, &mut row)?;
                generated.compute(&mut row, work)?;
                Some(row)
            }
        });
    }
    run.check_rows(RowCheck::Updated, (&target.table, tables), changed.iter().flatten().collect()).await?;
    let after = changed.iter().zip(old).filter_map(|(new, old)| Some((old, visible(new.as_ref()?))));
    let after = after.map(|(old, new)| Ok((Some(old), Some(new?)))).collect::<SqlResult<Vec<_>>>()?;
    let resolved = met.resolve(target, changed);
    let fresh: Vec<Vec<Datum>> = resolved.fresh().cloned().collect();
    let pairs = work.links.as_ref().map(|_| resolved.pairs());
    let rows = resolved.write(target, by, txn, certainty, work.plant).await?;
    work.reader.wrote(Counter::Inserted, &target.table, fresh.len());
    work.reader.wrote(Counter::Updated, &target.table, rows.len() - fresh.len());
    run.queue_constraints(&target.table, || pairs.unwrap_or_default());
    of_update.after(|| Ok(after))?;
    triggers.after_rows(&fresh)?;
    let fresh = fresh.iter().map(|row| target.codec.key(row)).collect::<SqlResult<HashSet<Bytes>>>()?;
    let keys = rows.iter().map(|row| target.codec.key(row)).collect::<SqlResult<Vec<Bytes>>>()?;
    written_keys.extend(keys.iter().cloned());
    Ok(rows.into_iter().zip(keys.iter().map(|key| fresh.contains(key))).collect())
}

pub(super) fn put(target: &Target, new: &[Value], row: &mut [Datum]) -> SqlResult<()> {
    for ((at, column), value) in target.table.visible().zip(new) {
        row[at] = values::datum(value.clone(), column.column_type)?;
    }
    Ok(())
}

/// The rows that a statement writes, as of a snapshot. 54000 for more than [`MAX_ROWS`] that come from columns.
pub(super) async fn written(
    run: &Run<'_>,
    (change, target): (&RowChange, &Target),
    tables: &mut Tables,
    reader: &Reader,
) -> SqlResult<Vec<Written>> {
    let Some(plan) = &run.columns else {
        let values = Arc::clone(&tables.values);
        run.functions.reset();
        let written = run.on_thread(move |part, run| part.statement.run_write(run, &values)).await?;
        return run.functions.check_visibility(written.len()).map(|()| written);
    };
    let width = if change.kind == WriteKind::Insert { 0 } else { target.table.columns.len() };
    let (mut found, mut places, mut rows) = (Vec::new(), HashMap::new(), Vec::new());
    let mut source = plan.start(reader.clone()).await?;
    while let Some(batch) = source.next_batch().await? {
        if rows.len() + batch.num_rows() > MAX_ROWS {
            let message = format!("a statement of this form changes at most {MAX_ROWS} rows");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let (old, new) = batch.columns().split_at(width.min(batch.num_columns()));
        for (at, mut row) in rows_of(new, &plan.forms[old.len()..], batch.num_rows())?.into_iter().enumerate() {
            if width > 0 {
                let before = old.iter().map(|column| datum_at(column, at)).collect::<SqlResult<Vec<Datum>>>()?;
                let key = target.codec.key(&before)?;
                let place = *places.entry(key.clone()).or_insert_with(|| {
                    found.push(Found { key, row: before });
                    found.len() - 1
                });
                row.push(Value::Int8(place as i64));
            }
            rows.push(row);
        }
    }
    let visible = found.iter().map(|found| read::visible(&target.table, &found.row)).collect::<SqlResult<_>>()?;
    tables.values = Arc::new(HashMap::from([(change.oid, visible)]));
    tables.found.insert(change.oid, found);
    run.on_thread(move |part, _| Ok(part.statement.written(rows))).await
}

/// What becomes of rows that are there.
pub(super) fn becoming(
    kind: WriteKind,
    (change, target): (&RowChange, &Target),
    tables: &Tables,
    written: &[Written],
) -> SqlResult<Vec<Change>> {
    let kept = tables.found.get(&change.oid).map(Vec::as_slice).unwrap_or_default();
    let mut changes = Vec::with_capacity(written.len());
    for one in written {
        let Some(old) = one.old.and_then(|old| kept.get(old)) else { continue };
        let mut row = old.row.clone();
        put(target, &one.new, &mut row)?;
        let before = if kind == WriteKind::Delete { Vec::new() } else { target.kept(&old.row) };
        changes.push(Change { old_key: old.key.clone(), old: before, row });
    }
    Ok(changes)
}

/// [`Target::check_before_wait`], with generated columns and policies.
pub(super) async fn check_before_wait(
    (run, triggers): (&Run<'_>, &Triggers<'_, '_>),
    target: &Target,
    (tables, work): (&Tables, &Work<'_>),
    changes: &[Change],
    blocked: &Bytes,
) -> SqlResult<()> {
    let mut changes = Vec::from_iter(changes.iter().filter(|change| change.old_key <= *blocked).cloned());
    let generated = triggers.generated()?;
    changes.iter_mut().try_for_each(|change| generated.compute(&mut change.row, work))?;
    let rows = Vec::from_iter(changes.iter().map(|change| &change.row));
    run.check_rows(RowCheck::Updated, (&target.table, tables), rows).await?;
    target.check_before_wait(&changes, blocked)
}

/// Locks rows, where that is wanted; `false` when one of them has changed since the reader's snapshot.
pub(super) async fn lock(
    (target, work): (&Target, &Work<'_>),
    reader: &Reader,
    keys: &[Bytes],
    mode: RowLockMode,
) -> SqlResult<bool> {
    let storage_id = target.table.storage_id;
    let Some(locking) = work.locking(storage_id) else { return Ok(true) };
    let txn = reader.txn(storage_id);
    let locked = locking.lock(txn, keys, mode, false).await?;
    Ok(!changed_since(txn, &locked).await?)
}
