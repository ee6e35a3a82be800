//! The rows of `pg_attrdef`: the defaults and generation expressions of columns.

use catalog::{
    error::SqlResult,
    oids,
    system_table::{SystemTable, int2, oid, text},
};
use pg::{
    ObjectKind,
    catalog::{Catalog, Part},
};

use crate::{functions::definitions::default_placeholder, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    let mut push = |own_oid: u32, relation: u32, number: i16, position: usize| {
        let tree = text(default_placeholder(relation, position));
        rows.push(&[("oid", oid(own_oid)), ("adrelid", oid(relation)), ("adnum", int2(number)), ("adbin", tree)]);
    };

    for table in selection.tables() {
        for (position, (_, column)) in (1..).zip(table.visible()) {
            if column.default.is_some() || column.generated.is_some() {
                push(oids::default(table, column.id), table.id, column.id as i16, position);
            }
        }
    }

    // The first statement of a view creates it, so one without further statements has no defaults.
    for view in selection.of_kind(ObjectKind::View).filter(|view| view.statements.len() > 1) {
        let Some(relation) = Catalog::relation(snapshot, view.id) else { continue };
        for (position, column) in (1..).zip(&relation.columns).filter(|(_, column)| column.default.is_some()) {
            push(view.part_oid(&Part::Default(column.number)), relation.oid, column.number, position);
        }
    }
    Ok(())
}
