//! The rows of `pg_attrdef`: the defaults and generation expressions of columns.

use catalog::{
    CatalogSnapshot, ColumnDescriptor, TableDescriptor, analyzer_catalog,
    error::SqlResult,
    name::{PG_CATALOG, quoted},
    oids,
    system_table::{SystemTable, int2, oid, text},
};

use crate::{functions::FORMS, objects::user_objects};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_attrdef");
    for table in snapshot.tables() {
        let default_of = |column: &ColumnDescriptor| column.default.clone().or_else(|| column.generated.clone());
        let defaults = match table
            .visible()
            .filter(|(_, column)| column.sequence.is_none())
            .filter_map(|(_, column)| default_of(column))
            .all(|default_text| is_already_deparsed(&default_text) && table.family.callable.is_empty())
        {
            true => Vec::new(),
            false => deparsed_defaults(snapshot, table),
        };
        for (place, (_, column)) in (1..).zip(table.visible()) {
            let Some(default_text) = default_of(column) else { continue };
            let default = defaults.iter().find(|(candidate, _)| *candidate == place);
            let sequence = column.sequence.and_then(|id| snapshot.sequence(id));
            let default = match (sequence, default) {
                (Some(sequence), _) => {
                    let (schema, name) = (quoted(&sequence.schema), quoted(&sequence.name));
                    format!("nextval('{schema}.{name}'::regclass)")
                }
                (_, Some((_, default))) => format!("{}{FORMS}{}", default.plain, default.pretty),
                _ => snapshot.without_aliases(&default_text),
            };
            rows.push(&[
                ("oid", oid(oids::default(table, column.id))),
                ("adrelid", oid(oids::of(table.id))),
                ("adnum", int2(column.id as i16)),
                ("adbin", text(default)),
            ]);
        }
    }
    for view in user_objects::views(snapshot)? {
        for (number, default) in view.defaults {
            rows.push(&[
                ("oid", oid(oids::default_of_view(view.object.id, number))),
                ("adrelid", oid(oids::view(view.object.id))),
                ("adnum", int2(number)),
                ("adbin", text(format!("{}{FORMS}{}", default.plain, default.pretty))),
            ]);
        }
    }
    Ok(rows)
}

/// Returns true if a default expression needs no deparsing, because PostgreSQL would show the same text. That is so for
/// an integer, a boolean, and a call without arguments.
fn is_already_deparsed(stored_text: &str) -> bool {
    let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    stored_text.bytes().all(|byte| byte.is_ascii_digit())
        || stored_text.strip_suffix("()").is_some_and(is_word)
        || matches!(stored_text, "true" | "false")
}

fn deparsed_defaults(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> Vec<(i16, pg::ShownExpression)> {
    let schemas = snapshot.searched().lookup_order();
    let defaults = analyzer_catalog::of_table(table, snapshot)
        .and_then(|names| Ok(names.shown_defaults(oids::of(table.id), &schemas)?));
    defaults.unwrap_or_else(|error| {
        tracing::error!(table = table.name, %error, "the defaults could not be shown as PostgreSQL does");
        Vec::new()
    })
}
