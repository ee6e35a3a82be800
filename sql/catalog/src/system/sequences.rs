//! Sequences and what hangs on columns: pg_sequence, pg_depend.

use super::{
    PG_CATALOG, families, made,
    oids::{self, PG_CONSTRAINT},
    relations,
    table::{SystemTable, int4, int8, oid, text, truth},
};
use crate::{CatalogSnapshot, ColumnDescriptor, SequenceDescriptor, TableDescriptor, directory::words};

/// `pg_attrdef`, for columns that say which catalog an object is of.
const PG_ATTRDEF: u32 = 2604;
/// The same for `pg_rewrite`.
const PG_REWRITE: u32 = 2618;

/// One of the tables of this file.
pub fn build(snapshot: &CatalogSnapshot, name: &str) -> Option<SystemTable> {
    Some(match name {
        "pg_sequence" => pg_sequence(snapshot),
        "pg_depend" => pg_depend(snapshot),
        _ => return None,
    })
}

fn pg_sequence(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_sequence");
    for sequence in snapshot.sequences() {
        let options = sequence.options;
        rows.push(&[
            ("seqrelid", oid(oids::of(sequence.id))),
            ("seqtypid", oid(sequence.pg_type.oid())),
            ("seqstart", int8(options.start)),
            ("seqincrement", int8(options.increment)),
            ("seqmax", int8(options.max)),
            ("seqmin", int8(options.min)),
            ("seqcache", int8(options.cache)),
            ("seqcycle", truth(options.cycle)),
        ]);
    }
    rows
}

/// An object and what it needs: oids of their system tables, their own, and a column's number or 0.
type Needs<'a> = ((u32, u32, u32), (u32, u32, u32), &'a str);

fn push(rows: &mut SystemTable, ((class, object, column), (of, needed, part), kind): Needs<'_>) {
    rows.push(&[
        ("classid", oid(class)),
        ("objid", oid(object)),
        ("objsubid", int4(column as i32)),
        ("refclassid", oid(of)),
        ("refobjid", oid(needed)),
        ("refobjsubid", int4(part as i32)),
        ("deptype", text(kind)),
    ]);
}

/// Whose column a sequence goes with: `i` for an identity column's, `a` for others. What defaults, constraints and views need.
fn pg_depend(snapshot: &CatalogSnapshot) -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_depend");
    for sequence in snapshot.sequences() {
        let Some(owner) = sequence.owner else { continue };
        let Some(table) = snapshot.by_id(owner.table) else { continue };
        let kind = if is_identity(table, sequence) { "i" } else { "a" };
        let column = (oids::PG_CLASS, oids::of(owner.table), owner.column);
        push(&mut rows, ((oids::PG_CLASS, oids::of(sequence.id), 0), column, kind));
    }
    for table in snapshot.tables() {
        for column in table.columns.iter().filter(|column| column.default.is_some() || column.generated.is_some()) {
            push_default(&mut rows, snapshot, table, column);
        }
        push_constraints(&mut rows, snapshot, table);
        for part in families::parts(snapshot, table) {
            let class = if part.is_constraint { PG_CONSTRAINT } else { oids::PG_CLASS };
            push(&mut rows, ((class, part.oid, 0), (class, part.of, 0), "P"));
            push(&mut rows, ((class, part.oid, 0), (oids::PG_CLASS, oids::of(table.id), 0), "S"));
        }
    }
    for (view, read) in made::read_by_views(snapshot) {
        let rule = (PG_REWRITE, oids::rule(view), 0);
        let relation = snapshot.object(view).and_then(|query| query.rule_of).map_or_else(|| oids::view(view), oids::of);
        push(&mut rows, (rule, (oids::PG_CLASS, relation, 0), "i"));
        read.into_iter().for_each(|(id, column)| push(&mut rows, (rule, (oids::PG_CLASS, id, column), "n")));
    }
    for rule in made::rules(snapshot) {
        push(&mut rows, ((PG_REWRITE, rule.oid, 0), (oids::PG_CLASS, rule.relation, 0), "a"));
    }
    for row in made::dependencies(snapshot) {
        let [(class, object), (of, needed)] = [row.object, row.needed];
        push(&mut rows, ((class, object, 0), (of, needed, 0), row.kind.encode_utf8(&mut [0; 4])));
    }
    rows
}

/// A constraint goes with its columns, its index with it; a foreign key needs the columns that it references and their index.
fn push_constraints(rows: &mut SystemTable, snapshot: &CatalogSnapshot, table: &TableDescriptor) {
    let columns = |table: &TableDescriptor, at: &[usize]| -> Vec<(u32, u32, u32)> {
        at.iter().map(|at| (oids::PG_CLASS, oids::of(table.id), table.columns[*at].id)).collect()
    };
    let key = table.primary_key.iter();
    let key = key.map(|_| (oids::primary_constraint(table), oids::primary_index(table), table.key.clone()));
    let unique = table.indexes.iter().filter(|index| index.constraint).map(|index| {
        let columns = index.columns.iter().map(|column| column.at).collect();
        (oids::unique_constraint(index), oids::of(index.id), columns)
    });
    for (constraint, index, at) in key.chain(unique) {
        let constraint = (PG_CONSTRAINT, constraint, 0);
        columns(table, &at).into_iter().for_each(|column| push(rows, (constraint, column, "a")));
        push(rows, ((oids::PG_CLASS, index, 0), constraint, "i"));
    }
    for check in &table.checks {
        let read = columns(table, &relations::read_by(table, &check.expr));
        read.into_iter().for_each(|column| push(rows, ((PG_CONSTRAINT, oids::of(check.id), 0), column, "a")));
    }
    for key in &table.foreign_keys {
        let constraint = (PG_CONSTRAINT, oids::of(key.id), 0);
        columns(table, &key.columns).into_iter().for_each(|column| push(rows, (constraint, column, "a")));
        let Some(parent) = snapshot.by_id(key.parent) else { continue };
        columns(parent, &key.referenced).into_iter().for_each(|column| push(rows, (constraint, column, "n")));
        push(rows, (constraint, (oids::PG_CLASS, relations::index_of_key(parent, key), 0), "n"));
    }
}

/// A default goes with its column, and needs the sequence that it draws from; a generated column needs those that it is computed from.
fn push_default(
    rows: &mut SystemTable,
    snapshot: &CatalogSnapshot,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
) {
    let default = (PG_ATTRDEF, oids::default(table, column.id), 0);
    let own = (oids::PG_CLASS, oids::of(table.id), column.id);
    push(rows, (default, own, "a"));
    let named = column.drawing_default().into_iter().flat_map(|text| snapshot.candidates_in(&words(text)));
    for sequence in named.filter(|id| snapshot.sequence(*id).is_some()).chain(column.sequence) {
        push(rows, (default, (oids::PG_CLASS, oids::of(sequence), 0), "n"));
    }
    let read = column.generated.as_ref().map(|expr| relations::read_by(table, expr)).unwrap_or_default();
    for at in read {
        push(rows, (default, (oids::PG_CLASS, oids::of(table.id), table.columns[at].id), "a"));
    }
}

fn is_identity(table: &TableDescriptor, sequence: &SequenceDescriptor) -> bool {
    table.columns.iter().any(|column| column.sequence == Some(sequence.id) && column.identity.is_some())
}
