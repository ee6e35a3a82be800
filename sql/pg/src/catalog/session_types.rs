//! Converts user-defined types, functions and operators to the `SessionType` entries that the rupg library looks up.

use rupg_catalog::{Catalog, FIRST_NORMAL_OID, Function, Operator, RangePart, Type};
use rupg_pgcatalog::builtin::{self, SessionType};

use crate::{
    catalog::{aliases, domain_checks},
    extensions::base_type,
    oids::{C, SQL, object_of, table_of_type},
};

/// Converts a catalog's user-defined types, functions and operators to the rupg library's `SessionType` entries. SQL
/// and C functions are presented as PL/pgSQL, so that rupg calls back into FlareDB to run them, unless `is_shown` is
/// set.
pub(crate) fn from_catalog(names: &crate::AnalyzerCatalog, is_shown: bool) -> Vec<SessionType> {
    let catalog: &Catalog = names.catalog();
    let user = |oid: u32| oid >= FIRST_NORMAL_OID;
    let mut all: Vec<SessionType> =
        catalog.types().filter(|row| user(row.oid)).filter_map(|row| type_entry(catalog, row)).collect();
    // Skip range constructors, because the range type's own entry includes them.
    let made_with: Vec<u32> = catalog
        .depends()
        .iter()
        .filter(|row| row.object.class == rupg_catalog::PG_PROC && row.kind == rupg_catalog::DepKind::Internal)
        .map(|row| row.object.oid)
        .collect();
    let functions = catalog.functions().filter(|function| user(function.oid) && !made_with.contains(&function.oid));
    all.extend(functions.map(|row| SessionType::Function(function_entry(catalog, row, is_shown))));
    all.extend(catalog.operators().map(operator_entry));
    all.extend(catalog.aggregates().map(|row| {
        SessionType::Aggregate(builtin::SessionAggregate {
            fnoid: row.function,
            kind: row.kind,
            ndirect: row.ndirect,
            transfn: row.transfn,
            finalfn: row.finalfn,
            finalextra: row.finalextra,
            sortop: row.sortop,
            transtype: row.transtype,
            initval: row.initval.clone(),
        })
    }));
    base_type::catalog::add_extension_entries(&mut all, catalog);
    all.iter_mut().for_each(|session_type| domain_checks::use_overrides(session_type, names));
    add_aliases(&mut all, catalog, is_shown);
    crate::extensions::postgis::overloads::add_forms(&mut all, catalog);
    all
}

/// Returns whether `catalog` has a use of a table's row type that a statement's tree would not show: in the body of a
/// function, or inside another type.
pub(super) fn has_hidden_row_type(catalog: &Catalog) -> bool {
    let columns = catalog.relations().flat_map(|relation| &relation.columns).map(|column| column.ty);
    let bases = catalog.types().filter_map(|row| match (&row.domain, &row.range) {
        (Some(domain), _) => Some(domain.base),
        (_, Some(RangePart::Range(range))) => Some(range.subtype),
        _ => None,
    });
    catalog.functions().any(|function| function.oid >= FIRST_NORMAL_OID)
        || columns.chain(bases).any(|part| table_of_type(part).is_some())
}

/// Lists each user-defined function and operator a second time, in its [synthetic schema](aliases) `pg_object_<id>`, so
/// that stored SQL can refer to it by id. A lookup by oid still finds the entry in the real schema.
fn add_aliases(all: &mut Vec<SessionType>, catalog: &Catalog, is_shown: bool) {
    let alias = |oid: u32, real: u32| {
        Some(catalog.schema(aliases::namespace_oid(object_of(oid)?))?.oid).filter(|alias| *alias != real)
    };
    let operators = Vec::from_iter(all.iter().filter_map(|session_type| {
        let SessionType::Operator(row) = session_type else { return None };
        // The comparison operators of a type like `citext` reuse built-in oids, so they have no object id. Put them in
        // the `pg_object_<id>` schema of their left operand's type.
        let namespace = alias(if row.oid < FIRST_NORMAL_OID { row.left } else { row.oid }, row.namespace)?;
        Some(SessionType::Operator(builtin::SessionOperator { namespace, ..row.clone() }))
    }));
    all.extend(operators);
    all.extend(catalog.functions().filter_map(|row| {
        let namespace = alias(row.oid, row.namespace)?;
        Some(SessionType::Function(builtin::SessionFunction { namespace, ..function_entry(catalog, row, is_shown) }))
    }));
}

