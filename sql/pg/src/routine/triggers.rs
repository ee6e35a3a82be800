//! Triggers (PostgreSQL manual, chapter 39): finds the triggers of an event, and runs them on its rows.
//!
//! The executor decides when a trigger fires. This module checks WHEN and UPDATE OF, and calls the functions.

use std::sync::Arc;

use rupg_analyze::{Expr, ExprKind};
use rupg_catalog::{
    Relation, TRIGGER_BEFORE, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD, TRIGGER_ROW, TRIGGER_TRUNCATE,
    TRIGGER_UPDATE, Trigger as TriggerRow,
};
use rupg_common::{Error, Result};
use rupg_types::{Record, Value};

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::thread_types,
    compat::version::errors,
    eval::{self, ColumnId, RowEnvironment, Scalar},
    extensions::base_type,
    functions::{
        call_scope::{TransitionRows, TransitionTable},
        trigger_functions::{self, SystemColumns, TriggerCall},
    },
    oids::{PLPGSQL, PUBLIC, object_of, oid_of},
    parse::{
        parsed::{WriteKind, not_yet},
        tokens::Tokens,
    },
    routine,
    runtime::Runtime,
};

/// The names of the system columns, by their `attnum` from −1 downwards.
const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];
/// The system columns that identify a version of a row.
const VERSION_COLUMNS: [&str; 2] = ["xmin", "ctid"];

/// Returns the name of the system column with this `attnum`, or else an empty name.
fn system_column(attnum: i16) -> &'static str {
    usize::try_from(-1 - attnum).ok().and_then(|at| SYSTEM_COLUMNS.get(at).copied()).unwrap_or("")
}

/// The kind of statement that fires a trigger (`TG_OP`). The values are the bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Operation {
    /// INSERT and COPY FROM.
    Insert = TRIGGER_INSERT,
    /// An UPDATE of rows.
    Update = TRIGGER_UPDATE,
    /// A DELETE of rows.
    Delete = TRIGGER_DELETE,
    /// A TRUNCATE of the table.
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

/// When a trigger fires (`TG_WHEN`), and whether per row or per statement (`TG_LEVEL`). The values are the bits of
/// `pg_trigger.tgtype`.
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

/// An operation on a table or view that can fire triggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The oid of the table or view that the operation changes.
    pub relation: u32,
    /// The kind of operation.
    pub operation: Operation,
    /// The columns that an update sets, as positions among the visible columns, from 0.
    pub updated: Vec<usize>,
}

/// A trigger, ready to fire for one event. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trigger {
    names: Arc<AnalyzerCatalog>,
    row: Arc<TriggerRow>,
    operation: Operation,
    timing: Timing,
    condition: Option<Arc<WhenCondition>>,
    reads_versions: bool,
}

/// The compiled WHEN condition of a trigger.
#[derive(Debug)]
struct WhenCondition {
    test: RowExpression,
    /// The expression of each virtual generated column that the condition may read, with the column's `attnum`.
    virtual_columns: Vec<(i16, RowExpression)>,
}

/// A compiled expression over the rows of a trigger.
#[derive(Debug)]
struct RowExpression {
    value: Scalar,
    /// For each column that the expression reads: whether it comes from NEW rather than OLD, and its `attnum`.
    columns: Vec<(bool, i16)>,
}

/// A DEFERRABLE constraint trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferrableTrigger {
    /// The trigger's object id.
    pub id: u32,
    /// True if the trigger is INITIALLY DEFERRED, so that by default it fires at commit.
    pub initially_deferred: bool,
}

