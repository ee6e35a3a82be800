//! Writes a batch of remote row changes to local tables that are already locked.
//!
//! ```text
//!   parse all values ─► find, lock and read all rows together ─► write each row in order ─► check unique keys together
//! ```
//!
//! As in PostgreSQL, row triggers that are enabled for replicas fire, but statement triggers, rules and foreign keys do
//! not. An update or a delete whose row does not exist is counted and skipped.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use analyzer::ddl::Deferral;
use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
    types::{ColumnType, Datum, FormatSettings, text, values},
};
use executor::trigger::{applies, fire_for_row};
use gateway::cancel::StatementGuard;
use kv::{RowLockMode, ScanOptions};
use pg::{Operation, Value};
use pg_walstream::ColumnData;
use planner::triggers::Timing;
use replication::subscription::stream::RowChange;
use session::{HostScope, Session, SessionEvaluator};
use table::{
    codec::{Pointers, table::is_short},
    constraint::{self, ConstraintEnforcer, ConstraintState, Event, EventKind, EventQueue, TriggerEvent},
    counters::Counter,
    read::long_values::{Detoaster, decode_fetching},
    reader::Reader,
    toast::has_pointers,
    write::{ConflictCheck, PendingKeys, RowWriter, recorder::record_updates, target::Change},
};

use super::{
    LABEL,
    mapping::{ColumnDefault, Destination, LookupMethod, RelationMapping},
};

/// The maximum number of characters of a value in an error message.
const SHOWN_CHARACTERS: usize = 64;

type Row = Vec<Datum>;

/// An error while remote changes are applied.
pub(crate) struct ApplyError {
    pub error: SqlError,
    /// The part of the error's CONTEXT that names the message and its table.
    pub change: Option<String>,
}

impl From<SqlError> for ApplyError {
    fn from(error: SqlError) -> Self {
        ApplyError { error, change: None }
    }
}

impl ApplyError {
    fn with_context(error: SqlError, message_type: &str, schema: &str, name: &str) -> Self {
        let change =
            format!(" during message type \"{message_type}\" for replication target relation \"{schema}.{name}\"");
        ApplyError { error, change: Some(change) }
    }

    /// Names the operation and the table of `change`.
    pub fn of_table(error: SqlError, change: &RowChange) -> Self {
        let message_type = match change.operation {
            Operation::Insert => "INSERT",
            Operation::Update => "UPDATE",
            Operation::Delete | Operation::Truncate => "DELETE",
        };
        Self::with_context(error, message_type, &change.relation.schema, &change.relation.name)
    }

    /// Like [`Self::of_table`], and adds the row's replica identity to the error's detail, or all its values if the
    /// table has none.
    fn of_row(error: SqlError, change: &RowChange) -> Self {
        let columns = &change.relation.columns;
        let has_key = columns.iter().any(|column| column.is_key());
        let all = columns.iter().zip(change.old.as_ref().or(change.new.as_ref()).into_iter().flatten());
        let format_value = |data: &ColumnData| -> String {
            match data.as_str() {
                Some(value) => value.chars().take(SHOWN_CHARACTERS).collect(),
                None if data.is_null() => "null".to_owned(),
                None => "unchanged".to_owned(),
            }
        };
        let identifying = all.filter(|(column, _)| column.is_key() || !has_key);
        let (names, values): (Vec<&str>, Vec<String>) =
            identifying.map(|(column, data)| (&*column.name, format_value(data))).unzip();

        let row = format!("The remote row has ({})=({}).", names.join(", "), values.join(", "));
        let detail = error.detail.as_ref().map_or(row.clone(), |detail| format!("{detail}\n{row}"));
        Self::of_table(error.with_detail(detail), change)
    }
}

/// A change whose values are parsed, and whose table is known.
enum ParsedChange {
    Insert(Row),
    /// The row's identity, and the new value of each remote column; `None` for one that is unchanged.
    Update(Option<Bytes>, Vec<Option<Datum>>),
    Delete(Option<Bytes>),
}

/// The state of a table that the batch writes.
struct TableWrites {
    destination: Arc<Destination>,
    pending_keys: PendingKeys,
    /// For each identity that the batch looks for, unless that is the primary key: how many changes have it, and the
    /// keys of the rows that have or had it.
    candidates: HashMap<Bytes, (usize, Vec<Bytes>)>,
    /// The numbers of inserted, updated and deleted rows.
    counts: [usize; 3],
}

/// A row that is to be locked and read, with its table's id.
type RowLockRequest = (u32, Bytes, RowLockMode);

