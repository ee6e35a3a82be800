//! User-defined operator classes in partition keys, and the function `satisfies_hash_partition`.
//!
//! A hash class supplies the function that hashes its key. Routing and the stored partition constraints call it in a
//! [pair](hashed_pair) with the key, so they need no catalog. A btree class must have the operators of the default one.

use rupg_analyze::{CastForm, Expr, ExprKind, Func, FuncForm, Query, Var, node, types};
use rupg_catalog::{Catalog, OpClass, PartStrategy, Relation};
use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, HASH_PARTITION_SEED};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{Value, oid};

use crate::{
    compat::partition_keys,
    oids::{OWN_FUNCTIONS, object_of, oid_of_relation},
    parse::json_subscripts,
};

/// The name of the function that tests whether a key belongs into a hash partition.
pub const SATISFIES_NAME: &str = "satisfies_hash_partition";
/// The `pg_proc.oid` of `satisfies_hash_partition`.
pub(crate) const SATISFIES: u32 = 5028;
/// The made-up oid of the version of `satisfies_hash_partition` that statements call, which reads the catalog.
pub(crate) const CHECKED: u32 = 9961;
/// The made-up oid of that version for a call with VARIADIC.
pub(crate) const CHECKED_VARIADIC: u32 = 9962;
/// The number of the support function of a hash operator class that takes a seed.
const EXTENDED_HASH: i16 = 2;
/// The number of arguments of `satisfies_hash_partition` before the key.
const BOUND_ARGUMENTS: usize = 3;

/// Returns the class with this oid if a user has created it. An extension's class comes after its family in the oids of
/// its object.
pub(crate) fn user_class(catalog: &Catalog, class: u32) -> Option<&OpClass> {
    catalog.opclass(class).filter(|_| object_of(class).map(oid_of_relation) == Some(class))
}

/// Returns the oid of the built-in default class for the type of a user-defined btree or hash class, if both have the
/// same operators.
pub(crate) fn builtin_equivalent(catalog: &Catalog, class: u32) -> Option<u32> {
    let class = user_class(catalog, class)?;
    let default = rupg_analyze::default_opclass(class.intype, class.method)?;
    let is_same = |strategy: i16| {
        let place = (class.family, class.intype, class.intype, strategy);
        let amop = catalog.amops().find(|row| (row.family, row.left, row.right, row.strategy) == place);
        amop.map(|row| row.operator)
            == builtin::opfamily_member(default.family, default.intype, default.intype, strategy)
    };
    (1..=5).all(is_same).then_some(default.oid)
}

/// Returns the oid of the function with which a user-defined class hashes a partition key. Fails with 42P17 if its
/// family has none.
pub(crate) fn hash_function(catalog: &Catalog, class: &OpClass) -> Result<u32> {
    let place = (class.family, class.intype, class.intype, EXTENDED_HASH);
    let found = catalog.amprocs().find(|row| (row.family, row.left, row.right, row.number) == place);
    found.map(|row| row.function).ok_or_else(|| {
        let message = format!(
            "operator class \"{}\" of access method hash is missing support function {EXTENDED_HASH} for type {}",
            class.name,
            types::name(class.intype)
        );
        Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
    })
}

/// Returns the columns and expressions of a table's partition key; none if it is not partitioned.
pub(crate) fn key_expressions(relation: &Relation) -> Result<Vec<Expr>> {
    let Some(key) = &relation.partition_key else { return Ok(Vec::new()) };
    let mut exprs = key.exprs.as_deref().map(node::read_list).transpose()?.unwrap_or_default().into_iter();
    Ok(Vec::from_iter(key.attrs.iter().filter_map(|&attnum| match relation.column(attnum) {
        Some(column) => Some(Expr::new(ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 }), column.ty)),
        None => exprs.next(),
    })))
}

/// Returns the expression `ROW(key, function(key, seed))`, whose value [`partition_keys::hash_of_row`] understands.
pub(crate) fn hashed_pair(key: Expr, function: u32) -> Expr {
    let seed = Expr::constant(Value::Int8(HASH_PARTITION_SEED.cast_signed()), oid::INT8, -1, None);
    let args = vec![key.clone(), seed];
    let call = Func { oid: function, args, form: FuncForm::Call, variadic: false, retset: false };
    Expr::new(ExprKind::Row(vec![key, Expr::new(ExprKind::Func(call), oid::INT8)], CastForm::Implicit), oid::RECORD)
}

/// Implements `satisfies_hash_partition(parent, modulus, remainder, key …)` for a stored partition constraint, whose
/// arguments need no checks.
pub(crate) fn satisfies_stored_constraint(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let number = |at: usize| arguments.get(at).and_then(Value::as_i64).and_then(|number| u64::try_from(number).ok());
    let (Some(modulus), Some(remainder)) = (number(1).filter(|modulus| *modulus > 0), number(2)) else {
        return Ok(Value::Bool(false));
    };
    let key = call.args.iter().copied().zip(arguments.iter().cloned()).skip(BOUND_ARGUMENTS);
    Ok(Value::Bool(partition_keys::hash_of_row(key)? % modulus == remainder))
}

