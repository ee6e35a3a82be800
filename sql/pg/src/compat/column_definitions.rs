//! The column definition list of a function in FROM: `f() AS t (a int, b text)`.
//!
//! The rupg library does not pass the list to the function, and assumes that any returned row has those types. So the
//! list is passed as an extra last argument.

use rupg_analyze::{Expr, ExprKind, Relation, types};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{Record, Value, oid};

use crate::extensions::base_type;

/// A column of a function's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResultColumn {
    pub name: String,
    pub oid: u32,
    pub type_mod: i32,
}

/// If a function in the FROM item `relation` has a column definition list, such as `AS t (a int)`, passes that list to
/// the function as an extra last argument. Fails with 0A000 if `takes_list` is false for the function.
pub(crate) fn attach(relation: &mut Relation, takes_list: impl Fn(u32) -> bool) -> Result<()> {
    let Some(function) = &mut relation.function else { return Ok(()) };
    let mut rest = relation.columns.as_slice();
    for ((call, width), has_list) in function.calls.iter_mut().zip(&function.coldefs) {
        let (columns, others) = rest.split_at((*width).min(rest.len()));
        rest = others;
        let func = match &mut call.kind {
            _ if !has_list => continue,
            // The rows of other expressions are checked as they are returned.
            ExprKind::Coalesce(_) => continue,
            ExprKind::Func(func) if takes_list(func.oid) => func,
            _ => return Err(crate::parse::parsed::not_yet("a column definition list for this function")),
        };
        let list = Record {
            types: columns.iter().flat_map(|_| [oid::OID, oid::INT4]).collect(),
            values: columns.iter().flat_map(|column| [Value::Oid(column.ty), Value::Int4(column.typmod)]).collect(),
            names: Some(columns.iter().flat_map(|column| [column.name.clone(), String::new()]).collect()),
        };
        func.args = rupg_analyze::expand_arguments(func)?.into_owned();
        func.args.push(Expr::new(ExprKind::Const(Value::Record(Box::new(list))), oid::RECORD));
    }
    Ok(())
}

/// Returns the column definition list that [`attach`] has added to the arguments of a call.
pub(crate) fn from_call(function: u32, arguments: &[Value]) -> Option<Vec<ResultColumn>> {
    let (Value::Record(list), declared) = arguments.split_last()? else { return None };
    builtin::proc_by_oid(function).filter(|row| row.argtypes.len() <= declared.len())?;
    let field = |(name, kind): (&[String], &[Value])| match (name, kind) {
        ([name, _], [Value::Oid(oid), Value::Int4(type_mod)]) => {
            Some(ResultColumn { name: name.clone(), oid: *oid, type_mod: *type_mod })
        }
        _ => None,
    };
    list.names.as_deref()?.chunks(2).zip(list.values.chunks(2)).map(field).collect()
}

/// Returns the position of the first field whose `returned` type differs from the `expected` one. `citext` and `text`
/// count as equal, because the rupg library types some `citext` expressions as `text`.
pub(crate) fn first_mismatch(returned: &[u32], expected: &[ResultColumn]) -> Option<usize> {
    let plain = |type_oid: u32| match base_type::find_through_arrays(type_oid) {
        Some((_, base)) if base.is_text && types::element(type_oid) == 0 => oid::TEXT,
        Some((_, base)) if base.is_text => oid::TEXT_ARRAY,
        _ => type_oid,
    };
    returned.iter().zip(expected).position(|(actual, field)| *actual != field.oid && plain(*actual) != plain(field.oid))
}

/// Checks a row that a function returned against the call's column definition `list`. `returned` holds the row's field
/// types. Fails with 42804 on a mismatch.
pub(crate) fn check(returned: &[u32], list: &[ResultColumn]) -> Result<()> {
    let fits = |(actual, field): (&u32, &ResultColumn)| rupg_analyze::is_binary_coercible(*actual, field.oid);
    let detail = if returned.len() != list.len() {
        let plural = if returned.len() == 1 { "" } else { "s" };
        format!("Returned row contains {} attribute{plural}, but query expects {}.", returned.len(), list.len())
    } else if let Some(at) = first_mismatch(returned, list).filter(|_| !returned.iter().zip(list).all(fits)) {
        let [actual, expected] = [returned[at], list[at].oid].map(types::name);
        format!("Returned type {actual} at ordinal position {}, but query expects {expected}.", at + 1)
    } else {
        return Ok(());
    };
    let message = "function return row and query-specified return row do not match";
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail))
}
