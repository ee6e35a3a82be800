//! Writes to a table whose rows are in others too: in its partitions, or in tables that inherit from it.
//!
//! ```text
//!   rows with the columns of the named table ── routed, or where they are ──► one group for each member, with its own columns
//!                                                                                └─ written like rows of any table
//! ```
//!
//! A plain table is a family of one.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    ColumnDescriptor,
    error::{SqlError, SqlResult},
    types::{Datum, FormatSettings, values},
};
use kv::RowLockMode;
use pg::{Value, WriteKind, Written};

use super::{
    plan::RowChange,
    read,
    run::{Run, Tables},
    triggers::Triggers,
    write::{self, Rows},
};
use crate::{
    dml::{
        Pair, Target,
        locking::{MAX_ROUNDS, changed_since, restless},
        target::Change,
    },
    work::Work,
};

/// Written rows with the columns of the named table, and what RETURNING knows of them.
type Shown = Vec<(Vec<Value>, Written)>;

/// A table that rows of a statement are written to, beside the one that the statement names.
pub(super) struct Member {
    pub change: RowChange,
    pub target: Target,
    /// Of the session that writes.
    settings: FormatSettings,
    /// For each visible column of the named table its position here.
    places: Vec<usize>,
}

/// The rows of one member that a statement changes, and what they become.
struct Group {
    member: Member,
    written: Vec<Written>,
    changes: Vec<Change>,
}

impl Member {
    /// The named table itself.
    pub fn named(change: &RowChange, settings: &FormatSettings) -> Self {
        let target = Target::new(Arc::clone(&change.table)).in_session(settings);
        Member {
            places: target.table.visible().map(|(at, _)| at).collect(),
            change: change.clone(),
            target,
            settings: settings.clone(),
        }
    }

    /// The member with this oid.
    fn of(named: &Member, oid: u32) -> SqlResult<Self> {
        let change = named.change.of_member(oid)?;
        let target = Target::new(Arc::clone(&change.table)).in_session(&named.settings);
        let lacks = || SqlError::internal("a table lacks a column of the one that it belongs to");
        let place = |(_, column): (usize, &ColumnDescriptor)| target.table.position(&column.name);
        let places = named.change.table.visible().map(|column| place(column).ok_or_else(lacks));
        Ok(Member { places: places.collect::<SqlResult<_>>()?, change, target, settings: named.settings.clone() })
    }

    /// Rows as the named table shows them.
    pub fn shown(&self, rows: Rows) -> SqlResult<Shown> {
        rows.into_iter().map(|(row, written)| Ok((self.shown_row(&row)?, written))).collect()
    }

    fn shown_row(&self, row: &[Datum]) -> SqlResult<Vec<Value>> {
        let columns = &self.target.table.columns;
        self.places.iter().map(|at| values::value(&row[*at], columns[*at].column_type)).collect()
    }

    fn triggers<'a, 's>(&'a self, run: &'a Run<'s>, kind: WriteKind) -> Triggers<'a, 's> {
        Triggers::new(run, &self.change, kind)
    }
}

/// Adds something to the group of a member, in the order in which members come.
fn add<T>(groups: &mut Vec<(u32, Vec<T>)>, oid: u32, one: T, in_order: bool) {
    let known = match in_order {
        true => groups.last_mut().filter(|(known, _)| *known == oid),
        false => groups.iter_mut().find(|(known, _)| *known == oid),
    };
    match known {
        Some((_, group)) => group.push(one),
        None => groups.push((oid, vec![one])),
    }
}

/// Inserts rows of the named table, each where it belongs.
pub(super) async fn insert(
    run: &Run<'_>,
    named: Member,
    written: Vec<Written>,
    (tables, work): (&Tables, &Work<'_>),
) -> SqlResult<Shown> {
    if named.change.table.family.partitioned_by.is_none() {
        let triggers = named.triggers(run, WriteKind::Insert);
        let rows = write::insert(run, (&named.change, &triggers), &named.target, (tables, work), written).await?;
        return named.shown(rows);
    }
    let new = written.iter().map(|row| row.new.clone()).collect();
    let routed = run.on_thread(move |part, run| part.statement.routed(run, new)).await?;
    let mut groups = Vec::new();
    for ((oid, new), row) in routed.into_iter().zip(written) {
        // RETURNING has the rows in the order in which they came.
        add(&mut groups, oid, row.with(new).within(oid), named.change.returns);
    }
    let mut shown = Vec::new();
    for (oid, written) in groups {
        let member = Member::of(&named, oid)?;
        let triggers = member.triggers(run, WriteKind::Insert);
        let rows = write::insert(run, (&member.change, &triggers), &member.target, (tables, work), written).await?;
        shown.extend(member.shown(rows)?);
    }
    Ok(shown)
}

/// UPDATE and DELETE.
pub(super) async fn change(run: &Run<'_>, named: Member, (tables, work): (&mut Tables, &Work<'_>)) -> SqlResult<Shown> {
    let kind = named.change.kind;
    let (groups, moved) = changes(run, &named, (tables, work)).await?;
    let mut shown = Vec::new();
    for Group { member, written, changes } in groups {
        let triggers = member.triggers(run, kind);
        let rows = write::replace((run, &triggers), &member.target, (tables, work), (written, changes)).await?;
        shown.extend(member.shown(rows)?);
    }
    // Rows that belong to another partition now: they go, and come there.
    let mut coming = Vec::new();
    for Group { member, written, changes } in moved {
        let triggers = member.triggers(run, WriteKind::Update);
        let (written, changes) = triggers.before_changes(&member.target, tables, written, changes).await?;
        let new = changes.iter().map(|change| member.shown_row(&change.row)).collect::<SqlResult<Vec<_>>>()?;
        let written: Vec<Written> = written.into_iter().zip(new).map(|(row, new)| row.with(new)).collect();
        let old: Vec<Written> = written.iter().map(|row| row.clone().with(Vec::new())).collect();
        let gone = write::becoming(WriteKind::Delete, (&member.change, &member.target), tables, &old)?;
        let triggers = member.triggers(run, WriteKind::Delete);
        let rows = write::replace((run, &triggers), &member.target, (tables, work), (written, gone)).await?;
        let gone = rows.iter().map(|(row, _)| member.target.codec.key(row)).collect::<SqlResult<HashSet<Bytes>>>()?;
        let changes =
            changes.into_iter().filter(|change| member.target.table.is_linked() && gone.contains(&change.old_key));
        let pairs =
            Vec::from_iter(changes.map(|change| Pair { old: Some(change.old), new: Some(change.row), moved: true }));
        run.queue_constraints(&member.target.table, || pairs);
        coming.extend(rows.into_iter().map(|(_, written)| written));
    }
    if !coming.is_empty() {
        shown.extend(insert(run, named, coming, (tables, work)).await?);
    }
    Ok(shown)
}

