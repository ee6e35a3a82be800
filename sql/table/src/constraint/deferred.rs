//! The events that wait for COMMIT, and SET CONSTRAINTS.
//!
//! Events are only appended to a log, which may spill. A constraint's events always fire together, so the ranges of the log that
//! each constraint still has to fire say what is pending. A savepoint is a copy of these ranges.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use catalog::{error::SqlResult, foreign_key::Deferral, types::Datum};

use super::{Event, EventKind, EventQueue};
use crate::spill::{RecordStore, SpillSpace};

/// The deferred events of one transaction.
#[derive(Default)]
pub struct Deferred {
    log: Option<RecordStore>,
    /// The parts of the log that ROLLBACK TO has taken back, ascending.
    undone: Vec<Range<usize>>,
    now: Place,
}

/// A state that ROLLBACK TO goes back to.
#[derive(Clone, Debug, Default)]
pub struct Place {
    /// The length of the log.
    end: usize,
    /// By the ids of constraint and table.
    pending: BTreeMap<(u32, u32), PendingEvents>,
    /// SET CONSTRAINTS ALL: whether they are deferred.
    all: Option<bool>,
    /// The same for single constraints, by id.
    named: BTreeMap<u32, bool>,
}

/// The events of one constraint and table from a position of the log on.
#[derive(Clone, Debug)]
struct PendingEvents {
    first: usize,
    deferral: Deferral,
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    ForeignKey,
    Unique,
    Trigger,
}

/// Values of unique constraints, by the ids of table and index. `None` stands for all values.
type UniqueValues = BTreeMap<(u32, u32), Option<Vec<Vec<Datum>>>>;

impl Place {
    fn defers(&self, constraint: u32, deferral: Deferral) -> bool {
        self.named.get(&constraint).copied().or(self.all).unwrap_or(deferral == Deferral::Deferred)
    }
}

impl Deferred {
    /// Keeps the event of a deferrable constraint if that is deferred now. `false`: it is due.
    pub(super) fn defer(&mut self, event: &Event, spill: &SpillSpace) -> SqlResult<bool> {
        if !self.now.defers(event.constraint, event.deferral) {
            return Ok(false);
        }
        let source = match event.kind {
            EventKind::Reference { .. } | EventKind::Removal { .. } => Source::ForeignKey,
            EventKind::Unique(_) => Source::Unique,
            EventKind::Trigger(_) => Source::Trigger,
        };
        let log = self.log.get_or_insert_with(|| RecordStore::new(spill));
        let pending = PendingEvents { first: log.len(), deferral: event.deferral, source };
        log.push_with(|record| event.encode(record))?;
        self.now.pending.entry((event.constraint, event.table)).or_insert(pending);
        self.now.end = log.len();
        Ok(true)
    }

    /// Nothing waits.
    pub fn is_empty(&self) -> bool {
        self.now.pending.is_empty()
    }

    /// Takes the events whose constraints are not deferred any more, or all. `None` if there are none.
    pub fn take_due(&mut self, all: bool, spill: &SpillSpace) -> SqlResult<Option<EventQueue>> {
        let pending = std::mem::take(&mut self.now.pending).into_iter();
        let (due, waiting) =
            pending.partition(|((constraint, _), events)| all || !self.now.defers(*constraint, events.deferral));
        self.now.pending = waiting;
        let mut queue = EventQueue::new(spill);
        self.for_each(&due, |event| queue.push(&Event { deferral: Deferral::Never, ..event }))?;
        Ok((!queue.is_empty()).then_some(queue))
    }

    fn for_each(
        &mut self,
        wanted: &BTreeMap<(u32, u32), PendingEvents>,
        mut visit: impl FnMut(Event) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let (Some(log), Some(start)) = (&mut self.log, wanted.values().map(|events| events.first).min()) else {
            return Ok(());
        };
        for at in start..log.len() {
            let undone = self.undone.get(self.undone.partition_point(|range| range.end <= at));
            if undone.is_none_or(|range| !range.contains(&at))
                && let Some(event) = log.get(at)?.map(Event::decode).transpose()?
                && wanted.get(&(event.constraint, event.table)).is_some_and(|events| events.first <= at)
            {
                visit(event)?;
            }
        }
        Ok(())
    }

    fn tables(&self, source: Source) -> BTreeSet<u32> {
        self.now.pending.iter().filter(|(_, events)| events.source == source).map(|((_, table), _)| *table).collect()
    }

    /// The ids of the tables whose written rows wait for the check of a foreign key.
    pub fn foreign_key_tables(&self) -> BTreeSet<u32> {
        self.tables(Source::ForeignKey)
    }

    /// The ids of the tables whose triggers wait.
    pub fn firing_tables(&self) -> BTreeSet<u32> {
        self.tables(Source::Trigger)
    }

    /// The values that wait for the check of a unique constraint of the wanted tables, by the ids of table and index. `None` stands
    /// for all values.
    pub fn unique_values(&mut self, is_wanted: impl Fn(u32) -> bool) -> SqlResult<UniqueValues> {
        /// More values of one index are not held in memory.
        const MAX_VALUES: usize = 10_000;
        let (mut wanted, mut found) = (self.now.pending.clone(), UniqueValues::new());
        wanted.retain(|(_, table), events| events.source == Source::Unique && is_wanted(*table));
        self.for_each(&wanted, |event| {
            match (found.entry((event.table, event.constraint)).or_insert(Some(Vec::new())), event.kind) {
                (Some(known), EventKind::Unique(values)) if !values.is_empty() && known.len() < MAX_VALUES => {
                    known.push(values)
                }
                (known, _) => *known = None,
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// SET CONSTRAINTS ALL.
    pub fn set_all(&mut self, is_deferred: bool) {
        self.now.all = Some(is_deferred);
        self.now.named.clear();
    }

    /// SET CONSTRAINTS of a constraint by its id.
    pub fn set(&mut self, constraint: u32, is_deferred: bool) {
        self.now.named.insert(constraint, is_deferred);
    }

    /// For ROLLBACK TO.
    pub fn place(&self) -> Place {
        self.now.clone()
    }

    /// ROLLBACK TO. Events that have fired since then are pending again.
    pub fn roll_back_to(&mut self, place: &Place) {
        let end = self.now.end;
        if end > place.end {
            self.undone.truncate(self.undone.partition_point(|range| range.start < place.end));
            self.undone.push(place.end..end);
        }
        self.now = Place { end, ..place.clone() };
    }
}
