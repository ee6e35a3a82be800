//! The copies in the catalog of the rows that users add to `spatial_ref_sys`; see [`pg::extensions::postgis`].

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ObjectDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_error},
    object::properties::{Properties, ReferenceSystem},
    role::acl,
};
use pg::extensions::postgis;

use crate::PendingDdl;

/// The most systems that users may add to a database, because each change stores them all again.
const MAX_SYSTEMS: usize = 4096;
/// The longest PROJ string in bytes: 2,048 characters, which is what the table takes.
const MAX_PROJ_TEXT_BYTES: usize = 4 * 2048;
/// The number of the column `proj4text`.
const PROJ_TEXT_COLUMN: u32 = 5;
/// The members of the extension that a cached plan names if it holds a result that was computed with a user's system.
const DEPENDENT_MEMBERS: [&str; 4] = ["geometry", "geography", "st_transform", "st_askml"];

/// Replaces the system `srid` by `new`, or removes it. Without an SRID, removes all. Fails with 42501 unless the user may
/// change `spatial_ref_sys` in that way, with 0A000 if its row security applies to the user, and with 54000 if there is
/// no room.
pub(super) fn replace(pending: &mut PendingDdl, srid: Option<i32>, new: Option<&ReferenceSystem>) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let missing = || sql_error!(UNDEFINED_OBJECT, "extension \"postgis\" does not exist");
    let object = catalog.extension(postgis::NAME).ok_or_else(missing)?;
    let old = object.script_extension().ok_or_else(missing)?;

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

    let exists =
        |srid: i32| postgis::is_builtin_system(srid) || old.reference_systems.iter().any(|system| system.srid == srid);
    let change_kind = match (srid, new) {
        (None, _) => ChangeKind::RemoveAll,
        (Some(_), None) => ChangeKind::Remove,
        (Some(srid), Some(_)) if exists(srid) => ChangeKind::Redefine,
        (Some(_), Some(_)) => ChangeKind::Add,
    };
    check_privilege(&catalog, &object.schema, change_kind)?;
    refuse_row_security(&catalog, &object.schema)?;
    pending.put_object(Arc::new(object.changed(Properties::ScriptExtension(extension))));

    // No plan depends on the absence of a system, which is an error.
    if change_kind != ChangeKind::Add {
        let members = catalog.ids_in_extension(object.id).filter_map(|id| catalog.object(id));
        let outdated = members.filter(|member| DEPENDENT_MEMBERS.contains(&member.name.as_str()));
        let next = |member: &ObjectDescriptor| ObjectDescriptor { version: member.version + 1, ..member.clone() };
        pending.put_objects(outdated.map(|member| Arc::new(next(member))));
    }
    Ok(())
}

/// What a call does to the systems.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeKind {
    Add,
    Redefine,
    Remove,
    RemoveAll,
}

/// Fails with 42501 unless the user could have the same effect by statements on `spatial_ref_sys`, which is in `schema`.
/// Anyone may call the trigger's function directly.
fn check_privilege(catalog: &CatalogSnapshot, schema: &str, change_kind: ChangeKind) -> SqlResult<()> {
    let missing = || sql_error!(UNDEFINED_TABLE, "relation \"spatial_ref_sys\" does not exist");
    let table = catalog.relations_named(schema, postgis::SYSTEMS_TABLE).find_map(|id| catalog.securable(id));
    let table = table.ok_or_else(missing)?;

    let privileges = catalog.held_on_column(catalog.user(), &table, PROJ_TEXT_COLUMN).privileges;
    let has = |privilege: acl::Privileges| privileges & privilege == privilege;
    let is_allowed = match change_kind {
        ChangeKind::Add => has(acl::INSERT) || has(acl::UPDATE),
        ChangeKind::Redefine => has(acl::UPDATE) || has(acl::INSERT | acl::DELETE),
        ChangeKind::Remove => has(acl::DELETE) || has(acl::UPDATE),
        ChangeKind::RemoveAll => has(acl::TRUNCATE),
    };
    if is_allowed { Ok(()) } else { Err(table.refusal()) }
}

/// Fails with 0A000 if the row security of `spatial_ref_sys`, which is in `schema`, applies to the user. A direct call
/// of the trigger's function has no row that the policies could check.
fn refuse_row_security(catalog: &CatalogSnapshot, schema: &str) -> SqlResult<()> {
    let table = catalog.relations_named(schema, postgis::SYSTEMS_TABLE).find_map(|id| catalog.by_id(id));
    if table.is_some_and(|table| catalog.has_row_security(table, catalog.user())) {
        return Err(SqlError::unsupported("changing a reference system under the row security of spatial_ref_sys"));
    }
    Ok(())
}