impl AnalyzerCatalog {
    /// Returns the triggers that `event` fires, whether BEFORE, AFTER or INSTEAD OF. Disabled triggers are omitted.
    fn triggers_of<'a>(&'a self, event: &'a Event) -> impl Iterator<Item = &'a TriggerRow> {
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

    fn triggers_at<'a>(&'a self, event: &'a Event, timing: Timing) -> impl Iterator<Item = &'a TriggerRow> {
        self.triggers_of(event)
            .filter(move |trigger| trigger.kind & (TRIGGER_BEFORE | TRIGGER_INSTEAD | TRIGGER_ROW) == timing as i16)
    }

    /// Returns whether a write of this `kind` to the table with the id `table` fires any trigger. `columns` holds the
    /// positions of the columns that an UPDATE sets.
    pub fn fires(&self, table: u32, kind: WriteKind, columns: &[usize]) -> bool {
        self.triggers_of(&Event { relation: oid_of(table), operation: kind.into(), updated: columns.to_vec() })
            .next()
            .is_some()
    }

    /// Whether the constraint trigger with this object id is deferrable. `None` for another object.
    pub fn is_deferrable_trigger(&self, id: u32) -> Option<bool> {
        let trigger = self.catalog().trigger(self.oid_of_object(id)?)?;
        (trigger.constraint != 0).then_some(trigger.deferrable)
    }

    /// Returns the triggers that fire for an event at this timing, in firing order (by name). Disabled triggers are
    /// omitted.
    pub fn triggers(self: &Arc<Self>, event: &Event, timing: Timing) -> Result<Vec<Trigger>> {
        let mut rows = Vec::from_iter(self.triggers_at(event, timing));
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        let prepare = |row: &TriggerRow| {
            let condition = thread_types::with_types_restored(|| self.trigger_condition(row.oid))?.map(Arc::new);
            let mut columns = condition.iter().flat_map(|condition| &condition.test.columns);
            let reads_versions = columns.any(|(_, attnum)| VERSION_COLUMNS.contains(&system_column(*attnum)))
                || (row.kind & TRIGGER_ROW != 0 && self.may_read_version_columns(row.function));
            Ok(Trigger {
                names: Arc::clone(self),
                row: Arc::new(row.clone()),
                operation: event.operation,
                timing,
                condition,
                reads_versions,
            })
        };
        rows.into_iter().map(prepare).collect()
    }

    /// Returns whether the body of a trigger function has a field with the name of one of [`VERSION_COLUMNS`].
    fn may_read_version_columns(&self, function: u32) -> bool {
        let Some(function) = self.catalog().function(function) else { return false };
        let tokens = Tokens::new(&function.src);
        (1..tokens.all.len()).any(|at| tokens.word(at - 1) == "." && VERSION_COLUMNS.contains(&&*tokens.identifier(at)))
    }

    fn trigger_condition(&self, trigger: u32) -> Result<Option<WhenCondition>> {
        let session_snapshot = SessionSnapshot::default();
        let Some((_, test)) = rupg_analyze::trigger_when(&Runtime::for_analysis(&session_snapshot, self), trigger)?
        else {
            return Ok(None);
        };
        let table = self.catalog().trigger(trigger).map_or(0, |trigger_row| trigger_row.relation);
        let (test, mut virtual_columns) = (self.row_expression(test, table)?, Vec::new());
        let columns = self.catalog().relation(table).into_iter().flat_map(|relation| &relation.columns);
        for (attnum, column) in (1_i16..).zip(columns) {
            if column.generated == b'v'
                && test.columns.iter().any(|(_, read)| [0, attnum].contains(read))
                && let Some(generation) = self.catalog().default_of(table, attnum)
            {
                virtual_columns
                    .push((attnum, self.row_expression(rupg_analyze::node::read(&generation.expr)?, table)?));
            }
        }
        Ok(Some(WhenCondition { test, virtual_columns }))
    }

    /// Compiles an expression over the old and the new row of the table with this oid.
    fn row_expression(&self, mut value: Expr, table: u32) -> Result<RowExpression> {
        base_type::prepare_expression(&mut value, self.catalog())?;
        crate::functions::overrides::replace_calls(&mut value);
        crate::functions::collations::apply_to_expression(&mut value, table, self)?;
        let mut columns = Vec::new();
        value.each_mut(0, &mut |expr, _| {
            if let ExprKind::Var(var) = expr.kind {
                *expr = eval::column(ColumnId(columns.len() as u32), expr.ty, expr.typmod);
                columns.push((var.relation == 1, var.attnum));
            }
            false
        });
        Ok(RowExpression { value: Scalar::new(value), columns })
    }
}

impl Trigger {
    /// Returns the trigger's object id. A partition's copy has the id of the partitioned table's trigger.
    pub fn id(&self) -> u32 {
        let origins = std::iter::successors(Some(&*self.row), |row| {
            (row.parent != 0).then(|| self.names.catalog().trigger(row.parent))?
        });
        origins.last().and_then(|row| object_of(row.oid)).unwrap_or(0)
    }

