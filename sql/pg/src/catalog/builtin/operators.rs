//! The built-in operators, operator classes and operator families.

use std::sync::{Arc, LazyLock};

use rupg_pgcatalog::builtin;
use rupg_types::oid;

use super::{
    LazyRows, later_function, later_type,
    tables::{LATER_FAMILIES, StaticRow},
};
use crate::{catalog::row::*, hash::FastMap, oids::PG_CATALOG};

/// `pg_am.oid` of GiST.
const GIST: u32 = 783;

/// The positions of the operators in the static table.
struct Operators {
    rows: LazyRows<Operator>,
    by_oid: FastMap<u32, usize>,
    by_name: FastMap<&'static str, Vec<usize>>,
}

static OPERATORS: LazyLock<Operators> = LazyLock::new(|| {
    let all = builtin::operators();
    let mut operators =
        Operators { rows: LazyRows::new(all.len()), by_oid: FastMap::default(), by_name: FastMap::default() };
    for (at, row) in all.iter().enumerate() {
        if !later_type(row.left) && !later_type(row.right) && !later_function(row.code) {
            operators.by_oid.insert(row.oid, at);
            operators.by_name.entry(row.name).or_default().push(at);
        }
    }
    operators
});

fn operator_at(at: usize) -> Arc<Operator> {
    OPERATORS.rows.get(at, || {
        let row = &builtin::operators()[at];
        let columns = StaticRow::new("pg_operator", at);
        Operator {
            oid: row.oid,
            name: row.name.to_owned(),
            namespace: row.namespace,
            left: row.left,
            right: row.right,
            result: row.result,
            function: row.code,
            commutator: row.commutator,
            negator: row.negator,
            restrict: columns.oid("oprrest"),
            join: columns.oid("oprjoin"),
            can_merge: row.can_merge,
            can_hash: row.can_hash,
        }
    })
}

fn positions_named(namespace: u32, name: &str) -> impl Iterator<Item = usize> + use<> {
    OPERATORS.by_name.get(name).filter(|_| namespace == PG_CATALOG).into_iter().flatten().copied()
}

/// Looks up a built-in operator.
pub fn operator(oid: u32) -> Option<Arc<Operator>> {
    OPERATORS.by_oid.get(&oid).copied().map(operator_at)
}

/// Returns the static row of the first operator that a function implements.
pub(crate) fn operator_of_function(function: u32) -> Option<&'static builtin::OperatorRow> {
    static ROWS: LazyLock<FastMap<u32, &builtin::OperatorRow>> =
        LazyLock::new(|| builtin::operators().iter().rev().map(|row| (row.code, row)).collect());
    ROWS.get(&function).copied()
}

/// Returns the built-in operators with a symbol.
pub fn operators_named(namespace: u32, name: &str) -> Vec<Arc<Operator>> {
    positions_named(namespace, name).map(operator_at).collect()
}

/// Looks up the built-in operator with a symbol for exactly these types.
pub fn operator_for(namespace: u32, name: &str, left: u32, right: u32) -> Option<Arc<Operator>> {
    let rows = builtin::operators();
    positions_named(namespace, name).find(|at| (rows[*at].left, rows[*at].right) == (left, right)).map(operator_at)
}

struct Classes {
    rows: Vec<Arc<OperatorClass>>,
    by_oid: FastMap<u32, usize>,
    /// The default classes, by access method and input type.
    defaults: FastMap<(u32, u32), usize>,
}

static CLASSES: LazyLock<Classes> = LazyLock::new(|| {
    let class = |row: StaticRow| {
        let method = row.oid("opcmethod");
        let input_type = row.oid("opcintype");
        Arc::new(OperatorClass {
            oid: row.oid("oid"),
            name: row.text("opcname").unwrap_or_default(),
            namespace: PG_CATALOG,
            method,
            family: row.oid("opcfamily"),
            input_type,
            key_type: row.oid("opckeytype"),
            // In PostgreSQL 18, the default GiST class of `inet` is that of the extension `btree_gist`.
            is_default: row.is("opcdefault") && (method, input_type) != (GIST, oid::INET),
        })
    };
    let rows = Vec::from_iter(StaticRow::all("pg_opclass").map(class).filter(|row| !later_type(row.input_type)));
    let defaults = rows.iter().zip(0..).filter(|(row, _)| row.is_default);
    Classes {
        by_oid: super::positions(rows.iter().map(|row| row.oid)),
        defaults: defaults.map(|(row, at)| ((row.method, row.input_type), at)).collect(),
        rows,
    }
});

/// Looks up a built-in operator class.
pub fn operator_class(oid: u32) -> Option<Arc<OperatorClass>> {
    CLASSES.by_oid.get(&oid).map(|at| Arc::clone(&CLASSES.rows[*at]))
}

