//! INSERT … SELECT, UPDATE and DELETE of any number of rows: they are changed while more are still read.
//!
//! ```text
//!   source ─► the first chunk ─► the source has ended: its rows are changed, as few rows always are
//!                └─► there is more: the source reads on, without what is written ─► chunk ─► lock, change, make room ─► chunk ─► …
//! ```
//!
//! An INSERT with more than one chunk is a bulk load where the table allows one ([`Loads`]).
//!
//! When a locked row of a later chunk has changed since the snapshot, the changes are taken back, and everything is looked for again
//! at a newer one; where rows were spilled they stay locked.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    sync::atomic::{AtomicBool, Ordering},
};

use arrow::record_batch::RecordBatch;
use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, arrow::datum_at},
};
use kv::{RowLockMode, Savepoint, Txn};

use super::{
    Loads, Target,
    foreign::Later,
    locking::{MAX_ROUNDS, changed_since, restless},
    target::Change as RowChange,
};
use crate::{
    counters::Counter,
    query::{Rows, binder::Plan},
    reader::Reader,
    work::Work,
};

/// Rows of a chunk at most.
const CHUNK_ROWS: usize = 8192;
/// And bytes of them, as they come from the source.
const CHUNK_BYTES: usize = 4 << 20;
/// Rows that one statement with a join changes at most: it remembers which it has changed, some 20 bytes each.
const MAX_JOINED: usize = 5_000_000;

/// A statement that changes rows.
pub struct Streamed<'a> {
    /// Its rows; see [`crate::query::binder::write`].
    pub plan: &'a Plan,
    /// What it works with.
    pub work: &'a Work<'a>,
    /// What its source reads through: [`Reader::as_statement`].
    pub reader: &'a Reader,
    /// The table.
    pub target: &'a Target,
    /// Set before the first write. From then on the statement cannot begin again in another way.
    pub has_written: &'a AtomicBool,
}

/// The next batches of a statement's source, about a chunk of them; `true` when they are the last.
async fn chunk(source: &mut Rows) -> SqlResult<(Vec<RecordBatch>, bool)> {
    let (mut batches, mut rows, mut bytes) = (Vec::new(), 0, 0);
    while rows < CHUNK_ROWS && bytes < CHUNK_BYTES {
        let Some(batch) = source.next_batch().await? else { return Ok((batches, true)) };
        rows += batch.num_rows();
        bytes += batch.get_array_memory_size();
        batches.push(batch);
    }
    Ok((batches, false))
}

impl Streamed<'_> {
    fn txn(&self) -> &Txn {
        self.work.reader.txn(self.target.table.storage_id)
    }

    /// INSERT: how many rows. `session` is given for a statement that may be a bulk load.
    pub async fn insert(&self, mut session: Option<&mut dyn Loads>) -> SqlResult<usize> {
        let (target, work) = (self.target, self.work);
        let certainty = work.certainty(target.table.storage_id);
        let mut source = self.plan.start(self.reader.clone()).await?;
        let (mut count, mut later, mut load) = (0, Later::default(), None);
        loop {
            let (batches, last) = chunk(&mut source).await?;
            let mut rows = Vec::new();
            for batch in &batches {
                add_new(batch, target, work, &mut rows).await?;
            }
            self.has_written.store(true, Ordering::Relaxed);
            if let Some(session) = session.as_mut().filter(|_| count == 0 && !last) {
                load = session.begin_load(&target.table, !work.eager).await?;
            }
            match &mut load {
                Some(writer) => {
                    for row in &rows {
                        writer.push(row).await?;
                    }
                }
                None => target.insert(self.txn(), &rows, certainty).await?,
            }
            work.reader.wrote(Counter::Inserted, &target.table, rows.len());
            work.settle_some(&target.table, Some(&rows), &mut later).await?;
            count += rows.len();
            if last {
                break;
            }
        }
        if let Some((session, load)) = session.zip(load) {
            session.end_load(load).await?;
        }
        work.settle_some(&target.table, None, &mut later).await?;
        Ok(count)
    }

    /// UPDATE of the `assigned` columns, whose values stand behind the old row in this order, or DELETE: how many rows.
    pub async fn modify(&self, assigned: Option<&[usize]>) -> SqlResult<usize> {
        let locks = self.work.locking(self.target.table.storage_id).is_some();
        let place = locks.then(|| self.txn().savepoint());
        let mut reader = self.reader.clone();
        for _ in 0..MAX_ROUNDS {
            if let Some(count) = self.modify_once(&reader, assigned, place.as_ref()).await? {
                return Ok(count);
            }
            reader = reader.at_fresh_snapshot();
        }
        Err(restless())
    }

    /// `None`: a row has changed since the snapshot, and everything written was taken back.
    async fn modify_once(
        &self,
        reader: &Reader,
        assigned: Option<&[usize]>,
        place: Option<&Savepoint>,
    ) -> SqlResult<Option<usize>> {
        let (target, work) = (self.target, self.work);
        let storage_id = target.table.storage_id;
        let certainty = work.certainty(storage_id);
        let mut source = self.plan.start(reader.clone()).await?;
        let (mut count, mut seen) = (0, Seen::new(self.plan.joins));
        loop {
            let (batches, last) = chunk(&mut source).await?;
            self.has_written.store(true, Ordering::Relaxed);
            let mut changes: Vec<RowChange> = Vec::new();
            for batch in &batches {
                add_changed(batch, target, assigned.unwrap_or(&[]), |key| seen.is_new(key), &mut changes)?;
            }
            seen.check()?;
            if let Some(locking) = work.locking(storage_id) {
                let keys: Vec<Bytes> = changes.iter().map(|change| change.old_key.clone()).collect();
                let txn = reader.txn(storage_id);
                let mode = if assigned.is_some() { target.update_lock(&changes) } else { RowLockMode::KeyWrite };
                let locked = match locking.try_lock(txn, &keys, mode).await? {
                    Ok(locked) => locked,
                    Err(blocked) => {
                        if assigned.is_some() {
                            target.check_before_wait(&changes, &blocked)?;
                        }
                        locking.lock(txn, &keys, mode, false).await?
                    }
                };
                if changed_since(txn, &locked).await? {
                    if let (Some(place), true) = (place, count > 0) {
                        self.txn().roll_back_to(place).await?;
                    }
                    return Ok(None);
                }
            }
            match assigned {
                Some(_) => target.update(self.txn(), &changes, certainty, work.plant).await?,
                None => target.delete(self.txn(), &changes, certainty).await?,
            }
            work.reader.wrote(assigned.map_or(Counter::Deleted, |_| Counter::Updated), &target.table, changes.len());
            count += changes.len();
            if last {
                return Ok(Some(count));
            }
        }
    }
}

