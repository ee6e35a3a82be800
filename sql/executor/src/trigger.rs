//! Queues and fires triggers in PostgreSQL's order (manual, 39.1). The crate `pg` runs the trigger functions.
//!
//! ```text
//!   BEFORE STATEMENT ─► BEFORE ROW, write the row ─► … ─► AFTER ROW and constraints ─► AFTER STATEMENT      COMMIT
//!                       or INSTEAD OF, for a view         └─ a deferred constraint or constraint trigger ─────┘
//! ```
//!
//! A statement shares one trigger queue with its data-modifying WITH queries and its foreign key actions. All their
//! writes of one kind to one relation, such as all deletes from `t`, form a "round". A round fires the statement
//! triggers once and fills one pair of transition tables. It ends when a trigger reads those tables.

use std::{any::Any, collections::BTreeMap, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult},
    foreign_key::Deferral,
};
use parking_lot::Mutex;
use pg::{Runtime, Value};
use planner::plan::StatementTriggers;
use planner::triggers::{Operation, Timing, Trigger};
use table::{
    constraint::{Event, EventKind, EventQueue, TriggerEvent},
    spill::{RowStore, SpillSpace},
};

/// The rows of OLD TABLE or NEW TABLE.
pub(crate) type TransitionTable = Mutex<RowStore>;

/// The OLD and NEW rows of a trigger call.
pub type TriggerRows = [Option<Vec<Value>>; 2];

/// The queued AFTER triggers and constraint events of one statement. Events and transition tables can spill to disk.
pub struct TriggerQueue {
    pub(crate) events: EventQueue,
    /// The triggers that have queued events, indexed by [`TriggerEvent::slot`].
    queued_triggers: Vec<QueuedTrigger>,
    /// Maps a trigger to its index in `queued_triggers`. The key is (trigger id, relation, operation, index in
    /// `statement_scopes`).
    queue_index_by_trigger: BTreeMap<(u32, u32, i16, Option<usize>), u32>,
    statement_scopes: Vec<StatementTriggerScope>,
    /// For each relation and operation, the index of the entry in `statement_scopes` whose transition tables currently
    /// collect the written rows.
    open_statement_scopes: BTreeMap<(u32, i16), usize>,
}

/// A trigger that has events in the queue.
struct QueuedTrigger {
    trigger: Trigger,
    statement_scope_index: Option<usize>,
    /// The number of the trigger's events still queued. A statement trigger fires only for its last event.
    event_count: u64,
}

/// The writes that share one firing of the statement-level triggers. They all perform the same operation (such as
/// INSERT) on the same relation.
struct StatementTriggerScope {
    /// OLD TABLE and NEW TABLE, each present only if some trigger references it.
    transition_tables: [Option<Arc<TransitionTable>>; 2],
}

impl TriggerQueue {
    pub(crate) fn new(spill: &SpillSpace) -> Self {
        TriggerQueue {
            events: EventQueue::new(spill),
            queued_triggers: Vec::new(),
            queue_index_by_trigger: BTreeMap::new(),
            statement_scopes: Vec::new(),
            open_statement_scopes: BTreeMap::new(),
        }
    }

    /// Registers the start of a write to a relation. Returns whether the caller must fire the BEFORE STATEMENT
    /// triggers. It need not if another write with the same operation and relation has already fired them.
    pub(crate) fn register_write_statement(
        &mut self,
        relation: u32,
        triggers: &StatementTriggers,
        spill: &SpillSpace,
    ) -> bool {
        // Writes of one kind to one relation form a round, which shares its statement triggers and transition tables.
        let next_round = self.statement_scopes.len();
        let round = *self.open_statement_scopes.entry((relation, triggers.operation as i16)).or_insert(next_round);
        let is_first = round == next_round;
        if is_first {
            let tables = triggers
                .transition_tables
                .map(|is_wanted| is_wanted.then(|| Arc::new(Mutex::new(RowStore::new(spill)))));
            self.statement_scopes.push(StatementTriggerScope { transition_tables: tables });
        }
        is_first
    }

    /// Adds a row to OLD TABLE (side 0) or NEW TABLE (side 1).
    pub(crate) fn capture_transition_row(
        &self,
        relation: u32,
        operation: Operation,
        side: usize,
        row: &[Value],
    ) -> SqlResult<()> {
        let Some(round) = self.open_statement_scopes.get(&(relation, operation as i16)) else { return Ok(()) };
        let Some(table) = &self.statement_scopes[*round].transition_tables[side] else { return Ok(()) };
        table.lock().push(row)
    }

