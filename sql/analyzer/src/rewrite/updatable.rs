//! Automatically updatable views (manual, CREATE VIEW): a write to a simple view becomes one to its only relation.

use std::collections::BTreeSet;

use pg::{
    Error, Result, SqlState,
    catalog::{Relation as Table, RelationKind, RuleEvent, Trigger},
    pg_error,
    tree::{Expr, FromItem, MergeCommand, Modify, Permissions, Query, Relation, Target, WriteCheck, WriteKind},
};

use super::{
    add_filter,
    columns::{Row, each_query_var},
    modify_of,
};
use crate::{Analyzer, scope::table_relation};

/// The bits of `pg_relation_is_updatable`, with the rule and the trigger that provide each.
const EVENTS: [(i32, RuleEvent, WriteKind); 3] = [
    (4, RuleEvent::Update, WriteKind::Update),
    (8, RuleEvent::Insert, WriteKind::Insert),
    (16, RuleEvent::Delete, WriteKind::Delete),
];
const ALL_EVENTS: i32 = 4 | 8 | 16;
const DELETE_EVENT: i32 = 16;

/// Returns what a write does to rows. That is one kind for each WHEN clause of a MERGE, except DO NOTHING.
fn operations(modify: &Modify) -> Vec<WriteKind> {
    if modify.kind != WriteKind::Merge {
        return vec![modify.kind];
    }
    let kinds = modify.actions.iter().filter_map(|action| match action.command {
        MergeCommand::Insert => Some(WriteKind::Insert),
        MergeCommand::Update => Some(WriteKind::Update),
        MergeCommand::Delete => Some(WriteKind::Delete),
        MergeCommand::Nothing => None,
    });
    kinds.collect()
}

fn verb(kind: WriteKind) -> &'static str {
    match kind {
        WriteKind::Insert => "insert into",
        WriteKind::Update => "update",
        WriteKind::Delete => "delete from",
        WriteKind::Merge => "merge into",
    }
}

/// Returns the number of the column beneath a column of a view, or the reason why there is none.
fn base_column(target: &Target) -> std::result::Result<i16, &'static str> {
    match target.expr.as_var().map(|var| var.attnum) {
        None => Err("View columns that are not columns of their base relation are not updatable."),
        Some(0) => Err("View columns that return whole-row references are not updatable."),
        Some(..0) => Err("View columns that refer to system columns are not updatable."),
        Some(number) => Ok(number),
    }
}

/// Changes the columns that a write assigns from those of `view` to those beneath. Returns the privileges for them.
fn map_columns(modify: &mut Modify, of_view: &Permissions, view: &Table, rows: &Query) -> Result<[BTreeSet<i16>; 2]> {
    let kind = modify.kind;
    let of_conflict = modify.on_conflict.iter_mut().flat_map(|conflict| &mut conflict.assignments);
    let of_actions = modify.actions.iter_mut().flat_map(|action| &mut action.assignments);
    let assignments = Vec::from_iter(modify.assignments.iter_mut().chain(of_conflict).chain(of_actions));
    let mut written = &of_view.inserted | &of_view.updated;
    written.extend(assignments.iter().map(|item| item.column));

    let beneath = |number: &i16| {
        let at = usize::from(number.unsigned_abs()) - 1;
        base_column(&rows.targets[at]).map_err(|reason| {
            let message =
                format!("cannot {} column \"{}\" of view \"{}\"", verb(kind), view.columns[at].name, view.name);
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(reason)
        })
    };
    for number in &written {
        beneath(number)?;
    }
    for item in assignments {
        item.column = beneath(&item.column)?;
    }
    let all_beneath = |numbers: &BTreeSet<i16>| numbers.iter().map(beneath).collect::<Result<_>>();
    Ok([all_beneath(&of_view.inserted)?, all_beneath(&of_view.updated)?])
}

/// Makes the relation of the view's query `rows` the target, and also OLD, NEW and EXCLUDED.
fn replace_target(query: &mut Query, base: Relation, rows: &Query) -> Result<()> {
    let modify = modify_of(query)?;
    let excluded = modify.on_conflict.as_ref().and_then(|conflict| conflict.excluded);
    let copies = [(Some(0), false), (excluded, false), (modify.old_row, true), (modify.new_row, true)];
    let values = Vec::from_iter(rows.outputs().map(|target| target.expr.clone()));
    let row = |(at, is_optional): (Option<usize>, bool)| Some((at?, Row::over(&values, at?, is_optional)));
    let replaced = Vec::from_iter(copies.into_iter().filter_map(row));

    each_query_var(query, 0, &mut |reference, var, depth| {
        if let Some((_, row)) = replaced.iter().find(|(at, _)| *at == var.relation) {
            row.replace(reference, var.attnum, depth);
        }
    });

    for (at, _) in replaced {
        let view = &mut query.relations[at];
        let mut relation = Relation { policies: std::mem::take(&mut view.policies), ..base.clone() };
        if at != 0 {
            relation.name = view.name.clone();
            relation.permissions = Permissions::default();
        }
        let view = std::mem::replace(view, relation);
        query.relations.push(view);
    }
    Ok(())
}