    /// Returns whether this is a partition's copy of a partitioned table's trigger.
    pub fn is_inherited(&self) -> bool {
        self.row.parent != 0
    }

    /// Returns when the trigger fires.
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// Returns the trigger's name (`TG_NAME`).
    pub fn name(&self) -> &str {
        &self.row.name
    }

    /// Returns the oid of the table or view on which the trigger is defined.
    pub fn relation(&self) -> u32 {
        self.row.relation
    }

    /// Returns the deferral properties, or `None` unless this is a DEFERRABLE constraint trigger.
    pub fn deferrable(&self) -> Option<DeferrableTrigger> {
        let id = object_of(self.row.oid).filter(|_| self.row.deferrable)?;
        Some(DeferrableTrigger { id, initially_deferred: self.row.deferred })
    }

    /// Returns whether the trigger fires under this `session_replication_role`.
    pub fn is_enabled(&self, is_replica: bool) -> bool {
        self.row.enabled == b'A' || (self.row.enabled == b'R') == is_replica
    }

    /// Returns whether the trigger declares OLD TABLE, and whether it declares NEW TABLE.
    pub fn transition_tables(&self) -> [bool; 2] {
        [self.row.old_table.is_some(), self.row.new_table.is_some()]
    }

    /// Returns whether the trigger may read `xmin` or `ctid` of its rows. The caller must then append those two values
    /// to each stored row that it passes.
    pub fn reads_versions(&self) -> bool {
        self.reads_versions
    }

    /// Returns the system columns of NEW, or else of OLD. `version` has the values behind the row's visible columns.
    fn system_columns(&self, is_new: bool, version: &[Value]) -> SystemColumns {
        match (self.timing, is_new) {
            (Timing::AfterRow, _) | (Timing::BeforeRow, false) => {
                SystemColumns::for_stored_row(self.row.relation, version)
            }
            _ => SystemColumns::for_unstored_row(),
        }
    }

    fn table(&self) -> Result<&Relation> {
        self.names.catalog().relation(self.row.relation).ok_or_else(|| Error::internal("a trigger's table has gone"))
    }