fn function_entry(catalog: &Catalog, function: &Function, is_shown: bool) -> builtin::SessionFunction {
    let Function {
        oid, namespace, lang, strict, retset, volatile, cost, leakproof, kind, rettype, nargdefaults, ..
    } = *function;
    builtin::SessionFunction {
        oid,
        name: function.name.clone(),
        namespace,
        // Present SQL functions and C functions (those of extensions) as PL/pgSQL, so that the rupg library calls back
        // into FlareDB to run them. rupg's own execution would bypass FlareDB's replacement functions in `overrides`.
        lang: if matches!(lang, SQL | C) && !is_shown { crate::oids::PLPGSQL } else { lang },
        strict,
        retset,
        volatile,
        cost,
        leakproof,
        kind,
        rettype,
        argtypes: function.argtypes.clone(),
        allargtypes: function.allargtypes.clone(),
        argmodes: function.argmodes.clone(),
        argnames: function.argnames.clone(),
        variadic: rupg_exec::variadic_type(catalog, function),
        argdefaults: function.argdefaults.clone(),
        nargdefaults,
        src: if matches!(lang, INTERNAL | C) { function.src.clone() } else { String::new() },
    }
}

fn operator_entry(row: &Operator) -> SessionType {
    SessionType::Operator(builtin::SessionOperator {
        oid: row.oid,
        name: row.name.clone(),
        namespace: row.namespace,
        kind: row.kind,
        can_merge: row.can_merge,
        can_hash: row.can_hash,
        left: row.left,
        right: row.right,
        result: row.result,
        commutator: row.commutator,
        negator: row.negator,
        code: row.code,
    })
}

/// `pg_language.oid` of the language `internal`.
const INTERNAL: u32 = 12;
fn type_entry(catalog: &Catalog, row: &Type) -> Option<SessionType> {
    let array = catalog.type_by_oid(row.array)?;
    let (oid, name, namespace) = (row.oid, row.name.clone(), row.namespace);
    let (array, array_name) = (array.oid, array.name.clone());
    if row.relation != 0 {
        let relation = row.relation;
        return Some(SessionType::Row(builtin::SessionRowType { oid, name, array, array_name, namespace, relation }));
    }
    if let Some(labels) = &row.labels {
        let labels = labels.iter().map(|label| (label.oid, label.label.clone())).collect();
        let uncommitted = Vec::new();
        let session_enum = builtin::SessionEnum { oid, name, array, array_name, namespace, labels, uncommitted };
        return Some(SessionType::Enum(session_enum));
    }
    if let Some(RangePart::Range(range)) = &row.range {
        let multirange = catalog.type_by_oid(range.multirange)?;
        let multirange_array = catalog.type_by_oid(multirange.array)?;
        let cast = catalog.casts().find(|cast| cast.source == oid && cast.target == multirange.oid);
        return Some(SessionType::Range(builtin::SessionRange {
            oid,
            name,
            array,
            array_name,
            namespace,
            subtype: range.subtype,
            collation: range.collation,
            align: range.align,
            multirange: multirange.oid,
            multirange_name: multirange.name.clone(),
            multirange_namespace: multirange.namespace,
            multirange_array: multirange_array.oid,
            multirange_array_name: multirange_array.name.clone(),
            constructors: range.constructors,
            cast: cast.map_or(0, |cast| cast.oid),
        }));
    }
    let domain = row.domain.as_ref()?;
    let checks = catalog.constraints_of_domain(oid).filter(|check| check.kind == rupg_catalog::ConKind::Check);
    let checks = checks.map(|check| (check.name.clone(), check.expr.clone().unwrap_or_default())).collect();
    let (base, typmod, collation) = (domain.base, domain.typmod, domain.collation);
    let rows = builtin::NewDomainRows { oid, name, array, array_name, namespace, base, typmod, collation };
    Some(SessionType::Domain(builtin::SessionDomain { rows, not_null: domain.not_null, checks }))
}
