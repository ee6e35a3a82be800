//! The system tables about text search configurations, dictionaries and templates.

use catalog::{CatalogSnapshot, error::SqlResult, oids::OWNER, system_table::SystemTable};
use pg::catalog::{CatalogRow, TextSearchConfiguration, TextSearchDictionary, TextSearchTemplate, builtin};

use crate::{row::row, scan::Selection};

/// Adds the rows of the built-in and the user-defined objects of one kind.
fn add_all<R: CatalogRow>(
    rows: &mut SystemTable,
    snapshot: &CatalogSnapshot,
    convert: impl Fn(&R) -> pg::Rows,
) -> SqlResult<()> {
    let ids = Vec::from_iter(snapshot.objects_with(R::CLASS));
    let user_rows = Selection { snapshot, ids: &ids }.rows::<R>()?;
    rows.extend(builtin::text_search().all::<R>().chain(&user_rows).flat_map(|row| convert(row)).collect());
    Ok(())
}

pub fn configurations(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    add_all(rows, snapshot, |configuration: &TextSearchConfiguration| {
        vec![row![configuration.oid, &configuration.name, configuration.namespace, OWNER, configuration.parser]]
    })
}

pub fn mappings(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    add_all(rows, snapshot, |configuration: &TextSearchConfiguration| {
        let entries = configuration
            .mappings
            .iter()
            .flat_map(|(token, list)| (1i32..).zip(list).map(move |entry| (*token, entry)));
        entries.map(|(token, (number, dictionary))| row![configuration.oid, token, number, *dictionary]).collect()
    })
}

pub fn dictionaries(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    add_all(rows, snapshot, |dictionary: &TextSearchDictionary| {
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

pub fn templates(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    add_all(rows, snapshot, |template: &TextSearchTemplate| {
        vec![row![template.oid, &template.name, template.namespace, template.init, template.lexize]]
    })
}
