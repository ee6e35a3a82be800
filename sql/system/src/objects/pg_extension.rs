//! `pg_extension`: the installed extensions, and PL/pgSQL.

use catalog::{
    CatalogSnapshot,
    access::Securable,
    error::SqlResult,
    oids,
    system_table::{SystemTable, oid, text, truth},
};
use pg::extensions::pg_cron;

use super::user_objects;

/// Returns the text form of an array with these elements.
fn array_text(elements: impl Iterator<Item = String>) -> String {
    let quoted = elements.map(|element| format!("\"{}\"", element.replace('\\', "\\\\").replace('"', "\\\"")));
    format!("{{{}}}", Vec::from_iter(quoted).join(","))
}

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    rows.push(&[
        ("oid", oid(user_objects::PLPGSQL_EXTENSION)),
        ("extname", text("plpgsql")),
        ("extowner", oid(oids::OWNER)),
        ("extnamespace", oid(oids::PG_CATALOG_NAMESPACE)),
        ("extrelocatable", truth(false)),
        ("extversion", text("1.0")),
    ]);

    for extension in snapshot.of_kind(pg::ObjectKind::Extension) {
        let available = pg::extensions::named(&extension.name);
        let version = available.map_or("", |available| available.version);
        let owner = Securable::object(extension).map_or(oids::OWNER, |found| snapshot.protection(&found).owner);
        rows.push(&[
            ("oid", oid(extension.id)),
            ("extname", text(extension.name.as_str())),
            ("extowner", oid(owner)),
            ("extnamespace", oid(oids::schema_of(snapshot, &extension.schema))),
            ("extrelocatable", truth(available.is_some_and(pg::extensions::Extension::is_relocatable))),
            ("extversion", text(version)),
        ]);

        if let Some(installed) = extension.script_extension() {
            rows.amend(&[("extrelocatable", truth(installed.relocatable)), ("extversion", text(&installed.version))]);
            if !installed.dumped.is_empty() {
                rows.amend(&[
                    ("extconfig", text(array_text(installed.dumped.iter().map(|relation| relation.id.to_string())))),
                    (
                        "extcondition",
                        text(array_text(installed.dumped.iter().map(|relation| relation.condition.clone()))),
                    ),
                ]);
            }
        }

        if extension.name == pg_cron::NAME {
            let dumped =
                snapshot.cron_members().into_iter().filter(|(_, name)| pg_cron::DUMPED_RELATIONS.contains(name));
            let relations = Vec::from_iter(dumped.map(|(id, _)| id.to_string()));
            rows.amend(&[
                ("extconfig", text(format!("{{{}}}", relations.join(",")))),
                ("extcondition", text(format!("{{{}}}", vec!["\"\""; relations.len()].join(",")))),
            ]);
        }
    }
    Ok(())
}
