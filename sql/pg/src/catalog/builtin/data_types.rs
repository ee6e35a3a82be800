//! The built-in types and casts, with the row types of system relations and the domains of `information_schema`.

use std::sync::{Arc, LazyLock};

use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::oid;

use super::{LazyRows, OidCache, later_function, later_type, positions, tables::StaticRow};
use crate::{catalog::row::*, collation, hash::FastMap, oids, relations};

/// The row type of a system relation has this oid plus the relation's, unless PostgreSQL fixes its oid. The domains of
/// `information_schema` have the first of these oids, which no relation needs.
const FIRST_SYSTEM_TYPE: u32 = oids::SYSTEM_TYPES.start;
/// The distance from the oid of such a type to that of its array type.
const ARRAY_OFFSET: u32 = 50_000;
/// `pg_type.oid` of `pg_statistic[]`, the type of `pg_statistic_ext_data.stxdexpr`.
const STATISTIC_ROWS: u32 = 10_028;

/// The domains of `information_schema`, each with its base type and modifier.
const STANDARD_DOMAINS: [(&str, u32, i32); 5] = [
    ("cardinal_number", oid::INT4, -1),
    ("character_data", oid::VARCHAR, -1),
    ("sql_identifier", oid::NAME, -1),
    ("time_stamp", oid::TIMESTAMPTZ, 2),
    ("yes_or_no", oid::VARCHAR, 7),
];

/// Returns the oid of a system relation's row type if PostgreSQL fixes it.
fn fixed_row_type(relation: u32) -> Option<u32> {
    let row_type = rupg_pgcatalog::catalog_by_oid(relation)?.rowtype_oid;
    builtin::type_by_oid(row_type).filter(|row| row.relid == relation).map(|row| row.oid)
}

/// Returns `pg_class.reltype` of the system relation with this oid.
pub fn system_row_type(relation: u32) -> u32 {
    fixed_row_type(relation).unwrap_or(FIRST_SYSTEM_TYPE + relation)
}

/// Creates the row type of a system relation whose oid PostgreSQL does not fix.
pub fn new_system_row_type(relation: u32, namespace: u32, name: &str) -> Type {
    let oid = FIRST_SYSTEM_TYPE + relation;
    let array = if name == "pg_statistic" { STATISTIC_ROWS } else { oid + ARRAY_OFFSET };
    Type { array, ..Type::new(oid, namespace, name, TypeKind::Composite(relation)) }
}

/// The types that the static table lacks, by oid and by name.
struct SystemTypes {
    rows: Vec<Arc<Type>>,
    by_oid: FastMap<u32, usize>,
    by_name: FastMap<String, usize>,
}

static SYSTEM_TYPES: LazyLock<SystemTypes> = LazyLock::new(|| {
    let relations = relations::all().iter().filter(|relation| fixed_row_type(relation.oid).is_none());
    let row_types =
        relations.map(|relation| new_system_row_type(relation.oid, super::namespace_of(relation), relation.name));
    let domains = (FIRST_SYSTEM_TYPE..).zip(STANDARD_DOMAINS).filter_map(|(oid, (name, base, typmod))| {
        let domain = Domain { base, typmod, ..Domain::default() };
        let row = Type::new_domain(oid, oids::INFORMATION_SCHEMA, name, &*static_type(base)?, domain);
        Some(Type { array: oid + ARRAY_OFFSET, collation: if row.collation == 0 { 0 } else { collation::C }, ..row })
    });
    let with_arrays = row_types.chain(domains).flat_map(|row| [row.array_type(), row]);
    let rows = Vec::from_iter(with_arrays.map(Arc::new));
    SystemTypes {
        by_oid: positions(rows.iter().map(|row| row.oid)),
        by_name: positions(rows.iter().map(|row| row.name.clone())),
        rows,
    }
});

fn is_in_version_18(row: &TypeRow) -> bool {
    let relation = builtin::type_by_oid(row.elem).map_or(row.relid, |element| element.relid);
    !later_type(row.oid) && (relation == 0 || relations::all().iter().any(|known| known.oid == relation))
}

fn static_type(oid: u32) -> Option<Arc<Type>> {
    static BY_OID: LazyLock<FastMap<u32, usize>> = LazyLock::new(|| {
        let rows = builtin::types().iter().zip(0..).filter(|(row, _)| is_in_version_18(row));
        rows.map(|(row, at)| (row.oid, at)).collect()
    });
    static ROWS: LazyLock<LazyRows<Type>> = LazyLock::new(|| LazyRows::new(builtin::types().len()));
    let at = *BY_OID.get(&oid)?;
    Some(ROWS.get(at, || convert(&builtin::types()[at], StaticRow::new("pg_type", at))))
}

