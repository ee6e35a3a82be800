//! `pg_operator`, and the operator classes and families with their members.

use catalog::{error::SqlResult, oids::OWNER, system_table::SystemTable};
use pg::catalog::{Catalog, FamilyFunction, FamilyOperator, Operator, OperatorClass, OperatorFamily, extension_types};

use crate::{row::row, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    selection.add_rows(rows, |stored: &Operator| {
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

pub fn classes(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    selection.add_rows(rows, |class: &OperatorClass| {
        let OperatorClass { oid, namespace, method, family, input_type, key_type, .. } = *class;
        let is_default = class.is_default || pg::index_classes::is_undeclared_default(&class.name);
        row![oid, method, &class.name, namespace, OWNER, family, input_type, is_default, key_type]
    })
}

pub fn families(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    selection.add_rows(rows, |family: &OperatorFamily| {
        row![family.oid, family.method, &family.name, family.namespace, OWNER]
    })
}

pub fn family_operators(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    selection.add_rows(rows, |member: &FamilyOperator| {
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

pub fn family_functions(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    selection.add_rows(rows, |member: &FamilyFunction| {
        row![member.oid, member.family, member.left, member.right, member.number, member.function]
    })
}
