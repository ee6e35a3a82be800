//! Records a transaction's changes of published tables for logical decoding, and numbers them in the order of
//! execution.
//!
//! ```text
//!   a row of an existing table                ──► the write history of its key (kv::mvcc::history)
//!   a row in a new storage id                 ──► Note::Rows (catalog::store::decoding_notes)
//!   a row whose history is full               ──► Note::Rows
//!   a row of a table published meanwhile      ──► Note::Rows
//!   TRUNCATE, a message                       ──► Note::Truncate, Note::Message
//!   own DDL, others' changes of publications  ──► Note::Definitions, before the next change
//! ```
//!
//! A bulk load stores its rows outside of the transaction, among copies that are no changes, and a decoder's feed does
//! not cover a storage id before it is published. So those rows are recorded as notes, and everything that a decoder
//! needs commits and rolls back together.
//!
//! A change is sent under the publications of its statement, but a decoder has the catalog of the commit. If other
//! sessions have changed publications in between, the commit notes them as they were at the first write.
//!
//! The session attaches a recorder to its KV transaction if the database has a publication. Otherwise a write only
//! finds that there is none.
//!
//! Changes live in the versions of their rows, because a separate change log would cost each commit another region.
//! Only what fits into no version becomes a note. What a transaction wrote before a table was published is in no
//! stream, so a new slot waits for the database's writers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, TableDescriptor,
    changes::CatalogChanges,
    error::{SqlError, SqlResult},
    store::decoding_notes::{self, BEFORE_ALL, Definitions, FIRST_SEQUENCE, Note, RowWrite},
};
use kv::Txn;
use parking_lot::Mutex;
use pg::ObjectKind;

use super::{
    history_budget::HistoryBudget,
    order::{KeyChanges, Step, applicable_steps},
};
use crate::codec::Pointers;

/// A bulk load writes a note for this many bytes of rows.
const NOTE_BYTES: usize = 256 << 10;
/// The approximate bytes of a row in a note, in addition to its key and value.
const ROW_OVERHEAD: usize = 16;
/// Maximum number of definitions in one note, which must fit into a proposal. A long one gets a note of its own.
const DEFINITIONS_PER_NOTE: usize = 16;

/// The catalog that a transaction's notes have described so far. A savepoint keeps it, because ROLLBACK TO removes the
/// later notes.
#[derive(Clone, Default)]
pub struct NotedCatalog(Option<(Arc<CatalogSnapshot>, Arc<BTreeSet<u32>>)>);

/// The recorder of one SQL transaction, which is attached to its KV transaction.
pub struct ChangeRecorder {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    database: u32,
    /// The transaction's current catalog, and the ids of the definitions that a decoder needs of it.
    catalog: Arc<CatalogSnapshot>,
    changed_definitions: Vec<u32>,
    noted_catalog: NotedCatalog,
    /// Whether `noted` is up to date with `catalog`.
    is_noted: bool,
    /// The committed catalog at the transaction's first write; empty if the database had no publication then.
    initial_catalog: Arc<CatalogSnapshot>,
    /// The results of [`State::destination_of`], by table id.
    destinations: BTreeMap<u32, Option<ChangeDestination>>,
    /// The ids of the tables whose changes are not recorded, even if they are published.
    excluded_tables: BTreeSet<u32>,
    history_budget: HistoryBudget,
    next_sequence: u64,
    note_count: u64,
    has_noted_long_values: bool,
}

/// Where the changes of a table are recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeDestination {
    History,
    Note,
}

/// An updated row that has been written, and waits for [`record_updates`].
pub struct RowUpdate {
    pub(super) table: u32,
    pub(super) old_key: Bytes,
    pub(super) old_value: Bytes,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) keys: KeyChanges,
}

impl ChangeRecorder {
    /// Returns the recorder of `txn`, if it has one.
    pub fn of(txn: &Txn) -> Option<&Self> {
        txn.attachment()
    }

    /// Gives the session's KV transaction a recorder, unless it has one. `database` is the id of its database.
    pub fn attach(txn: &Txn, database: u32) {
        if Self::of(txn).is_none() {
            let state = State { database, next_sequence: FIRST_SEQUENCE, ..State::default() };
            txn.attach(ChangeRecorder { state: Mutex::new(state) });
        }
    }

