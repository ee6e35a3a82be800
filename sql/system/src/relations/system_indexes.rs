//! The indexes and key constraints of PostgreSQL's system tables. They describe the keys of these tables, whose lookups
//! use [the indexes of `SystemTable`](SystemTable::find).

use std::sync::LazyLock;

use catalog::{
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, oid, text, truth},
};
use pg::relations::{self, SystemRelation};

/// An index of a system table.
pub struct SystemIndex {
    pub(crate) oid: u32,
    pub(crate) name: &'static str,
    pub(crate) table: &'static SystemRelation,
    /// `p` for a primary key, `u` for another unique index, and otherwise `i`.
    kind: &'static str,
    /// The oid of the index's constraint, or 0.
    constraint: u32,
    /// For the keys: column numbers, names of operator classes, collations and stored types, separated by spaces.
    key_vectors: [&'static str; 4],
}

/// All indexes of system tables.
pub static ALL: LazyLock<Vec<SystemIndex>> =
    LazyLock::new(|| include_str!("system_indexes.txt").lines().filter_map(parse_line).collect());

fn parse_line(line: &'static str) -> Option<SystemIndex> {
    let [oid, name, table, kind, constraint, keys, classes, collations, types] = Vec::from_iter(line.split(','))[..]
    else {
        return None;
    };
    let table = relations::all().iter().find(|relation| table.parse() == Ok(relation.oid))?;
    let oid = oid.parse().ok()?;
    let constraint = constraint.parse().ok()?;
    Some(SystemIndex { oid, name, table, kind, constraint, key_vectors: [keys, classes, collations, types] })
}

impl SystemIndex {
    /// Returns the name and the type oid of each column of the index.
    pub fn columns(&self) -> impl Iterator<Item = (&'static str, u32)> {
        self.key_vectors[0].split(' ').zip(self.key_vectors[3].split(' ')).filter_map(|(number, of)| {
            Some((self.table.columns.get(number.parse::<usize>().ok()? - 1)?.0, of.parse().ok()?))
        })
    }

    /// Returns the quoted names of the index's columns.
    pub fn column_names(&self) -> Vec<String> {
        self.columns().map(|(name, _)| pg::quoted(name)).collect()
    }

    /// Returns the statement that `pg_get_indexdef` shows.
    pub fn definition(&self) -> String {
        let unique = if self.kind == "i" { "" } else { "UNIQUE " };
        let columns = self.column_names().join(", ");
        format!("CREATE {unique}INDEX {} ON {PG_CATALOG}.{} USING btree ({columns})", self.name, self.table.name)
    }
}

/// Returns the index with this oid.
pub fn find(oid: u32) -> Option<&'static SystemIndex> {
    ALL.iter().find(|index| index.oid == oid)
}

/// Returns the text that `pg_get_constraintdef` shows for the key constraint of a system table with this oid.
pub(crate) fn constraint_definition(oid: u32) -> Option<String> {
    let index = ALL.iter().find(|index| index.constraint == oid && oid != 0)?;
    Some(format!("{} ({})", if index.kind == "p" { "PRIMARY KEY" } else { "UNIQUE" }, index.column_names().join(", ")))
}

/// The rows of `pg_index`.
pub(crate) fn index_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_index");
    for index in ALL.iter() {
        let count = index.columns().count();
        let [keys, classes, collations, _] = index.key_vectors;
        rows.push(&[
            ("indexrelid", oid(index.oid)),
            ("indrelid", oid(index.table.oid)),
            ("indnatts", int2(count as i16)),
            ("indnkeyatts", int2(count as i16)),
            ("indisunique", truth(index.kind != "i")),
            ("indisprimary", truth(index.kind == "p")),
            ("indkey", text(keys)),
            ("indcollation", text(collations)),
            ("indclass", text(Vec::from_iter(classes.split(' ').map(builtin_opclass_oid)).join(" "))),
            ("indoption", text(vec!["0"; count].join(" "))),
        ]);
        rows.amend(&["indimmediate", "indisvalid", "indisready", "indislive"].map(|column| (column, truth(true))));
        let unset = ["indnullsnotdistinct", "indisexclusion", "indisclustered", "indcheckxmin", "indisreplident"];
        rows.amend(&unset.map(|column| (column, truth(false))));
    }
    rows
}

/// Returns the oid of the built-in btree class with this name.
fn builtin_opclass_oid(name: &str) -> String {
    pg::index_classes::of_method("btree").find(|class| class.name == name).map_or(0, |class| class.oid).to_string()
}

/// The rows of `pg_constraint`.
pub(crate) fn constraint_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_constraint");
    for index in ALL.iter().filter(|index| index.constraint != 0) {
        let namespace = oids::namespace(PG_CATALOG).unwrap_or(0);
        super::pg_constraint::push_common(
            &mut rows,
            index.constraint,
            index.name,
            namespace,
            index.table.oid,
            index.kind,
        );
        rows.amend(&[
            ("conindid", oid(index.oid)),
            ("coninhcount", int2(0)),
            ("conislocal", truth(true)),
            ("connoinherit", truth(true)),
            ("conkey", text(format!("{{{}}}", index.key_vectors[0].replace(' ', ",")))),
        ]);
    }
    rows
}
