//! The catalog changes for extensions that are installed from [their own files](catalog::snapshot::extension_files).
//!
//! ```text
//!   Create ──▶ BeginScript ──▶ the session runs the script's statements ──▶ EndScript ──▶ BeginScript …
//! ```
//!
//! All steps are in one transaction. The members are ordinary objects, whose ids the extension's descriptor lists.
//! While a script runs, they have no dependency on the extension, so that the script can drop them.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor,
    access::{Securable, denied},
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState},
    object::properties::{DumpedRelation, Member, Properties, ReferenceSystem, RunningScript, ScriptExtension},
    role::ExtensionFile,
    snapshot::extension_files::{CONTROL_SUFFIX, Control, SCRIPT_SUFFIX, SEPARATOR},
};
use gateway::Gateway;
use pg::{ObjectKind, extensions::available};

use crate::{PendingDdl, access::grant::first_acl};

/// The most bytes that all files may take, because each change of the cluster's settings stores them again.
const MAX_FILE_BYTES: usize = 2 << 20;

/// A change of the stored files, or a step of CREATE EXTENSION or ALTER EXTENSION … UPDATE.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// Stores the file with this name, or removes it if there are no contents.
    File(&'a str, Option<&'a str>),
    /// Creates an extension without members.
    Create {
        /// The extension's name.
        name: &'a str,
        /// The extension's schema, which exists.
        schema: &'a str,
        /// The comment of its control file.
        comment: &'a str,
    },
    /// Notes that a script of the extension with this name begins, which leads to this version.
    BeginScript(&'a str, &'a str, &'a Control),
    /// Makes what the running script has created members of its extension.
    EndScript,
    /// `pg_extension_config_dump`: pg_dump is to write the rows of this relation that meet this condition.
    DumpRelation(u32, &'a str),
    /// Replaces or removes the user's reference system with this SRID. Without an SRID, removes all.
    ReferenceSystem(Option<i32>, Option<&'a ReferenceSystem>),
}

/// Adds a change to `pending`.
pub async fn run(gateway: &Gateway, pending: &mut PendingDdl, change: Change<'_>) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    match change {
        Change::File(name, contents) => put_file(pending, name, contents),
        Change::Create { name, schema, comment } => {
            let id = gateway.new_oids(&catalog, 1).await?;
            let properties = Some(Properties::ScriptExtension(ScriptExtension::default()));
            pending.put_object(Arc::new(ObjectDescriptor {
                schema: schema.to_owned(),
                statements: vec![format!("CREATE EXTENSION {}", pg::quoted(name))],
                path: vec![schema.to_owned()],
                others: vec![comment.to_owned()],
                ..ObjectDescriptor::with_properties(id, ObjectKind::Extension, name.to_owned(), properties)
            }));
            Ok(())
        }
        Change::BeginScript(name, version, control) => {
            let (object, _) = super::extension::find_installed(&catalog, name)?;
            pending.require(control.requires.iter().filter_map(|required| Some(catalog.extension(required)?.id)));
            let extension = ScriptExtension {
                version: version.to_owned(),
                relocatable: control.relocatable,
                requires: control.requires.clone(),
                running: Some(RunningScript { earlier_ids: written_ids(pending) }),
                ..object.script_extension().cloned().unwrap_or_default()
            };
            put(pending, &object, extension);
            Ok(())
        }
        Change::EndScript => end_script(pending),
        Change::DumpRelation(id, condition) => dump_relation(pending, id, condition),
        Change::ReferenceSystem(srid, new) => super::reference_systems::replace(pending, srid, new),
    }
}

fn put(pending: &mut PendingDdl, object: &Object, extension: ScriptExtension) {
    pending.put_object(Arc::new(object.changed(Properties::ScriptExtension(extension))));
}

/// Fails unless `name` is that of a control file or a script, of an extension that is not built in.
fn check_file_name(name: &str) -> SqlResult<()> {
    let script = name.strip_suffix(SCRIPT_SUFFIX);
    let stem = script.or(name.strip_suffix(CONTROL_SUFFIX)).unwrap_or_default();
    let parts = Vec::from_iter(stem.split(SEPARATOR));
    let is_valid = |part: &&str| !part.is_empty() && part.trim_matches('-') == *part && !part.contains(['/', '\\']);

    if !parts.iter().all(is_valid) || (script.is_some() && !(2..=3).contains(&parts.len())) {
        return Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("invalid extension file name \"{name}\""),
        )
        .with_hint("The names are NAME.control, NAME--VERSION.sql and NAME--OLD--NEW.sql, without a folder."));
    }
    if script.is_none() && parts.len() > 1 {
        return Err(SqlError::unsupported("a secondary control file"));
    }
    if available::is_builtin(parts[0]) {
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, format!("extension \"{}\" is built in", parts[0])));
    }
    Ok(())
}

/// Stores or removes a file. Fails with 42501 unless the user is a superuser, and with 54000 if there is no room.
fn put_file(pending: &mut PendingDdl, name: &str, contents: Option<&str>) -> SqlResult<()> {
    if !pending.catalog.is_superuser() {
        return Err(denied("permission denied to install an extension file").with_hint("Only superusers may do that."));
    }
    check_file_name(name)?;
    if let Some(text) = contents.filter(|_| name.ends_with(CONTROL_SUFFIX)) {
        Control::parse(name, text)?;
    }

    let mut roles = catalog::Roles::clone(pending.catalog.roles());
    let files = &mut roles.extension_files;
    files.retain(|file| file.name != name);
    files.extend(contents.map(|text| ExtensionFile { name: name.to_owned(), contents: text.to_owned().into() }));
    files.sort_by(|one, other| one.name.cmp(&other.name));

    let bytes: usize = files.iter().map(|file| file.name.len() + file.contents.len()).sum();
    if contents.is_some() && bytes > MAX_FILE_BYTES {
        let message = format!("the files of all extensions hold at most {MAX_FILE_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Remove unneeded scripts."));
    }
    if roles.has_changed_since(pending.catalog.roles()) {
        pending.put_roles(roles);
    }
    Ok(())
}

