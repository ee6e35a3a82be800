//! Finds the triggers of an event (PostgreSQL manual, chapter 39), and tests their UPDATE OF and WHEN.
//!
//! The executor decides when a trigger fires, and calls its function. A partition has the row triggers of its
//! ancestors too, which find its columns by name.

use std::sync::Arc;

use analyzer::{Analyzer, ExpressionScope, Place};
use catalog::access::SYSTEM_COLUMNS;
use pg::{
    Catalog, Result, Runtime, SessionSnapshot, Value,
    catalog::{Key, PG_TRIGGER, Relation, StoredSql, Trigger as TriggerRow},
    eval::{self, ColumnId, RowEnvironment, Scalar},
    pg_bail,
    tree::{CastForm, Expr, ExprKind, Var},
};

/// The system columns that identify a version of a row.
const VERSION_COLUMNS: [&str; 2] = ["xmin", "ctid"];
/// The `ctid` of a row that is not stored: `(4294967295,0)`.
const NO_CTID: i64 = (u32::MAX as i64) << 16;

/// Returns the name of the system column with this `attnum`, or else an empty name.
fn system_column(attnum: i16) -> &'static str {
    usize::try_from(-1 - attnum).ok().and_then(|at| SYSTEM_COLUMNS.get(at).copied()).unwrap_or("")
}

pub use pg::Operation;

/// When a trigger fires (`TG_WHEN`), and whether per row or per statement (`TG_LEVEL`). The values are the bits of
/// `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Timing {
    /// BEFORE … FOR EACH STATEMENT.
    BeforeStatement = TriggerRow::BEFORE,
    /// BEFORE … FOR EACH ROW.
    BeforeRow = TriggerRow::BEFORE | TriggerRow::ROW,
    /// INSTEAD OF … FOR EACH ROW.
    InsteadOfRow = TriggerRow::INSTEAD | TriggerRow::ROW,
    /// AFTER … FOR EACH ROW.
    AfterRow = TriggerRow::ROW,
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
    /// The catalog that has the trigger.
    pub catalog: Arc<dyn Catalog>,
    /// The trigger's definition. For a partition's copy, `relation` and `enabled` are those of the copy.
    pub row: Arc<TriggerRow>,
    /// The table or view whose rows fire the trigger.
    pub table: Arc<Relation>,
    /// The operation that fires the trigger.
    pub operation: Operation,
    /// When the trigger fires.
    pub timing: Timing,
    condition: Option<Arc<WhenCondition>>,
    is_inherited: bool,
    reads_versions: bool,
}

/// The compiled WHEN condition of a trigger.
#[derive(Debug)]
struct WhenCondition {
    test: Scalar,
    /// For each register that the test reads: whether it comes from NEW rather than OLD, and its `attnum`.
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

/// Returns the triggers that fire for an event at this timing, in firing order (by name). Disabled triggers are
/// omitted.
pub fn triggers(catalog: &Arc<dyn Catalog>, event: &Event, timing: Timing) -> Result<Vec<Trigger>> {
    let Some(table) = catalog.relation(event.relation) else { return Ok(Vec::new()) };
    let parent = |member: &Arc<Relation>| catalog.relation(*member.parents.first().filter(|_| member.is_partition)?);
    let levels = if timing as i16 & TriggerRow::ROW == 0 { 1 } else { usize::MAX };
    let owners = Vec::from_iter(std::iter::successors(Some(Arc::clone(&table)), parent).take(levels));
    for owner in &owners {
        catalog.check_definitions(Key::Relation(PG_TRIGGER, owner.oid))?;
    }

    let is_set =
        |name: &String| event.updated.iter().any(|at| table.columns.get(*at).is_some_and(|set| set.name == *name));
    let mut triggers = Vec::new();
    for mut row in owners.iter().flat_map(|owner| catalog.triggers(owner.oid)) {
        let is_inherited = row.relation != table.oid;
        if is_inherited {
            row = Arc::new(TriggerRow {
                relation: table.oid,
                enabled: row.enabled_in_partitions,
                ..TriggerRow::clone(&row)
            });
        }

        let fires = row.enabled != b'D'
            && row.has(event.operation as i16)
            && row.flags & (TriggerRow::BEFORE | TriggerRow::INSTEAD | TriggerRow::ROW) == timing as i16
            && (event.operation != Operation::Update || row.columns.is_empty() || row.columns.iter().any(is_set));
        if !fires {
            continue;
        }

        let condition = row.condition.as_ref().map(|sql| WhenCondition::new(catalog, &table, sql)).transpose()?;
        let mut columns = condition.iter().flat_map(|condition| &condition.columns);
        let reads_versions = columns.any(|(_, attnum)| VERSION_COLUMNS.contains(&system_column(*attnum)))
            || (row.has(TriggerRow::ROW) && may_read_version_columns(&**catalog, row.function));
        triggers.push(Trigger {
            catalog: Arc::clone(catalog),
            row,
            table: Arc::clone(&table),
            operation: event.operation,
            timing,
            condition: condition.map(Arc::new),
            is_inherited,
            reads_versions,
        });
    }

    triggers.sort_by(|a, b| a.row.name.cmp(&b.row.name));
    Ok(triggers)
}

/// Returns whether the body of a trigger function mentions one of [`VERSION_COLUMNS`].
fn may_read_version_columns(catalog: &dyn Catalog, function: u32) -> bool {
    let body = catalog.function(function).map(|function| function.source.to_ascii_lowercase());
    body.is_some_and(|body| VERSION_COLUMNS.iter().any(|name| body.contains(name)))
}

impl WhenCondition {
    fn new(catalog: &Arc<dyn Catalog>, table: &Arc<Relation>, sql: &StoredSql) -> Result<Self> {
        let session = SessionSnapshot::default();
        let analyze = |sql: &StoredSql, place, scope, target| {
            let mut analyzer = Analyzer::new(catalog, &session);
            analyzer.stored(sql, |analyzer| analyzer.standalone(sql.node()?, place, scope, target))
        };
        let mut test = analyze(sql, Place::TriggerWhen, ExpressionScope::OldAndNew(table), None)?;

        let mut fields = Vec::new();
        for (attnum, column) in (1..).zip(&table.columns) {
            let var = Var { relation: 0, attnum, levels_up: 0 };
            let target = Some((column.ty, column.typmod));
            fields.push(match column.generated.as_ref().filter(|_| column.is_virtual) {
                Some(generation) => analyze(generation, Place::GeneratedColumn, ExpressionScope::Table(table), target)?,
                None => {
                    Expr::new(ExprKind::Var(var), column.ty).with_typmod(column.typmod).with_collation(column.collation)
                }
            });
        }

        test.each_mut(0, &mut |expr, _| read_fields(expr, &fields));
        let mut test = Analyzer::new(catalog, &session).finish_expression(test)?;

        let mut columns = Vec::new();
        test.each_mut(0, &mut |expr, _| {
            if let Some(var) = expr.as_var() {
                *expr = eval::column(ColumnId(columns.len() as u32), expr.ty, expr.typmod);
                columns.push((var.relation == 1, var.attnum));
            }
            false
        });
        Ok(WhenCondition { test: Scalar::new(test), columns })
    }
}

/// If `expr` is a column or the whole row of OLD or NEW, replaces it with its `fields`, which compute the virtual
/// columns, and returns true.
fn read_fields(expr: &mut Expr, fields: &[Expr]) -> bool {
    let Some(Var { relation, attnum: attnum @ 0.., .. }) = expr.as_var() else { return false };
    *expr = match usize::try_from(attnum - 1) {
        Ok(at) => fields[at].clone(),
        Err(_) => Expr::new(ExprKind::Row(fields.to_vec(), CastForm::Implicit), expr.ty),
    };

    expr.each_mut(0, &mut |part, _| {
        if let ExprKind::Var(var) = &mut part.kind {
            var.relation = relation;
        }
        false
    });
    true
}

impl Trigger {
    /// Returns the trigger's object id. A partition's copy has the id of the partitioned table's trigger.
    pub fn id(&self) -> u32 {
        self.row.oid
    }