fn convert(row: &TypeRow, columns: StaticRow) -> Type {
    let kind = match row.kind {
        b'c' => TypeKind::Composite(row.relid),
        b'p' => TypeKind::Pseudo,
        b'm' => TypeKind::Multirange(builtin::multirange_range(row.oid).unwrap_or(0)),
        b'r' if let Some(range) = StaticRow::all("pg_range").find(|range| range.oid("rngtypid") == row.oid) => {
            TypeKind::Range(Range {
                subtype: range.oid("rngsubtype"),
                multirange: range.oid("rngmultitypid"),
                collation: range.oid("rngcollation"),
                class: range.oid("rngsubopc"),
                canonical: range.oid("rngcanonical"),
                difference: range.oid("rngsubdiff"),
            })
        }
        _ => TypeKind::Base,
    };

    let TypeRow { input, output, receive, send, subscript, align, storage, .. } = *row;
    Type {
        oid: row.oid,
        name: row.name.to_owned(),
        namespace: row.namespace,
        kind,
        category: row.category,
        is_preferred: row.preferred,
        element: row.elem,
        array: row.array,
        collation: row.collation,
        layout: TypeLayout { length: row.len, by_value: row.by_val, align, storage, delimiter: row.delim },
        functions: TypeFunctions {
            input,
            output,
            receive,
            send,
            modifier_input: row.modin,
            modifier_output: row.modout,
            analyze: columns.oid("typanalyze"),
            subscript,
        },
    }
}

/// A faster [`type_of`] for the types whose oids are assigned by hand, which include all built-in base types.
pub fn common_type(oid: u32) -> Option<&'static Arc<Type>> {
    static ROWS: OidCache<Option<Arc<Type>>> = OidCache::new();
    ROWS.get(oid, || static_type(oid))?.as_ref()
}

/// Looks up a built-in type.
pub fn type_of(oid: u32) -> Option<Arc<Type>> {
    let system = || SYSTEM_TYPES.by_oid.get(&oid).map(|at| Arc::clone(&SYSTEM_TYPES.rows[*at]));
    match oid {
        _ if oid == STATISTIC_ROWS || oids::SYSTEM_TYPES.contains(&oid) => system(),
        ..oids::FIRST_USER => common_type(oid).cloned().or_else(|| static_type(oid)),
        _ => None,
    }
}

/// Looks up a built-in type by name.
pub fn type_named(namespace: u32, name: &str) -> Option<Arc<Type>> {
    let may_be_system = match namespace {
        oids::PG_CATALOG => name.trim_start_matches('_').starts_with("pg_"),
        oids::INFORMATION_SCHEMA => true,
        _ => return None,
    };

    let fixed = builtin::type_by_name(namespace, name).and_then(|row| static_type(row.oid));
    if fixed.is_some() || !may_be_system {
        return fixed;
    }

    let row = &SYSTEM_TYPES.rows[*SYSTEM_TYPES.by_name.get(name)?];
    (row.namespace == namespace).then(|| Arc::clone(row))
}

/// Returns all built-in types.
pub fn types() -> impl Iterator<Item = Arc<Type>> {
    fixed_types().chain(SYSTEM_TYPES.rows.iter().cloned())
}

/// Returns the built-in types whose oids PostgreSQL fixes.
pub fn fixed_types() -> impl Iterator<Item = Arc<Type>> {
    builtin::types().iter().filter_map(|row| static_type(row.oid))
}

/// Looks up a built-in cast.
pub fn cast(source: u32, target: u32) -> Option<Cast> {
    if source.max(target) >= oids::FIRST_USER {
        return None;
    }
    let row = builtin::cast(source, target)?;

    let context = match row.context {
        b'i' => CoercionContext::Implicit,
        b'a' => CoercionContext::Assignment,
        _ => CoercionContext::Explicit,
    };
    let method = match row.method {
        b'f' => CastMethod::Function(row.func),
        b'i' => CastMethod::InOut,
        _ => CastMethod::Binary,
    };

    let is_later = later_type(source) || later_type(target) || later_function(row.func);
    (!is_later).then_some(Cast { oid: row.oid, source, target, context, method })
}

/// Looks up a built-in cast by its oid.
pub fn cast_with_oid(oid: u32) -> Option<Cast> {
    builtin::casts().iter().find(|row| row.oid == oid).and_then(|row| cast(row.source, row.target))
}
