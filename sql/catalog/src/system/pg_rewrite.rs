//! The rows of `pg_rewrite`: the `_RETURN` rules of views, and the rules from CREATE RULE.

use pg::ObjectKind;

use super::{
    table::{SystemTable, oid, text, truth},
    user_objects,
};
use crate::{CatalogSnapshot, Object, error::SqlResult, name::PG_CATALOG, oids};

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
            ("ev_qual", text("<>")),
        ]);
    }
    for rule in user_objects::rules(snapshot)? {
        rows.push(&[
            ("oid", oid(rule.oid)),
            ("rulename", text(&rule.name)),
            ("ev_class", oid(rule.relation)),
            ("ev_type", text(rule.event.to_string())),
            ("ev_enabled", text("O")),
            ("is_instead", truth(rule.instead)),
            ("ev_qual", text("<>")),
        ]);
    }
    Ok(rows)
}