impl Analyzer<'_> {
    fn has_instead_trigger(&self, view: &Table, kind: WriteKind) -> bool {
        let event = match kind {
            WriteKind::Insert => Trigger::INSERT,
            WriteKind::Update => Trigger::UPDATE,
            WriteKind::Delete | WriteKind::Merge => Trigger::DELETE,
        };
        self.triggers_of(view.oid).iter().any(|trigger| trigger.has(Trigger::ROW | Trigger::INSTEAD | event))
    }

    /// Returns whether the target of a write is a view that has no INSTEAD OF triggers to do the work.
    pub(super) fn lacks_triggers(&self, table: &Table, modify: &Modify) -> bool {
        table.view.is_some() && !operations(modify).into_iter().all(|kind| self.has_instead_trigger(table, kind))
    }

    /// Returns the error for a write that cannot pass through a view.
    pub(super) fn not_updatable_error(&self, view: &Table, modify: &Modify, reason: &'static str) -> Error {
        let kind = operations(modify).into_iter().find(|kind| !self.has_instead_trigger(view, *kind));
        let kind = kind.unwrap_or(modify.kind);
        let event = kind.name();
        let action = match kind {
            WriteKind::Insert => "inserting into",
            WriteKind::Update => "updating",
            WriteKind::Delete | WriteKind::Merge => "deleting from",
        };
        let hint = match modify.kind {
            WriteKind::Merge => {
                format!("To enable {action} the view using MERGE, provide an INSTEAD OF {event} trigger.")
            }
            _ => format!(
                "To enable {action} the view, provide an INSTEAD OF {event} trigger or an unconditional ON {event} DO \
                 INSTEAD rule."
            ),
        };

        let message = format!("cannot {} view \"{}\"", verb(kind), view.name);
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_detail(reason).with_hint(hint)
    }

    /// Returns why a view with this query is not automatically updatable. With `check_columns`, it needs at least one
    /// updatable column.
    pub(crate) fn not_updatable_reason(&self, query: &Query, check_columns: bool) -> Result<Option<&'static str>> {
        let base = match &query.from[..] {
            [FromItem::Relation(0)] if query.relations[0].oid != 0 => {
                Some(self.relation_by_oid(query.relations[0].oid)?)
            }
            _ => None,
        };

        let is_table = base.is_some_and(|base| {
            matches!(base.kind, RelationKind::Table | RelationKind::Partitioned | RelationKind::View)
        });
        let has_groups = !query.grouping.keys.is_empty() || !query.grouping.sets.is_empty();
        let has_limit = query.limit_clause.count.is_some() || query.limit_clause.offset.is_some();
        let has_windows = query.targets.iter().any(|target| target.expr.first_window().is_some());
        let has_sample = query.relations.iter().any(|relation| relation.tablesample.is_some());
        let lacks_columns = check_columns && query.outputs().all(|target| base_column(target).is_err());

        let reasons = [
            (!query.distinct_clause.keys.is_empty(), "Views containing DISTINCT are not automatically updatable."),
            (has_groups, "Views containing GROUP BY are not automatically updatable."),
            (query.grouping.having.is_some(), "Views containing HAVING are not automatically updatable."),
            (query.set_op.is_some(), "Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable."),
            (!query.ctes.is_empty(), "Views containing WITH are not automatically updatable."),
            (has_limit, "Views containing LIMIT or OFFSET are not automatically updatable."),
            (query.grouping.is_grouped, "Views that return aggregate functions are not automatically updatable."),
            (has_windows, "Views that return window functions are not automatically updatable."),
            (query.has_target_srfs(), "Views that return set-returning functions are not automatically updatable."),
            (!is_table, "Views that do not select from a single table or view are not automatically updatable."),
            (has_sample, "Views containing TABLESAMPLE are not automatically updatable."),
            (lacks_columns, "Views that have no updatable columns are not automatically updatable."),
        ];
        Ok(reasons.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason))
    }

    /// Redirects a write from its target `view` to the relation beneath. `is_cascaded` says whether a view above has a
    /// cascaded check option. Returns the same for the next view.
    pub(super) fn redirect_write(&mut self, query: &mut Query, view: &Table, is_cascaded: bool) -> Result<bool> {
        self.check_unrestricted(view)?;
        let mut rows = self.stored_view_query(view)?.ok_or_else(|| Error::internal("a view has no query"))?;
        let of_view = query.relations[0].permissions.clone();
        let modify = modify_of(query)?;
        let kind = modify.kind;
        let operations = operations(modify);
        let makes_rows = operations.iter().any(|operation| *operation != WriteKind::Delete);

        if let Some(reason) = self.not_updatable_reason(&rows, makes_rows)? {
            return Err(self.not_updatable_error(view, modify, reason));
        }
        let [inserted, updated] = map_columns(modify, &of_view, view, &rows)?;
        if operations.iter().any(|operation| self.has_instead_trigger(view, *operation)) {
            return Err(pg_error!(FEATURE_NOT_SUPPORTED, "cannot merge into view \"{}\"", view.name)
                .with_detail("MERGE is not supported for views with INSTEAD OF triggers for some actions but not all.")
                .with_hint(
                    "To enable merging into the view, either provide a full set of INSTEAD OF triggers or drop the \
                     existing INSTEAD OF triggers.",
                ));
        }

        let read = rows.relations.swap_remove(0);
        let permissions = Permissions { required: of_view.required, inserted, updated, ..read.permissions };
        let base = Relation {
            permissions,
            only: read.only,
            name: read.name,
            ..table_relation(&*self.relation_by_oid(read.oid)?)
        };
        replace_target(query, base, &rows)?;

        let option = view.option("check_option");
        let is_cascaded = is_cascaded || option.is_some_and(|option| option.eq_ignore_ascii_case("cascaded"));
        let Some(condition) = rows.filter else { return Ok(is_cascaded) };
        if makes_rows && (is_cascaded || option.is_some()) {
            let check = WriteCheck { rows: None, name: view.name.clone(), condition: condition.clone() };
            modify_of(query)?.checks.insert(0, check);
        }
        restrict_target(query, kind, condition, view.has_option("security_barrier"));
        Ok(is_cascaded)
    }

    /// Returns the result of `pg_relation_is_updatable`: the sum of 4 for UPDATE, 8 for INSERT and 16 for DELETE. With a
    /// `column`, INSERT and UPDATE count only if they can assign it.
    pub fn updatable_events(&mut self, mut relation: u32, include_triggers: bool, column: Option<i16>) -> Result<i32> {
        let mut columns = column.map(|column| BTreeSet::from([column]));
        let mut events = 0;
        let mut reachable = ALL_EVENTS;
        let mut visited = BTreeSet::new();
        while let Some(table) = self.catalog.relation(relation)
            && visited.insert(relation)
        {
            if matches!(table.kind, RelationKind::Table | RelationKind::Partitioned) {
                return Ok(events | reachable);
            }

            let rules = self.rules_of(relation);
            for (bit, event, kind) in EVENTS {
                let has_rule =
                    rules.iter().any(|rule| rule.event == event && rule.is_instead && rule.condition.is_none());
                if has_rule || (include_triggers && self.has_instead_trigger(&table, kind)) {
                    events |= bit & reachable;
                }
            }

            let Some(rows) = self.stored_view_query(&table)? else { break };
            if self.not_updatable_reason(&rows, false)?.is_some() {
                break;
            }

            let outputs =
                (1..).zip(rows.outputs()).filter(|(at, _)| columns.as_ref().is_none_or(|set| set.contains(at)));
            let beneath = BTreeSet::from_iter(outputs.filter_map(|(_, target)| base_column(target).ok()));
            if beneath.is_empty() {
                reachable &= DELETE_EVENT;
            }
            relation = rows.relations[0].oid;
            columns = Some(beneath).filter(|set| !set.is_empty());
        }
        Ok(events)
    }
}

/// Keeps a write from the rows that its view does not show. MERGE must lose them before its outer join.
fn restrict_target(query: &mut Query, kind: WriteKind, condition: Expr, is_barrier: bool) {
    if kind == WriteKind::Merge || (is_barrier && kind != WriteKind::Insert) {
        query.relations[0].policies.insert(0, condition);
    } else if kind != WriteKind::Insert {
        add_filter(query, Some(condition));
    }
}
