//! The rows of the past that a role sees: those that both the policies of that time and today's let pass.

use std::collections::BTreeSet;

use pg::ObjectKind;

use super::{PastReader, closed};
use crate::{CatalogSnapshot, Object, TableDescriptor, access::Securable, error::SqlResult, role::protection::Policy};

/// The policies that filter a role's reads of a table; `None` if row security does not apply.
type Filter = Option<Vec<Policy>>;

/// Returns the filter of `role` for the table with this id, as one catalog has it.
pub(super) fn filter_in(catalog: &CatalogSnapshot, table: u32, role: u32) -> Filter {
    let mut policies = catalog.binding_policies(catalog.by_id(table)?, role)?;
    policies.retain(|policy| b"*r".map(u32::from).contains(&policy.command) && policy.using.is_some());
    Some(policies)
}

/// Returns the ids of the conditions of the permissive policies, or else of the restrictive ones.
pub(super) fn conditions(policies: &[Policy], is_permissive: bool) -> BTreeSet<u32> {
    policies.iter().filter(|policy| policy.permissive == is_permissive).filter_map(|policy| policy.using).collect()
}

/// Returns policies that let a row pass if both lists do; `None` if no one list says that.
fn conjunction(one: Vec<Policy>, other: Vec<Policy>) -> Option<Vec<Policy>> {
    for (kept, added) in [(&one, &other), (&other, &one)] {
        let alternatives = conditions(added, true);
        let is_implied = conditions(kept, true).is_subset(&alternatives);
        if is_implied || alternatives.len() == 1 {
            let required = added.iter().filter(|policy| !(policy.permissive && is_implied));
            let required = required.map(|policy| Policy { permissive: false, ..policy.clone() });
            return Some(kept.iter().cloned().chain(required).collect());
        }
    }
    None
}

/// Adds to a past's catalog the conditions of later policies, if their names meant the same at that time.
pub(super) fn add_todays_conditions(past: &mut CatalogSnapshot, today: &CatalogSnapshot) {
    let has_same_names = |id: u32| match past.by_id(id).zip(today.by_id(id)) {
        Some((old, new)) => has_names_of(old, new),
        None => past.has(id) && past.object(id) == today.object(id),
    };
    let fits = |condition: &&Object| !past.has(condition.id) && condition.referenced_ids().all(has_same_names);

    for condition in Vec::from_iter(today.of_kind(ObjectKind::Condition).filter(fits).cloned()) {
        past.put_object(condition);
    }
}

/// Returns whether `old` has the name of the table's later version `new`, and all its columns.
fn has_names_of(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let columns = |table: &TableDescriptor| {
        Vec::from_iter(table.visible().map(|(_, column)| (column.id, column.name.clone(), column.column_type)))
    };
    let old_columns = columns(old);
    (&old.schema, &old.name) == (&new.schema, &new.name)
        && columns(new).iter().all(|column| old_columns.contains(column))
}

impl PastReader<'_> {
    /// Returns whether policies filter what `role` reads of a table's past.
    pub(in crate::access) fn has_row_security(&self, table: &TableDescriptor, role: u32) -> bool {
        self.filters(table, role).iter().any(Option::is_some)
    }

    /// Returns the filters of that time and of today. An exempt reader has only today's, unless the table is dropped.
    fn filters(&self, table: &TableDescriptor, role: u32) -> [Filter; 2] {
        let today = filter_in(self.today, table.id, role);
        let object = Securable::table(table);
        if !self.is_privileged() && !self.owns(&object) {
            return [filter_in(self.then, table.id, role), today];
        }

        let is_dropped = self.today.by_id(table.id).is_none();
        let is_last_owner = role == self.reader && self.owns(&object);
        if is_dropped && !is_last_owner { [filter_in(self.catalog, table.id, role), None] } else { [None, today] }
    }

    /// Returns the policies for what `role` reads of a table's past, or `None` if it sees all rows. Fails with 42501 if
    /// they cannot tell which rows it could see then and can see today.
    pub(in crate::access) fn policies_for(&self, table: &TableDescriptor, role: u32) -> SqlResult<Filter> {
        let [then, today] = self.filters(table, role);
        let object = Securable::table(table);
        let conditions_of = |filter: &Filter| Vec::from_iter(filter.iter().flatten().filter_map(|policy| policy.using));

        if !conditions_of(&today).iter().all(|id| self.catalog.has(*id)) {
            return Err(object.refusal().with_detail("Today's policies do not fit the table of that time."));
        }
        if !self.is_privileged() && !self.owns(&object) {
            let mut all = conditions_of(&then).into_iter().chain(conditions_of(&today));
            if all.any(|id| self.read_set(id).decides_by_other_rows()) {
                return Err(closed(&object, "One of its policies may decide by other rows, or by the clock."));
            }
            if !conditions_of(&today).iter().all(|id| self.read_set(*id).is_unchanged) {
                return Err(closed(&object, "One of its policies had another definition at that time."));
            }
        }

        let Some(then) = then else { return Ok(today) };
        let Some(today) = today else { return Ok(Some(then)) };
        let both = conjunction(then, today);
        both.map(Some).ok_or_else(|| closed(&object, "It had other policies at that time."))
    }
}
