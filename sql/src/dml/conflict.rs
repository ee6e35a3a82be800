//! Rows of an INSERT that meet rows with their key: ON CONFLICT.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    planted::Plant,
    types::Datum,
};
use kv::{LockedRow, RowLockMode, Txn};

use super::{
    Certainty, Target, foreign,
    locking::{Isolation, MAX_ROUNDS, RowLocking, changed_since, check_uncontended, restless, without_waiting},
    target::Change,
};
use crate::codec::Entry;

/// The unique constraints by which new rows meet those that are there; others are errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arbiters {
    /// The primary key is one.
    pub key: bool,
    /// Ids of unique indexes.
    pub indexes: Vec<u32>,
    /// A deferrable constraint follows these: 55000 for a row that conflicts with none of them.
    pub has_deferrable: bool,
}

impl Arbiters {
    /// The constraints of `member` over the columns that these have in `named`, whose partition it is.
    pub fn of_member(&self, named: &TableDescriptor, member: &TableDescriptor) -> Self {
        let key = self.key.then(|| named.key.clone());
        let indexes = named.indexes.iter().filter(|index| self.indexes.contains(&index.id));
        let indexes = indexes.map(|index| index.columns.iter().map(|column| column.at).collect::<Vec<_>>());
        let names = |table: &TableDescriptor, columns: Vec<usize>| -> BTreeSet<String> {
            columns.into_iter().map(|at| table.columns[at].name.clone()).collect()
        };
        let wanted: Vec<BTreeSet<String>> = key.into_iter().chain(indexes).map(|of| names(named, of)).collect();
        let unique = member.indexes.iter().filter(|index| {
            index.is_strict() && wanted.contains(&names(member, index.columns.iter().map(|column| column.at).collect()))
        });
        Arbiters {
            key: member.primary_key.is_some() && wanted.contains(&names(member, member.key.clone())),
            indexes: unique.map(|index| index.id).collect(),
            has_deferrable: self.has_deferrable,
        }
    }
}

/// A statement's rows, told apart by whether one is there that they meet.
#[derive(Default)]
pub struct Met {
    fresh: Vec<(usize, Vec<Datum>)>,
    pairs: Vec<Pair>,
}

/// By what one row may meet others, and the row that it meets.
#[derive(Default)]
struct Meeting {
    keys: Vec<Bytes>,
    there: Option<(Bytes, Bytes)>,
    /// The key of the index entry that has led to that row.
    entry: Option<Bytes>,
}

