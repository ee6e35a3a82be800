//! The order of a batch that has referential actions.
//!
//! PostgreSQL runs the checks and actions row by row. Running them constraint by constraint, actions first, takes far
//! fewer requests, and has the same outcome unless an action changes what another event sees. So only the events that
//! may interfere keep their order.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{ForeignKeyDescriptor, Table, error::SqlResult, foreign_key::Action};

use super::comparison::{KeyComparison, Side};
use crate::constraint::{
    ConstraintEnforcer, Event, EventKind,
    queue::{are_alike, group_events, is_action},
};

/// The events of a batch that are the same check or action, for different rows.
struct EventGroup {
    events: Vec<Event>,
    /// The position in the batch of each event.
    positions: Vec<usize>,
}

/// What the events of a referential action change.
struct ActionWrites<'a> {
    child: &'a Table,
    key: &'a ForeignKeyDescriptor,
    action: Action,
    /// The positions of the assigned columns. `None` if rows are deleted.
    columns: Option<Vec<usize>>,
}

impl ActionWrites<'_> {
    /// Returns whether the action may remove rows of `table`, or change one of these columns in them.
    fn may_change(&self, table: &Table, columns: &[usize]) -> bool {
        self.child.id == table.id
            && self.columns.as_ref().is_none_or(|column| column.iter().any(|at| columns.contains(at)))
    }

    /// Returns whether the action can only end references, and never makes a row reference another key.
    fn only_removes(&self) -> bool {
        self.columns.is_none() || self.action == Action::SetNull
    }

    /// Returns whether a changed row may violate a NOT NULL or CHECK constraint.
    fn may_fail(&self) -> bool {
        let has_not_null =
            |columns: &[usize]| columns.iter().any(|at| self.child.rejects_null(&self.child.columns[*at]));
        self.columns.as_deref().is_some_and(|columns| {
            !self.child.checks.is_empty() || (self.action != Action::Cascade && has_not_null(columns))
        })
    }
}