/// Returns the ids of the tables, sequences and objects that the transaction has created or altered.
fn written_ids(pending: &PendingDdl) -> Vec<u32> {
    let changes = &pending.changes;
    (changes.put.iter().map(|table| table.id))
        .chain(changes.put_sequences.iter().map(|sequence| sequence.id))
        .chain(changes.put_objects.iter().map(|object| object.id))
        .collect()
}

/// Returns false for what is temporary, is a part of another object, or is never a member in PostgreSQL.
fn can_be_member(catalog: &CatalogSnapshot, id: u32) -> bool {
    use ObjectKind::{Cast, Collation, EventTrigger, Function, Operator, Schema, Type, View};
    let Some(object) = catalog.object(id) else {
        let schema = catalog.by_id(id).map(|table| &table.schema);
        let schema = schema.or_else(|| catalog.sequence(id).map(|sequence| &sequence.schema));
        return schema.is_some_and(|schema| !schema.starts_with(TEMPORARY));
    };

    let kind = object.kind;
    let is_whole = matches!(kind, Cast | Collation | EventTrigger | Function | Operator | Schema | Type | View)
        || kind.is_class_or_family()
        || kind.is_text_search();
    is_whole && object.extension.is_none() && !object.is_initial_schema() && !object.schema.starts_with(TEMPORARY)
}

/// Returns the extension whose script runs, and the ids that the transaction had written before that script.
fn running_script(catalog: &CatalogSnapshot) -> Option<(&Object, &ScriptExtension, &[u32])> {
    catalog.of_kind(ObjectKind::Extension).find_map(|object| {
        let extension = object.script_extension()?;
        Some((object, extension, &extension.running.as_ref()?.earlier_ids[..]))
    })
}

/// Returns whether the transaction is within an extension's script.
pub fn is_script_running(catalog: &CatalogSnapshot) -> bool {
    running_script(catalog).is_some()
}

/// Fails with 55000 if a script runs and the object `id` is no member of its extension. A script must not adopt such an
/// object, because its owner could change it later.
pub(crate) fn check_member(pending: &PendingDdl, id: u32, name: &str) -> SqlResult<()> {
    let Some((object, extension, earlier_ids)) = running_script(&pending.catalog) else { return Ok(()) };
    if extension.has_member(id) || (pending.has_created(id) && !earlier_ids.contains(&id)) {
        return Ok(());
    }
    let message = format!("\"{name}\" is not a member of extension \"{}\"", object.name);
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

/// Like `check_member`, for the relation with this name, which IF NOT EXISTS has found.
pub fn check_member_relation(pending: &PendingDdl, schema: &str, name: &str) -> SqlResult<()> {
    pending.catalog.relations_named(schema, name).try_for_each(|id| check_member(pending, id, name))
}

/// Makes what the running script has created members of its extension.
fn end_script(pending: &mut PendingDdl) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let Some((object, old, earlier_ids)) = running_script(&catalog) else {
        let message = "an extension cannot be dropped by its own script";
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    };

    let mut extension = ScriptExtension { running: None, ..old.clone() };
    extension.members.retain(|member| catalog.has(member.id));
    extension.dumped.retain(|relation| catalog.has(relation.id));

    for id in written_ids(pending).into_iter().filter(|id| !earlier_ids.contains(id) && can_be_member(&catalog, *id)) {
        if pending.has_created(id) {
            let securable = catalog.securable(id).filter(|found: &Securable| found.oid == id);
            // pg_dump leaves out the initial privileges, and a restore does not repeat ALTER DEFAULT PRIVILEGES in time.
            let initial_acl = securable.and_then(|found| {
                let protection = catalog.protection(&found);
                let first = first_acl(&catalog, found.class, found.schema.as_deref(), protection.owner);
                protection.acl.clone().filter(|acl| first.as_ref() != Some(acl))
            });
            extension.members.push(Member { id, initial_acl });
        }
    }

    put(pending, object, extension);
    Ok(())
}

/// Fails with 0A000 outside of a script, and with 55000 unless the relation is a member of the script's extension.
fn dump_relation(pending: &mut PendingDdl, id: u32, condition: &str) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let Some((object, old, _)) = running_script(&catalog) else {
        let message = "pg_extension_config_dump() can only be called from an SQL script executed by CREATE EXTENSION";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    };
    let missing = || SqlError::new(SqlState::UNDEFINED_TABLE, format!("OID {id} does not refer to a table"));
    let relation = catalog.securable(id).ok_or_else(missing)?;
    check_member(pending, id, &relation.name)?;

    let mut extension = old.clone();
    let dumped = DumpedRelation { id, condition: condition.to_owned() };
    match extension.dumped.iter().position(|relation| relation.id == id) {
        Some(at) => extension.dumped[at] = dumped,
        None => extension.dumped.push(dumped),
    }
    put(pending, object, extension);
    Ok(())
}
