//! Triggers of users: which an event has, and what they make of its rows.

use std::sync::Arc;

use rupg_catalog::{
    Function, TRIGGER_BEFORE, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD, TRIGGER_ROW, TRIGGER_UPDATE, Trigger,
};
use rupg_common::{Error, Result};
use rupg_plpgsql::TriggerCall;
use rupg_types::Value;

use crate::{
    Names,
    calls::{self, Calls},
    host::Run,
    oids::oid_of,
    parsed::WriteKind,
    statement::Tables,
};

/// What happens to the rows of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// INSERT, UPDATE or DELETE.
    pub kind: WriteKind,
    /// It is about to happen; otherwise it has.
    pub before: bool,
    /// For each row; otherwise once for the statement.
    pub each_row: bool,
}

/// A row before and after an event, of which either may not be.
pub type Fired = (Option<Vec<Value>>, Option<Vec<Value>>);

impl Names {
    /// The table, by its oid here, has triggers for an event.
    pub fn has_triggers(&self, table: u32, event: Event) -> bool {
        self.catalog().triggers_of(table).iter().any(|trigger| fires(trigger, event, None))
    }

    /// A trigger for an event may read tables: its function has statements, or names other functions of users.
    pub fn triggers_read(&self, table: u32, event: Event) -> bool {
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
        let triggers = catalog.triggers_of(table).into_iter().filter(|trigger| fires(trigger, event, None));
        triggers.filter_map(|trigger| catalog.function(trigger.function)).any(reads)
    }
}

impl Names {
    /// A change of these columns of a table, or of whole rows, has triggers.
    pub fn fires(&self, table: u32, kind: WriteKind, columns: &[usize]) -> bool {
        let events = [(true, true), (true, false), (false, true), (false, false)];
        let events = events.map(|(before, each_row)| Event { kind, before, each_row });
        let triggers = self.catalog().triggers_of(oid_of(table));
        triggers.iter().any(|trigger| events.iter().any(|event| fires(trigger, *event, Some(columns))))
    }
}

fn fires(trigger: &Trigger, event: Event, updated: Option<&[usize]>) -> bool {
    let bit = match event.kind {
        WriteKind::Insert => TRIGGER_INSERT,
        WriteKind::Delete => TRIGGER_DELETE,
        _ => TRIGGER_UPDATE,
    };
    let is = |bit: i16| trigger.kind & bit != 0;
    let of_columns = event.kind != WriteKind::Update
        || trigger.columns.is_empty()
        || updated.is_none_or(|updated| {
            trigger.columns.iter().any(|number| updated.iter().any(|at| *at as i64 + 1 == i64::from(*number)))
        });
    trigger.fires()
        && !trigger.internal
        && is(bit)
        && is(TRIGGER_BEFORE) == event.before
        && is(TRIGGER_ROW) == event.each_row
        && !is(TRIGGER_INSTEAD)
        && of_columns
}

/// Runs the triggers of an event, by their names: what each row is then, `None` for one that a trigger has taken out. `updated` are the
/// positions of the columns that SET names.
pub fn fire(
    (run, names, tables): (&Run, &Arc<Names>, &Tables),
    table: u32,
    event: Event,
    updated: &[usize],
    rows: Vec<Fired>,
) -> Result<Vec<Option<Vec<Value>>>> {
    let here = calls::running(&run.facts, names, &*run.host, tables);
    let calls = Calls::new(&here)?;
    let relation = names.catalog().relation(table).ok_or_else(|| Error::internal("a trigger's table has gone"))?;
    let mut triggers = names.catalog().triggers_of(table);
    triggers.retain(|trigger| fires(trigger, event, Some(updated)));
    triggers.sort_by(|a, b| a.name.cmp(&b.name));
    let schema = match relation.namespace {
        2200 => "public".to_owned(),
        other => names.catalog().schema(other).map_or_else(String::new, |schema| schema.name.clone()),
    };
    let columns: Vec<_> =
        relation.columns.iter().map(|column| (column.name.clone(), column.ty, column.typmod)).collect();
    let mut whens =
        triggers.iter().map(|trigger| rupg_analyze::trigger_when(&here, trigger.oid)).collect::<Result<Vec<_>>>()?;
    for (_, condition) in whens.iter_mut().flatten() {
        crate::extensions::base_type::prepare(condition, names.catalog())?;
    }
    let blank = || vec![Value::Null; columns.len()];
    let mut results = Vec::with_capacity(rows.len());
    for (old, mut new) in rows {
        let mut kept = true;
        for (trigger, when) in triggers.iter().zip(&whens) {
            if let Some((base, condition)) = when {
                let (old, new) = (old.clone().unwrap_or_else(blank), new.clone().unwrap_or_else(blank));
                if !rupg_exec::trigger_when(base, condition, old, new, &here)? {
                    continue;
                }
            }
            let call = TriggerCall {
                trigger,
                when: if event.before { "BEFORE" } else { "AFTER" },
                level: if event.each_row { "ROW" } else { "STATEMENT" },
                op: match event.kind {
                    WriteKind::Insert => "INSERT",
                    WriteKind::Delete => "DELETE",
                    _ => "UPDATE",
                },
                relname: &relation.name,
                schema: &schema,
                columns: columns.clone(),
                new: new.clone(),
                old: old.clone(),
            };
            let given = rupg_plpgsql::trigger(&calls, &call).map_err(crate::fifteen::worded)?;
            if event.before && event.each_row {
                match given {
                    None => {
                        kept = false;
                        break;
                    }
                    Some(row) if event.kind != WriteKind::Delete => new = Some(row),
                    Some(_) => {}
                }
            }
        }
        results.push(kept.then(|| new.or(old)).flatten().or_else(|| (kept && !event.each_row).then(Vec::new)));
    }
    Ok(results)
}
