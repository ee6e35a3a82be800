//! Triggers (PostgreSQL manual, chapter 39): which triggers an event has, and what they make of its rows.
//!
//! The caller decides when an event fires. This module checks WHEN and UPDATE OF, and calls the functions in the order of the triggers' names.

use std::sync::Arc;

use rupg_catalog::{
    Function, Relation, TRIGGER_BEFORE, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD, TRIGGER_ROW, TRIGGER_TRUNCATE,
    TRIGGER_UPDATE, Trigger,
};
use rupg_common::{Error, Result};
use rupg_plpgsql::TriggerCall;
use rupg_types::Value;

use crate::{
    Names,
    call_scope::TransitionTable,
    calls::{self, Calls},
    extensions::base_type,
    fifteen,
    here::Here,
    host::Run,
    oids::{PUBLIC, object_of, oid_of},
    parsed::{WriteKind, not_yet},
    statement::{Rows, Tables},
    trigger_functions,
};

/// `TG_OP`. The values are the bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Operation {
    /// INSERT and COPY FROM.
    Insert = TRIGGER_INSERT,
    /// UPDATE.
    Update = TRIGGER_UPDATE,
    /// DELETE.
    Delete = TRIGGER_DELETE,
    /// TRUNCATE.
    Truncate = TRIGGER_TRUNCATE,
}

impl From<WriteKind> for Operation {
    fn from(kind: WriteKind) -> Self {
        match kind {
            WriteKind::Insert => Operation::Insert,
            WriteKind::Delete => Operation::Delete,
            WriteKind::Update | WriteKind::Merge => Operation::Update,
        }
    }
}

/// `TG_WHEN` with `TG_LEVEL`. The values are the bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Timing {
    /// BEFORE … FOR EACH STATEMENT.
    BeforeStatement = TRIGGER_BEFORE,
    /// BEFORE … FOR EACH ROW.
    BeforeRow = TRIGGER_BEFORE | TRIGGER_ROW,
    /// INSTEAD OF … FOR EACH ROW.
    InsteadOfRow = TRIGGER_INSTEAD | TRIGGER_ROW,
    /// AFTER … FOR EACH ROW.
    AfterRow = TRIGGER_ROW,
    /// AFTER … FOR EACH STATEMENT.
    AfterStatement = 0,
}

/// Something that happens to a table or a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The relation's oid.
    pub relation: u32,
    /// What happens.
    pub operation: Operation,
    /// The places of the columns that an update sets, among the visible columns, from 0.
    pub updated: Vec<usize>,
}

/// OLD and NEW. A statement trigger has neither.
pub type OldAndNew = (Option<Vec<Value>>, Option<Vec<Value>>);

/// One call of [`Firing::run`].
#[derive(Clone, Debug)]
pub struct Firing {
    /// The event.
    pub event: Event,
    /// Which of the event's triggers fire.
    pub timing: Timing,
    /// The triggers fire once for each entry.
    pub rows: Vec<OldAndNew>,
    /// The rows of OLD TABLE and of NEW TABLE.
    pub transition: [Arc<Rows>; 2],
    /// The only trigger that fires. It was deferred, and its WHEN condition held then.
    pub deferred: Option<DeferrableTrigger>,
}

/// A DEFERRABLE constraint trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferrableTrigger {
    /// Its object id.
    pub id: u32,
    /// INITIALLY DEFERRED.
    pub initially_deferred: bool,
}

/// What the session has set for triggers.
pub trait TriggerModes {
    /// `session_replication_role` is `replica`.
    fn is_replica(&self) -> bool;
    /// Keeps a firing for later if its trigger is deferred now. `false`: the trigger fires at once.
    fn defer(&self, firing: Firing) -> Result<bool>;
}

impl Names {
    /// The triggers of an event that are not disabled, at any timing.
    fn triggers<'a>(&'a self, event: &'a Event) -> impl Iterator<Item = &'a Trigger> {
        let is_set = |number: &i16| event.updated.iter().any(|at| *at as i64 + 1 == i64::from(*number));
        self.catalog().triggers_of(event.relation).into_iter().filter(move |trigger| {
            trigger.enabled != b'D'
                && !trigger.internal
                && trigger.kind & event.operation as i16 != 0
                && (event.operation != Operation::Update
                    || trigger.columns.is_empty()
                    || trigger.columns.iter().any(is_set))
        })
    }

