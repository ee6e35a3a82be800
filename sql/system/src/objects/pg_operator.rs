//! `pg_operator`, and the operator classes and families with their members.

use catalog::{error::SqlResult, name::PG_CATALOG, oids::OWNER, system_table::SystemTable};
use pg::{
    Value,
    catalog::{
        Catalog, CatalogRow, FamilyFunction, FamilyOperator, Operator, OperatorClass, OperatorFamily, extension_types,
    },
};

use crate::{row::row, scan::Selection};

/// Builds a table from the user-defined rows of one kind.
fn table<R: CatalogRow>(
    selection: Selection<'_>,
    name: &str,
    convert: impl Fn(&R) -> Vec<Value>,
) -> SqlResult<SystemTable> {
    let mut table = SystemTable::of(PG_CATALOG, name);
    table.extend(selection.rows::<R>()?.iter().map(|row| convert(row)).collect());
    Ok(table)
}

pub fn rows(selection: Selection<'_>) -> SqlResult<SystemTable> {
    let snapshot = selection.snapshot;
    table(selection, "pg_operator", |stored: &Operator| {
        let linked = snapshot.operator(stored.oid);
        let operator = linked.as_deref().unwrap_or(stored);
        row![
            operator.oid,
            &operator.name,
            operator.namespace,
            OWNER,
            if operator.left == 0 { b'l' } else { b'b' },
            operator.can_merge,
            operator.can_hash,
            operator.left,
            operator.right,
            operator.result,
            operator.commutator,
            operator.negator,
            extension_types::listed_function(snapshot, operator),
            operator.restrict,
            operator.join,
        ]
    })
}

pub fn classes(selection: Selection<'_>) -> SqlResult<SystemTable> {
    table(selection, "pg_opclass", |class: &OperatorClass| {
        let OperatorClass { oid, namespace, method, family, input_type, key_type, .. } = *class;
        let is_default = class.is_default || pg::index_classes::is_undeclared_default(&class.name);
        row![oid, method, &class.name, namespace, OWNER, family, input_type, is_default, key_type]
    })
}

pub fn families(selection: Selection<'_>) -> SqlResult<SystemTable> {
    table(selection, "pg_opfamily", |family: &OperatorFamily| {
        row![family.oid, family.method, &family.name, family.namespace, OWNER]
    })
}

pub fn family_operators(selection: Selection<'_>) -> SqlResult<SystemTable> {
    table(selection, "pg_amop", |member: &FamilyOperator| {
        let FamilyOperator { oid, family, method, left, right, strategy, operator, sort_family, .. } = *member;
        row![
            oid,
            family,
            left,
            right,
            strategy,
            if sort_family == 0 { b's' } else { b'o' },
            operator,
            method,
            sort_family
        ]
    })
}

pub fn family_functions(selection: Selection<'_>) -> SqlResult<SystemTable> {
    table(selection, "pg_amproc", |member: &FamilyFunction| {
        row![member.oid, member.family, member.left, member.right, member.number, member.function]
    })
}