    /// Sets the catalog under which the session's transaction `txn` makes its following changes. It is `committed` with
    /// the transaction's `changes`.
    pub fn set_catalog(
        &self,
        txn: &Txn,
        (catalog, committed): (&Arc<CatalogSnapshot>, &Arc<CatalogSnapshot>),
        changes: Option<&CatalogChanges>,
    ) {
        let mut state = self.state.lock();
        if !Arc::ptr_eq(&state.initial_catalog, committed)
            && state.next_sequence == FIRST_SEQUENCE
            && txn.write_count() == 0
        {
            state.initial_catalog = Arc::clone(committed);
            state.destinations = BTreeMap::new();
        } else if Arc::ptr_eq(&state.catalog, catalog) {
            return;
        }

        let mut changed = changes.map(changed_ids).unwrap_or_default();
        if !Arc::ptr_eq(&state.initial_catalog, catalog) {
            changed.extend(state.initial_catalog.publication_changes(catalog));
        }
        if !catalog.keeps_objects_of(&state.initial_catalog, ObjectKind::PublishedTable) {
            // The commit may note the initial row filter of a table, which ALTER TABLE has rewritten or dropped by now.
            let members = state.initial_catalog.of_kind(ObjectKind::PublishedTable);
            changed.extend(members.filter(|member| catalog.object(member.id) != Some(member)).map(|member| member.id));
        }

        state.catalog = Arc::clone(catalog);
        state.changed_definitions = changed;
        state.is_noted = false;
        state.destinations.retain(|_, place| *place == Some(ChangeDestination::History));
    }

    /// Notes the publications as they were at the first write of `txn`, where the newest catalog `committed` has others.
    /// Call it just before the commit. Fails with 40001 if a written table's schema has changed too, because
    /// publications list schemas by name.
    pub fn finish(&self, txn: &Txn, committed: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let mut state = self.state.lock();
        if Arc::ptr_eq(&state.initial_catalog, committed) || state.next_sequence == FIRST_SEQUENCE {
            return Ok(());
        }

        let initial = Arc::clone(&state.initial_catalog);
        let changes = initial.publication_changes(committed);
        let is_moved =
            |id: &u32| initial.by_id(*id).zip(committed.by_id(*id)).is_some_and(|(a, b)| a.schema != b.schema);
        if !changes.is_empty() && state.destinations.iter().any(|(id, place)| place.is_some() && is_moved(id)) {
            return Err(SqlError::serialization("A publication and the schema of a published table have changed."));
        }

        for note in definition_notes(&initial, &changes) {
            state.write_note(txn, BEFORE_ALL, note)?;
        }

        let with_histories = state.destinations.iter().filter(|(_, place)| **place == Some(ChangeDestination::History));
        let tables = with_histories.filter_map(|(id, _)| committed.by_id(*id));
        let unpublished =
            Vec::from_iter(tables.filter(|table| !committed.publishes(table.id)).map(|table| table.storage_id));
        if !unpublished.is_empty() {
            state.write_note(txn, BEFORE_ALL, Note::Unpublished(unpublished))?;
        }
        Ok(())
    }

    /// Returns whether a noted row has a long value, even if a rollback to a savepoint has removed the note. A decoder
    /// reads such a value from its table's storage.
    pub fn has_noted_long_values(&self) -> bool {
        self.state.lock().has_noted_long_values
    }

    /// Returns what the notes so far say about the catalog, for a savepoint.
    pub fn noted_catalog(&self) -> NotedCatalog {
        self.state.lock().noted_catalog.clone()
    }

    /// Goes back to an earlier result of [`Self::noted_catalog`], after a rollback to a savepoint.
    pub fn roll_back_to(&self, noted: NotedCatalog) {
        let mut state = self.state.lock();
        state.noted_catalog = noted;
        state.is_noted = false;
    }

    /// Stops recording the changes of the table with this id.
    pub fn exclude(&self, table: u32) {
        self.state.lock().excluded_tables.insert(table);
    }

    /// Undoes [`Self::exclude`]. Returns whether the table was excluded.
    pub fn include(&self, table: u32) -> bool {
        self.state.lock().excluded_tables.remove(&table)
    }

    /// Adds a note as the transaction's next change. `txn` is the transaction that has this recorder.
    pub fn note(&self, txn: &Txn, note: Note) -> SqlResult<()> {
        let sequence = self.next_sequence(txn)?;
        self.add_note(txn, sequence, note)
    }

    /// Notes definitions that apply from the transaction's start, also to the changes that are recorded already.
    pub fn note_from_start(&self, txn: &Txn, definitions: Definitions) -> SqlResult<()> {
        self.add_note(txn, BEFORE_ALL, Note::Definitions(definitions))
    }