pub(crate) struct ApplyBatch<'a> {
    session: &'a mut Session,
    guard: StatementGuard,
    reader: Reader,
    constraints: ConstraintState,
    settings: FormatSettings,
    events: EventQueue,
    tables: BTreeMap<u32, TableWrites>,
    /// The newest version of each locked row, by key; `None` if there is no such row.
    locked_rows: HashMap<Bytes, Option<Row>>,
    /// The stored values of those of `locked_rows` that have long values. Only the identity's have been fetched.
    rows_with_pointers: HashMap<Bytes, Bytes>,
    missing_rows: u64,
}

fn visible_values(table: &TableDescriptor, row: &[Datum]) -> SqlResult<Vec<Value>> {
    table.visible().map(|(at, column)| values::value(&row[at], column.column_type)).collect()
}

/// Returns the error for a value that the publisher has left out although it is needed.
fn value_not_sent_error(description: &str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("publisher did not send {description}"))
        .with_hint("Set REPLICA IDENTITY FULL on the published table and its partitions, and copy the row by hand.")
}

impl<'a> ApplyBatch<'a> {
    /// Begins a batch for the tables in `locks`, which the session has locked.
    pub fn begin(session: &'a mut Session, locks: &[(u32, Mode)]) -> SqlResult<Self> {
        let guard = session.guard();
        session.transaction().admit_write(LABEL, false)?;
        let mut reader = guard.block_on(Box::pin(session.transaction().reader()))??;
        guard.block_on(Box::pin(session.transaction().make_readable(locks, &mut reader)))??;

        let constraints = session.transaction().constraint_state(LABEL)?;
        let settings = session.view().timed_settings();
        let events = EventQueue::new(&constraints.spill);
        Ok(ApplyBatch {
            session,
            guard,
            reader,
            constraints,
            settings,
            events,
            tables: BTreeMap::new(),
            locked_rows: HashMap::new(),
            rows_with_pointers: HashMap::new(),
            missing_rows: 0,
        })
    }

    /// Applies changes from the beginning of `changes`, and returns their number, which is at least 1. A change without
    /// a mapping is skipped.
    pub fn apply(&mut self, changes: &[(&RowChange, Option<Arc<RelationMapping>>)]) -> Result<usize, ApplyError> {
        let mut writes = Vec::with_capacity(changes.len());
        let mut lock_requests = Vec::new();
        let mut count = 0;
        for (change, mapping) in changes {
            if let Some(mapping) = mapping {
                let (destination, write) =
                    self.parse(change, mapping).map_err(|error| ApplyError::of_row(error, change))?;
                // A table whose remote columns have changed may find its rows in another way, so it needs a new batch.
                if !Arc::ptr_eq(&self.table(&destination).destination, &destination) {
                    break;
                }
                self.plan_read(&destination, &write, &mut lock_requests);
                writes.push((*change, mapping, destination, write));
            }
            count += 1;
        }

        self.find_candidates(&mut lock_requests)?;
        self.lock_and_read(&lock_requests)?;

        for (change, mapping, destination, write) in writes {
            self.check_keys_if_needed(&destination, &write)?;
            let written = match write {
                ParsedChange::Insert(row) => self.insert(&destination, row),
                ParsedChange::Update(identity, values) => self.update(mapping, &destination, identity, values),
                ParsedChange::Delete(identity) => self.delete(&destination, identity),
            };
            written.map_err(|error| ApplyError::of_row(error, change))?;
        }
        Ok(count)
    }

    /// Makes the remaining checks and fires the AFTER triggers. Returns the number of rows that were not found.
    pub fn finish(mut self) -> Result<u64, ApplyError> {
        self.flush()?;
        for table in self.tables.values() {
            let counts = [Counter::Inserted, Counter::Updated, Counter::Deleted].into_iter().zip(table.counts);
            for (counter, rows) in counts.filter(|(_, rows)| *rows > 0) {
                self.reader.wrote(counter, table.destination.table(), rows);
            }
        }

        let ApplyBatch { session, guard, events, missing_rows, .. } = self;
        guard.block_on(Box::pin(session.run_deferred(LABEL, events)))??;
        Ok(missing_rows)
    }

    fn table(&mut self, destination: &Arc<Destination>) -> &mut TableWrites {
        let table = destination.table();
        self.tables.entry(table.id).or_insert_with(|| TableWrites {
            destination: Arc::clone(destination),
            pending_keys: PendingKeys::new(self.reader.is_unpublished(table.storage_id)),
            candidates: HashMap::new(),
            counts: [0; 3],
        })
    }