    fn triggers_at<'a>(&'a self, event: &'a Event, timing: Timing) -> impl Iterator<Item = &'a Trigger> {
        self.triggers(event)
            .filter(move |trigger| trigger.kind & (TRIGGER_BEFORE | TRIGGER_INSTEAD | TRIGGER_ROW) == timing as i16)
    }

    /// The event has triggers with this timing.
    pub fn has_triggers(&self, event: &Event, timing: Timing) -> bool {
        self.triggers_at(event, timing).next().is_some()
    }

    /// The relation with this oid has triggers for an operation, whatever columns it sets.
    pub fn may_fire(&self, relation: u32, operation: Operation) -> bool {
        self.triggers(&Event { relation, operation, updated: (0..self.width(relation)).collect() }).next().is_some()
    }

    /// A change of these columns of the table with this id has triggers.
    pub fn fires(&self, table: u32, kind: WriteKind, columns: &[usize]) -> bool {
        self.triggers(&Event { relation: oid_of(table), operation: kind.into(), updated: columns.to_vec() })
            .next()
            .is_some()
    }

    /// A trigger of the event has REFERENCING.
    pub fn has_transition_tables(&self, event: &Event) -> bool {
        self.triggers(event).any(|trigger| trigger.old_table.is_some() || trigger.new_table.is_some())
    }

    /// Whether the constraint trigger with this object id is deferrable. `None` for another object.
    pub fn is_deferrable_trigger(&self, id: u32) -> Option<bool> {
        let trigger = self.catalog().trigger(self.oid_of_object(id)?)?;
        (trigger.constraint != 0).then_some(trigger.deferrable)
    }

    /// A BEFORE ROW trigger of the event may read tables: its function has statements, or names other functions of users.
    pub fn triggers_read(&self, event: &Event) -> bool {
        const STATEMENTS: [&str; 8] = ["select", "perform", "insert", "update", "delete", "merge", "execute", "call"];
        let catalog = self.catalog();
        let reads = |function: &Function| {
            let others = || catalog.functions().filter(|other| other.oid != function.oid);
            let mut words = function.src.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            words.any(|word| {
                STATEMENTS.iter().any(|known| known.eq_ignore_ascii_case(word))
                    || others().any(|other| other.name.eq_ignore_ascii_case(word))
            })
        };
        self.triggers_at(event, Timing::BeforeRow).filter_map(|trigger| catalog.function(trigger.function)).any(reads)
    }
}

impl Firing {
    /// The firing of row triggers.
    pub fn of_rows(event: Event, timing: Timing, rows: Vec<OldAndNew>) -> Self {
        Firing { event, timing, rows, transition: Default::default(), deferred: None }
    }

    /// The firing of statement triggers.
    pub fn of_statement(event: Event, timing: Timing) -> Self {
        Firing::of_rows(event, timing, vec![(None, None)])
    }