    fn add_note(&self, txn: &Txn, sequence: u64, note: Note) -> SqlResult<()> {
        self.state.lock().write_note(txn, sequence, note)
    }

    /// Returns the number of the next change, after noting the definitions that have changed since the last one.
    fn next_sequence(&self, txn: &Txn) -> SqlResult<u64> {
        let mut state = self.state.lock();
        if !state.is_noted {
            state.note_definitions(txn)?;
        }
        Ok(state.take_sequence())
    }
}

/// Records the changes that a KV transaction makes to one table.
#[derive(Clone, Copy)]
pub(super) struct TableRecorder<'a> {
    recorder: &'a ChangeRecorder,
    txn: &'a Txn,
    destination: ChangeDestination,
}

impl<'a> TableRecorder<'a> {
    /// Returns `None` unless `txn` records the changes of the table with this id.
    pub(super) fn new(txn: &'a Txn, table: u32) -> Option<Self> {
        let recorder = ChangeRecorder::of(txn)?;
        let place = recorder.state.lock().destination_of(table)?;
        Some(TableRecorder {
            recorder,
            txn,
            destination: if txn.is_for_private_keys() { ChangeDestination::Note } else { place },
        })
    }

    /// Records the insert or delete of a row that has just been written.
    pub(super) fn record(self, key: Bytes, old: Option<Bytes>, new: Option<Bytes>) -> SqlResult<()> {
        self.store_write(RowWrite { sequence: self.recorder.next_sequence(self.txn)?, key, old, new })
    }

    fn record_update(self, update: &RowUpdate) -> SqlResult<()> {
        let sequence = self.recorder.next_sequence(self.txn)?;
        let mut old = Some(update.old_value.clone());
        let new = Some(update.value.clone());
        if update.key != update.old_key {
            self.store_write(RowWrite { sequence, key: update.old_key.clone(), old: old.take(), new: None })?;
        }
        self.store_write(RowWrite { sequence, key: update.key.clone(), old, new })
    }

    fn store_write(self, write: RowWrite) -> SqlResult<()> {
        let bytes = write.new.as_ref().map_or(0, Bytes::len);
        if self.destination == ChangeDestination::History
            && self.recorder.state.lock().history_budget.try_charge(&write.key, bytes)
        {
            return Ok(self.txn.record_write(write.key, write.sequence, write.new)?);
        }
        self.recorder.add_note(self.txn, write.sequence, Note::Rows(vec![write]))
    }
}

/// Records a write of the stored row `key` of the table with this id, if `txn` records that table's changes.
pub fn record_row(txn: &Txn, table: u32, key: Bytes, old: Option<Bytes>, new: Option<Bytes>) -> SqlResult<()> {
    TableRecorder::new(txn, table).map_or(Ok(()), |recorder| recorder.record(key, old, new))
}

/// Returns the ids of the tables and objects that `changes` make, alter or drop.
fn changed_ids(changes: &CatalogChanges) -> Vec<u32> {
    let tables = changes.put.iter().chain(&changes.dropped).map(|table| table.id);
    tables
        .chain(changes.put_objects.iter().map(|object| object.id))
        .chain(changes.dropped_objects.iter().copied())
        .collect()
}

/// Returns the notes that give a decoder the definitions with these ids, as `catalog` has or lacks them.
fn definition_notes(catalog: &CatalogSnapshot, ids: &[u32]) -> Vec<Note> {
    let is_short = |id: &u32| {
        catalog.object(*id).is_none_or(|object| object.statements.iter().map(String::len).sum::<usize>() < NOTE_BYTES)
    };

    let note = |ids: &[u32]| {
        Note::Definitions(Definitions {
            dropped: ids.iter().copied().filter(|id| !catalog.has(*id)).collect(),
            objects: ids.iter().filter_map(|id| catalog.object(*id)).cloned().collect(),
            tables: ids.iter().filter_map(|id| catalog.by_id(*id)).cloned().collect(),
        })
    };
    ids.chunk_by(|a, b| is_short(a) && is_short(b)).flat_map(|run| run.chunks(DEFINITIONS_PER_NOTE)).map(note).collect()
}

impl State {
    /// Returns where the changes of the table with this id are recorded, if at all.
    ///
    /// A history has no old values, so it must begin with the row's first write. That is certain only for a table that
    /// was published from the start.
    fn destination_of(&mut self, table: u32) -> Option<ChangeDestination> {
        let place = *self.destinations.entry(table).or_insert_with(|| {
            if self.initial_catalog.publishes(table) {
                Some(ChangeDestination::History)
            } else {
                self.catalog.publishes(table).then_some(ChangeDestination::Note)
            }
        });
        place.filter(|_| !self.excluded_tables.contains(&table))
    }