    fn parse_datum(&self, mapping: &RelationMapping, input: &Bytes, column_type: ColumnType) -> SqlResult<Datum> {
        match mapping.name_parser.as_ref().filter(|names| names.handles(column_type)) {
            Some(names) => names.parse(input, column_type, &self.session.view().shared_session_snapshot()),
            None => text::parse(input, column_type, &self.settings),
        }
    }

    /// Parses a tuple's values as those of the local columns. An unchanged value becomes `None`.
    fn parse_tuple(&self, mapping: &RelationMapping, tuple: &[ColumnData]) -> SqlResult<Vec<Option<Datum>>> {
        let value = |(data, at): (&ColumnData, &usize)| {
            let column = &mapping.table.columns[*at];
            match data.data_type {
                b'u' => Ok(None),
                b'n' => Ok(Some(Datum::Null)),
                b't' => self
                    .parse_datum(mapping, &data.raw_bytes(), column.column_type)
                    .map(Some)
                    .map_err(|error| error.with_place(format!("column \"{}\"", column.name))),
                _ => {
                    Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, "the publisher has sent a value that is not text"))
                }
            }
        };
        tuple.iter().zip(&mapping.positions).map(value).collect()
    }

    fn parse(&mut self, change: &RowChange, mapping: &RelationMapping) -> SqlResult<(Arc<Destination>, ParsedChange)> {
        let new = change.new.as_deref().map(|tuple| self.parse_tuple(mapping, tuple)).transpose()?.unwrap_or_default();
        let mut named_row = vec![Datum::Null; mapping.table.columns.len()];
        if change.operation == Operation::Insert {
            // PostgreSQL leaves an unchanged long value out when a row filter turns an update into an insert.
            for (value, at) in new.into_iter().zip(&mapping.positions) {
                let name = &mapping.table.columns[*at].name;
                named_row[*at] = value
                    .ok_or_else(|| value_not_sent_error(&format!("the value of column \"{name}\" of a new row")))?;
            }

            self.fill_defaults(mapping, &mut named_row)?;
            let destination = self.route(mapping, &named_row)?;
            let row = destination.convert(named_row);
            return Ok((destination, ParsedChange::Insert(row)));
        }

        let old = change.old.as_deref().map(|tuple| self.parse_tuple(mapping, tuple)).transpose()?;
        let identifying = old.as_ref().unwrap_or(&new);
        for (value, at) in identifying.iter().zip(&mapping.positions) {
            named_row[*at] = value.clone().unwrap_or_default();
        }
        let destination = self.route(mapping, &named_row)?;

        let locator = destination.locator.as_ref().map_err(Clone::clone)?;
        let is_left_out = |(value, at): (&Option<Datum>, &usize)| value.is_none() && locator.columns.contains(at);
        // A partition may have a narrower identity than the table under whose name it is published.
        let lacks_old_row = old.is_none() && change.relation.has_full_identity && locator.access == LookupMethod::Scan;
        if lacks_old_row || identifying.iter().zip(&destination.positions).any(is_left_out) {
            return Err(value_not_sent_error("the old values that identify a row"));
        }

        let identity = destination.identity(&destination.convert(named_row), &self.settings)?;
        let write = if change.operation == Operation::Update {
            ParsedChange::Update(identity, new)
        } else {
            ParsedChange::Delete(identity)
        };
        Ok((destination, write))
    }

    fn fill_defaults(&mut self, mapping: &RelationMapping, row: &mut [Datum]) -> SqlResult<()> {
        for (at, default) in &mapping.defaults {
            row[*at] = match default {
                ColumnDefault::Expression(expression) => expression.eval(&[], &SessionEvaluator::new(self.session))?,
                ColumnDefault::Sequence(sequence) => {
                    let drawn = self.guard.block_on(Box::pin(self.session.backend().sequences.next(sequence, 1)))??;
                    let number = drawn.first().map(i64::to_string).unwrap_or_default();
                    self.parse_datum(mapping, &Bytes::from(number), mapping.table.columns[*at].column_type)?
                }
            };
        }
        Ok(())
    }

    /// Returns the table that stores a row of the mapping's table. Fails with 23514 if no partition accepts it.
    fn route(&mut self, mapping: &RelationMapping, named_row: &[Datum]) -> SqlResult<Arc<Destination>> {
        let mut oid = mapping.table.id;
        if let Some((names, router)) = &mapping.router {
            let values = visible_values(&mapping.table, named_row)?;
            oid = self.session.with_runtime(names, HostScope::default(), |_, runtime| {
                Ok(router.lock().route(oid, values, runtime)?.0)
            })?;
        }

        mapping
            .destinations
            .get(&oid)
            .cloned()
            .ok_or_else(|| SqlError::internal("a row was routed to an unknown table"))
    }

    /// Adds the row that a write needs to `requests`, or notes that its key must be looked for.
    fn plan_read(&mut self, destination: &Arc<Destination>, write: &ParsedChange, requests: &mut Vec<RowLockRequest>) {
        let table = destination.table();
        match write {
            ParsedChange::Insert(row)
                if table.primary_key.is_some() && table.key.iter().all(|at| !row[*at].is_null()) =>
            {
                // An error in the key is reported when the row is written.
                requests
                    .extend(destination.target.codec.key(row).ok().map(|key| (table.id, key, RowLockMode::KeyWrite)));
            }
            ParsedChange::Update(Some(identity), _) | ParsedChange::Delete(Some(identity)) => {
                match &destination.locator {
                    Ok(locator) if locator.access == LookupMethod::PrimaryKey => {
                        requests.push((table.id, identity.clone(), first_lock_mode(table)));
                    }
                    _ => self.table(destination).candidates.entry(identity.clone()).or_default().0 += 1,
                }
            }
            _ => {}
        }
    }

    /// Finds the keys of the rows that are not identified by their primary key, and adds them to `requests`. That takes
    /// one read of an index, or one scan, for each table.
    fn find_candidates(&mut self, requests: &mut Vec<RowLockRequest>) -> SqlResult<()> {
        for table_batch in self.tables.values_mut().filter(|candidate| !candidate.candidates.is_empty()) {
            let destination = &table_batch.destination;
            let candidates = &mut table_batch.candidates;
            let table = destination.table();
            let target = &destination.target;
            let txn = self.reader.txn(table.storage_id);

            if let Ok(LookupMethod::Index(index)) = destination.locator.as_ref().map(|locator| locator.access) {
                let keys = Vec::from_iter(candidates.keys().cloned());
                for (key, entry) in keys.iter().zip(self.guard.block_on(Box::pin(txn.get_many(&keys)))??) {
                    let row_key = entry.map(|value| target.indexes[index].row_key(key, &value)).transpose()?;
                    candidates.entry(key.clone()).or_default().1.extend(row_key);
                }
            } else {
                let mut scan = txn.scan(ScanOptions { range: table.rows(), ..ScanOptions::default() });
                let mut remaining: usize = candidates.values().map(|(count, _)| count).sum();
                while remaining > 0
                    && let Some(page) = self.guard.block_on(scan.next_page())??
                {
                    for (key, value) in &page.rows {
                        let row = decode_with_identity(txn, destination, (&key[..], value));
                        let identity = destination.identity(&self.guard.block_on(row)??, &self.settings)?;
                        let candidate = identity.and_then(|identity| candidates.get_mut(&identity));
                        if let Some((_, keys)) = candidate.filter(|(count, keys)| keys.len() < *count) {
                            keys.push(Bytes::copy_from_slice(key));
                            remaining -= 1;
                        }
                    }
                }
            }

            let keys = candidates.values().flat_map(|(_, keys)| keys);
            requests.extend(keys.map(|key| (table.id, key.clone(), first_lock_mode(table))));
        }
        Ok(())
    }

    /// Locks rows, and reads their newest versions into `locked_rows`. No key may be pending, since locking may spill
    /// writes.
    fn lock_and_read(&mut self, requests: &[RowLockRequest]) -> SqlResult<()> {
        let mut groups = BTreeMap::<Option<RowLockMode>, BTreeMap<&Bytes, &Arc<Destination>>>::new();
        for (id, key, mode) in requests {
            let Some(table) = self.tables.get(id) else { continue };
            // No other transaction knows the storage of a table that this one has truncated.
            let mode = Some(*mode).filter(|_| !self.reader.is_unpublished(table.destination.table().storage_id));
            groups.entry(mode).or_default().insert(key, &table.destination);
        }

        for (mode, group) in groups {
            let keys = Vec::from_iter(group.keys().copied().cloned());
            let values = match (mode, group.values().next()) {
                // All unpublished tables are read through the same handle.
                (None, Some(destination)) => {
                    let txn = self.reader.txn(destination.table().storage_id);
                    self.guard.block_on(Box::pin(txn.get_many(&keys)))??
                }
                _ => {
                    let mode = mode.unwrap_or(RowLockMode::KeyWrite);
                    let locking = self.constraints.locking.lock(self.reader.main(), &keys, mode, true);
                    self.guard.block_on(Box::pin(locking))??.into_iter().map(|row| row.value).collect()
                }
            };

            for ((key, destination), value) in group.into_iter().zip(values) {
                self.rows_with_pointers.remove(key);
                let Some(value) = value else {
                    self.locked_rows.insert(key.clone(), None);
                    continue;
                };

                let txn = self.reader.txn(destination.table().storage_id);
                let row = self.guard.block_on(decode_with_identity(txn, destination, (&key[..], &value)))??;
                self.locked_rows.insert(key.clone(), Some(row));
                if has_pointers(&value) {
                    self.rows_with_pointers.insert(key.clone(), value);
                }
            }
        }
        Ok(())
    }

    /// Locks and reads one row.
    fn read_one(&mut self, destination: &Arc<Destination>, key: &Bytes) -> SqlResult<()> {
        self.table(destination);
        self.check_pending_keys().map_err(|failed| failed.error)?;
        self.lock_and_read(&[(destination.table().id, key.clone(), RowLockMode::KeyWrite)])
    }

    fn has_row(&mut self, destination: &Arc<Destination>, key: &Bytes) -> SqlResult<bool> {
        if !self.locked_rows.contains_key(key) {
            self.read_one(destination, key)?;
        }
        Ok(self.locked_rows.get(key).is_some_and(Option::is_some))
    }

    /// Returns the key and the newest version of the row with this identity, among those that are read.
    fn find_by_identity(
        &self,
        destination: &Destination,
        identity: Option<&Bytes>,
    ) -> SqlResult<Option<(&Bytes, &Row)>> {
        let row = |key: &Bytes| self.locked_rows.get_key_value(key).and_then(|(key, row)| Some((key, row.as_ref()?)));
        let (Some(identity), Some(table)) = (identity, self.tables.get(&destination.table().id)) else {
            return Ok(None);
        };

        let Some((_, keys)) = table.candidates.get(identity) else { return Ok(row(identity)) };
        for (key, row) in keys.iter().filter_map(row) {
            if destination.identity(row, &self.settings)?.as_ref() == Some(identity) {
                return Ok(Some((key, row)));
            }
        }
        Ok(None)
    }

    /// Checks the pending keys first if there are many, or if `write` may remove an index entry that is among them. Its
    /// duplicate in the stores would otherwise go unnoticed.
    fn check_keys_if_needed(&mut self, destination: &Arc<Destination>, write: &ParsedChange) -> Result<(), ApplyError> {
        let pending = &self.table(destination).pending_keys;
        if pending.is_full() {
            return self.flush();
        }

        let (ParsedChange::Update(identity, _) | ParsedChange::Delete(identity)) = write else { return Ok(()) };
        let mut unique = destination.target.indexes.iter().filter(|index| index.descriptor.unique).peekable();
        if pending.is_empty() || unique.peek().is_none() {
            return Ok(());
        }

        let Some((key, row)) = self.find_by_identity(destination, identity.as_ref())? else { return Ok(()) };
        let txn = self.reader.txn(destination.table().storage_id);
        let is_written = |index: &table::codec::IndexCodec| {
            index
                .entry(row, key, &self.settings)
                .map_or(true, |entry| entry.is_some_and(|entry| txn.own(&entry.key).is_some()))
        };
        if unique.any(is_written) { self.check_pending_keys() } else { Ok(()) }
    }

    /// Locks the written unique keys. Fails with 23505 if one exists already.
    fn check_pending_keys(&mut self) -> Result<(), ApplyError> {
        for table_batch in self.tables.values_mut() {
            let target = &table_batch.destination.target;
            let table = table_batch.destination.table();
            let check = if self.reader.is_unpublished(table.storage_id) {
                ConflictCheck::Read
            } else {
                ConflictCheck::Locked(&self.constraints.locking)
            };
            let message_type = match table_batch.counts {
                [_, 0, _] => "INSERT",
                [0, ..] => "UPDATE",
                _ => "INSERT or UPDATE",
            };

            self.guard
                .block_on(Box::pin(table_batch.pending_keys.verify(target, self.reader.txn(table.storage_id), check)))?
                .map_err(|error| ApplyError::with_context(error, message_type, &table.schema, &table.name))?;
        }
        Ok(())
    }

    /// Checks the pending keys, and lets a large transaction send its writes to the stores.
    fn flush(&mut self) -> Result<(), ApplyError> {
        self.check_pending_keys()?;
        let make_room = Box::pin(self.reader.main().make_room());
        self.guard.block_on(make_room)?.map_err(|error| self.session.view().to_sql_error(error))?;
        Ok(())
    }

    fn with_row_writer<T>(
        &mut self,
        destination: &Arc<Destination>,
        counted: usize,
        write: impl FnOnce(&mut RowWriter<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        self.table(destination).counts[counted] += 1;
        let table = destination.table();
        let plant = self.constraints.plant;
        let table_batch =
            self.tables.get_mut(&table.id).ok_or_else(|| SqlError::internal("a written table is unknown"))?;
        let txn = self.reader.txn(table.storage_id);
        let evaluator = &SessionEvaluator::new(self.session);
        write(&mut RowWriter {
            target: &destination.target,
            txn,
            pending: &mut table_batch.pending_keys,
            evaluator,
            plant,
        })
    }

    /// Fires the BEFORE triggers, which may change `new`. Returns `false` if one has skipped the row.
    fn fire_before(
        &mut self,
        destination: &Arc<Destination>,
        operation: Operation,
        old: Option<(&Bytes, &Row)>,
        new: Option<&mut Row>,
    ) -> SqlResult<bool> {
        let Some(all) = &destination.triggers else { return Ok(true) };
        let triggers = all.of(operation, Timing::BeforeRow);
        let table = destination.table();
        if triggers.is_empty() {
            return Ok(true);
        }

        self.check_pending_keys().map_err(|failed| failed.error)?;
        let rows = [
            old.map(|(_, row)| visible_values(table, row)).transpose()?,
            new.as_ref().map(|row| visible_values(table, row)).transpose()?,
        ];
        let returned = self.session.with_runtime(&all.catalog, HostScope::default(), |_, runtime| {
            fire_for_row(&triggers, rows, true, runtime)
        })?;

        // A trigger may have written any row, so the cached versions are stale.
        self.locked_rows.clear();
        let earlier_values = std::mem::take(&mut self.rows_with_pointers);
        let Some(returned) = returned else { return Ok(false) };
        if let Some((key, old)) = old {
            let is_unchanged = self.has_row(destination, key)?
                && match earlier_values.get(key) {
                    Some(value) => self.rows_with_pointers.get(key) == Some(value),
                    None => self.locked_rows[key].as_ref() == Some(old),
                };
            if !is_unchanged {
                let message =
                    "tuple to be updated was already modified by an operation triggered by the current command";
                return Err(SqlError::new(SqlState("27000"), message));
            }
        }

        if let Some(new) = new {
            for ((at, column), value) in table.visible().zip(returned) {
                new[at] = values::datum(value, column.column_type)?;
            }
        }
        Ok(true)
    }

    /// Queues the AFTER triggers and the constraint checks of a written row.
    fn queue_events(&mut self, destination: &Destination, change: constraint::RowChange<'_>) -> SqlResult<()> {
        let table = destination.table();
        ConstraintEnforcer { reader: &self.reader, state: &self.constraints }.queue_row(
            &mut self.events,
            table,
            change,
        )?;

        let Some(all) = &destination.triggers else { return Ok(()) };
        let (operation, old, new) = match change {
            constraint::RowChange::Insert(new) => (Operation::Insert, None, Some(new)),
            constraint::RowChange::Update(old, new) => (Operation::Update, Some(old), Some(new)),
            constraint::RowChange::Delete(old) | constraint::RowChange::Move(old, ..) => {
                (Operation::Delete, Some(old), None)
            }
        };

        let values = |row: Option<&[Datum]>| row.map(|row| visible_values(table, row)).transpose();
        let rows = [values(old)?, values(new)?];
        for trigger in all.of(operation, Timing::AfterRow) {
            let fires = self.session.with_runtime(&all.catalog, HostScope::default(), |_, runtime| {
                applies(&trigger, &rows, true, runtime)
            })?;
            if fires {
                let deferral = match trigger.deferrable() {
                    Some(deferrable) if deferrable.initially_deferred => Deferral::Deferred,
                    Some(_) => Deferral::Immediate,
                    None => Deferral::Never,
                };
                let [old, new] = rows.clone();
                let kind = EventKind::Trigger(TriggerEvent {
                    operation,
                    slot: 0,
                    role: self.session.snapshot().user(),
                    old,
                    new,
                });
                self.events.push(&Event { table: table.id, constraint: trigger.id(), deferral, kind })?;
            }
        }
        Ok(())
    }

    fn compute_generated(&mut self, destination: &Destination, row: &mut Row) -> SqlResult<()> {
        for (at, expression) in &destination.generated {
            row[*at] = if destination.table().columns[*at].is_virtual {
                Datum::Null
            } else {
                expression.eval(row, &SessionEvaluator::new(self.session))?
            };
        }
        Ok(())
    }

    /// Keeps the new version of a row for the batch's later changes.
    fn cache_row(&mut self, destination: &Arc<Destination>, key: Bytes, row: Row) -> SqlResult<()> {
        if !self.table(destination).candidates.is_empty()
            && let Some(identity) = destination.identity(&row, &self.settings)?
            && let Some((_, keys)) = self.table(destination).candidates.get_mut(&identity)
            && !keys.contains(&key)
        {
            keys.push(key.clone());
        }

        let txn = self.reader.txn(destination.table().storage_id);
        let stored_value = if is_short(&row) { None } else { txn.reading_newest().own(&key).flatten() };
        match stored_value.filter(|value| has_pointers(value)) {
            Some(value) => self.rows_with_pointers.insert(key.clone(), value),
            None => self.rows_with_pointers.remove(&key),
        };
        self.locked_rows.insert(key, Some(row));
        Ok(())
    }

    fn insert(&mut self, destination: &Arc<Destination>, mut row: Row) -> SqlResult<()> {
        if !self.fire_before(destination, Operation::Insert, None, Some(&mut row))? {
            return Ok(());
        }

        self.compute_generated(destination, &mut row)?;
        let target = &destination.target;
        let table = destination.table();
        if let Some(at) = table.row_id() {
            let ids = self.session.gateway().row_ids();
            row[at] = Datum::Int8(ids.take().map_or_else(|| self.guard.block_on(ids.next())?, Ok)?);
        }

        target.check_row(&row, &SessionEvaluator::new(self.session))?;
        let reserved = table.primary_key.as_ref().map(|_| target.codec.key(&row)).transpose()?;
        if let Some(key) = &reserved
            && self.has_row(destination, key)?
        {
            return Err(target.duplicate(&row));
        }

        let key = self.with_row_writer(destination, 0, |writer| writer.insert(&row, reserved.as_slice()))?;
        self.queue_events(destination, constraint::RowChange::Insert(&row))?;
        self.cache_row(destination, key, row)
    }

    /// Returns a copy of the row with this identity, and its key. Counts a missing row.
    fn old_row(&mut self, destination: &Destination, identity: Option<Bytes>) -> SqlResult<Option<(Bytes, Row)>> {
        let found = self.find_by_identity(destination, identity.as_ref())?.map(|(key, row)| (key.clone(), row.clone()));
        self.missing_rows += u64::from(found.is_none());
        Ok(found)
    }

    /// Returns the pointers of one of the `locked_rows`.
    fn pointers_of(&self, key: &Bytes) -> SqlResult<Pointers> {
        self.rows_with_pointers.get(key).map_or(Ok(Pointers::NONE), |value| Pointers::of_row(value))
    }

    /// Puts into `row`, one of the `locked_rows`, the long values that its update of `assigned_columns` reads, or
    /// without those its delete.
    fn fetch_long_values(
        &self,
        destination: &Destination,
        (key, row): (&Bytes, &mut Row),
        assigned_columns: Option<&[usize]>,
    ) -> SqlResult<()> {
        let Some(value) = self.rows_with_pointers.get(key) else { return Ok(()) };
        let target = &destination.target;
        let table = destination.table();
        let mut wanted_columns = target.columns_read_by_write(assigned_columns);
        for at in identity_columns(destination) {
            wanted_columns[*at] = true;
        }

        // Triggers see the whole row.
        let wanted_columns = destination.triggers.is_none().then_some(&wanted_columns[..]);
        let detoaster = Detoaster { txn: self.reader.txn(table.storage_id), table, wanted_columns };
        let value = self.guard.block_on(Box::pin(detoaster.row(value.clone())))??;
        *row = target.codec.decode_keeping_pointers(key, &value)?;
        Ok(())
    }

    /// Strengthens the lock of a row whose key goes away, if [`first_lock_mode`] has not been enough for that.
    fn upgrade_row_lock(&mut self, destination: &Arc<Destination>, key: &Bytes) -> SqlResult<()> {
        let is_weak = first_lock_mode(destination.table()) != RowLockMode::KeyWrite
            && !self.reader.main().holds_row(key, RowLockMode::KeyWrite);
        if is_weak { self.read_one(destination, key) } else { Ok(()) }
    }

    fn update(
        &mut self,
        mapping: &RelationMapping,
        destination: &Arc<Destination>,
        identity: Option<Bytes>,
        values: Vec<Option<Datum>>,
    ) -> SqlResult<()> {
        let Some((old_key, mut old)) = self.old_row(destination, identity)? else { return Ok(()) };
        let old_pointers = self.pointers_of(&old_key)?;
        if !old_pointers.is_empty() {
            let sent_values = values.iter().zip(&destination.positions).filter(|(value, _)| value.is_some());
            let assigned_columns = Vec::from_iter(sent_values.map(|(_, at)| *at));
            self.fetch_long_values(destination, (&old_key, &mut old), Some(&assigned_columns))?;
        }

        let target = &destination.target;
        let mut row = old.clone();
        for (value, at) in values.into_iter().zip(&destination.positions) {
            if let Some(value) = value {
                row[*at] = value;
            }
        }

        if mapping.router.is_some() && !target.is_within_bound(&row, &SessionEvaluator::new(self.session))? {
            // The other partition stores its own copies of the long values.
            if let Some(value) = self.rows_with_pointers.get(&old_key) {
                let table = destination.table();
                let detoaster = Detoaster { txn: self.reader.txn(table.storage_id), table, wanted_columns: None };
                old = target.codec.decode(&old_key, &self.guard.block_on(Box::pin(detoaster.row(value.clone())))??)?;
                for (datum, old_datum) in row.iter_mut().zip(&old) {
                    if matches!(datum, Datum::Toasted(_)) {
                        datum.clone_from(old_datum);
                    }
                }
            }

            let named_row =
                Vec::from_iter(destination.layout.iter().map(|at| at.map_or(Datum::Null, |at| row[at].clone())));
            let other = self.route(mapping, &named_row)?;
            self.delete_locked_row(destination, old_key, &old, true)?;
            return self.insert(&other, other.convert(named_row));
        }

        if !self.fire_before(destination, Operation::Update, Some((&old_key, &old)), Some(&mut row))? {
            return Ok(());
        }
        self.compute_generated(destination, &mut row)?;
        target.check_row(&row, &SessionEvaluator::new(self.session))?;

        let key = target.codec.key(&row)?;
        let change = Change { old_key, old, row, old_pointers };
        if !destination.table().family.referrers.is_empty() && target.changes_key(&change) {
            self.upgrade_row_lock(destination, &change.old_key)?;
        }
        if key != change.old_key {
            if self.has_row(destination, &key)? {
                return Err(target.duplicate(&change.row));
            }
            self.locked_rows.insert(change.old_key.clone(), None);
        }

        self.with_row_writer(destination, 1, |writer| {
            let version = writer.begin_update(&change)?;
            let recorded = writer.finish_update(version, &change.row)?;
            record_updates(recorded.map(|update| (writer.txn, update)).as_slice())
        })?;
        self.queue_events(destination, constraint::RowChange::Update(&change.old, &change.row))?;
        self.cache_row(destination, key, change.row)
    }

    fn delete(&mut self, destination: &Arc<Destination>, identity: Option<Bytes>) -> SqlResult<()> {
        let Some((key, mut old)) = self.old_row(destination, identity)? else { return Ok(()) };
        self.fetch_long_values(destination, (&key, &mut old), None)?;
        self.delete_locked_row(destination, key, &old, false)
    }

    /// Deletes a row. With `moves`, that is the first half of an update that moves it to another partition.
    fn delete_locked_row(
        &mut self,
        destination: &Arc<Destination>,
        key: Bytes,
        old: &Row,
        moves: bool,
    ) -> SqlResult<()> {
        if !self.fire_before(destination, Operation::Delete, Some((&key, old)), None)? {
            return Ok(());
        }

        self.upgrade_row_lock(destination, &key)?;
        let pointers = self.pointers_of(&key)?;
        self.with_row_writer(destination, 2, |writer| writer.delete(&key, old, &pointers, moves))?;
        self.locked_rows.insert(key, None);
        self.queue_events(destination, constraint::RowChange::Delete(old))
    }
}

/// Returns the positions of the columns by which the rows of a table are found.
fn identity_columns(destination: &Destination) -> &[usize] {
    destination.locator.as_ref().map_or(&[], |locator| &locator.columns)
}

/// Decodes a stored row, and fetches the long values by which it is found.
async fn decode_with_identity(txn: &kv::Txn, destination: &Destination, stored_row: (&[u8], &Bytes)) -> SqlResult<Row> {
    let codec = &destination.target.codec;
    decode_fetching(txn, destination.table(), codec, stored_row, identity_columns(destination)).await
}

/// Returns the mode in which the old rows of a table are locked at first. The rows that a foreign key can reference get
/// the weaker mode, so that an update of them does not wait for local transactions that reference them.
fn first_lock_mode(table: &TableDescriptor) -> RowLockMode {
    if table.family.referrers.is_empty() { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite }
}
