//! When the triggers of a statement fire (PostgreSQL manual, 39.1). The crate `pg` runs their functions.
//!
//! ```text
//!   BEFORE STATEMENT ─► BEFORE ROW, write the row ─► … ─► AFTER ROW ─► AFTER STATEMENT     COMMIT
//!                       or INSTEAD OF, for a view         │  from the statement's queue       ▲
//!                                                         └─ a deferred constraint trigger ───┘
//! ```

use std::sync::Arc;

use catalog::{
    Table,
    error::{SqlError, SqlResult},
    types::Datum,
};
use pg::{Event, Firing, OldAndNew, Operation, Timing, Value, WriteKind, Written};

use super::{
    Expression,
    plan::RowChange,
    read,
    run::{Run, Tables},
    write::{put, settle},
};
use crate::{
    dml::{Pair, Target, target::Change},
    work::Work,
};

/// The constraints and AFTER triggers that wait for the end of a statement.
#[derive(Default)]
pub(super) struct Queue {
    /// Written rows, for foreign keys and deferrable constraints.
    constraints: Vec<(Table, Vec<Pair>)>,
    rows: Vec<Firing>,
    /// These collect the transition tables.
    statements: Vec<Firing>,
}

impl Queue {
    fn statement(&mut self, relation: u32, operation: Operation) -> Option<&mut Firing> {
        self.statements.iter_mut().find(|known| (known.event.relation, known.event.operation) == (relation, operation))
    }
}

impl Run<'_> {
    /// Runs triggers now. Returns each row as they leave it.
    pub async fn fire(&self, firing: Firing) -> SqlResult<Vec<Option<Vec<Value>>>> {
        if firing.rows.is_empty() || !self.names().has_triggers(&firing.event, firing.timing) {
            return Ok(firing.rows.into_iter().map(|(old, new)| new.or(old)).collect());
        }
        let links = self.links.clone().ok_or_else(|| SqlError::internal("a trigger fires outside of a transaction"))?;
        self.on_thread(move |part, run| firing.run(run, part.statement.names(), &links)).await
    }

    /// Fires the BEFORE STATEMENT triggers of a write and queues its AFTER STATEMENT triggers. Each fires once for all parts of WITH.
    pub async fn begin_events(&self, events: Vec<Event>) -> SqlResult<()> {
        let first = self.queue.lock().statements.len();
        for event in events {
            if self.queue.lock().statement(event.relation, event.operation).is_none() {
                self.queue.lock().statements.insert(first, Firing::of_statement(event.clone(), Timing::AfterStatement));
                self.fire(Firing::of_statement(event, Timing::BeforeStatement)).await?;
            }
        }
        Ok(())
    }

    /// Queues written rows for their constraints. `pairs` is not called where the statement touches none.
    pub fn queue_constraints(&self, table: &Table, pairs: impl FnOnce() -> Vec<Pair>) {
        if self.links.is_some() {
            self.queue.lock().constraints.push((Arc::clone(table), pairs()));
        }
    }

    /// Enforces the queued constraints, and fires the queued triggers.
    pub async fn end_events(&self, work: &Work<'_>) -> SqlResult<()> {
        let mut queue = std::mem::take(&mut *self.queue.lock());
        for (table, pairs) in std::mem::take(&mut queue.constraints) {
            settle(self, &table, work, pairs).await?;
        }
        for mut firing in std::mem::take(&mut queue.rows) {
            if let Some(statement) = queue.statement(firing.event.relation, firing.event.operation) {
                firing.transition.clone_from(&statement.transition);
            }
            self.fire(firing).await?;
        }
        for firing in queue.statements {
            self.fire(firing).await?;
        }
        Ok(())
    }

    /// A write to a view with an INSTEAD OF trigger. Returns how many rows the trigger has taken, and the rows of RETURNING.
    pub async fn write_view(&self, write: pg::Write, tables: &Tables) -> SqlResult<(usize, pg::Rows)> {
        let event = Event { relation: write.table, operation: write.kind.into(), updated: write.updated };
        self.begin_events(vec![event.clone()]).await?;
        let values = Arc::clone(&tables.values);
        let written = self.on_thread(move |part, run| part.statement.run_instead(run, &values)).await?;
        let new = |row: &Written| (write.kind != WriteKind::Delete).then(|| row.new.clone());
        let rows = written.iter().map(|(old, row)| (old.clone(), new(row))).collect();
        let fired = self.fire(Firing::of_rows(event, Timing::InsteadOfRow, rows)).await?;
        let taken: Vec<_> =
            fired.into_iter().zip(written).filter_map(|(row, (_, written))| Some((row?, written))).collect();
        let (count, values) = (taken.len(), Arc::clone(&tables.values));
        self.on_thread(move |part, run| {
            if write.kind != WriteKind::Delete && part.statement.checks_views() {
                part.statement.check_views(run, &values, &Vec::from_iter(taken.iter().map(|(row, _)| row.clone())))?;
            }
            Ok((count, if write.returns { part.statement.returning(run, &values, taken)? } else { Vec::new() }))
        })
        .await
    }
}

