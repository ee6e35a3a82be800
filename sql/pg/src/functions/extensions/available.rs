//! The functions about the extensions that can be installed: the built-in ones, and those whose files the cluster
//! stores. The session supplies the rows of the latter.

use rupg_types::{Record, Value, oid};

use super::{ALL, make_array, pg_cron};

/// The name under which the session implements `flaredb.install_extension_file`.
pub const INSTALL_FILE: &str = "install_extension_file";
/// The name under which the session returns its rows of `pg_available_extensions()`.
pub const EXTENSIONS: &str = "pg_available_extensions";
/// The name under which the session returns its rows of `pg_available_extension_versions()`.
pub const VERSIONS: &str = "pg_available_extension_versions";
/// The name under which the session returns the rows of `pg_extension_update_paths`.
pub const UPDATE_PATHS: &str = "pg_extension_update_paths";
/// The name of the extension that is preinstalled in every database.
pub const LANGUAGE: &str = "plpgsql";

const LANGUAGE_COMMENT: &str = "PL/pgSQL procedural language";
/// The oid of the type `name[]`.
const NAME_ARRAY: u32 = 1003;

/// Returns whether FlareDB itself has the extension of this name.
pub fn is_builtin(name: &str) -> bool {
    name == LANGUAGE || super::named(name).is_some()
}

/// Returns the value of the column `requires`, which is NULL if there are no names.
pub fn required_names(names: &[&str]) -> Value {
    if names.is_empty() { Value::Null } else { make_array(names.iter().map(|name| Value::text(*name))) }
}

fn records(types: &[u32], rows: impl Iterator<Item = Vec<Value>>) -> Vec<Value> {
    rows.map(|row| Value::Record(Box::new(Record::new(types.to_vec(), row)))).collect()
}

/// Returns the name, the version and the comment of each built-in extension.
fn builtins() -> impl Iterator<Item = [&'static str; 3]> {
    let extensions = ALL.iter().map(|extension| [extension.name, extension.version, extension.comment]);
    extensions.chain([[LANGUAGE, "1.0", LANGUAGE_COMMENT]])
}

/// Returns the rows of `pg_available_extensions()`, given those of the session.
pub(crate) fn extensions(session_rows: impl IntoIterator<Item = Vec<Value>>) -> Vec<Value> {
    let rows = builtins().map(|row| row.map(Value::text).to_vec());
    records(&[oid::NAME, oid::TEXT, oid::TEXT], rows.chain(session_rows))
}

/// Returns the rows of `pg_extension_update_paths`, given their fields.
pub(crate) fn update_paths(session_rows: impl IntoIterator<Item = Vec<Value>>) -> Vec<Value> {
    records(&[oid::TEXT; 3], session_rows.into_iter())
}

/// Returns the rows of `pg_available_extension_versions()`, given those of the session.
pub(crate) fn versions(session_rows: impl IntoIterator<Item = Vec<Value>>) -> Vec<Value> {
    let rows = builtins().map(|[name, version, comment]| {
        let extension = super::named(name);
        let is_in_catalog = [LANGUAGE, pg_cron::NAME].contains(&name);
        vec![
            Value::text(name),
            Value::text(version),
            Value::Bool(true),
            Value::Bool(name != pg_cron::NAME),
            Value::Bool(extension.is_some_and(super::Extension::is_relocatable)),
            if is_in_catalog { Value::text("pg_catalog") } else { Value::Null },
            required_names(extension.and_then(|extension| extension.requires).as_slice()),
            Value::text(comment),
        ]
    });

    let types = [oid::NAME, oid::TEXT, oid::BOOL, oid::BOOL, oid::BOOL, oid::NAME, NAME_ARRAY, oid::TEXT];
    records(&types, rows.chain(session_rows))
}
