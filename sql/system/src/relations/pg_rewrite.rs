//! The rows of `pg_rewrite`: the `_RETURN` rules of views, and the rules from CREATE RULE.

use catalog::{
    Object,
    error::SqlResult,
    system_table::{SystemTable, oid, text, truth},
};
use pg::{
    ObjectKind,
    catalog::{Part, Rule},
};

use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    let has_query = |object: &&Object| matches!(object.kind, ObjectKind::View | ObjectKind::Query);
    for view in selection.objects().filter(has_query) {
        rows.push(&[
            ("oid", oid(view.part_oid(&Part::Rule))),
            ("rulename", text("_RETURN")),
            ("ev_class", oid(view.rule_of.unwrap_or(view.id))),
            ("ev_type", text("1")),
            ("ev_enabled", text("O")),
            ("is_instead", truth(true)),
            ("ev_action", text(query_tree(&snapshot.origins_of(view.id).unwrap_or_default()))),
            ("ev_qual", text("<>")),
        ]);
    }

    for rule in selection.rows::<Rule>()? {
        let object = snapshot.object_with(rule.oid);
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
    Ok(())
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
