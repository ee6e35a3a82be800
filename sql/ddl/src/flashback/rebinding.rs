//! Rewrites the definitions that name something across the border of the scope, and refuses those that no longer fit.
//! Pure logic, without I/O.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot, Entity,
    dependency::{self, references::Signature},
    error::{SqlError, SqlResult, sql_error},
};

use super::scope::{name_of, needed_by};
use crate::{PendingDdl, expressions::Dependents};

/// Rewrites the definitions in `scratch` that were made in the catalog `source`, and name something which has another
/// version there. `is_own` tells the ids whose versions are those of `source`. Fails with 2BP01.
pub(super) fn rebind(
    scratch: &mut PendingDdl,
    source: &CatalogSnapshot,
    is_own: &dyn Fn(u32) -> bool,
) -> SqlResult<()> {
    let catalog = CatalogSnapshot::clone(&scratch.catalog);
    let tables = source.tables().map(|table| table.id);
    let own_ids = tables.chain(source.objects().map(|object| object.id)).filter(|id| is_own(*id) && catalog.has(*id));

    let mut unchanged = BTreeSet::new();
    let mut has_changed = |id: &u32| {
        let is_same = is_own(*id)
            || unchanged.contains(id)
            || Signature::of(source, *id).is_none_or(|signature| signature.holds_in(&catalog, *id));
        unchanged.extend(is_same.then_some(*id));
        !is_same
    };

    for id in Vec::from_iter(own_ids) {
        let stored_types = source.by_id(id).into_iter().flat_map(|table| table.user_defined_types());
        for part in stored_types.flat_map(|oid| source.parts_of_type(oid)).filter(&mut has_changed) {
            if Signature::of(source, part).is_some_and(|signature| !signature.has_same_values_in(&catalog, part)) {
                return Err(misfit(source, id, &name_of(source, part)));
            }
        }

        let Some(changed) = needed_by(source, id).into_iter().find(&mut has_changed) else { continue };
        check_needs(source, &catalog, id)?;
        let mut dependents = Dependents::default();
        match source.object(id) {
            Some(object) => dependents.objects.extend(object.is_bindable().then_some(id)),
            None => _ = dependents.tables.insert(id),
        }
        let followed = dependents.follow(scratch, source);
        followed.map_err(|error| misfit(source, id, &name_of(source, changed)).with_detail(error.message.clone()))?;
    }
    Ok(())
}

/// Fails if `catalog` lacks something that `id` needs in `source`, or has one of its columns with another type.
fn check_needs(source: &CatalogSnapshot, catalog: &CatalogSnapshot, id: u32) -> SqlResult<()> {
    if let Some(missing) = needed_by(source, id).into_iter().find(|needed| !catalog.has(*needed)) {
        return Err(misfit(source, id, &name_of(source, missing)));
    }
    // The foreign keys and the inheritance of tables are checked where they are linked.
    if source.by_id(id).is_some() {
        return Ok(());
    }

    for address in dependency::of(source, [id]).into_iter().map(|row| row.referenced) {
        let fits = match (source.entity(address), catalog.entity(address)) {
            (Some(Entity::Column(then, old)), Some(Entity::Column(now, new))) => {
                then.columns[old].column_type == now.columns[new].column_type
            }
            (Some(Entity::Schema(_)) | None, _) => true,
            (Some(_), found) => found.is_some(),
        };
        if !fits {
            return Err(misfit(source, id, &source.described(address)));
        }
    }
    Ok(())
}

/// Fails with 2BP01 if the index entries of the scope were computed by a function that has another definition now.
pub(super) fn check_index_functions(
    target: &CatalogSnapshot,
    past: &CatalogSnapshot,
    scope: &BTreeSet<u32>,
) -> SqlResult<()> {
    let body =
        |it: &pg::catalog::Function| (it.source.clone(), it.sql_body.as_ref().map(|body| body.text().to_owned()));
    let indexed = scope.iter().filter_map(|id| past.by_id(*id)).filter(|table| !table.expression_indexes.is_empty());
    for row in dependency::of(past, indexed.map(|table| table.id)) {
        let (Some(Entity::Index(..)), Some(Entity::Object(used))) =
            (past.entity(row.dependent), past.entity(row.referenced))
        else {
            continue;
        };

        let mut next = vec![used.id];
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop() {
            let Some(then) = pg::Catalog::function(past, id).filter(|_| past.has(id) && seen.insert(id)) else {
                continue;
            };
            if pg::Catalog::function(target, id).is_some_and(|now| body(&now) != body(&then)) {
                let message = format!(
                    "{} was built with another definition of {}",
                    past.described(row.dependent),
                    name_of(past, id)
                );
                return Err(sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{message}")
                    .with_hint("Give the function its old definition first, or use FLASHBACK DATABASE."));
            }
            next.extend(needed_by(past, id));
        }
    }
    Ok(())
}

fn misfit(source: &CatalogSnapshot, id: u32, needed: &str) -> SqlError {
    let name = name_of(source, id);
    sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{name} depends on {needed}, and only one of them would go back")
        .with_hint("Drop what is new. FLASHBACK DATABASE takes both back, unless one is temporary.")
}
