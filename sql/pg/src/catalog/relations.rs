//! PostgreSQL 15's own relations, as statements see them: their columns are those of that version, whatever the crates behind the door have.
//!
//! ```text
//!   FROM pg_database                      parsed
//!   FROM "pg_catalog 15".pg_database      analysed: a table like a user's, in a schema that no statement can name
//! ```
//!
//! Views are those of `views`.
//!
//! Rows come from outside like all rows ([`crate::query::system`]).

use std::sync::LazyLock;

/// One of them.
#[derive(Debug)]
pub struct SystemRelation {
    /// `pg_catalog` or `information_schema`.
    pub schema: &'static str,
    /// Its name.
    pub name: &'static str,
    /// `pg_class.oid`.
    pub oid: u32,
    /// It is a view.
    pub is_view: bool,
    /// Names and types of its columns.
    pub columns: Vec<(&'static str, u32)>,
}

pub(crate) const PG_CATALOG: &str = "pg_catalog";

static RELATIONS: LazyLock<Vec<SystemRelation>> = LazyLock::new(|| {
    let lines = include_str!("relations.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(read).collect()
});

fn read(line: &'static str) -> Option<SystemRelation> {
    let (head, columns) = line.split_once(": ")?;
    let (name, oid) = head.split_once(' ')?;
    let (is_view, oid) = oid.strip_prefix("view ").map_or((false, oid), |oid| (true, oid));
    let (schema, name) = name.split_once('.').unwrap_or((PG_CATALOG, name));
    let column = |column: &'static str| {
        let (name, oid) = column.rsplit_once(' ')?;
        // rupg cannot print `anyarray`. The lists of `pg_stats` print the same as `text[]`.
        let oid = oid.parse().ok()?;
        Some((name, if is_view && oid == rupg_types::oid::ANYARRAY { rupg_types::oid::TEXT_ARRAY } else { oid }))
    };
    let columns = columns.split(", ").map(column).collect::<Option<_>>()?;
    Some(SystemRelation { schema, name, oid: oid.parse().ok()?, is_view, columns })
}

/// All of them.
pub fn all() -> &'static [SystemRelation] {
    &RELATIONS
}

/// The place of one among all.
pub(crate) fn place(schema: &str, name: &str) -> Option<usize> {
    RELATIONS.iter().position(|known| known.name == name && known.schema == schema)
}

/// The one of this name.
pub fn named(schema: &str, name: &str) -> Option<&'static SystemRelation> {
    place(schema, name).map(|at| &RELATIONS[at])
}

/// A table of this name stands in rupg's own catalog.
pub fn is_known(name: &str) -> bool {
    rupg_pgcatalog::catalog(name).is_some()
}

/// The schema of tables that rupg has with other columns; no statement says it.
pub(crate) const INSIDE: &str = "pg_catalog 15";

/// The place of such a table.
pub(crate) fn place_inside(schema: Option<&str>, name: &str) -> Option<usize> {
    let is_there = schema.is_none_or(|schema| schema == PG_CATALOG) && is_known(name);
    place(PG_CATALOG, name).filter(|_| is_there)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_read() {
        assert_eq!(all().len(), include_str!("relations.txt").lines().count() - 2);
        let database = named(PG_CATALOG, "pg_database").unwrap();
        assert_eq!((database.oid, database.columns[13]), (1262, ("daticulocale", 25)));
        assert_eq!(named("information_schema", "schemata").unwrap().columns[0], ("catalog_name", 19));
    }
}