    /// Queues a call of an AFTER trigger with the OLD and NEW `rows`. The caller has already tested its WHEN condition.
    /// `rows` is mutable only to avoid a copy, and is unchanged on success. `role` is the current user.
    pub(crate) fn push(
        &mut self,
        trigger: &Trigger,
        operation: Operation,
        role: u32,
        rows: &mut TriggerRows,
    ) -> SqlResult<()> {
        let relation = trigger.relation();
        let round = self.open_statement_scopes.get(&(relation, operation as i16)).copied();
        // An event may spill to disk, so it holds only a slot number that stands for its trigger and transition tables.
        let slot = *self
            .queue_index_by_trigger
            .entry((trigger.id(), relation, operation as i16, round))
            .or_insert_with(|| {
                self.queued_triggers.push(QueuedTrigger {
                    trigger: trigger.clone(),
                    statement_scope_index: round,
                    event_count: 0,
                });
                self.queued_triggers.len() as u32 - 1
            });
        self.queued_triggers[slot as usize].event_count += 1;

        let deferral = match trigger.deferrable() {
            None => Deferral::Never,
            Some(deferrable) if deferrable.initially_deferred => Deferral::Deferred,
            Some(_) => Deferral::Immediate,
        };
        let [old, new] = std::mem::take(rows);
        let kind = EventKind::Trigger(TriggerEvent { operation, slot, role, old, new });
        let event = Event { table: relation, constraint: trigger.id(), deferral, kind };
        self.events.push(&event)?;

        // The event only borrowed the rows: hand them back.
        if let EventKind::Trigger(TriggerEvent { old, new, .. }) = event.kind {
            *rows = [old, new];
        }
        Ok(())
    }

    /// Calls the trigger of a dequeued event through `run_as`, with the oid of the role that has queued it.
    pub(crate) fn fire(
        &mut self,
        event: Event,
        run_as: impl FnOnce(u32, &mut dyn FnMut() -> SqlResult<()>) -> SqlResult<()>,
        runtime: &Runtime<'_>,
    ) -> SqlResult<()> {
        let EventKind::Trigger(TriggerEvent { slot, role, mut old, mut new, .. }) = event.kind else {
            return Err(SqlError::internal("a constraint's event was fired as a trigger"));
        };

        let QueuedTrigger { trigger, statement_scope_index: round, event_count } =
            &mut self.queued_triggers[slot as usize];
        *event_count -= 1;
        // A statement trigger fires once, for the last write of its round.
        if trigger.timing() == Timing::AfterStatement && *event_count > 0 {
            return Ok(());
        }

        let mut tables = [None, None];
        if let Some(round) = round.filter(|_| trigger.transition_tables().contains(&true)) {
            // Reading the transition tables ends the round, so later writes fill new ones.
            self.open_statement_scopes.retain(|_, open_round| *open_round != round);
            tables = self.statement_scopes[round]
                .transition_tables
                .clone()
                .map(|table| table.map(|table| table as Arc<dyn Any + Send + Sync>));
        }

        run_as(role, &mut || {
            crate::trigger_call::call_trigger(trigger, old.take(), new.take(), &tables, runtime)?;
            Ok(())
        })
    }
}

/// Whether a trigger is enabled and its WHEN condition holds.
pub fn applies(
    trigger: &Trigger,
    [old, new]: &TriggerRows,
    is_replica: bool,
    runtime: &Runtime<'_>,
) -> SqlResult<bool> {
    Ok(trigger.is_enabled(is_replica) && trigger.condition_holds(old.as_deref(), new.as_deref(), runtime)?)
}

/// Fires statement triggers that have no transition tables.
pub fn fire_for_statement(triggers: &[Trigger], is_replica: bool, runtime: &Runtime<'_>) -> SqlResult<()> {
    for trigger in triggers {
        if applies(trigger, &[None, None], is_replica, runtime)? {
            crate::trigger_call::call_trigger(trigger, None, None, &[None, None], runtime)?;
        }
    }
    Ok(())
}

/// Fires BEFORE ROW or INSTEAD OF triggers. Returns NEW as modified by them, or OLD for a delete; `None` if a trigger
/// skipped the row.
pub fn fire_for_row(
    triggers: &[Trigger],
    mut rows: TriggerRows,
    is_replica: bool,
    runtime: &Runtime<'_>,
) -> SqlResult<Option<Vec<Value>>> {
    let has_new = rows[1].is_some();
    for (index, trigger) in triggers.iter().enumerate() {
        if applies(trigger, &rows, is_replica, runtime)? {
            // OLD is cloned while it is still needed: by a later trigger, or as the result of a delete.
            let old = if has_new && index + 1 == triggers.len() { rows[0].take() } else { rows[0].clone() };
            let Some(returned) =
                crate::trigger_call::call_trigger(trigger, old, rows[1].take(), &[None, None], runtime)?
            else {
                return Ok(None);
            };
            // Each trigger sees the NEW that the previous one returned.
            rows[1] = has_new.then_some(returned);
        }
    }

    let [old, new] = rows;
    Ok(new.or(old))
}
