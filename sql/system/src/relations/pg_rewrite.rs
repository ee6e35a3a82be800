//! The rows of `pg_rewrite`: the `_RETURN` rules of views, and the rules from CREATE RULE.

use catalog::{
    CatalogSnapshot, Object,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, oid, text, truth},
};
use pg::{ObjectKind, catalog::Rule};

use crate::objects::user_objects;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_rewrite");
    let has_query = |object: &&Object| matches!(object.kind, ObjectKind::View | ObjectKind::Query);
    for view in snapshot.objects().filter(has_query) {
        rows.push(&[
            ("oid", oid(oids::rule(view.id))),
            ("rulename", text("_RETURN")),
            ("ev_class", oid(view.rule_of.map_or_else(|| oids::view(view.id), oids::of))),
            ("ev_type", text("1")),
            ("ev_enabled", text("O")),
            ("is_instead", truth(true)),
            ("ev_action", text(query_tree(&snapshot.origins_of(view.id).unwrap_or_default()))),
            ("ev_qual", text("<>")),
        ]);
    }

    for rule in user_objects::rows::<Rule>(snapshot)? {
        let object = pg::oids::object_of(rule.oid).and_then(|id| snapshot.object(id));
        rows.push(&[
            ("oid", oid(rule.oid)),
            ("rulename", text(&rule.name)),
            ("ev_class", oid(rule.relation)),
            ("ev_type", text(char::from(rule.event as u8).to_string())),
            ("ev_enabled", text(object.map_or("O", |rule| snapshot.rule_state(rule)))),
            ("is_instead", truth(rule.is_instead)),
            ("ev_qual", text("<>")),
        ]);
    }
    Ok(rows)
}

/// Returns a view's query in PostgreSQL's node format, reduced to the origin of each output column. PostgREST reads
/// these origins to find the keys behind views. `origins` has a relation's oid and a column's `attnum`.
fn query_tree(origins: &[Option<(u32, i16)>]) -> String {
    let entry = |(number, origin): (u32, &Option<(u32, i16)>)| {
        let (table, column) = origin.unwrap_or_default();
        format!("{{TARGETENTRY :resno {number} :resorigtbl {table} :resorigcol {column} :resjunk false}}")
    };
    let entries = Vec::from_iter((1..).zip(origins).map(entry));
    let list = if entries.is_empty() { "<>".to_owned() } else { format!("({})", entries.join(" ")) };
    format!("({{QUERY :commandType 1 :targetList {list}}})")
}