/// Looks the rows up by the conflict's arbiters. `updates`: DO UPDATE; what DO NOTHING leaves out is left out.
pub async fn meet(
    target: &Target,
    by: &Arbiters,
    updates: bool,
    txn: &Txn,
    rows: Vec<Vec<Datum>>,
    certainty: Certainty<'_>,
) -> SqlResult<Met> {
    rows.iter().try_for_each(|row| target.check_row(row))?;
    let meetings = settled(target, by, updates, txn, &rows, certainty).await?;
    let (mut met, mut seen) = (Met::default(), HashSet::new());
    for (at, (row, Meeting { keys, there, .. })) in rows.into_iter().zip(meetings).enumerate() {
        let again = keys.iter().any(|key| seen.contains(key));
        match (updates, there) {
            (false, there) if again || there.is_some() => continue,
            (true, _) if again => return Err(twice()),
            (_, None) if by.has_deferrable => {
                let message =
                    "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            (_, None) => met.fresh.push((at, row)),
            (_, Some((key, value))) => {
                let old = target.codec.decode(&key, &value)?;
                met.pairs.push(Pair { at, key, arbiter_keys: keys.clone(), old, excluded: row });
            }
        }
        seen.extend(keys);
    }
    Ok(met)
}

/// Which rows are met. Locked, they are as they are now, and no others may come under the arbiters' keys from now on; DO NOTHING leaves
/// rows that are there to others.
async fn settled(
    target: &Target,
    by: &Arbiters,
    updates: bool,
    txn: &Txn,
    rows: &[Vec<Datum>],
    certainty: Certainty<'_>,
) -> SqlResult<Vec<Meeting>> {
    let Certainty::Locked(locking) = certainty else {
        let meetings = look_up(target, by, txn, rows).await?;
        let is_current = updates || probe(txn, &meetings, certainty).await?.is_some();
        // The session repeats the statement, with locks.
        return if is_current { Ok(meetings) } else { Err(restless()) };
    };
    // REPEATABLE READ also finds its conflicts among the newest rows. It fails only if it meets a row that its snapshot lacks.
    let is_repeatable = locking.isolation == Isolation::RepeatableRead;
    let isolation = if is_repeatable { Isolation::ReadCommitted } else { locking.isolation };
    let (newest, mut reading) = (RowLocking { isolation, ..locking.clone() }, txn.clone());
    for _ in 0..MAX_ROUNDS {
        let meetings = look_up(target, by, &reading, rows).await?;
        // Rows come before entries, as they do where rows are changed, so that two statements do not wait for each other.
        let met = match updates {
            true => lock_unchanged(&reading, &newest, &row_keys(&meetings), false).await?,
            false => probe(&reading, &meetings, Certainty::Locked(&newest)).await?,
        };
        let keys = written_keys(&meetings, updates);
        if let Some(met) = met
            && let Some(locked) = lock_unchanged(&reading, &newest, &keys, true).await?
        {
            if is_repeatable {
                locking.check(txn, &met)?;
                txn.prepare_insert(&keys, &locked).await?;
            }
            return Ok(meetings);
        }
        reading = txn.at_fresh_snapshot();
    }
    Err(restless())
}

/// The keys of the rows that are met.
fn row_keys(meetings: &[Meeting]) -> Vec<Bytes> {
    meetings.iter().filter_map(|meeting| Some(meeting.there.as_ref()?.0.clone())).collect()
}

/// The arbiters' keys of the rows that are inserted or updated.
fn written_keys(meetings: &[Meeting], updates: bool) -> Vec<Bytes> {
    let written = meetings.iter().filter(|meeting| updates || meeting.there.is_none());
    written.flat_map(|meeting| meeting.keys.iter().cloned()).collect()
}

/// For DO NOTHING: waits for the writers of the conflicting rows, and returns those rows if they still have their keys. Takes no lock.
/// A statement that runs without locks does not wait, and gets `None`.
async fn probe(txn: &Txn, meetings: &[Meeting], certainty: Certainty<'_>) -> SqlResult<Option<Vec<LockedRow>>> {
    let entries = Vec::from_iter(meetings.iter().filter_map(|meeting| meeting.entry.clone()));
    let mut rows = None;
    for mut keys in [row_keys(meetings), entries] {
        keys.retain(|key| txn.own(key).is_none());
        let probed: Vec<LockedRow> = match certainty {
            Certainty::Read => Vec::new(),
            Certainty::Locked(locking) => locking.lock(txn, &keys, RowLockMode::Probe, false).await?,
            Certainty::AtCommit => txn.lock_rows(&keys, &without_waiting(RowLockMode::Probe)).await?,
        };
        if probed.iter().any(|row| row.value.is_none()) {
            return Ok(None);
        }
        rows.get_or_insert(probed);
    }
    Ok(rows)
}

/// Locks keys; `None` when one of them has changed since the snapshot of `txn`.
async fn lock_unchanged(
    txn: &Txn,
    locking: &RowLocking,
    keys: &[Bytes],
    absent: bool,
) -> SqlResult<Option<Vec<LockedRow>>> {
    let locked = locking.lock(txn, keys, RowLockMode::NoKeyWrite, absent).await?;
    let has_changed = changed_since(txn, &locked).await?;
    Ok((!has_changed).then_some(locked))
}

async fn look_up(target: &Target, by: &Arbiters, txn: &Txn, rows: &[Vec<Datum>]) -> SqlResult<Vec<Meeting>> {
    let mut meetings: Vec<Meeting> = rows.iter().map(|_| Meeting::default()).collect();
    let keys = rows.iter().map(|row| target.codec.key(row)).collect::<SqlResult<Vec<Bytes>>>()?;
    if by.key {
        let found = txn.get_many(&keys).await?;
        for ((meeting, key), value) in meetings.iter_mut().zip(&keys).zip(found) {
            meeting.there = value.map(|value| (key.clone(), value));
            meeting.keys.push(key.clone());
        }
    }
    for index in target.indexes.iter().filter(|index| by.indexes.contains(&index.descriptor.id)) {
        let entries = rows.iter().zip(&keys).map(|(row, key)| index.entry(row, key));
        let entries = entries.collect::<SqlResult<Vec<Option<Entry>>>>()?;
        // A row that the index does not have, or with a NULL among its values, meets nobody.
        let unique = entries.iter().enumerate();
        let unique: Vec<(usize, &Entry)> =
            unique.filter_map(|(at, entry)| Some((at, entry.as_ref().filter(|entry| entry.unique)?))).collect();
        let found = txn.get_many(&unique.iter().map(|(_, entry)| entry.key.clone()).collect::<Vec<_>>()).await?;
        let (mut asked, mut theirs) = (Vec::new(), Vec::new());
        for ((at, entry), value) in unique.into_iter().zip(found) {
            meetings[at].keys.push(entry.key.clone());
            if let Some(value) = value.filter(|_| meetings[at].there.is_none()) {
                meetings[at].entry = Some(entry.key.clone());
                asked.push(at);
                theirs.push(index.row_key(&entry.key, &value)?);
            }
        }
        for ((at, key), value) in asked.into_iter().zip(&theirs).zip(txn.get_many(&theirs).await?) {
            let value = value.ok_or_else(|| index.dangling())?;
            meetings[at].there = Some((key.clone(), value));
        }
    }
    Ok(meetings)
}

/// What is to be written.
pub struct Resolved {
    fresh: Vec<(usize, Vec<Datum>)>,
    changes: Vec<(usize, Change)>,
    /// Keys of the rows and index entries that DO UPDATE locks and leaves as they are.
    unchanged: Vec<Bytes>,
}

impl Met {
    /// The rows that DO UPDATE may change.
    pub fn pairs(&self) -> &[Pair] {
        &self.pairs
    }

    /// Says what becomes of them, one after another; `None` for a row that DO UPDATE's WHERE lets alone.
    pub fn resolve(self, target: &Target, rows: Vec<Option<Vec<Datum>>>) -> Resolved {
        let change = |(pair, row): (Pair, Option<Vec<Datum>>)| {
            let change = Change { old_key: pair.key, old: target.kept(&pair.old), row: row? };
            Some((pair.at, change))
        };
        let unchanged = self.pairs.iter().zip(&rows).filter(|(_, row)| row.is_none());
        let unchanged = unchanged.flat_map(|(pair, _)| pair.arbiter_keys.iter().chain([&pair.key]).cloned()).collect();
        Resolved {
            unchanged,
            fresh: self.fresh,
            changes: self.pairs.into_iter().zip(rows).filter_map(change).collect(),
        }
    }
}

impl Resolved {
    /// The rows that are new.
    pub fn fresh(&self) -> impl Iterator<Item = &Vec<Datum>> {
        self.fresh.iter().map(|(_, row)| row)
    }

    /// The rows before and after.
    pub fn pairs(&self) -> Vec<foreign::Pair> {
        let pair = |old, row: &Vec<Datum>| foreign::Pair { moved: false, old, new: Some(row.clone()) };
        let fresh = self.fresh.iter().map(|(_, row)| pair(None, row));
        let changed = |(_, change): &(usize, Change)| pair(Some(change.old.clone()), &change.row);
        fresh.chain(self.changes.iter().map(changed)).collect()
    }

    /// Writes all of it. The rows that were inserted or changed come back, in the statement's order.
    pub async fn write(
        mut self,
        target: &Target,
        by: &Arbiters,
        txn: &Txn,
        certainty: Certainty<'_>,
        plant: Plant,
    ) -> SqlResult<Vec<Vec<Datum>>> {
        match certainty {
            _ if self.unchanged.is_empty() => {}
            // The commit looks only at written rows.
            Certainty::AtCommit => check_uncontended(txn, &self.unchanged).await?,
            Certainty::Read | Certainty::Locked(_) => txn.downgrade_unwritten(&self.unchanged).await,
        }
        let certainty = if_unlocked_read(certainty);
        self.write_fresh(target, by, txn, certainty).await?;
        let (places, changes): (Vec<usize>, Vec<Change>) = self.changes.into_iter().unzip();
        target.update(txn, &changes, certainty, plant).await?;
        self.fresh.extend(places.into_iter().zip(changes.into_iter().map(|change| change.row)));
        self.fresh.sort_by_key(|(at, _)| *at);
        Ok(self.fresh.into_iter().map(|(_, row)| row).collect())
    }

    /// Without locks, what another transaction inserts meanwhile under an arbiter's key is a conflict of writers: the statement runs again.
    async fn write_fresh(&self, target: &Target, by: &Arbiters, txn: &Txn, certainty: Certainty<'_>) -> SqlResult<()> {
        let rows: Vec<Vec<Datum>> = self.fresh.iter().map(|(_, row)| row.clone()).collect();
        let keys = rows.iter().map(|row| target.codec.key(row)).collect::<SqlResult<Vec<Bytes>>>()?;
        if !by.key {
            target.check_new(txn, &keys, &rows, certainty).await?;
        }
        target.insert_entries(txn, keys.iter().zip(&rows), certainty, &by.indexes).await?;
        for (at, (key, row)) in keys.into_iter().zip(&rows).enumerate() {
            target.make_room_at(txn, at).await?;
            let value = target.codec.value(row)?;
            if by.key {
                txn.put(key, value)?;
            } else {
                target.put_new(txn, key, value, row)?;
            }
        }
        Ok(())
    }
}

/// A key that a row moves to is looked up here, whatever the commit would say.
fn if_unlocked_read(certainty: Certainty<'_>) -> Certainty<'_> {
    match certainty {
        Certainty::AtCommit => Certainty::Read,
        other => other,
    }
}

/// 21000: which of two new values would a row get?
pub fn twice() -> SqlError {
    SqlError::new(SqlState::CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time")
        .with_hint(
            "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
        )
}

/// A row that is there, and the one that was to be inserted.
pub struct Pair {
    /// Its place among the statement's rows.
    at: usize,
    key: Bytes,
    arbiter_keys: Vec<Bytes>,
    /// The row that is there.
    pub old: Vec<Datum>,
    /// The other one.
    pub excluded: Vec<Datum>,
}
