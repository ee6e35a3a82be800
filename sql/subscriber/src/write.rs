//! Writes remote row changes to local tables that are already locked, by ordinary statements of the tables' owners.
//!
//! Many changes are first tried together, in a subtransaction and in the few statements of their `schedule`. If one of
//! those fails, each half is tried in the same way, down to single changes in the publisher's order. That tells which row
//! is at fault, and whether any is. A missing row counts as a failure too, unless the schedule cannot have caused it.
//!
//! As in PostgreSQL, row triggers that are enabled for replicas fire, but statement triggers, rules and foreign keys do
//! not. An update or a delete whose row does not exist is counted and skipped.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    sync::Arc,
};

use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::text,
};
use pg::{Operation, Runtime, Value, oid};
use pg_walstream::ColumnData;
use replication::subscription::stream::RowChange;
use session::{HostScope, Session};

use super::{
    error::ApplyError,
    mapping::RelationMapping,
    schedule::{self, Entry, Kind},
    statements::{self, Purpose},
    worker::is_transient,
};

/// The most statements that are kept for a table. Each set of long values that updates leave out needs another.
const MAX_STATEMENTS: usize = 64;

/// Common types of keys whose equal values are identical.
const EXACT_TYPES: [u32; 4] = [oid::INT2, oid::INT4, oid::INT8, oid::UUID];

/// A change with the table that it is written to.
pub(crate) struct RowWrite<'a> {
    pub change: &'a RowChange,
    pub mapping: Arc<RelationMapping>,
}

/// The text of the values that identify a row; `None` stands for NULL.
type Key<'a> = Vec<Option<&'a [u8]>>;

/// The tuples of a row of a statement: the one with its old key, and the one with its new values.
type Tuples<'a> = (&'a [ColumnData], &'a [ColumnData]);

fn new_tuple(change: &RowChange) -> &[ColumnData] {
    change.new.as_deref().unwrap_or_default()
}

/// An update that keeps the key has no old tuple.
fn old_tuple(change: &RowChange) -> &[ColumnData] {
    change.old.as_deref().unwrap_or_else(|| new_tuple(change))
}

/// Returns the error for a value that the publisher has left out although it is needed.
fn value_not_sent_error(description: &str) -> SqlError {
    sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "publisher did not send {description}")
        .with_hint("Set REPLICA IDENTITY FULL on the published table and its partitions, and copy the row by hand.")
}

impl<'a> RowWrite<'a> {
    fn kind(&self) -> Kind {
        let tuple = new_tuple(self.change);
        let is_kept = |index: &usize| tuple[*index].is_unchanged() || self.is_kept_key(*index);
        match self.change.operation {
            Operation::Insert => Kind::Insert,
            Operation::Update => Kind::Update((0..tuple.len()).filter(is_kept).collect()),
            Operation::Delete | Operation::Truncate => Kind::Delete,
        }
    }

    /// Returns whether an update need not assign this column, because it finds its row by the same value. An UPDATE that
    /// assigns a key computes each row twice, to choose its lock. A trigger with UPDATE OF could tell the difference.
    fn is_kept_key(&self, index: usize) -> bool {
        let mapping = &self.mapping;
        let Ok(lookup) = mapping.lookup() else { return false };
        self.change.old.is_none()
            && !mapping.is_observed
            && lookup.columns.len() < mapping.columns.len()
            && lookup.columns.contains(&index)
            && EXACT_TYPES.contains(&mapping.columns[index].base_type)
    }

    /// Fails with 55000 if the change lacks a value that is needed to apply it.
    fn check_complete(&self) -> SqlResult<()> {
        let change = self.change;
        if change.operation == Operation::Insert {
            // PostgreSQL leaves an unchanged long value out when a row filter turns an update into an insert.
            let Some(index) = new_tuple(change).iter().position(ColumnData::is_unchanged) else { return Ok(()) };
            let name = &change.relation.columns[index].name;
            return Err(value_not_sent_error(&format!("the value of column \"{name}\" of a new row")));
        }

        // A partition may have a narrower identity than the table under whose name it is published.
        let lookup = self.mapping.lookup()?;
        let lacks_old_row = change.old.is_none() && !lookup.is_unique;
        if lacks_old_row || lookup.columns.iter().any(|index| old_tuple(change)[*index].is_unchanged()) {
            return Err(value_not_sent_error("the old values that identify a row"));
        }
        Ok(())
    }

