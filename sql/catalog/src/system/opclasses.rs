//! The operator classes by which btree indexes sort, with PostgreSQL's oids: an index has its columns' default ones.

use crate::types::PgType;

const DEFAULTS: [(u32, PgType); 17] = [
    (1978, PgType::Int4),
    (1979, PgType::Int2),
    (1981, PgType::Oid),
    (3122, PgType::Date),
    (3123, PgType::Float8),
    (3124, PgType::Int8),
    (3125, PgType::Numeric),
    (3126, PgType::Text),
    (3127, PgType::TimestampTz),
    (3128, PgType::Timestamp),
    (10_003, PgType::Bool),
    (10_004, PgType::Bpchar),
    (10_006, PgType::Bytea),
    (10_007, PgType::Char),
    (10_012, PgType::Float4),
    (10_028, PgType::Name),
    (10_065, PgType::Uuid),
];

/// The default class of a type; varchar has text's.
pub fn default(pg_type: PgType) -> u32 {
    let pg_type = if pg_type == PgType::Varchar { PgType::Text } else { pg_type };
    DEFAULTS.iter().find(|(_, of)| *of == pg_type).map_or(0, |(id, _)| *id)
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