/// The rows that a statement changes, with what they become, and those that move to another partition; locked where that is wanted. When one
/// of them has changed since the snapshot, everything is looked for again at a newer one. A row that several others want to change is changed
/// once.
async fn changes(
    run: &Run<'_>,
    named: &Member,
    (tables, work): (&mut Tables, &Work<'_>),
) -> SqlResult<(Vec<Group>, Vec<Group>)> {
    let mut reader = work.reader.clone();
    for _ in 0..MAX_ROUNDS {
        let mut written = write::written(run, (&named.change, &named.target), tables, &reader).await?;
        let mut seen = HashSet::new();
        written.retain(|row| row.old.is_some_and(|old| seen.insert((row.table, old))));
        let rows = written.len();
        let (staying, moving) = apart(run, named, written).await?;
        let staying = groups(named, staying, (named.change.kind, tables))?;
        let moving = groups(named, moving, (named.change.kind, tables))?;
        let mut same = true;
        for (group, moves) in staying.iter().map(|group| (group, false)).chain(moving.iter().map(|group| (group, true)))
        {
            let Group { member, changes, .. } = group;
            let mode = match named.change.kind {
                WriteKind::Update if !moves => member.target.update_lock(changes),
                _ => RowLockMode::KeyWrite,
            };
            let keys: Vec<Bytes> = changes.iter().map(|change| change.old_key.clone()).collect();
            let triggers = member.triggers(run, named.change.kind);
            if !moves
                && triggers.is_plain_update()
                && let Some(locking) = work.locking(member.target.table.storage_id)
            {
                let txn = reader.txn(member.target.table.storage_id);
                match locking.try_lock(txn, &keys, mode).await? {
                    Ok(locked) => {
                        same &= !changed_since(txn, &locked).await?;
                        continue;
                    }
                    Err(blocked) => {
                        write::check_before_wait((run, &triggers), &member.target, (&*tables, work), changes, &blocked)
                            .await?
                    }
                }
            }
            same &= write::lock((&member.target, work), &reader, &keys, mode).await?;
        }
        if same {
            return Ok((staying, moving));
        }
        reader = write::read_again(run, rows, (tables, work)).await?;
    }
    Err(restless())
}

/// Rows that stay in their table, and those that an UPDATE moves to another partition.
async fn apart(run: &Run<'_>, named: &Member, written: Vec<Written>) -> SqlResult<(Vec<Written>, Vec<Written>)> {
    if named.change.kind != WriteKind::Update || named.change.table.family.partitioned_by.is_none() {
        return Ok((written, Vec::new()));
    }
    let new = written.iter().map(|row| row.new.clone()).collect();
    let routed = run.on_thread(move |part, run| part.statement.routed(run, new)).await?;
    let (mut staying, mut moving) = (Vec::new(), Vec::new());
    for (row, (oid, _)) in written.into_iter().zip(routed) {
        if row.table == Some(oid) { staying.push(row) } else { moving.push(row) }
    }
    Ok((staying, moving))
}

/// One group for each member.
fn groups(named: &Member, written: Vec<Written>, (kind, tables): (WriteKind, &Tables)) -> SqlResult<Vec<Group>> {
    let mut rows = Vec::new();
    for row in written {
        add(&mut rows, row.table.unwrap_or(named.change.oid), row, false);
    }
    let mut groups = Vec::with_capacity(rows.len());
    for (oid, written) in rows {
        let member = Member::of(named, oid)?;
        let kept = tables.found.get(&oid).map(Vec::as_slice).unwrap_or_default();
        let row = |row: &Written| {
            let Some(old) = row.old.and_then(|old| kept.get(old)).filter(|_| kind == WriteKind::Update) else {
                return Ok(row.clone().with(Vec::new()));
            };
            Ok(row.clone().with(member.row(&row.new, read::visible(&member.target.table, &old.row)?)))
        };
        let own = written.iter().map(row).collect::<SqlResult<Vec<Written>>>()?;
        let changes = write::becoming(kind, (&member.change, &member.target), tables, &own)?;
        groups.push(Group { member, written, changes });
    }
    Ok(groups)
}

impl Member {
    /// A row here whose columns of the named table become these.
    fn row(&self, new: &[Value], mut row: Vec<Value>) -> Vec<Value> {
        let visible: Vec<usize> = self.target.table.visible().map(|(at, _)| at).collect();
        for (value, place) in new.iter().zip(&self.places) {
            if let Some(at) = visible.iter().position(|known| known == place) {
                row[at] = value.clone();
            }
        }
        row
    }
}