    fn take_sequence(&mut self) -> u64 {
        self.next_sequence += 1;
        self.next_sequence - 1
    }

    fn write_note(&mut self, txn: &Txn, sequence: u64, note: Note) -> SqlResult<()> {
        if let Note::Rows(rows) = &note {
            for value in rows.iter().flat_map(|row| row.old.iter().chain(&row.new)) {
                self.has_noted_long_values |= !Pointers::of_row(value)?.is_empty();
            }
        }

        self.note_count += 1;
        decoding_notes::write(txn, self.database, self.note_count, sequence, note)
    }

    /// Notes the definitions in which the transaction's catalog differs from the noted one.
    fn note_definitions(&mut self, txn: &Txn) -> SqlResult<()> {
        self.is_noted = true;
        if self.changed_definitions.is_empty() && self.noted_catalog.0.is_none() {
            return Ok(());
        }

        let catalog = Arc::clone(&self.catalog);
        let (before, noted_ids) = self.noted_catalog.0.clone().unwrap_or_default();
        let entry = |catalog: &CatalogSnapshot, id: u32| {
            (catalog.by_id(id).map(Arc::as_ptr), catalog.object(id).map(Arc::as_ptr))
        };
        let ids = BTreeSet::from_iter(noted_ids.iter().chain(&self.changed_definitions).copied());
        let is_stale = |id: &u32| !noted_ids.contains(id) || entry(&before, *id) != entry(&catalog, *id);

        for note in definition_notes(&catalog, &Vec::from_iter(ids.iter().copied().filter(is_stale))) {
            let sequence = self.take_sequence();
            self.write_note(txn, sequence, note)?;
        }
        self.noted_catalog = NotedCatalog(Some((catalog, Arc::new(ids))));
        Ok(())
    }
}

/// Records updates whose rows may have taken each other's unique keys or excluded ranges, each with the KV transaction
/// that has written it. They are numbered in an order that a subscriber can apply.
pub fn record_updates(updates: &[(&Txn, RowUpdate)]) -> SqlResult<()> {
    let steps = match updates {
        [] => return Ok(()),
        [_] => vec![Step::Update(0)],
        _ => applicable_steps(&Vec::from_iter(updates.iter().map(|(_, update)| &update.keys)))?,
    };

    for step in steps {
        let (Step::Update(at) | Step::Delete(at) | Step::Insert(at)) = step;
        let (txn, update) = &updates[at];
        let Some(table) = TableRecorder::new(txn, update.table) else { continue };
        match step {
            Step::Update(_) => table.record_update(update)?,
            Step::Delete(_) => table.record(update.old_key.clone(), Some(update.old_value.clone()), None)?,
            Step::Insert(_) => table.record(update.key.clone(), None, Some(update.value.clone()))?,
        }
    }
    Ok(())
}

/// Records the rows of a bulk load as inserts, many in each note.
pub struct LoadRecorder {
    txn: Txn,
    rows: Vec<RowWrite>,
    bytes: usize,
}

impl LoadRecorder {
    /// Begins recording in the session's transaction `txn`. Returns `None` if it does not record the table's changes.
    pub fn new(txn: &Txn, table: &TableDescriptor) -> Option<Self> {
        TableRecorder::new(txn, table.id)?;
        // The first note gets only one row. It may become the transaction's primary lock, which heartbeats rewrite.
        Some(LoadRecorder { txn: txn.clone(), rows: Vec::new(), bytes: NOTE_BYTES })
    }

    /// Adds a row. Returns true if the caller must call [`LoadRecorder::flush`] now.
    pub fn push(&mut self, key: Bytes, value: Bytes) -> SqlResult<bool> {
        let Some(recorder) = ChangeRecorder::of(&self.txn) else { return Ok(false) };
        self.bytes += ROW_OVERHEAD + key.len() + value.len();
        self.rows.push(RowWrite { sequence: recorder.next_sequence(&self.txn)?, key, old: None, new: Some(value) });
        Ok(self.bytes >= NOTE_BYTES)
    }

    /// Writes the rows added so far as a note. Call it after the last row too.
    pub async fn flush(&mut self) -> SqlResult<()> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        if let (Some(recorder), Some(sequence)) = (ChangeRecorder::of(&self.txn), rows.first().map(|row| row.sequence))
        {
            recorder.add_note(&self.txn, sequence, Note::Rows(rows))?;
        }
        Ok(self.txn.make_room().await?)
    }
}
