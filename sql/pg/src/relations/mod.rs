//! The system relations with the columns of PostgreSQL 18, even where the rupg library defines them differently.
//!
//! The executor supplies the rows of these tables, as it does for a user's table. [`crate::catalog::builtin`] has
//! their typed rows, and the queries of the views.

use std::sync::LazyLock;

/// A system table or view of PostgreSQL 18.
#[derive(Debug)]
pub struct SystemRelation {
    /// The relation's schema: `pg_catalog` or `information_schema`.
    pub schema: &'static str,
    /// The relation's name, such as `pg_class`.
    pub name: &'static str,
    /// The relation's oid in PostgreSQL 18.
    pub oid: u32,
    /// The relation is a view.
    pub is_view: bool,
    /// The name and type oid of each column.
    pub columns: Vec<(&'static str, u32)>,
}

pub(crate) const PG_CATALOG: &str = "pg_catalog";

/// The system tables that all databases share.
pub const SHARED_TABLES: [&str; 11] = [
    "pg_auth_members",
    "pg_authid",
    "pg_database",
    "pg_db_role_setting",
    "pg_parameter_acl",
    "pg_replication_origin",
    "pg_shdepend",
    "pg_shdescription",
    "pg_shseclabel",
    "pg_subscription",
    "pg_tablespace",
];

/// The oids of PostgreSQL 18's system tables that have a TOAST table, each with the oid of that. Its index has the
/// next oid.
#[rustfmt::skip]
pub const TOAST_TABLES: [(u32, u32); 39] = [
    (826, 4143), (1213, 4185), (1247, 4171), (1255, 2836), (1262, 4177), (1417, 4151), (1418, 4173), (2328, 4149),
    (2396, 2846), (2600, 4159), (2604, 2830), (2606, 2832), (2609, 2834), (2610, 6351), (2612, 4157), (2615, 4163),
    (2618, 2838), (2619, 2840), (2620, 2336), (2964, 2966), (3079, 4147), (3118, 4153), (3256, 4167), (3350, 4165),
    (3381, 3439), (3394, 4155), (3429, 3430), (3456, 6175), (3466, 4145), (3592, 4060), (3596, 3598), (3600, 4169),
    (6100, 4183), (6106, 6228), (6243, 6244), (13_391, 13_394), (13_396, 13_399), (13_401, 13_404), (13_406, 13_409),
];

static RELATIONS: LazyLock<Vec<SystemRelation>> = LazyLock::new(|| {
    let lines = include_str!("relations.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(parse_line).collect()
});

fn parse_line(line: &'static str) -> Option<SystemRelation> {
    let (head, columns) = line.split_once(": ")?;
    let (name, oid) = head.split_once(' ')?;
    let (is_view, oid) = oid.strip_prefix("view ").map_or((false, oid), |oid| (true, oid));
    let (schema, name) = name.split_once('.').unwrap_or((PG_CATALOG, name));
    let column = |column: &'static str| {
        let (name, oid) = column.rsplit_once(' ')?;
        Some((name, oid.parse().ok()?))
    };
    let columns = columns.split(", ").map(column).collect::<Option<_>>()?;
    Some(SystemRelation { schema, name, oid: oid.parse().ok()?, is_view, columns })
}

/// Returns all system relations.
pub fn all() -> &'static [SystemRelation] {
    &RELATIONS
}

/// Returns the position of a system relation in `all()`.
pub(crate) fn index_of(schema: &str, name: &str) -> Option<usize> {
    RELATIONS.iter().position(|relation| relation.name == name && relation.schema == schema)
}

/// Looks up a system relation by schema and name.
pub fn named(schema: &str, name: &str) -> Option<&'static SystemRelation> {
    index_of(schema, name).map(|at| &RELATIONS[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_read() {
        assert_eq!(all().len(), include_str!("relations.txt").lines().count() - 2);
        let database = named(PG_CATALOG, "pg_database").unwrap();
        assert_eq!((database.oid, database.columns[14]), (1262, ("datlocale", 25)));
        assert_eq!(named("information_schema", "schemata").unwrap().columns[0], ("catalog_name", 19));
    }
}