/// Returns the `pg_proc` rows of [`CHECKED`] and [`CHECKED_VARIADIC`]. They are in no schema, so statements cannot call
/// them by name. They are volatile, so that they run only where the statement's catalog is at hand.
pub(crate) fn proc_rows(lang: u32) -> [ProcRow; 2] {
    [CHECKED, CHECKED_VARIADIC].map(|oid| ProcRow {
        oid: OWN_FUNCTIONS + oid,
        name: SATISFIES_NAME,
        namespace: 0,
        volatile: b'v',
        nargs: 4,
        argtypes: &[oid::OID, oid::INT4, oid::INT4, oid::ANY],
        variadic: oid::ANY,
        rettype: oid::BOOL,
        ..json_subscripts::proc_row(OWN_FUNCTIONS, lang)
    })
}

/// Makes a statement's calls of `satisfies_hash_partition` check their arguments and use the table's operator classes.
pub(crate) fn use_checked_calls(query: &mut Query) {
    query.each_expr_mut(0, &mut |expr, _| use_checked_calls_in(expr));
}

fn use_checked_calls_in(expr: &mut Expr) {
    expr.each_mut(0, &mut |expr, _| {
        if let ExprKind::Func(call) = &mut expr.kind
            && call.oid == SATISFIES
        {
            call.oid = OWN_FUNCTIONS + if std::mem::take(&mut call.variadic) { CHECKED_VARIADIC } else { CHECKED };
        }
        false
    });
}

/// Implements [`CHECKED`], or [`CHECKED_VARIADIC`] if `is_variadic`. Fails with 22023 for an invalid bound, for a table
/// that is not partitioned by hash, and for values that do not fit its key.
pub(crate) fn satisfies_checked(call: &Call<'_>, arguments: &[Value], is_variadic: bool) -> Result<Value> {
    let invalid = |message: String| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    let (table, modulus, remainder) = match arguments {
        [Value::Oid(table), Value::Int4(modulus), Value::Int4(remainder), ..] => (*table, *modulus, *remainder),
        _ => return Ok(Value::Bool(false)),
    };
    let problems = [
        (modulus <= 0, "modulus for hash partition must be an integer value greater than zero"),
        (remainder < 0, "remainder for hash partition must be an integer value greater than or equal to zero"),
        (remainder >= modulus, "remainder for hash partition must be less than modulus"),
    ];
    if let Some((_, message)) = problems.into_iter().find(|(applies, _)| *applies) {
        return invalid(message.to_owned());
    }
    let found = call.session.catalog().and_then(|catalog| Some((catalog, catalog.relation(table)?)));
    let (catalog, table) = found.ok_or_else(|| Error::internal(format!("could not open relation with OID {table}")))?;
    let Some(key) = table.partition_key.as_ref().filter(|key| key.strategy == PartStrategy::Hash) else {
        return invalid(format!("\"{}\" is not a hash partitioned table", table.name));
    };
    let mut key_values = Vec::from_iter(call.args.iter().copied().zip(arguments.iter().cloned()).skip(BOUND_ARGUMENTS));
    if let (true, Some((array_type, array))) = (is_variadic, key_values.first().cloned()) {
        let values = if let Value::Array(array) = array { array.values } else { Vec::new() };
        key_values =
            values.into_iter().map(|value| (types::element(array_type), value.unwrap_or(Value::Null))).collect();
    }
    let columns = key_expressions(table)?;
    if columns.len() != key_values.len() {
        let (columns, value_count) = (columns.len(), key_values.len());
        return invalid(format!(
            "number of partitioning columns ({columns}) does not match number of partition keys provided ({value_count})"
        ));
    }
    let mut hash = 0;
    for (at, ((column, class), (key_type, value))) in columns.iter().zip(&key.classes).zip(key_values).enumerate() {
        if key_type != column.ty && (is_variadic || !rupg_analyze::is_binary_coercible(key_type, column.ty)) {
            let quote = if is_variadic { "\"" } else { "" };
            let [column_type, value_type] =
                [column.ty, key_type].map(|type_oid| format!("{quote}{}{quote}", types::name(type_oid)));
            let at = at + 1;
            return invalid(format!(
                "column {at} of the partition key has type {column_type}, but supplied value is of type {value_type}"
            ));
        }
        if !value.is_null() {
            hash = rupg_func::hash_combine64(hash, hash_by_class(call, catalog, *class, column.ty, value)?);
        }
    }
    Ok(Value::Bool(hash % u64::from(modulus.unsigned_abs()) == u64::from(remainder.unsigned_abs())))
}

/// Hashes a non-NULL value of the type `type_oid` as the operator class `class` does.
fn hash_by_class(call: &Call<'_>, catalog: &Catalog, class: u32, type_oid: u32, value: Value) -> Result<u64> {
    let Some(class) = user_class(catalog, class) else { return partition_keys::hash_of_value(type_oid, value) };
    let (function, args) = (hash_function(catalog, class)?, [type_oid, oid::INT8]);
    let arguments = [value, Value::Int8(HASH_PARTITION_SEED.cast_signed())];
    let hash = match rupg_func::kernel(function).filter(|_| object_of(function).is_none()) {
        Some(kernel) => kernel(
            &Call { session: call.session, args: &args, ret: oid::INT8, variadic: false, want: None },
            &arguments,
        )?,
        None => call.session.call_function(function, &args, oid::INT8, &arguments)?.pop().unwrap_or(Value::Null),
    };
    partition_keys::hash_from_result(&hash)
}
