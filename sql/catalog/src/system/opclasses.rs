//! The operator classes of indexes, by their oids in `pg_opclass`: an index has the default classes of its method and its keys' types.

use std::sync::{Arc, LazyLock};

use pg::Value;

use super::{PG_CATALOG, builtin, table::SystemTable};
use crate::types::PgType;

/// `oid`, `opcmethod` and `opcintype` of each default class.
static DEFAULTS: LazyLock<Vec<[u32; 3]>> = LazyLock::new(|| {
    let table = SystemTable::of(PG_CATALOG, "pg_opclass");
    let rows = builtin::read(&Arc::new(pg::Names::new()), &table, "pg_opclass", false).unwrap_or_default();
    let of = |row: &[Value], column: &str| table.place(column).map_or(Value::Null, |at| row[at].clone());
    let defaults = rows.iter().filter(|row| of(row, "opcdefault") == Value::Bool(true));
    defaults.map(|row| ["oid", "opcmethod", "opcintype"].map(|column| of(row, column).as_oid().unwrap_or(0))).collect()
});

/// The default class of a type for an index method; 0 when there is none. A type without its own class has that of its category.
pub fn default(method: u32, pg_type: PgType) -> u32 {
    // anyarray, record, anyenum, inet, anyrange, text
    let shared = [('A', 2277), ('C', 2249), ('E', 3500), ('I', 869), ('R', 3831), ('S', 25)];
    let shared = shared.into_iter().filter(|(category, _)| *category == pg_type.row().category).map(|(_, oid)| oid);
    let mut types = std::iter::once(pg::types::below_domains(pg_type.oid(), -1).0).chain(shared);
    types.find_map(|of| DEFAULTS.iter().find(|known| known[1..] == [method, of])).map_or(0, |known| known[0])
}

/// A class that is no type's default. Texts are ordered by their bytes, so these order as the default classes do.
pub fn named(name: &str) -> Option<u32> {
    let known = [(4217, "text_pattern_ops"), (4218, "varchar_pattern_ops"), (4219, "bpchar_pattern_ops")];
    known.into_iter().find(|(_, known)| *known == name).map(|(oid, _)| oid)
}

/// `pg_am.oid` of an index method. The methods of extensions have no row there, and count as btree.
pub fn method(name: &str) -> u32 {
    let known = [(405, "hash"), (783, "gist"), (2742, "gin"), (3580, "brin"), (4000, "spgist")];
    known.into_iter().find(|(_, known)| name.eq_ignore_ascii_case(known)).map_or(super::oids::BTREE, |(oid, _)| oid)
}