/// The row triggers of one table for one kind of change.
pub(super) struct Triggers<'a, 's> {
    run: &'a Run<'s>,
    table: &'a Table,
    event: Event,
    pub kind: WriteKind,
}

impl<'a, 's> Triggers<'a, 's> {
    pub fn new(run: &'a Run<'s>, change: &'a RowChange, kind: WriteKind) -> Self {
        Triggers { run, table: &change.table, event: change.event(kind), kind }
    }

    /// The triggers of ON CONFLICT DO UPDATE.
    pub fn of_update(&self) -> Self {
        Triggers {
            event: Event { operation: Operation::Update, ..self.event.clone() },
            kind: WriteKind::Update,
            ..*self
        }
    }

    fn has(&self, timing: Timing) -> bool {
        self.run.names().has_triggers(&self.event, timing)
    }

    /// The change is an UPDATE whose new rows no BEFORE trigger can alter.
    pub fn is_plain_update(&self) -> bool {
        self.kind == WriteKind::Update && !self.has(Timing::BeforeRow)
    }

    /// A BEFORE trigger may read and write tables.
    pub fn run_statements(&self) -> bool {
        self.run.names().triggers_read(&self.event)
    }

    /// Splits rows into the parts that are written one after the other. A BEFORE trigger sees the rows before its own as written.
    pub fn parts<T>(&self, rows: Vec<T>) -> Vec<Vec<T>> {
        match self.run_statements() {
            true => rows.into_iter().map(|row| vec![row]).collect(),
            false => vec![rows],
        }
    }

    /// The generated columns that the statement's own values do not hold for: a trigger may change the row, or the table is an heir.
    pub fn generated(&self) -> SqlResult<Generated> {
        let is_named =
            self.run.change().is_some_and(|named| named.oid == self.event.relation && named.members.len() == 1);
        let columns = self.table.visible().filter_map(|(at, column)| Some((at, column, column.generated.as_ref()?)));
        let stale = columns.filter(|_| self.kind != WriteKind::Delete && (!is_named || self.has(Timing::BeforeRow)));
        stale
            .map(|(at, column, text)| Ok((at, Expression::assigned(text, self.table, column)?)))
            .collect::<SqlResult<_>>()
            .map(Generated)
    }

    async fn before(&self, mut rows: Vec<OldAndNew>) -> SqlResult<Vec<Option<Vec<Value>>>> {
        // Generated columns are computed after the BEFORE triggers, which see NULL there.
        for (at, (_, column)) in self.table.visible().enumerate() {
            if column.generated.is_some() && self.has(Timing::BeforeRow) {
                rows.iter_mut().filter_map(|(_, new)| new.as_mut()?.get_mut(at)).for_each(|value| *value = Value::Null);
            }
        }
        self.run.fire(Firing::of_rows(self.event.clone(), Timing::BeforeRow, rows)).await
    }

    /// BEFORE INSERT. Returns the rows that are still to be inserted.
    pub async fn before_rows(&self, mut written: Vec<Written>) -> SqlResult<Vec<Written>> {
        let fired =
            self.before(written.iter_mut().map(|row| (None, Some(std::mem::take(&mut row.new)))).collect()).await?;
        Ok(written.into_iter().zip(fired).filter_map(|(written, row)| Some(written.with(row?))).collect())
    }