impl ConstraintEnforcer<'_> {
    /// Splits a batch into groups of alike events, in an order that has the outcome of running them one by one. The
    /// tables that the events read must be locked.
    pub(in crate::constraint) async fn group_in_safe_order(&self, batch: Vec<Event>) -> SqlResult<Vec<Vec<Event>>> {
        let mut groups = Vec::<EventGroup>::new();
        for (position, event) in batch.into_iter().enumerate() {
            match groups.iter_mut().find(|group| are_alike(&group.events[0], &event)) {
                Some(group) => {
                    group.events.push(event);
                    group.positions.push(position);
                }
                None => groups.push(EventGroup { events: vec![event], positions: vec![position] }),
            }
        }

        let mut keeps_order = vec![false; groups.len()];
        for at in 0..groups.len() {
            for other in self.interfering_groups(&groups, at).await? {
                keeps_order[at] = true;
                keeps_order[other] = true;
            }
        }

        let mut actions = Vec::new();
        let mut ordered = Vec::new();
        let mut checks = Vec::new();
        for (EventGroup { events, positions }, keeps_order) in groups.into_iter().zip(keeps_order) {
            if keeps_order {
                ordered.extend(positions.into_iter().zip(events));
            } else if is_action(&events[0]) {
                actions.push(events);
            } else {
                checks.push(events);
            }
        }

        ordered.sort_by_key(|(position, _)| *position);
        actions.extend(group_events(ordered.into_iter().map(|(_, event)| event), true));
        actions.extend(checks);
        Ok(actions)
    }

    fn action_writes(&self, event: &Event) -> Option<ActionWrites<'_>> {
        let EventKind::Removal { child, action, new, .. } = &event.kind else { return None };
        let (child, key) = self.foreign_key(*child, event.constraint).filter(|_| is_action(event))?;
        let deletes = new.is_empty() && *action == Action::Cascade;
        Some(ActionWrites { child, key, action: *action, columns: (!deletes).then(|| key.set_by(new.is_empty())) })
    }

    /// Returns the groups of actions whose order relative to the group `at` may change the outcome.
    async fn interfering_groups(&self, groups: &[EventGroup], at: usize) -> SqlResult<Vec<usize>> {
        let event = &groups[at].events[0];
        let catalog = &self.state.catalog;
        let others = groups.iter().enumerate().filter(|(other, _)| *other != at);
        let mut writes =
            Vec::from_iter(others.filter_map(|(other, queued)| Some((other, self.action_writes(&queued.events[0])?))));

        match (&event.kind, self.action_writes(event)) {
            (_, Some(event_write)) => writes.retain(|(_, other)| {
                let is_same_table = event_write.child.id == other.child.id;
                (catalog.has_triggers(event_write.child.id) && catalog.has_triggers(other.child.id))
                    || (is_same_table && event_write.may_fail())
                    || (event_write.columns.is_some() && event_write.may_change(other.child, &other.key.columns))
            }),
            (EventKind::Reference { .. }, _)
                if let Some((child, key)) = self.foreign_key(event.table, event.constraint) =>
            {
                writes.retain(|(_, other)| {
                    let holds_parents = catalog.upwards(other.child.id).any(|table| table.id == key.parent);
                    let changes_parents = holds_parents
                        && catalog
                            .key_within(key, other.child)
                            .is_ok_and(|within| other.may_change(other.child, &within.referenced));
                    changes_parents || other.may_change(child, &key.columns)
                });
            }
            (EventKind::Removal { child, .. }, _)
                if let Some((child, key)) = self.foreign_key(*child, event.constraint) =>
            {
                writes.retain(|(_, other)| other.may_change(child, &key.columns));
                if !writes.is_empty()
                    && !key.period
                    && writes.iter().all(|(_, other)| other.only_removes())
                    && !self.has_child_removed_later(child, key, &groups[at], groups, &writes).await?
                {
                    writes.clear();
                }
            }
            _ => writes.clear(),
        }
        Ok(writes.into_iter().map(|(other, _)| other).collect())
    }

    /// Returns whether one of `checks` would find a referencing row that only a later one of the `writes` removes.
    async fn has_child_removed_later(
        &self,
        child: &Table,
        key: &ForeignKeyDescriptor,
        checks: &EventGroup,
        groups: &[EventGroup],
        writes: &[(usize, ActionWrites<'_>)],
    ) -> SqlResult<bool> {
        let check_positions = self.first_positions(child, key, checks)?;
        let mut removal_positions = Vec::new();
        for (group, write) in writes {
            removal_positions.push(self.first_positions(child, write.key, &groups[*group])?);
        }

        let mut children = self.scan_children_of_removed(child, key, &checks.events)?;
        while let Some(rows) = children.next().await? {
            for row in rows.iter().map(|change| &change.row) {
                let Some(check) = check_positions.position_of(row)? else { continue };
                let removals = removal_positions.iter().map(|positions| positions.position_of(row));
                let first_removal = removals.collect::<SqlResult<Vec<_>>>()?.into_iter().flatten().min();
                if first_removal.is_some_and(|removal| check < removal) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn first_positions<'k>(
        &self,
        child: &Table,
        key: &'k ForeignKeyDescriptor,
        group: &EventGroup,
    ) -> SqlResult<KeyPositions<'k>> {
        let comparison = self.comparison(child, key)?;
        let mut positions = BTreeMap::new();
        for ((old, _), position) in super::removed_keys(&group.events).zip(&group.positions) {
            if let Some(lookup_key) = comparison.lookup_key(Side::Parent, old)? {
                positions.entry(lookup_key).or_insert(*position);
            }
        }
        Ok(KeyPositions { key, comparison, positions })
    }
}

/// For each key that a group of events removes, the position in the batch of the first such event.
struct KeyPositions<'a> {
    key: &'a ForeignKeyDescriptor,
    comparison: KeyComparison,
    positions: BTreeMap<Bytes, usize>,
}

impl KeyPositions<'_> {
    /// Returns the position of the first event that concerns this referencing row.
    fn position_of(&self, row: &[catalog::types::Datum]) -> SqlResult<Option<usize>> {
        let lookup_key = self.comparison.row_lookup_key(row, &self.key.columns)?;
        Ok(lookup_key.and_then(|lookup_key| self.positions.get(&lookup_key).copied()))
    }
}