    /// Runs the triggers. Returns each row as the triggers leave it, `None` for a row that a trigger has skipped.
    pub fn run(mut self, run: &Run, names: &Arc<Names>, modes: &dyn TriggerModes) -> Result<Vec<Option<Vec<Value>>>> {
        let (tables, rows) = (Tables::default(), std::mem::take(&mut self.rows));
        let here = calls::running(&run.facts, names, &*run.host, &tables);
        let relation = names
            .catalog()
            .relation(self.event.relation)
            .ok_or_else(|| Error::internal("a trigger's table has gone"))?;
        let is_on = |trigger: &&Trigger| match self.deferred {
            Some(only) => object_of(trigger.oid) == Some(only.id),
            None => trigger.enabled == b'A' || (trigger.enabled == b'R') == modes.is_replica(),
        };
        let mut triggers: Vec<&Trigger> = names.triggers_at(&self.event, self.timing).filter(is_on).collect();
        triggers.sort_by(|a, b| a.name.cmp(&b.name));
        let mut conditions = triggers
            .iter()
            .map(|trigger| rupg_analyze::trigger_when(&here, trigger.oid))
            .collect::<Result<Vec<_>>>()?;
        conditions.iter_mut().flatten().try_for_each(|(_, condition)| {
            base_type::prepare(condition, names.catalog()).map(|()| crate::own::replace_calls(condition))
        })?;
        let or_nulls =
            |row: &Option<Vec<Value>>| row.clone().unwrap_or_else(|| vec![Value::Null; relation.columns.len()]);
        let decides = matches!(self.timing, Timing::BeforeRow | Timing::InsteadOfRow);
        let one = |mut row: OldAndNew| {
            for (trigger, condition) in triggers.iter().zip(&conditions) {
                if let (Some((base, condition)), None) = (condition, self.deferred)
                    && !rupg_exec::trigger_when(base, condition, or_nulls(&row.0), or_nulls(&row.1), &here)?
                {
                    continue;
                }
                if let Some(id) = object_of(trigger.oid).filter(|_| trigger.deferrable && self.deferred.is_none()) {
                    let deferred = Some(DeferrableTrigger { id, initially_deferred: trigger.deferred });
                    if modes.defer(Firing {
                        deferred,
                        ..Firing::of_rows(self.event.clone(), self.timing, vec![row.clone()])
                    })? {
                        continue;
                    }
                }
                match self.call(&here, (relation, trigger), row.clone())? {
                    None if decides => return Ok(None),
                    Some(new) if decides && row.1.is_some() => row.1 = Some(new),
                    _ => {}
                }
            }
            Ok(row.1.or(row.0))
        };
        rows.into_iter().map(one).collect()
    }

    fn call(
        &self,
        here: &Here<'_>,
        (relation, trigger): (&Relation, &Trigger),
        (old, new): OldAndNew,
    ) -> Result<Option<Vec<Value>>> {
        let catalog = here.shared_names()?.catalog();
        let call = TriggerCall {
            trigger,
            when: match self.timing {
                Timing::BeforeStatement | Timing::BeforeRow => "BEFORE",
                Timing::InsteadOfRow => "INSTEAD OF",
                Timing::AfterRow | Timing::AfterStatement => "AFTER",
            },
            level: if trigger.kind & TRIGGER_ROW != 0 { "ROW" } else { "STATEMENT" },
            op: match self.event.operation {
                Operation::Insert => "INSERT",
                Operation::Update => "UPDATE",
                Operation::Delete => "DELETE",
                Operation::Truncate => "TRUNCATE",
            },
            relname: &relation.name,
            schema: match relation.namespace {
                PUBLIC => "public",
                other => catalog.schema(other).map_or("", |schema| &schema.name),
            },
            columns: relation.columns.iter().map(|column| (column.name.clone(), column.ty, column.typmod)).collect(),
            new,
            old,
        };
        if catalog.function(trigger.function).is_none_or(|function| function.lang != rupg_plpgsql::PLPGSQL_LANGUAGE) {
            return trigger_functions::call(here, call);
        }
        if trigger.old_table.iter().chain(&trigger.new_table).any(|name| here.is_read_by_view(name)) {
            return Err(not_yet("a transition table with the name of a relation that a view or a policy reads"));
        }
        let table = |(name, rows): (&Option<String>, &Arc<Rows>)| {
            Some(TransitionTable { name: name.clone()?, relation: relation.oid, rows: Arc::clone(rows) })
        };
        let tables =
            [&trigger.old_table, &trigger.new_table].into_iter().zip(&self.transition).filter_map(table).collect();
        // An AFTER trigger sees the rows of its statement in any case.
        let mut scope = here.call_scope().of_function(true);
        (scope.depth, scope.tables) = (scope.depth + 1, tables);
        here.in_scope(scope, || here.within(trigger.function, || Calls::new(here)?.trigger(&call, relation.row_type)))
            .map_err(fifteen::worded)
    }
}
