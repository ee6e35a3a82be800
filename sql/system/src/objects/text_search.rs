//! The system tables about text search configurations, dictionaries and templates.

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, oids::OWNER, system_table::SystemTable};
use pg::catalog::{CatalogRow, TextSearchConfiguration, TextSearchDictionary, TextSearchTemplate, builtin};

use crate::{row::row, scan::Selection};

/// Builds a table from the built-in and the user-defined objects of one kind.
fn table<R: CatalogRow>(
    snapshot: &CatalogSnapshot,
    name: &str,
    convert: impl Fn(&R) -> pg::Rows,
) -> SqlResult<SystemTable> {
    let mut table = SystemTable::of(PG_CATALOG, name);
    let ids = Vec::from_iter(snapshot.objects_with(R::CLASS));
    let user_rows = Selection { snapshot, ids: &ids }.rows::<R>()?;
    table.extend(builtin::text_search().all::<R>().chain(&user_rows).flat_map(|row| convert(row)).collect());
    Ok(table)
}

pub fn configurations(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    table(snapshot, "pg_ts_config", |configuration: &TextSearchConfiguration| {
        vec![row![configuration.oid, &configuration.name, configuration.namespace, OWNER, configuration.parser]]
    })
}

pub fn mappings(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    table(snapshot, "pg_ts_config_map", |configuration: &TextSearchConfiguration| {
        let entries = configuration
            .mappings
            .iter()
            .flat_map(|(token, list)| (1i32..).zip(list).map(move |entry| (*token, entry)));
        entries.map(|(token, (number, dictionary))| row![configuration.oid, token, number, *dictionary]).collect()
    })
}

pub fn dictionaries(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    table(snapshot, "pg_ts_dict", |dictionary: &TextSearchDictionary| {
        vec![row![
            dictionary.oid,
            &dictionary.name,
            dictionary.namespace,
            OWNER,
            dictionary.template,
            dictionary.options.as_ref()
        ]]
    })
}

pub fn templates(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    table(snapshot, "pg_ts_template", |template: &TextSearchTemplate| {
        vec![row![template.oid, &template.name, template.namespace, template.init, template.lexize]]
    })
}