/// Which rows a statement has changed already: one that joins several others comes several times.
struct Seen {
    /// 128 bits of each key, under secrets of this run; `None` when no row can come twice.
    keys: Option<HashSet<u128>>,
    secrets: [RandomState; 2],
}

impl Seen {
    fn new(joins: bool) -> Self {
        Seen { keys: joins.then(HashSet::new), secrets: [RandomState::new(), RandomState::new()] }
    }

    fn is_new(&mut self, key: &Bytes) -> bool {
        let Some(keys) = &mut self.keys else { return true };
        let [high, low] = [0, 1].map(|at: usize| u128::from(self.secrets[at].hash_one(key)));
        keys.insert(high << 64 | low)
    }

    fn check(&self) -> SqlResult<()> {
        match self.keys.as_ref().is_some_and(|keys| keys.len() > MAX_JOINED) {
            true => {
                let message = format!("a statement with a join changes at most {MAX_JOINED} rows");
                Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
            }
            false => Ok(()),
        }
    }
}

/// Adds the rows of a batch, with what the table adds to them.
async fn add_new(batch: &RecordBatch, target: &Target, work: &Work<'_>, rows: &mut Vec<Vec<Datum>>) -> SqlResult<()> {
    let visible: Vec<usize> = target.table.visible().map(|(at, _)| at).collect();
    let row_id = target.table.row_id();
    for at in 0..batch.num_rows() {
        let mut row = vec![Datum::Null; target.table.columns.len()];
        for (column, position) in batch.columns().iter().zip(&visible) {
            row[*position] = fitted(datum_at(column, at)?, target, *position)?;
        }
        if let Some(position) = row_id {
            row[position] = Datum::Int8(work.row_ids.next().await?);
        }
        rows.push(row);
    }
    Ok(())
}

/// Arrow knows no `varchar(n)`: what the column's modifier wants is done here.
fn fitted(datum: Datum, target: &Target, position: usize) -> SqlResult<Datum> {
    target.table.columns[position].column_type.fit(datum)
}

/// Adds the changes of a batch, of those rows that `wanted` says.
fn add_changed(
    batch: &RecordBatch,
    target: &Target,
    assigned: &[usize],
    mut wanted: impl FnMut(&Bytes) -> bool,
    changes: &mut Vec<RowChange>,
) -> SqlResult<()> {
    let width = target.table.columns.len();
    for at in 0..batch.num_rows() {
        let columns = batch.columns()[..width].iter();
        let mut row = columns.map(|column| datum_at(column, at)).collect::<SqlResult<Vec<Datum>>>()?;
        let old_key = target.codec.key(&row)?;
        if !wanted(&old_key) {
            continue;
        }
        let old = if assigned.is_empty() { Vec::new() } else { target.kept(&row) };
        for (column, position) in batch.columns()[width..].iter().zip(assigned) {
            row[*position] = fitted(datum_at(column, at)?, target, *position)?;
        }
        changes.push(RowChange { old_key, old, row });
    }
    Ok(())
}