    /// Returns whether this is a partition's copy of a partitioned table's trigger.
    pub fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    /// Returns when the trigger fires.
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// Returns the trigger's name (`TG_NAME`).
    pub fn name(&self) -> &str {
        &self.row.name
    }

    /// Returns the oid of the table or view whose rows fire the trigger.
    pub fn relation(&self) -> u32 {
        self.table.oid
    }

    /// Returns the deferral properties, or `None` unless this is a DEFERRABLE constraint trigger.
    pub fn deferrable(&self) -> Option<DeferrableTrigger> {
        let constraint = self.row.constraint.filter(|constraint| constraint.is_deferrable)?;
        Some(DeferrableTrigger { id: self.id(), initially_deferred: constraint.is_deferred })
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

    /// Returns `tableoid`, `xmin` and `ctid` of NEW, or else of OLD, with NULL for what is not known. `version` has the
    /// values behind the row's visible columns.
    pub fn system_columns(&self, is_new: bool, version: &[Value]) -> [Value; 3] {
        let part = |at: usize| version.get(at).cloned().unwrap_or(Value::Null);
        match (self.timing, is_new) {
            (Timing::AfterRow, _) | (Timing::BeforeRow, false) => [Value::Oid(self.table.oid), part(0), part(1)],
            _ => [Value::Oid(0), Value::Null, Value::Int8(NO_CTID)],
        }
    }

    /// Returns whether the trigger's WHEN condition is true, or the trigger has none. `old` and `new` hold the visible
    /// columns of the trigger's table; see also [`Trigger::reads_versions`].
    pub fn condition_holds(&self, old: Option<&[Value]>, new: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<bool> {
        let Some(condition) = &self.condition else { return Ok(true) };
        let runtime = Runtime::new(runtime.session_snapshot, &self.catalog, runtime.host());
        let value = |&(is_new, attnum): &(bool, i16)| {
            let row = if is_new { new } else { old };
            row.map_or(Ok(Value::Null), |row| self.column_value(row, is_new, attnum))
        };
        let registers = condition.columns.iter().map(value).collect::<Result<Vec<_>>>()?;
        condition.test.is_true(&mut RowEnvironment::new(&registers, &[], &runtime))
    }

    /// Returns a column of NEW, or else of OLD. Fails with 0A000 for a system column that is not known.
    fn column_value(&self, row: &[Value], is_new: bool, attnum: i16) -> Result<Value> {
        if attnum > 0 {
            return Ok(row.get(attnum as usize - 1).cloned().unwrap_or(Value::Null));
        }

        let name = system_column(attnum);
        let version = row.get(self.table.columns.len()..).unwrap_or_default();
        let mut columns = ["tableoid", "xmin", "ctid"].into_iter().zip(self.system_columns(is_new, version));
        let Some((_, value)) = columns.find(|(candidate, value)| *candidate == name && !value.is_null()) else {
            pg_bail!(FEATURE_NOT_SUPPORTED, "{name} of this row of a trigger is not supported yet");
        };
        Ok(value)
    }
}
