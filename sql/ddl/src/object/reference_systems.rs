//! The copies in the catalog of the rows that users add to `spatial_ref_sys`; see [`pg::extensions::postgis`].

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ObjectDescriptor,
    error::{SqlError, SqlResult, SqlState},
    object::properties::{Properties, ReferenceSystem, ScriptExtension},
    role::acl,
};
use pg::extensions::postgis;

use crate::PendingDdl;

/// The most systems that users may add to a database, because each change stores them all again.
const MAX_SYSTEMS: usize = 4096;
/// The longest PROJ string in bytes: 2,048 characters, which is what the table takes.
const MAX_PROJ_TEXT_BYTES: usize = 4 * 2048;
/// The members of the extension that a cached plan names if it holds a result that was computed with a user's system.
const DEPENDENT_MEMBERS: [&str; 4] = ["geometry", "geography", "st_transform", "st_askml"];

/// Replaces the system `srid` by `new`, or removes it. Without an SRID, removes all. Fails with 42501 unless the user may
/// change `spatial_ref_sys`, and with 54000 if there is no room.
pub(super) fn replace(pending: &mut PendingDdl, srid: Option<i32>, new: Option<&ReferenceSystem>) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let missing = || SqlError::new(SqlState::UNDEFINED_OBJECT, "extension \"postgis\" does not exist");
    let object = catalog.extension(postgis::NAME).ok_or_else(missing)?;
    let old = object.script_extension().ok_or_else(missing)?;
    check_may_change(&catalog, old)?;

    let mut extension = old.clone();
    let systems = &mut extension.reference_systems;
    systems.retain(|system| srid.is_some_and(|srid| system.srid != srid));
    systems.extend(new.filter(|system| system.epsg_code != Some(system.srid)).cloned());
    systems.sort_by_key(|system| system.srid);
    if systems.len() > MAX_SYSTEMS || new.is_some_and(|system| system.proj_text.len() > MAX_PROJ_TEXT_BYTES) {
        let message = format!("users may add at most {MAX_SYSTEMS} reference systems of {MAX_PROJ_TEXT_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    if extension == *old {
        return Ok(());
    }
    pending.put_object(Arc::new(object.changed(Properties::ScriptExtension(extension))));

    // No plan depends on the absence of a system, which is an error.
    if old.reference_systems.iter().any(|system| srid.is_none_or(|srid| system.srid == srid)) {
        let members = catalog.ids_in_extension(object.id).filter_map(|id| catalog.object(id));
        let outdated = members.filter(|member| DEPENDENT_MEMBERS.contains(&member.name.as_str()));
        let next = |member: &ObjectDescriptor| ObjectDescriptor { version: member.version + 1, ..member.clone() };
        pending.put_objects(outdated.map(|member| Arc::new(next(member))));
    }
    Ok(())
}

fn check_may_change(catalog: &CatalogSnapshot, extension: &ScriptExtension) -> SqlResult<()> {
    let table = extension.dumped.first().and_then(|relation| catalog.securable(relation.id));
    let table = table.ok_or_else(|| SqlError::internal("postgis has no table of reference systems"))?;
    if [acl::UPDATE, acl::DELETE, acl::TRUNCATE].into_iter().any(|privilege| catalog.check(&table, privilege).is_ok()) {
        return Ok(());
    }
    catalog.check(&table, acl::INSERT)
}