/// Looks up a built-in operator class by name.
pub fn operator_class_named(method: u32, namespace: u32, name: &str) -> Option<Arc<OperatorClass>> {
    CLASSES.rows.iter().find(|row| (row.method, row.namespace, row.name.as_str()) == (method, namespace, name)).cloned()
}

/// Returns the built-in default class of an access method whose input type is exactly this one.
pub fn default_class(method: u32, input_type: u32) -> Option<Arc<OperatorClass>> {
    CLASSES.defaults.get(&(method, input_type)).map(|at| Arc::clone(&CLASSES.rows[*at]))
}

/// Returns the built-in default classes of an access method.
pub fn default_classes(method: u32) -> impl Iterator<Item = &'static Arc<OperatorClass>> {
    CLASSES.rows.iter().filter(move |row| row.method == method && row.is_default)
}

static FAMILIES: LazyLock<Vec<Arc<OperatorFamily>>> = LazyLock::new(|| {
    let family = |row: StaticRow| {
        let name = row.text("opfname").unwrap_or_default();
        Arc::new(OperatorFamily { oid: row.oid("oid"), name, namespace: PG_CATALOG, method: row.oid("opfmethod") })
    };
    StaticRow::all("pg_opfamily").map(family).filter(|row| !LATER_FAMILIES.contains(&row.oid)).collect()
});

/// Looks up a built-in operator family.
pub fn operator_family(oid: u32) -> Option<Arc<OperatorFamily>> {
    FAMILIES.iter().find(|row| row.oid == oid).cloned()
}

/// Looks up a built-in operator family by name.
pub fn operator_family_named(method: u32, namespace: u32, name: &str) -> Option<Arc<OperatorFamily>> {
    FAMILIES.iter().find(|row| (row.method, row.namespace, row.name.as_str()) == (method, namespace, name)).cloned()
}

fn grouped<T>(rows: impl Iterator<Item = T>, key: fn(&T) -> u32) -> FastMap<u32, Vec<T>> {
    let mut groups: FastMap<u32, Vec<T>> = FastMap::default();
    rows.for_each(|row| groups.entry(key(&row)).or_default().push(row));
    groups
}

static FAMILY_OPERATORS: LazyLock<Vec<FamilyOperator>> = LazyLock::new(|| {
    let member = |row: StaticRow| FamilyOperator {
        oid: row.oid("oid"),
        family: row.oid("amopfamily"),
        method: row.oid("amopmethod"),
        left: row.oid("amoplefttype"),
        right: row.oid("amoprighttype"),
        strategy: row.number("amopstrategy") as i16,
        operator: row.oid("amopopr"),
        sort_family: row.oid("amopsortfamily"),
        class: 0,
    };
    StaticRow::all("pg_amop").map(member).filter(|row| !later_type(row.left)).collect()
});

/// Returns the built-in operators of a family.
pub fn family_operators(family: u32) -> &'static [FamilyOperator] {
    static GROUPS: LazyLock<FastMap<u32, Vec<FamilyOperator>>> =
        LazyLock::new(|| grouped(FAMILY_OPERATORS.iter().copied(), |row| row.family));
    GROUPS.get(&family).map_or(&[], Vec::as_slice)
}

/// Returns the built-in memberships of an operator in families.
pub fn memberships(operator: u32) -> &'static [FamilyOperator] {
    static GROUPS: LazyLock<FastMap<u32, Vec<FamilyOperator>>> =
        LazyLock::new(|| grouped(FAMILY_OPERATORS.iter().copied(), |row| row.operator));
    GROUPS.get(&operator).map_or(&[], Vec::as_slice)
}

/// Looks up a row of `pg_amop` by its oid.
pub fn family_operator_with_oid(oid: u32) -> Option<FamilyOperator> {
    FAMILY_OPERATORS.iter().find(|row| row.oid == oid).copied()
}

static FAMILY_FUNCTIONS: LazyLock<FastMap<u32, Vec<FamilyFunction>>> = LazyLock::new(|| {
    let member = |row: StaticRow| FamilyFunction {
        oid: row.oid("oid"),
        family: row.oid("amprocfamily"),
        left: row.oid("amproclefttype"),
        right: row.oid("amprocrighttype"),
        number: row.number("amprocnum") as i16,
        function: row.function("amproc"),
        class: 0,
    };
    grouped(StaticRow::all("pg_amproc").map(member).filter(|row| row.function != 0), |row| row.family)
});

/// Returns the built-in support functions of a family.
pub fn family_functions(family: u32) -> &'static [FamilyFunction] {
    FAMILY_FUNCTIONS.get(&family).map_or(&[], Vec::as_slice)
}

/// Looks up a row of `pg_amproc` by its oid.
pub fn family_function_with_oid(oid: u32) -> Option<FamilyFunction> {
    FAMILY_FUNCTIONS.values().flatten().find(|row| row.oid == oid).copied()
}
