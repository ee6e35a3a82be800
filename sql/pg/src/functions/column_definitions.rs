//! The column definition list of a function in FROM: `f() AS t (a int, b text)`.
//!
//! The function needs the list to build or check its rows, so lowering passes it as an extra last argument.

use rupg_common::{Error, Result, SqlState};
use rupg_types::{Record, Value, oid};

use crate::{
    catalog::{self, CastMethod, CoercionContext},
    node::{Expr, ExprKind, Relation},
};

/// A column of a function's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultColumn {
    /// The column's name.
    pub name: String,
    /// The column's type.
    pub oid: u32,
    /// The column's type modifier.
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
            ExprKind::Func(func) if takes_list(func.oid) => func,
            ExprKind::Func(_) => {
                return Err(crate::parse::parsed::not_yet("a column definition list for this function"));
            }
            // The rows of other expressions are checked as they are returned.
            _ => continue,
        };

        let list = Record {
            types: columns.iter().flat_map(|_| [oid::OID, oid::INT4]).collect(),
            values: columns.iter().flat_map(|column| [Value::Oid(column.ty), Value::Int4(column.typmod)]).collect(),
            names: Some(columns.iter().flat_map(|column| [column.name.clone(), String::new()]).collect()),
        };
        func.args.push(Expr::new(ExprKind::Const(Value::Record(Box::new(list))), oid::RECORD));
    }
    Ok(())
}

/// Returns the column definition list that [`attach`] has added to the arguments of a call.
pub fn from_call(function: u32, arguments: &[Value]) -> Option<Vec<ResultColumn>> {
    let (Value::Record(list), declared) = arguments.split_last()? else { return None };
    catalog::function(function).filter(|row| row.input_types.len() <= declared.len())?;
    let field = |(name, kind): (&[String], &[Value])| match (name, kind) {
        ([name, _], [Value::Oid(oid), Value::Int4(type_mod)]) => {
            Some(ResultColumn { name: name.clone(), oid: *oid, type_mod: *type_mod })
        }
        _ => None,
    };
    list.names.as_deref()?.chunks(2).zip(list.values.chunks(2)).map(field).collect()
}

/// Returns the position of the first field whose `returned` type differs from the `expected` one.
pub fn first_mismatch(returned: &[u32], expected: &[ResultColumn]) -> Option<usize> {
    returned.iter().zip(expected).position(|(actual, field)| *actual != field.oid)
}

/// Returns whether a value of the type `from` is also one of the type `to`.
fn is_binary_coercible(from: u32, to: u32) -> bool {
    from == to
        || (to == oid::RECORD && crate::catalog::types::is_row_type(from))
        || crate::catalog::types::builtin_cast(crate::catalog::types::base_type(from), to, CoercionContext::Implicit)
            == Some(CastMethod::Binary)
}

/// Checks a row that a function returned against the call's column definition `list`. `returned` holds the row's field
/// types. Fails with 42804 on a mismatch.
pub fn check(returned: &[u32], list: &[ResultColumn]) -> Result<()> {
    let fits = |(actual, field): (&u32, &ResultColumn)| is_binary_coercible(*actual, field.oid);
    let detail = if returned.len() != list.len() {
        let plural = if returned.len() == 1 { "" } else { "s" };
        format!("Returned row contains {} attribute{plural}, but query expects {}.", returned.len(), list.len())
    } else if let Some(at) = first_mismatch(returned, list).filter(|_| !returned.iter().zip(list).all(fits)) {
        let [actual, expected] = [returned[at], list[at].oid].map(crate::catalog::types::shown);
        format!("Returned type {actual} at ordinal position {}, but query expects {expected}.", at + 1)
    } else {
        return Ok(());
    };

    let message = "function return row and query-specified return row do not match";
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail))
}
