//! The catalog changes for extensions that are installed from [their own files](catalog::snapshot::extension_files).
//!
//! ```text
//!   Create ──▶ BeginScript ──▶ the session runs the script's statements ──▶ EndScript ──▶ BeginScript …
//! ```
//!
//! All steps are in one transaction. [`super::extension_members`] records what the statements create.

use std::sync::Arc;

use catalog::{
    ObjectDescriptor,
    access::denied,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    object::properties::{DumpedRelation, Properties, ReferenceSystem, ScriptExtension},
    snapshot::extension_files::{CONTROL_SUFFIX, ControlFile, SCRIPT_SUFFIX, SEPARATOR, normalized},
};
use gateway::Gateway;
use pg::{ObjectKind, extensions::available};

use super::extension_members::{check_member, put};
use crate::PendingDdl;

/// The most bytes that all files may take, because each node keeps them in memory.
const MAX_FILE_BYTES: usize = 32 << 20;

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
    /// Notes that a script begins. Fails with 40001 if the extension no longer has the version that it updates.
    BeginScript {
        /// The extension's name.
        name: &'a str,
        /// The version that the script updates; `None` if it installs the extension.
        from: Option<&'a str>,
        /// The version to which the script leads.
        to: &'a str,
        /// The parameters of that version.
        control: &'a ControlFile,
    },
    /// Notes that the running script has ended.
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
        Change::BeginScript { name, from, to, control } => {
            let (object, _) = super::extension::find_installed(&catalog, name)?;

            // The script was chosen before the wait for the extension's lock, whose holder may have run it.
            let installed = object.script_extension().map(|extension| extension.version.as_str());
            if from.is_some() && from != installed {
                let detail = format!("Another session updated the extension \"{name}\" at the same time.");
                return Err(SqlError::serialization(detail));
            }

            pending.require(control.requires.iter().filter_map(|required| Some(catalog.extension(required)?.id)));
            let extension = ScriptExtension {
                version: to.to_owned(),
                relocatable: control.relocatable,
                requires: control.requires.clone(),
                no_relocate: control.no_relocate.clone(),
                is_running: true,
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

/// Fails unless `name` is that of a control file or a script, of an extension that is not built in.
fn check_file_name(name: &str) -> SqlResult<()> {
    let script = name.strip_suffix(SCRIPT_SUFFIX);
    let stem = script.or(name.strip_suffix(CONTROL_SUFFIX)).unwrap_or_default();
    let parts = Vec::from_iter(stem.split(SEPARATOR));
    let is_valid = |part: &&str| !part.is_empty() && part.trim_matches('-') == *part && !part.contains(['/', '\\']);

    let part_counts = if script.is_some() { 2..=3 } else { 1..=2 };
    if !parts.iter().all(is_valid) || !part_counts.contains(&parts.len()) {
        return Err(sql_error!(INVALID_PARAMETER_VALUE, "invalid extension file name \"{name}\"").with_hint(
            "The names are NAME.control, NAME--VERSION.control, NAME--VERSION.sql and NAME--OLD--NEW.sql.",
        ));
    }
    if available::is_builtin(parts[0]) {
        sql_bail!(DUPLICATE_OBJECT, "extension \"{}\" is built in", parts[0]);
    }
    Ok(())
}

/// Stores or removes a file. Fails with 42501 unless the user is a superuser, and with 54000 if there is no room.
fn put_file(pending: &mut PendingDdl, name: &str, contents: Option<&str>) -> SqlResult<()> {
    if !pending.catalog.is_superuser() {
        return Err(denied("permission denied to install an extension file").with_hint("Only superusers may do that."));
    }
    check_file_name(name)?;
    let contents = contents.map(normalized);
    let contents = contents.as_deref();
    if let Some(text) = contents.filter(|_| name.ends_with(CONTROL_SUFFIX)) {
        ControlFile::parse(name, text)?;
    }

    let mut roles = catalog::Roles::clone(pending.catalog.roles());
    roles.set_extension_file(name, contents);

    let bytes: usize = roles.extension_files().map(|(name, contents)| name.len() + contents.len()).sum();
    if contents.is_some() && bytes > MAX_FILE_BYTES {
        let message = format!("the files of all extensions hold at most {MAX_FILE_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Remove unneeded scripts."));
    }
    pending.put_roles_if_changed(roles);
    Ok(())
}

/// Notes that the running script has ended, and forgets the members that it has dropped.
fn end_script(pending: &mut PendingDdl) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let (object, old) = catalog.running_extension().ok_or_else(|| SqlError::internal("no script runs"))?;

    let mut extension = ScriptExtension { is_running: false, ..old.clone() };
    extension.members.retain(|member| catalog.has(member.id));
    extension.dumped.retain(|relation| catalog.has(relation.id));
    put(pending, object, extension);
    Ok(())
}

/// Fails with 0A000 outside of a script, and with 55000 unless the relation is a member of the script's extension.
fn dump_relation(pending: &mut PendingDdl, id: u32, condition: &str) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let Some((object, old)) = catalog.running_extension() else {
        let message = "pg_extension_config_dump() can only be called from an SQL script executed by CREATE EXTENSION";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    };
    let missing = || sql_error!(UNDEFINED_TABLE, "OID {id} does not refer to a table");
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