    /// BEFORE UPDATE for the rows that ON CONFLICT DO UPDATE changes. `None` is a row that stays as it is.
    pub async fn before_updates(
        &self,
        old: &[Vec<Value>],
        new: Vec<Option<Vec<Value>>>,
    ) -> SqlResult<Vec<Option<Vec<Value>>>> {
        let changed = old.iter().zip(&new).filter(|(_, new)| new.is_some());
        let mut fired =
            self.before(changed.map(|(old, new)| (Some(old.clone()), new.clone())).collect()).await?.into_iter();
        Ok(new.into_iter().map(|new| new.and_then(|_| fired.next().flatten())).collect())
    }

    fn old_and_new(&self, tables: &Tables, written: &[Written], changes: &[Change]) -> SqlResult<Vec<OldAndNew>> {
        let kept = tables.found.get(&self.event.relation).map(Vec::as_slice).unwrap_or_default();
        let pair = |(written, change): (&Written, &Change)| {
            let old = written
                .old
                .and_then(|old| kept.get(old))
                .ok_or_else(|| SqlError::internal("a changed row was never read"))?;
            let new = (self.kind != WriteKind::Delete).then(|| read::visible(self.table, &change.row));
            Ok((Some(read::visible(self.table, &old.row)?), new.transpose()?))
        };
        written.iter().zip(changes).map(pair).collect()
    }

    /// BEFORE UPDATE and DELETE. Returns the rows that are still to be changed, and how.
    pub async fn before_changes(
        &self,
        target: &Target,
        tables: &Tables,
        written: Vec<Written>,
        changes: Vec<Change>,
    ) -> SqlResult<(Vec<Written>, Vec<Change>)> {
        if !self.has(Timing::BeforeRow) {
            return Ok((written, changes));
        }
        let fired = self.before(self.old_and_new(tables, &written, &changes)?).await?;
        let mut kept = (Vec::new(), Vec::new());
        for ((written, mut change), row) in written.into_iter().zip(changes).zip(fired) {
            let Some(row) = row else { continue };
            if self.kind != WriteKind::Delete {
                put(target, &row, &mut change.row)?;
            }
            kept.0.push(written);
            kept.1.push(change);
        }
        Ok(kept)
    }

    /// Queues the AFTER triggers of rows, and adds the rows to the transition tables. `rows` is only called if a trigger needs them.
    pub fn after(&self, rows: impl FnOnce() -> SqlResult<Vec<OldAndNew>>) -> SqlResult<()> {
        let Some(named) = self.run.change() else { return Ok(()) };
        // A row that moves between partitions is deleted and inserted, and belongs to the transition tables of the update.
        let whole = named.event(if named.kind == WriteKind::Update { named.kind } else { self.kind });
        let (collects, fires) = (self.run.names().has_transition_tables(&whole), self.has(Timing::AfterRow));
        if !collects && !fires {
            return Ok(());
        }
        let (rows, mut queue) = (rows()?, self.run.queue.lock());
        if let Some(statement) = queue.statement(whole.relation, whole.operation).filter(|_| collects) {
            let place = |name: &str| self.table.visible().position(|(_, column)| column.name == name);
            let places: Vec<usize> = named.table.visible().filter_map(|(_, column)| place(&column.name)).collect();
            let as_named =
                |row: &Option<Vec<Value>>| row.as_ref().map(|row| places.iter().map(|at| row[*at].clone()).collect());
            let [old, new] = statement.transition.each_mut().map(Arc::make_mut);
            old.extend(rows.iter().filter_map(|row| as_named(&row.0)));
            new.extend(rows.iter().filter_map(|row| as_named(&row.1)));
        }
        queue.rows.extend(fires.then(|| Firing::of_rows(self.event.clone(), Timing::AfterRow, rows)));
        Ok(())
    }

    /// AFTER INSERT.
    pub fn after_rows(&self, rows: &[Vec<Datum>]) -> SqlResult<()> {
        self.after(|| rows.iter().map(|row| Ok((None, Some(read::visible(self.table, row)?)))).collect())
    }

    /// AFTER UPDATE and DELETE.
    pub fn after_changes(&self, tables: &Tables, written: &[Written], changes: &[Change]) -> SqlResult<()> {
        self.after(|| self.old_and_new(tables, written, changes))
    }
}

/// Generated columns with their positions.
pub(super) struct Generated(Vec<(usize, Expression)>);

impl Generated {
    pub fn compute(&self, row: &mut [Datum], work: &Work<'_>) -> SqlResult<()> {
        for (at, expression) in &self.0 {
            row[*at] = expression.eval(&work.env(row))?;
        }
        Ok(())
    }
}