    /// Returns whether the trigger's WHEN condition is true, or the trigger has none. `old` and `new` hold the visible
    /// columns of the trigger's table; see also [`Trigger::reads_versions`].
    pub fn condition_holds(&self, old: Option<&[Value]>, new: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<bool> {
        let Some(condition) = &self.condition else { return Ok(true) };
        let runtime = Runtime::new(runtime.session_snapshot, &self.names, runtime.host());
        let value = |&(is_new, attnum): &(bool, i16)| {
            let row = if is_new { new } else { old };
            row.map_or(Ok(Value::Null), |row| self.column_value(row, is_new, attnum, &runtime))
        };
        let registers = condition.test.columns.iter().map(value).collect::<Result<Vec<_>>>()?;
        condition.test.value.is_true(&mut RowEnvironment::new(&registers, &[], &runtime))
    }

    /// Returns a column of NEW, or else of OLD, for the WHEN condition. The `attnum` 0 means the whole row.
    fn column_value(&self, row: &[Value], is_new: bool, attnum: i16, runtime: &Runtime<'_>) -> Result<Value> {
        let column = |attnum: i16| self.column_value(row, is_new, attnum, runtime);
        let mut virtual_columns = self.condition.iter().flat_map(|condition| &condition.virtual_columns);
        if let Some((_, generation)) = virtual_columns.find(|(number, _)| *number == attnum) {
            let registers = generation.columns.iter().map(|(_, input)| column(*input)).collect::<Result<Vec<_>>>()?;
            return generation.value.eval(&mut RowEnvironment::new(&registers, &[], runtime));
        }
        match attnum {
            1.. => Ok(row.get(attnum as usize - 1).cloned().unwrap_or(Value::Null)),
            0 => {
                let types = Vec::from_iter(self.table()?.columns.iter().map(|column| column.ty));
                let values = (1_i16..).take(types.len()).map(column).collect::<Result<Vec<_>>>()?;
                Ok(Value::Record(Box::new(Record::new(types, values))))
            }
            _ => {
                let version = row.get(self.table()?.columns.len()..).unwrap_or_default();
                self.system_columns(is_new, version).get(system_column(attnum))
            }
        }
    }

    /// Calls the trigger function, and returns the row that it returned, or `None` for NULL. `transition` holds the
    /// rows of OLD TABLE and NEW TABLE.
    pub fn call(
        &self,
        mut old: Option<Vec<Value>>,
        mut new: Option<Vec<Value>>,
        transition: &[Option<TransitionRows>; 2],
        runtime: &Runtime<'_>,
    ) -> Result<Option<Vec<Value>>> {
        let (catalog, relation) = (self.names.catalog(), self.table()?);
        let system_columns = [(true, &mut new), (false, &mut old)].map(|(is_new, row)| {
            let version = row.as_mut().map(|row| row.split_off(relation.columns.len().min(row.len())));
            self.system_columns(is_new, &version.unwrap_or_default())
        });
        let call = TriggerCall {
            trigger: &self.row,
            when: match self.timing {
                Timing::BeforeStatement | Timing::BeforeRow => "BEFORE",
                Timing::InsteadOfRow => "INSTEAD OF",
                Timing::AfterRow | Timing::AfterStatement => "AFTER",
            },
            level: if self.row.kind & TRIGGER_ROW != 0 { "ROW" } else { "STATEMENT" },
            op: match self.operation {
                Operation::Insert => "INSERT",
                Operation::Update => "UPDATE",
                Operation::Delete => "DELETE",
                Operation::Truncate => "TRUNCATE",
            },
            table: relation,
            schema: match relation.namespace {
                PUBLIC => "public",
                other => catalog.schema(other).map_or("", |schema| &schema.name),
            },
            new,
            old,
            system_columns,
        };
        let trigger_runtime = Runtime::new(runtime.session_snapshot, &self.names, runtime.host());
        let function = catalog.function(self.row.function).filter(|candidate| candidate.lang == PLPGSQL);
        let Some(function) = function else { return trigger_functions::call(&trigger_runtime, call) };
        let mut scope = runtime.call_scope().for_function(function.volatile == b'v', false);
        scope.trigger_depth += 1;
        for (name, rows) in [&self.row.old_table, &self.row.new_table].into_iter().zip(transition) {
            let (Some(name), Some(rows)) = (name, rows) else { continue };
            if self.names.is_read_by_view(name) {
                return Err(not_yet("a transition table with the name of a relation that a view or a policy reads"));
            }
            scope.transition_tables.push(TransitionTable {
                name: name.clone(),
                relation: relation.oid,
                rows: Arc::clone(rows),
            });
        }
        let row = routine::call_trigger(&trigger_runtime, function, &scope, call);
        runtime.activate();
        row.map_err(errors::reword)
    }
}