    fn entry(&self) -> Entry<Key<'a>> {
        let change = self.change;
        let lookup = self.mapping.lookup().ok();
        let key_of = |tuple: &'a [ColumnData]| {
            let value = |index: &usize| {
                let data = if tuple[*index].is_unchanged() { &old_tuple(change)[*index] } else { &tuple[*index] };
                (!data.is_null()).then(|| data.as_bytes())
            };
            Some(lookup?.columns.iter().map(value).collect())
        };

        Entry {
            table: self.mapping.table.id,
            kind: self.kind(),
            old_key: if change.operation == Operation::Insert { None } else { key_of(old_tuple(change)) },
            new_key: change.new.as_deref().and_then(key_of),
            is_unique: lookup.is_some_and(|lookup| lookup.is_unique),
            keeps_order: self.mapping.is_published,
        }
    }
}

/// Applies changes with the result that they have in their order. Returns the number of rows that were not found.
pub(crate) fn write_all(session: &mut Session, writes: &[RowWrite<'_>]) -> Result<u64, ApplyError> {
    if let [write] = writes {
        let is_found = write_alone(session, write).map_err(|error| ApplyError::of_row(error, write.change))?;
        return Ok(u64::from(!is_found));
    }

    let mut missing_rows = None;
    session.attempt(&mut |session| {
        missing_rows = match write_together(session, writes) {
            Err(error) if !is_transient(&error) => None,
            outcome => outcome?,
        };
        Ok(missing_rows.is_some())
    })?;
    if let Some(missing_rows) = missing_rows {
        return Ok(missing_rows);
    }

    let (earlier, later) = writes.split_at(writes.len() / 2);
    Ok(write_all(session, earlier)? + write_all(session, later)?)
}

/// Returns the number of rows that were not found; `None` if the changes may find more of them in their own order.
fn write_together(session: &mut Session, writes: &[RowWrite<'_>]) -> SqlResult<Option<u64>> {
    writes.iter().try_for_each(RowWrite::check_complete)?;
    let entries = Vec::from_iter(writes.iter().map(RowWrite::entry));

    let mut missing_rows = 0;
    for rows in schedule::statements(&entries) {
        let mapping = &writes[rows[0].first].mapping;
        let kind = &entries[rows[0].first].kind;
        let tuples = rows.iter().map(|row| (old_tuple(writes[row.first].change), new_tuple(writes[row.last].change)));
        let tuples = Vec::from_iter(tuples);

        let found =
            session.in_apply_scope(mapping.role, |session| TableWriter { session, mapping }.write(kind, &tuples))?;
        if found != rows.len() && !has_exact_key(mapping) {
            return Ok(None);
        }
        missing_rows += rows.len().saturating_sub(found) as u64;
    }
    Ok(Some(missing_rows))
}

/// Returns whether two changes of one row always have the same text in their keys, by which the schedule goes.
fn has_exact_key(mapping: &RelationMapping) -> bool {
    let is_exact = |index: &usize| EXACT_TYPES.contains(&mapping.columns[*index].base_type);
    mapping.lookup().is_ok_and(|lookup| lookup.is_unique && lookup.columns.iter().all(is_exact))
}

/// Returns `false` if the row was not found.
fn write_alone(session: &mut Session, write: &RowWrite<'_>) -> SqlResult<bool> {
    write.check_complete()?;
    let RowWrite { change, mapping } = write;
    let kind = write.kind();
    let tuples = [(old_tuple(change), new_tuple(change))];
    let found =
        session.in_apply_scope(mapping.role, |session| TableWriter { session, mapping }.write(&kind, &tuples))?;
    Ok(found > 0)
}

/// Returns the partition that stores a row of `mapping`, if that routes its rows. Fails with 23514 if none accepts it.
fn route(
    session: &mut Session,
    mapping: &Arc<RelationMapping>,
    tuple: &[ColumnData],
) -> SqlResult<Arc<RelationMapping>> {
    let Some(partitions) = &mapping.partitions else { return Ok(Arc::clone(mapping)) };
    let value = |position: usize, runtime: &Runtime<'_>| match mapping
        .columns
        .iter()
        .position(|column| column.position == position)
    {
        Some(index) if !tuple[index].is_unchanged() => parse(mapping, tuple, index, runtime),
        _ => Ok(Value::Null),
    };

    let leaf = session.in_apply_scope(mapping.role, |session| {
        let catalog = session.snapshot().shared();
        session.with_runtime(&catalog, HostScope::default(), |_, runtime| {
            let row = mapping.table.visible().map(|(at, _)| value(at, runtime)).collect::<SqlResult<Vec<_>>>()?;
            Ok(partitions.router.lock().route(mapping.table.id, row, runtime)?.0)
        })
    })?;
    partitions.leaves.get(&leaf).cloned().ok_or_else(|| SqlError::internal("a row was routed to an unknown table"))
}

/// Returns the table to which a change of `mapping` is written. If it moves the row between partitions that are written
/// by name, also returns the row's new partition.
pub(crate) fn destinations(
    session: &mut Session,
    mapping: &Arc<RelationMapping>,
    change: &RowChange,
) -> SqlResult<(Arc<RelationMapping>, Option<Arc<RelationMapping>>)> {
    let source = route(session, mapping, old_tuple(change))?;
    if mapping.partitions.is_none() || change.operation != Operation::Update {
        return Ok((source, None));
    }

    let target = route(session, mapping, new_tuple(change))?;
    let moves = !Arc::ptr_eq(&source, &target);
    Ok((source, moves.then_some(target)))
}

/// Applies an update as a delete in the partition of `write`, and an insert into `target`. Returns `false` if the row was
/// not found.
pub(crate) fn move_row(session: &mut Session, write: &RowWrite<'_>, target: &RelationMapping) -> SqlResult<bool> {
    write.check_complete()?;
    let RowWrite { change, mapping } = write;
    let stored_columns = target.table.visible().filter(|(_, column)| column.generated.is_none()).count();
    if stored_columns != target.columns.len() || new_tuple(change).iter().any(ColumnData::is_unchanged) {
        return Err(SqlError::unsupported("moving a row between partitions of several owners without all its values")
            .with_hint("Give the partitions the owner of their partitioned table."));
    }

    let tuples = [(old_tuple(change), new_tuple(change))];
    let mut write_to = |mapping: &RelationMapping, kind: Kind| {
        session.in_apply_scope(mapping.role, |session| TableWriter { session, mapping }.write(&kind, &tuples))
    };
    Ok(write_to(mapping, Kind::Delete)? > 0 && write_to(target, Kind::Insert)? > 0)
}

/// Parses the value of the remote column with this index, as one of the local column's base type.
fn parse(mapping: &RelationMapping, tuple: &[ColumnData], index: usize, runtime: &Runtime<'_>) -> SqlResult<Value> {
    let data = &tuple[index];
    if data.is_null() {
        return Ok(Value::Null);
    }
    if !data.is_text() {
        sql_bail!(PROTOCOL_VIOLATION, "the publisher has sent a value that is not text");
    }

    let column = &mapping.columns[index];
    let value = text::checked_text(&data.raw_bytes())
        .and_then(|text| Ok(runtime.input(column.base_type, text.as_str(), column.type_mod)?));
    value.map_err(|error| error.with_place(format!("column \"{}\"", mapping.table.columns[column.position].name)))
}

/// Groups the indexes of identical tuples.
fn copies<'a>(tuples: impl Iterator<Item = &'a [ColumnData]>) -> Vec<Vec<usize>> {
    let mut groups = BTreeMap::<Key<'a>, Vec<usize>>::new();
    for (index, tuple) in tuples.enumerate() {
        let texts = tuple.iter().map(|data| (!data.is_null()).then(|| data.as_bytes())).collect();
        groups.entry(texts).or_default().push(index);
    }
    groups.into_values().collect()
}

/// Runs the statements of one table, in a session that acts as the table's role.
struct TableWriter<'a> {
    session: &'a mut Session,
    mapping: &'a RelationMapping,
}

