//! RENAME TO: gives a dropped table other names in the catalog of the past, before it returns. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    store::duplicate_relation,
};

use crate::{PendingDdl, object, report::wrong_state_error, table::alter::rename_relation};

/// Returns `past` with the table `id` called `name`. Those of its indexes and sequences whose names are taken today
/// are renamed after it. Fails with 55000 if the table still exists.
pub(super) fn rename(
    past: &CatalogSnapshot,
    today: &CatalogSnapshot,
    id: u32,
    name: &str,
) -> SqlResult<CatalogSnapshot> {
    let table = past.by_id(id).ok_or_else(|| SqlError::unsupported("RENAME TO for anything but a table"))?;
    if today.has(id) {
        let hint = "Leave it out, to go back in place. For a copy, read AS OF SYSTEM TIME, or restore --into another database.";
        let message = format!("a new name is for a dropped table, and \"{}\" exists", table.name);
        return Err(wrong_state_error(message).with_hint(hint));
    }
    if today.has_relation(&table.schema, name) {
        return Err(duplicate_relation(name));
    }

    let mut scratch = PendingDdl::new(past);
    let free_name = |scratch: &PendingDdl, schema: &str, old: &str| {
        let label = old.strip_prefix(&table.name).unwrap_or(old).trim_start_matches('_');
        let taken = |name: &String| today.has_relation(schema, name) || scratch.catalog.has_relation(schema, name);
        let candidates = (0..).map(|n| if n == 0 { label.to_owned() } else { format!("{label}{n}") });
        let mut names = candidates.map(|label| analyzer::ddl::make_object_name([name, ""], &label));
        names.find(|name| !taken(name)).unwrap_or_default()
    };

    for member in past.with_partitions(id).into_iter().filter(|member| !today.has(member.id)) {
        for old in member.relation_names() {
            let is_named = member.id == id && *old == table.name;
            if !is_named && !today.has_relation(&member.schema, old) {
                continue;
            }
            let new = if is_named { name.to_owned() } else { free_name(&scratch, &member.schema, old) };
            let Some(current) = scratch.catalog.by_id(member.id).cloned().filter(|_| new != *old) else { continue };
            rename_relation(&mut scratch, &current, old, &new)?;
            object::follow(&mut scratch, &current)?;
        }

        for sequence in past.owned_sequences(member.id) {
            if !today.has(sequence.id) && today.has_relation(&sequence.schema, &sequence.name) {
                let new = free_name(&scratch, &sequence.schema, &sequence.name);
                object::sequence::rename(&mut scratch, sequence, &new)?;
            }
        }
    }
    Ok(Arc::unwrap_or_clone(scratch.catalog))
}
