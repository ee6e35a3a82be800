//! The event queue of one statement: how written rows add events, and in which order the events run.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, OnceLock},
};

use catalog::{
    ForeignKeyDescriptor, Table,
    error::{SqlError, SqlResult},
    foreign_key::{Action, Deferral},
    planted::Planted,
    table_locks::Mode,
    types::{Datum, FormatSettings},
};

use super::{
    ConstraintEnforcer, Event, EventKind,
    event::REFERENCE,
    foreign::{self, ParentJoin, Statement},
    unique,
};
use crate::{
    spill::{RecordStore, SpillSpace},
    write::Target,
};

/// Maximum number of events in one batch.
const BATCH_EVENTS: usize = 4096;
/// The same in a large transaction. A cascade sorts and sends the index entries of each batch, and their runs overlap.
const LARGE_BATCH_EVENTS: usize = 32_768;
/// A batch of up to this many checks and actions runs in queue order. In a larger one, the events of each constraint
/// are grouped to save requests, as far as that keeps the outcome.
const ORDERED_EVENTS: usize = 32;

/// A change of one row. Where there are two versions, the old one comes first.
#[derive(Clone, Copy)]
pub enum RowChange<'a> {
    /// The row was inserted.
    Insert(&'a [Datum]),
    /// The row was updated.
    Update(&'a [Datum], &'a [Datum]),
    /// The row was deleted.
    Delete(&'a [Datum]),
    /// An UPDATE moved the row out of this partition. Holds the old and the new row, both in this partition's column
    /// order. The destination partition gets a separate `Insert`. The last field is the id of the statement's target.
    Move(&'a [Datum], &'a [Datum], u32),
}

/// Work that [`ConstraintEnforcer::advance`] cannot do itself, and asks its caller to do.
pub enum Step {
    /// The caller must lock these tables (by id), and then continue with the catalog that is current after locking.
    LockTables(Vec<(u32, Mode)>),
    /// The caller must fire the AFTER trigger of this event.
    Trigger(Event),
    /// The caller must run this SQL statement for a foreign key's action, and add the events that it causes to the same
    /// queue.
    Action(Statement),
    /// The caller must pass these events to [`ConstraintEnforcer::check_exclusions`], with an evaluator for index keys.
    Exclusions(Vec<Event>),
}

/// A table that the statement has written.
struct WrittenTable {
    target: Arc<Target>,
    /// The result of [`ConstraintEnforcer::referencing_keys`], once a row was updated or deleted.
    referencing_keys: OnceLock<Vec<(u32, ForeignKeyDescriptor)>>,
}

/// The events of one statement, first in, first out. The queue may spill to disk.
pub struct EventQueue {
    records: RecordStore,
    /// The index in `records` of the next event to run.
    position: usize,
    /// The position in the event queue up to which the parent rows of foreign key checks have already been locked,
    /// ahead of the checks.
    prefetched_to: usize,
    /// The events of the current batch that have not run yet, in groups. The events of a group are the same check or
    /// action, for different row values.
    pub(super) groups: VecDeque<Vec<Event>>,
    /// The events of the current batch, if it has actions and is not grouped yet. They run before `groups`.
    ungrouped_events: Vec<Event>,
    /// The SQL statements of pending referential actions, such as ON DELETE CASCADE. They run before the remaining
    /// events.
    pub(super) actions: VecDeque<Statement>,
    /// The written tables, by id.
    tables: BTreeMap<u32, Arc<WrittenTable>>,
    /// The table locks that the queue has already asked its caller to take.
    requested_locks: BTreeSet<(u32, Mode)>,
    is_bulk_load: bool,
    /// The references of new rows, if they are checked together and not by events.
    parent_join: Option<Box<ParentJoin>>,
    /// The events of exclusion constraints that are not deferrable, and the index of the next one to run. They run
    /// before all other events, because PostgreSQL checks such a constraint when it writes the row.
    exclusion_events: Option<(RecordStore, usize)>,
}

impl EventQueue {
    /// Creates an empty queue, which takes its memory and temporary files from `spill`.
    pub fn new(spill: &SpillSpace) -> Self {
        EventQueue {
            records: RecordStore::new(spill),
            position: 0,
            prefetched_to: 0,
            groups: Default::default(),
            ungrouped_events: Vec::new(),
            actions: Default::default(),
            tables: Default::default(),
            requested_locks: BTreeSet::new(),
            is_bulk_load: false,
            parent_join: None,
            exclusion_events: None,
        }
    }

    /// Creates a queue for a bulk load, in which each deferrable unique constraint is checked by one index scan.
    pub fn for_bulk_load(spill: &SpillSpace) -> Self {
        EventQueue { is_bulk_load: true, ..EventQueue::new(spill) }
    }

    /// Has the foreign keys of the rows inserted from now on checked as one join. Nothing may change these rows before
    /// the queue runs. With `commit_follows`, the join includes the deferred foreign keys.
    pub fn join_parents(&mut self, spill: &SpillSpace, commit_follows: bool) {
        self.parent_join.get_or_insert_with(|| Box::new(ParentJoin::new(spill, commit_follows)));
    }

    /// Appends an event. Fails with 53100 if the disk is full.
    pub fn push(&mut self, event: &Event) -> SqlResult<()> {
        self.records.push_with(|record| event.encode(record))
    }

    /// Whether no event is left to run.
    pub fn is_empty(&self) -> bool {
        self.position == self.records.len()
            && self.groups.is_empty()
            && self.ungrouped_events.is_empty()
            && self.actions.is_empty()
            && self.exclusion_events.is_none()
            && self.parent_join.as_ref().is_none_or(|join| join.is_empty())
    }

    /// Takes the next batch of events of exclusion constraints that are not deferrable, for
    /// [`ConstraintEnforcer::check_exclusions`]. They may run before the statement ends.
    pub fn next_exclusions(&mut self) -> SqlResult<Option<Vec<Event>>> {
        let Some((records, position)) = &mut self.exclusion_events else { return Ok(None) };

        let mut batch = Vec::new();
        while batch.len() < BATCH_EVENTS
            && let Some(record) = records.get(*position)?
        {
            batch.push(Event::decode(record)?);
            *position += 1;
        }

        if *position == records.len() {
            self.exclusion_events = None;
        }
        Ok(Some(batch))
    }
}

impl ConstraintEnforcer<'_> {
    /// Queues the checks and actions for a row that was just written, in the order in which PostgreSQL fires its
    /// internal triggers (by name).
    pub fn queue_row(&self, queue: &mut EventQueue, table: &Table, change: RowChange<'_>) -> SqlResult<()> {
        if !table.is_linked() && !table.checks_new_rows() {
            return Ok(());
        }

        let written = self.written_table(queue, table)?;
        let (old, new) = match change {
            RowChange::Insert(new) => (None, Some(new)),
            RowChange::Update(old, new) => (Some(old), Some(new)),
            RowChange::Delete(old) | RowChange::Move(old, ..) => (Some(old), None),
        };

        let has_foreign_keys = !self.state.replica && !table.family.keys_disabled;
        let referencing_keys =
            if has_foreign_keys && old.is_some() { self.referencing_keys(&written, table)? } else { &[] };
        for (child, key) in referencing_keys {
            if let RowChange::Move(.., target) = change {
                self.check_move(table, target, key)?;
            }
            let Some((event, old)) = foreign::removal_event(table, *child, key, change).zip(old) else { continue };
            queue.push(&event)?;
            // Make the transaction fail if a Raft leader change loses its lock on this parent row. Without the lock,
            // another transaction could add a referencing row unnoticed.
            if !self.reader.is_unpublished(table.storage_id) && !self.state.plant.has(Planted::UnguardedParent) {
                self.reader.txn(table.storage_id).guard_rows([written.target.codec.key(old)?]);
            }
        }

        let Some(new) = new else { return Ok(()) };
        let event = |constraint, deferral, kind| Event { table: table.id, constraint, deferral, kind };
        for key in table.foreign_keys.iter().filter(|key| has_foreign_keys && foreign::needs_check(key, old, new)) {
            if let (Some(join), None) = (&mut queue.parent_join, old)
                && self.try_join_row(join, table, key, new)?
            {
                continue;
            }
            let row_key = written.target.codec.key(new)?;
            let values = foreign::project_columns(new, &key.columns);
            queue.push(&event(key.id, key.deferral, EventKind::Reference { row_key, values }))?;
        }

        for index in written.target.indexes.iter().filter(|index| index.descriptor.is_deferrable()) {
            if !queue.is_bulk_load
                && let Some(values) = unique::new_values(index, old, new)?
            {
                queue.push(&event(index.descriptor.id, index.descriptor.deferral, EventKind::Unique(values)))?;
            }
        }
        self.queue_exclusions(queue, &written.target, old, new)
    }

    /// Fails with 0A000, as PostgreSQL does, if a row leaves the partition `source` while `key` references a table
    /// between that and the statement's `target`.
    fn check_move(&self, source: &Table, target: u32, key: &ForeignKeyDescriptor) -> SqlResult<()> {
        let catalog = &self.state.catalog;
        let mut between = catalog.upwards(source.id).skip(1).take_while(|table| table.id != target);
        let Some((ancestor, root)) = between.find(|table| table.id == key.parent).zip(catalog.by_id(target)) else {
            return Ok(());
        };

        let ancestor = &ancestor.name;
        let root = &root.name;
        let message = "cannot move tuple across partitions when a non-root ancestor of the source partition is \
                       directly referenced in a foreign key";
        Err(SqlError::new(catalog::error::SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(format!(
                "A foreign key points to ancestor \"{ancestor}\" but not the root ancestor \"{root}\"."
            ))
            .with_hint(format!("Consider defining the foreign key on table \"{root}\".")))
    }

    /// Queues the checks of the exclusion constraints whose values a row has received. A row that has moved to another
    /// key is queued again, because a check finds its row by the key.
    fn queue_exclusions(
        &self,
        queue: &mut EventQueue,
        target: &Target,
        old: Option<&[Datum]>,
        new: &[Datum],
    ) -> SqlResult<()> {
        for index in &target.indexes {
            let Some(deferral) = index.exclusion() else { continue };
            let row_key = target.codec.key(new)?;
            if let Some(old) = old
                && !index.is_affected(old, new)
                && target.codec.key(old)? == row_key
            {
                continue;
            }

            let kind = EventKind::Exclusion(row_key);
            let event = Event { table: target.table.id, constraint: index.descriptor.id, deferral, kind };
            if deferral == Deferral::Never {
                let (records, _) =
                    queue.exclusion_events.get_or_insert_with(|| (RecordStore::new(&self.state.spill), 0));
                records.push_with(|record| event.encode(record))?;
            } else {
                queue.push(&event)?;
            }
        }
        Ok(())
    }

    fn written_table(&self, queue: &mut EventQueue, table: &Table) -> SqlResult<Arc<WrittenTable>> {
        if let Some(queued) = queue.tables.get(&table.id) {
            return Ok(Arc::clone(queued));
        }

        if queue.is_bulk_load {
            for index in table.indexes.iter().filter(|index| index.is_deferrable()) {
                let kind = EventKind::Unique(Vec::new());
                queue.push(&Event { table: table.id, constraint: index.id, deferral: index.deferral, kind })?;
            }
        }

        let written = Arc::new(WrittenTable { target: Target::of(table), referencing_keys: OnceLock::new() });
        queue.tables.insert(table.id, Arc::clone(&written));
        Ok(written)
    }

    /// Returns the foreign keys that reference `table`, oldest first, each with the id of the referencing table.
    fn referencing_keys<'w>(
        &self,
        written: &'w WrittenTable,
        table: &Table,
    ) -> SqlResult<&'w [(u32, ForeignKeyDescriptor)]> {
        if let Some(keys) = written.referencing_keys.get() {
            return Ok(keys);
        }

        let catalog = &self.state.catalog;
        // Skip referencing tables that are partitioned: their partitions hold the rows, and have their own copies of
        // the foreign key.
        let keys = catalog
            .keys_on(table)
            .into_iter()
            .filter(|(child, key)| key.enforced && child.family.partitioned_by.is_none());
        let mut referrers =
            keys.map(|(child, key)| Ok((child.id, catalog.key_within(key, table)?))).collect::<SqlResult<Vec<_>>>()?;
        referrers.sort_by_key(|(_, key)| pg::oids::drawn_after(table.id, key.id));
        Ok(written.referencing_keys.get_or_init(|| referrers).as_slice())
    }

    /// Runs all queued events. The caller must have locked every table that the events read or write, and must know
    /// that no trigger fires on those tables. Fails with 23503, 23505 or 23P01 on a violation.
    pub async fn enforce(&self, queue: &mut EventQueue, settings: &FormatSettings) -> SqlResult<()> {
        while let Some(step) = self.advance(queue, settings).await? {
            match step {
                Step::LockTables(_) => {}
                Step::Exclusions(events) => Box::pin(self.check_exclusions(events, settings, settings)).await?,
                _ => return Err(SqlError::internal("a foreign key's action needs the executor")),
            }
        }
        Ok(())
    }

    /// Runs or defers constraint events until one needs the caller: a table lock, a trigger, an action's SQL or an
    /// exclusion check. Returns `None` when the queue is empty. Fails with 23503 or 23505 on a violation.
    pub async fn advance(&self, queue: &mut EventQueue, settings: &FormatSettings) -> SqlResult<Option<Step>> {
        loop {
            if let Some(events) = queue.next_exclusions()? {
                return Ok(Some(Step::Exclusions(events)));
            }

            if let Some(join) = &mut queue.parent_join {
                let locks = self.join_locks(join);
                if !locks.iter().all(|lock| queue.requested_locks.contains(lock)) {
                    queue.requested_locks.extend(&locks);
                    return Ok(Some(Step::LockTables(locks)));
                }
                Box::pin(self.run_join(join)).await?;
                queue.parent_join = None;
            }

            if let Some(statement) = queue.actions.pop_front() {
                return Ok(Some(Step::Action(statement)));
            }

            if !queue.ungrouped_events.is_empty() {
                let groups = Box::pin(self.group_in_safe_order(std::mem::take(&mut queue.ungrouped_events))).await?;
                for group in groups.into_iter().rev() {
                    queue.groups.push_front(group);
                }
            }

            if let Some(first) = queue.groups.front().and_then(|group| group.first()) {
                if matches!(first.kind, EventKind::Trigger(_)) {
                    return Ok(queue.groups.pop_front().and_then(|mut group| group.pop()).map(Step::Trigger));
                }
                if matches!(first.kind, EventKind::Exclusion(_)) {
                    return Ok(queue.groups.pop_front().map(Step::Exclusions));
                }

                if queue.prefetched_to < queue.position && matches!(first.kind, EventKind::Reference { .. }) {
                    Box::pin(self.prefetch(queue)).await?;
                }
                let group = queue.groups.pop_front().unwrap_or_default();
                Box::pin(self.run_group(queue, group, settings)).await?;
                continue;
            }

            if queue.is_empty() {
                return Ok(None);
            }
            let locks = self.next_batch(queue)?;
            if !locks.is_empty() {
                return Ok(Some(Step::LockTables(locks)));
            }
        }
    }

    /// Takes the next batch of events from the queue, and groups them by constraint. A batch ends with the next trigger
    /// call. Events of deferred constraints are saved for COMMIT instead. Returns the table locks that the caller must
    /// still take for the batch.
    fn next_batch(&self, queue: &mut EventQueue) -> SqlResult<Vec<(u32, Mode)>> {
        let mut batch = Vec::new();
        let mut trigger = None;
        let limit = if self.reader.main().has_spilled() { LARGE_BATCH_EVENTS } else { BATCH_EVENTS };
        while batch.len() < limit
            && trigger.is_none()
            && let Some(record) = queue.records.get(queue.position)?
        {
            let event = Event::decode(record)?;
            queue.position += 1;
            match event.kind {
                _ if event.deferral != Deferral::Never
                    && self.state.deferred.lock().defer(&event, &self.state.spill)? => {}
                EventKind::Trigger(_) => trigger = Some(vec![event]),
                _ => batch.push(event),
            }
        }

        let mut kinds = Vec::<&Event>::new();
        for event in &batch {
            if !kinds.iter().any(|kind| are_alike(kind, event)) {
                kinds.push(event);
            }
        }
        let mut locks = Vec::from_iter(kinds.iter().flat_map(|event| self.table_locks(event)));
        locks.retain(|lock| queue.requested_locks.insert(*lock));

        let actions = kinds.iter().filter(|event| is_action(event)).count();
        let is_ordered = batch.len() <= ORDERED_EVENTS && actions > 0 && actions < kinds.len();
        if is_ordered || actions == 0 || kinds.len() == 1 {
            queue.groups.extend(group_events(batch, is_ordered));
        } else {
            queue.ungrouped_events = batch;
        }
        queue.groups.extend(trigger);
        Ok(locks)
    }

    /// Returns the table locks that a foreign key event needs on the other side of the foreign key.
    fn table_locks(&self, event: &Event) -> Vec<(u32, Mode)> {
        match &event.kind {
            EventKind::Removal { child, .. } => {
                vec![(*child, if is_action(event) { Mode::RowExclusive } else { Mode::RowShare })]
            }
            EventKind::Reference { .. } if let Some((_, key)) = self.foreign_key(event.table, event.constraint) => {
                let parents = self.state.catalog.referenced_partitions(key.parent);
                parents.into_iter().map(|parent| (parent.id, Mode::RowShare)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Locks the parent rows for several queued foreign key checks in advance, in one round trip. In a long queue, it
    /// also looks ahead to the checks that are queued behind trigger calls.
    async fn prefetch(&self, queue: &mut EventQueue) -> SqlResult<()> {
        let is_short = queue.groups.iter().map(Vec::len).sum::<usize>() <= ORDERED_EVENTS;
        let ahead = if is_short && queue.position > ORDERED_EVENTS { BATCH_EVENTS } else { 0 };
        queue.prefetched_to = queue.records.len().min(queue.position + ahead);
        if !is_short || queue.groups.len() == 1 {
            return Ok(());
        }

        let mut later = Vec::new();
        for at in queue.position..queue.prefetched_to {
            if let Some(record @ [REFERENCE, ..]) = queue.records.get(at)? {
                later.push(Event::decode(record)?);
            }
        }
        later.retain(|event| queue.groups.iter().any(|group| are_alike(&group[0], event)));
        let events = Vec::from_iter(queue.groups.iter().flatten().chain(&later));
        self.prefetch_parents(&events).await
    }

    /// Runs one group of events. Events of constraints that were dropped meanwhile do nothing.
    async fn run_group(&self, queue: &mut EventQueue, group: Vec<Event>, settings: &FormatSettings) -> SqlResult<()> {
        let Some(first) = group.first() else { return Ok(()) };
        let Some(table) = self.state.catalog.by_id(first.table) else { return Ok(()) };
        match first.kind {
            EventKind::Reference { .. } if let Some((_, key)) = self.foreign_key(table.id, first.constraint) => {
                self.check_references(table, key, &group).await
            }
            EventKind::Removal { child, .. } if let Some((child, key)) = self.foreign_key(child, first.constraint) => {
                if is_action(first) {
                    self.run_action(queue, child, key, group, settings).await
                } else {
                    self.check_removals(table, child, key, &group).await
                }
            }
            EventKind::Unique(_)
                if let Some(index) = table.indexes.iter().find(|index| index.id == first.constraint) =>
            {
                self.check_unique(table, index, &group).await
            }
            _ => Ok(()),
        }
    }
}

/// Collects alike events into groups. With `keeps_order`, only those that follow each other.
pub(super) fn group_events(events: impl IntoIterator<Item = Event>, keeps_order: bool) -> Vec<Vec<Event>> {
    let mut groups = Vec::<Vec<Event>>::new();
    for event in events {
        let candidates = if keeps_order { 1 } else { groups.len() };
        match groups.iter_mut().rev().take(candidates).find(|group| are_alike(&group[0], &event)) {
            Some(group) => group.push(event),
            None => groups.push(vec![event]),
        }
    }
    groups
}

/// Whether an event changes rows.
pub(super) fn is_action(event: &Event) -> bool {
    matches!(event.kind, EventKind::Removal { action: Action::Cascade | Action::SetNull | Action::SetDefault, .. })
}

/// Whether two events are the same check or action, for any rows.
pub(super) fn are_alike(left: &Event, right: &Event) -> bool {
    let shape = |event: &Event| match &event.kind {
        EventKind::Removal { child, new, .. } => (event.table, event.constraint, Some((*child, new.len()))),
        _ => (event.table, event.constraint, None),
    };
    shape(left) == shape(right)
}
