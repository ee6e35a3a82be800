//! Constraint and trigger events that are deferred until COMMIT, and the state of SET CONSTRAINTS.
//!
//! Events are appended to a log, which may spill to disk. The events of one constraint always fire together, so it is
//! enough to record, for each constraint, where its pending events start in the log. A savepoint is a copy of these
//! positions.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use catalog::{error::SqlResult, foreign_key::Deferral, types::Datum};

use super::{Event, EventKind, EventQueue};
use crate::spill::{RecordStore, SpillSpace};

/// The deferred events of one transaction.
#[derive(Default)]
pub struct DeferredEvents {
    log: Option<RecordStore>,
    /// The ranges of the transaction's list of deferred events that ROLLBACK TO has cancelled, in ascending order.
    rolled_back_ranges: Vec<Range<usize>>,
    current: DeferredSavepoint,
}

/// The state of the deferred events at a savepoint, which ROLLBACK TO restores.
#[derive(Clone, Debug, Default)]
pub struct DeferredSavepoint {
    /// The length of the deferred event log at the savepoint.
    log_len: usize,
    /// The pending events, by constraint id and table id.
    pending: BTreeMap<(u32, u32), PendingEvents>,
    /// The mode that SET CONSTRAINTS ALL has set: true for DEFERRED.
    all_deferred: Option<bool>,
    /// The mode that SET CONSTRAINTS has set for single constraints, by id: true for DEFERRED.
    deferred_by_id: BTreeMap<u32, bool>,
}

/// The deferred events of one constraint on one table that have not run yet. They are all of that constraint's events
/// in the transaction's event log, from `first_position` on.
#[derive(Clone, Debug)]
struct PendingEvents {
    first_position: usize,
    deferral: Deferral,
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    ForeignKey,
    Unique,
    Exclusion,
    Trigger,
}

/// The values that await a deferred unique check, by (table id, index id). `None` means that the whole index must be
/// checked.
type UniqueValues = BTreeMap<(u32, u32), Option<Vec<Vec<Datum>>>>;

impl DeferredSavepoint {
    fn defers(&self, constraint: u32, deferral: Deferral) -> bool {
        self.deferred_by_id.get(&constraint).copied().or(self.all_deferred).unwrap_or(deferral == Deferral::Deferred)
    }
}

impl DeferredEvents {
    /// Returns whether a deferrable constraint is currently deferred.
    pub(super) fn defers(&self, constraint: u32, deferral: Deferral) -> bool {
        self.current.defers(constraint, deferral)
    }

    /// Appends the event to the list that runs at COMMIT, if its constraint is currently deferred. Returns false if the
    /// event must run now instead.
    pub(super) fn defer(&mut self, event: &Event, spill: &SpillSpace) -> SqlResult<bool> {
        if !self.current.defers(event.constraint, event.deferral) {
            return Ok(false);
        }

        let source = match event.kind {
            EventKind::Reference { .. } | EventKind::Removal { .. } => Source::ForeignKey,
            EventKind::Unique(_) => Source::Unique,
            EventKind::Exclusion(_) => Source::Exclusion,
            EventKind::Trigger(_) => Source::Trigger,
        };

        let log = self.log.get_or_insert_with(|| RecordStore::new(spill));
        let pending = PendingEvents { first_position: log.len(), deferral: event.deferral, source };
        log.push_with(|record| event.encode(record))?;
        self.current.pending.entry((event.constraint, event.table)).or_insert(pending);
        self.current.log_len = log.len();
        Ok(true)
    }

    /// Returns a number that grows with each deferred event.
    pub fn count(&self) -> usize {
        self.current.log_len
    }

    /// Whether no event is pending.
    pub fn is_empty(&self) -> bool {
        self.current.pending.is_empty()
    }

    /// Removes and returns the events whose constraints are no longer deferred, or all events if `all` is true. Returns
    /// `None` if there are none.
    pub fn take_due(&mut self, all: bool, spill: &SpillSpace) -> SqlResult<Option<EventQueue>> {
        let pending = std::mem::take(&mut self.current.pending).into_iter();
        let (due, waiting) =
            pending.partition(|((constraint, _), events)| all || !self.current.defers(*constraint, events.deferral));
        self.current.pending = waiting;
        self.queue_of(&due, spill)
    }