impl TableWriter<'_> {
    /// Writes rows by one statement. Returns how many of them were found, also if a trigger has then skipped them.
    fn write(&mut self, kind: &Kind, tuples: &[Tuples<'_>]) -> SqlResult<usize> {
        let all_columns = 0..self.mapping.columns.len();
        let assigned = match kind {
            Kind::Insert => Vec::from_iter(all_columns),
            Kind::Update(unchanged) => Vec::from_iter(all_columns.filter(|index| !unchanged.contains(index))),
            Kind::Delete => Vec::new(),
        };
        let new_rows = self.parse_rows(tuples.iter().map(|(_, new)| *new), &assigned)?;
        let purpose = Purpose::Write(kind.clone());
        if *kind == Kind::Insert {
            return self.run(purpose, &new_rows, &mut |_| true).map(|_| tuples.len());
        }

        let lookup = self.mapping.lookup()?;
        let old_tuples = tuples.iter().map(|(old, _)| *old);
        let keys = self.parse_rows(old_tuples.clone(), &lookup.columns)?;
        let locators = if lookup.is_unique {
            keys.iter().cloned().map(Some).collect()
        } else {
            self.find_rows(&keys, copies(old_tuples))?
        };
        let rows = locators.into_iter().zip(new_rows).filter_map(|(locator, values)| Some([locator?, values].concat()));
        let rows = Vec::from_iter(rows);

        let changes_nothing = *kind != Kind::Delete && assigned.is_empty();
        let written = if changes_nothing { 0 } else { self.run(purpose, &rows, &mut |_| true)? };
        if !lookup.is_unique {
            return Ok(rows.len());
        }
        if written == 0 && (changes_nothing || self.mapping.is_observed) {
            return self.run(Purpose::FindByKey, &keys, &mut |_| true);
        }
        Ok(written)
    }

    /// Locks another local row for each of `old_rows`, and returns its `tableoid` and `ctid`. `wanted` has their
    /// [`copies`]. Each group is looked for once, or the join would pair each of its rows with each local one.
    fn find_rows(
        &mut self,
        old_rows: &[Vec<Value>],
        mut wanted: Vec<Vec<usize>>,
    ) -> SqlResult<Vec<Option<Vec<Value>>>> {
        let mut numbered = Vec::new();
        for (number, group) in (0..).zip(&wanted) {
            numbered.push([&[Value::Int4(number)][..], &old_rows[group[0]][..]].concat());
        }

        let mut locators = vec![None; old_rows.len()];
        let mut taken = BTreeSet::new();
        let mut take = |found: Vec<Value>| {
            if let [Value::Int4(number), Value::Oid(table), Value::Int8(ctid)] = found[..]
                && !taken.contains(&(table, ctid))
                && let Some(index) = wanted[number as usize].pop()
            {
                taken.insert((table, ctid));
                locators[index] = Some(found[1..].to_vec());
            }
            taken.len() < old_rows.len()
        };

        // Equal values cannot be joined by a hash, so only a single row is looked for in that way.
        if self.run(Purpose::FindIdentical, &numbered, &mut take)? == 0 && old_rows.len() == 1 {
            self.run(Purpose::FindEqual, &numbered, &mut take)?;
        }
        Ok(locators)
    }

    /// Parses the values of the remote columns with these indexes, for each tuple.
    fn parse_rows<'t>(
        &mut self,
        tuples: impl Iterator<Item = &'t [ColumnData]>,
        indexes: &[usize],
    ) -> SqlResult<Vec<Vec<Value>>> {
        let mapping = self.mapping;
        let catalog = self.session.snapshot().shared();
        self.session.with_runtime(&catalog, HostScope::default(), |_, runtime| {
            runtime.activate();
            tuples.map(|tuple| indexes.iter().map(|index| parse(mapping, tuple, *index, runtime)).collect()).collect()
        })
    }

    fn run(
        &mut self,
        purpose: Purpose,
        rows: &[Vec<Value>],
        sink: &mut dyn FnMut(Vec<Value>) -> bool,
    ) -> SqlResult<usize> {
        let mut statements = self.mapping.statements.lock();
        if statements.len() >= MAX_STATEMENTS {
            statements.clear();
        }

        let statement = match statements.entry(purpose) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                let statement = statements::build(&self.session.snapshot(), self.mapping, entry.key())?;
                entry.insert(statement)
            }
        };
        Ok(self.session.run_over_remote_rows(statement, rows, sink)? as usize)
    }
}
