//! Calls the function of a trigger (manual, chapter 37).

use std::sync::Arc;

use pg::{
    Error, Result, Runtime, Value,
    call_scope::{TransitionRows, TransitionTable},
    trigger_functions::{SystemColumns, TriggerCall},
};
use planner::triggers::{Operation, Timing, Trigger};

/// Calls a trigger's function, and returns the row that it returned, or `None` for NULL. `transition` holds the rows of
/// OLD TABLE and NEW TABLE.
pub fn call_trigger(
    trigger: &Trigger,
    mut old: Option<Vec<Value>>,
    mut new: Option<Vec<Value>>,
    transition: &[Option<TransitionRows>; 2],
    runtime: &Runtime<'_>,
) -> Result<Option<Vec<Value>>> {
    let Trigger { catalog, row, table, .. } = trigger;
    // Values beyond the table's columns describe the row's version. They are split off into its system columns.
    let system_columns = [(true, &mut new), (false, &mut old)].map(|(is_new, values)| {
        let version = values.as_mut().map(|values| values.split_off(table.columns.len().min(values.len())));
        let [tableoid, xmin, ctid] = trigger.system_columns(is_new, &version.unwrap_or_default());
        SystemColumns { tableoid, xmin, ctid }
    });

    let (when, level) = match trigger.timing {
        Timing::BeforeStatement => ("BEFORE", "STATEMENT"),
        Timing::BeforeRow => ("BEFORE", "ROW"),
        Timing::InsteadOfRow => ("INSTEAD OF", "ROW"),
        Timing::AfterRow => ("AFTER", "ROW"),
        Timing::AfterStatement => ("AFTER", "STATEMENT"),
    };
    let op = match trigger.operation {
        Operation::Insert => "INSERT",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
        Operation::Truncate => "TRUNCATE",
    };
    let schema = catalog.schema(table.namespace);
    let schema = schema.as_ref().map_or("", |schema| &schema.name);
    let call = TriggerCall { trigger: row, when, level, op, table, schema, new, old, system_columns };

    let trigger_runtime = Runtime::new(runtime.session_snapshot, catalog, runtime.host());
    let transition_tables = [&row.old_table, &row.new_table].into_iter().zip(transition).filter_map(|(name, rows)| {
        Some(TransitionTable { name: name.clone()?, relation: table.oid, rows: Arc::clone(rows.as_ref()?) })
    });
    let mut scope = runtime.call_scope().clone();
    scope.trigger_depth += 1;
    scope.transition_tables = transition_tables.collect();

    let functions = trigger_runtime.functions.ok_or_else(|| Error::internal("functions cannot be called"))?;
    let result = functions.trigger(&trigger_runtime, call, scope);
    drop(trigger_runtime);
    // The caller's runtime becomes the thread's active one again, also after an error.
    runtime.activate();
    result
}