    /// Removes and returns the trigger events of these tables, or `None` if there are none.
    pub fn take_triggers_of(&mut self, tables: &[u32], spill: &SpillSpace) -> SqlResult<Option<EventQueue>> {
        let pending = std::mem::take(&mut self.current.pending).into_iter();
        let (due, waiting) =
            pending.partition(|((_, table), events)| events.source == Source::Trigger && tables.contains(table));
        self.current.pending = waiting;
        self.queue_of(&due, spill)
    }

    fn queue_of(
        &mut self,
        due: &BTreeMap<(u32, u32), PendingEvents>,
        spill: &SpillSpace,
    ) -> SqlResult<Option<EventQueue>> {
        let mut queue = EventQueue::new(spill);
        self.for_each(due, |event| queue.push(&Event { deferral: Deferral::Never, ..event }))?;
        Ok((!queue.is_empty()).then_some(queue))
    }

    fn for_each(
        &mut self,
        pending: &BTreeMap<(u32, u32), PendingEvents>,
        mut visit: impl FnMut(Event) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let (Some(log), Some(start)) = (&mut self.log, pending.values().map(|events| events.first_position).min())
        else {
            return Ok(());
        };

        for at in start..log.len() {
            let rolled_back_range =
                self.rolled_back_ranges.get(self.rolled_back_ranges.partition_point(|range| range.end <= at));
            if rolled_back_range.is_none_or(|range| !range.contains(&at))
                && let Some(event) = log.get(at)?.map(Event::decode).transpose()?
                && pending.get(&(event.constraint, event.table)).is_some_and(|events| events.first_position <= at)
            {
                visit(event)?;
            }
        }
        Ok(())
    }

    fn tables_with_pending(&self, source: Source) -> BTreeSet<u32> {
        self.current
            .pending
            .iter()
            .filter(|(_, events)| events.source == source)
            .map(|((_, table), _)| *table)
            .collect()
    }

    /// Returns the ids of the tables that have pending foreign key events.
    pub fn foreign_key_tables(&self) -> BTreeSet<u32> {
        self.tables_with_pending(Source::ForeignKey)
    }

    /// Returns the ids of the tables that have pending checks of exclusion constraints.
    pub fn exclusion_tables(&self) -> BTreeSet<u32> {
        self.tables_with_pending(Source::Exclusion)
    }

    /// Returns the ids of the tables that have pending trigger events.
    pub fn firing_tables(&self) -> BTreeSet<u32> {
        self.tables_with_pending(Source::Trigger)
    }

    /// Returns the values that await a deferred unique check, by table id and index id, for the tables that `is_wanted`
    /// accepts. `None` means that the whole index must be checked.
    pub fn unique_values(&mut self, is_wanted: impl Fn(u32) -> bool) -> SqlResult<UniqueValues> {
        /// Maximum number of values of one index to collect. Beyond it, the whole index is checked.
        const MAX_VALUES: usize = 10_000;

        let mut pending = self.current.pending.clone();
        pending.retain(|(_, table), events| events.source == Source::Unique && is_wanted(*table));

        let mut values_by_index = UniqueValues::new();
        self.for_each(&pending, |event| {
            match (values_by_index.entry((event.table, event.constraint)).or_insert(Some(Vec::new())), event.kind) {
                (Some(collected), EventKind::Unique(values)) if !values.is_empty() && collected.len() < MAX_VALUES => {
                    collected.push(values)
                }
                (collected, _) => *collected = None,
            }
            Ok(())
        })?;
        Ok(values_by_index)
    }

    /// Applies SET CONSTRAINTS ALL, which overrides the modes set earlier for single constraints.
    pub fn set_all(&mut self, is_deferred: bool) {
        self.current.all_deferred = Some(is_deferred);
        self.current.deferred_by_id.clear();
    }

    /// Applies SET CONSTRAINTS to one constraint, given by its id.
    pub fn set(&mut self, constraint: u32, is_deferred: bool) {
        self.current.deferred_by_id.insert(constraint, is_deferred);
    }

    /// Returns the current state, for a later ROLLBACK TO.
    pub fn place(&self) -> DeferredSavepoint {
        self.current.clone()
    }

    /// Restores a savepoint's state. Events that have fired since the savepoint become pending again.
    pub fn roll_back_to(&mut self, place: &DeferredSavepoint) {
        let end = self.current.log_len;
        if end > place.log_len {
            self.rolled_back_ranges
                .truncate(self.rolled_back_ranges.partition_point(|range| range.start < place.log_len));
            self.rolled_back_ranges.push(place.log_len..end);
        }
        self.current = DeferredSavepoint { log_len: end, ..place.clone() };
    }
}
