//! The functions that change the files or the record of an extension. Each change is a schema change in the
//! caller's transaction.

use catalog::{
    CatalogSnapshot,
    error::{SqlResult, sql_error},
    object::properties::ReferenceSystem,
    snapshot::extension_files::SEPARATOR,
    types::Datum,
};
use ddl::object::script_extension::Change;
use pg::{Rows, Value, extensions::available};

use super::{is_argument_true, text_argument};
use crate::session::{Session, utility::command::SchemaStatement};

fn optional_text(text: Option<&str>) -> Value {
    text.map_or(Value::Null, |text| Value::Text(text.to_owned()))
}

/// Returns the rows of `pg_available_extensions()` for the stored files.
pub(super) fn extension_rows(catalog: &CatalogSnapshot) -> SqlResult<Rows> {
    let mut rows = Rows::new();
    for package in catalog.extension_packages()? {
        let texts =
            [Some(package.name), package.control.default_version.as_deref(), package.control.comment.as_deref()];
        rows.push(texts.map(optional_text).to_vec());
    }
    Ok(rows)
}

/// Returns the rows of `pg_available_extension_versions()` for the stored files.
pub(super) fn version_rows(catalog: &CatalogSnapshot) -> SqlResult<Rows> {
    let mut rows = Rows::new();
    for package in catalog.extension_packages()? {
        for version in package.versions() {
            let Some(scripts) = package.path(None, version) else { continue };
            let control = package.control_of(version)?;
            let requires = Vec::from_iter(control.requires.iter().map(String::as_str));

            // An update changes neither the schema nor the comment.
            let first_control = package.control_of(scripts[0].to)?;
            rows.push(vec![
                optional_text(Some(package.name)),
                optional_text(Some(version)),
                Value::Bool(control.superuser),
                Value::Bool(control.trusted),
                Value::Bool(control.relocatable),
                optional_text(first_control.schema.as_deref()),
                available::required_names(&requires),
                optional_text(first_control.comment.as_deref()),
            ]);
        }
    }
    Ok(rows)
}

/// Returns the rows of `pg_extension_update_paths`. Fails with 0A000 if the extension is not available.
pub(super) fn update_path_rows(catalog: &CatalogSnapshot, arguments: &[Value]) -> SqlResult<Rows> {
    let mut rows = Rows::new();
    // A built-in extension has only one version.
    let Some(name) = arguments.first().and_then(Value::as_str).filter(|name| !available::is_builtin(name)) else {
        return Ok(rows);
    };
    let missing = || sql_error!(FEATURE_NOT_SUPPORTED, "extension \"{name}\" is not available");
    let package = catalog.extension_package(name)?.ok_or_else(missing)?;

    let versions = package.versions();
    for &source in &versions {
        let paths = package.paths_from(source);
        for &target in versions.iter().filter(|target| **target != source) {
            let path = paths.get(target).map(|scripts| {
                let steps = scripts.iter().map(|script| script.to);
                Vec::from_iter([source].into_iter().chain(steps)).join(SEPARATOR)
            });
            rows.push([Some(source), Some(target), path.as_deref()].map(optional_text).to_vec());
        }
    }
    Ok(rows)
}

impl Session {
    /// Runs `flaredb.install_extension_file`. Fails with 22004 if the name is NULL.
    pub(super) async fn install_extension_file(&mut self, arguments: &[Datum]) -> SqlResult<()> {
        let null_error = || sql_error!(NULL_VALUE_NOT_ALLOWED, "the name of the file must not be null");
        let change = Change::File(text_argument(arguments, 0).ok_or_else(null_error)?, text_argument(arguments, 1));
        self.run_schema_change(SchemaStatement::Extension(change), false).await.map(drop)
    }

    /// Runs the function by which the trigger of `spatial_ref_sys` copies a row into the catalog. Without a PROJ string,
    /// it removes the copy.
    pub(super) async fn define_reference_system(&mut self, arguments: &[Datum]) -> SqlResult<()> {
        let integer = |at: usize| i32::try_from(arguments.get(at)?.as_i64()?).ok();
        let system = integer(0).zip(text_argument(arguments, 2)).map(|(srid, proj_text)| ReferenceSystem {
            srid,
            epsg_code: integer(1),
            proj_text: proj_text.to_owned(),
            has_wkt: is_argument_true(arguments, 3),
        });
        let change = Change::ReferenceSystem(integer(0), system.as_ref());
        self.run_schema_change(SchemaStatement::Extension(change), false).await.map(drop)
    }

    /// Runs `pg_extension_config_dump`.
    pub(super) async fn mark_dumped_relation(&mut self, arguments: &[Datum]) -> SqlResult<()> {
        let id = arguments.first().and_then(Datum::as_i64).unwrap_or_default() as u32;
        let change = Change::DumpRelation(id, text_argument(arguments, 1).unwrap_or_default());
        self.run_schema_change(SchemaStatement::Extension(change), false).await.map(drop)
    }
}
