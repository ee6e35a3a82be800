//! Functions in SQL that the planner has not inlined (manual, 38.5).

use std::{cell::OnceCell, rc::Rc};

use rupg_catalog::Function;
use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin;
use rupg_types::{
    Record, Value,
    oid::{RECORD, VOID},
};

use super::{
    cache::{PreparedStatement, SqlFunction},
    frame::Frame,
};
use crate::analyze::{sql_body, sql_body::SqlBody};

/// The function's value, or the values of its set.
pub(super) fn call(
    frame: &Frame<'_>,
    function: &Function,
    (types, gives): (&[u32], u32),
    arguments: &[Value],
) -> Result<Vec<Value>> {
    let first_version = cached(frame, function.oid, types)?;
    let (script, mut last) = (&first_version.body.script, None);
    for (at, (_, text)) in script.statements.iter().enumerate() {
        let context = |error: Error| {
            error.with_position(None).with_context(format!("SQL function \"{}\" statement {}", script.name(), at + 1))
        };
        if !script.planned(at) {
            let text = sql_body::with_arguments(frame.runtime(), function.oid, text, (types, arguments));
            text.and_then(|text| frame.run_utility(&text)).map_err(context)?;
            continue;
        }
        let prepared = frame.lock(|| prepare(frame, &first_version, at)).map_err(context)?;
        let needs_one_row = at + 1 == script.statements.len() && !function.retset && gives != VOID;
        let (rows, _) = frame.run(&prepared, arguments, needs_one_row.then_some(1)).map_err(context)?;
        last = Some((prepared, rows));
    }
    let Some((prepared, rows)) = last.filter(|_| gives != VOID) else {
        return Ok(if function.retset { Vec::new() } else { vec![Value::Null] });
    };
    let is_row = |oid: u32| oid == RECORD || builtin::type_by_oid(oid).is_some_and(|row| row.kind == b'c');
    // A column that is a row already is the value.
    let builds =
        is_row(gives) && !matches!(prepared.types[..], [one] if one == gives || (gives == RECORD && is_row(one)));
    let mut values = rows.into_iter().map(|row| match builds {
        true => Value::Record(Box::new(Record::new(prepared.types.clone(), row))),
        false => row.into_iter().next().unwrap_or(Value::Null),
    });
    Ok(if function.retset { values.collect() } else { vec![values.next().unwrap_or(Value::Null)] })
}

fn cached(frame: &Frame<'_>, oid: u32, types: &[u32]) -> Result<Rc<SqlFunction>> {
    let (view, statement_start) = (frame.view(), rupg_func::Session::statement_start(frame.runtime()));
    view.sql_functions
        .borrow_mut()
        .retain(|known| !known.body.has_time_literal.get() || known.statement_start == statement_start);
    if let Some(known) = view.sql_functions.borrow().iter().find(|known| known.oid == oid && known.types == types) {
        return Ok(Rc::clone(known));
    }
    let body = SqlBody::new(oid, frame.runtime())?;
    let statements = body.script.statements.iter().map(|_| OnceCell::new()).collect();
    let function = Rc::new(SqlFunction { oid, types: types.to_vec(), body, statement_start, statements });
    view.sql_functions.borrow_mut().push(Rc::clone(&function));
    Ok(function)
}

/// The statement at a position, analysed for the catalog as it is now.
fn prepare(frame: &Frame<'_>, function: &Rc<SqlFunction>, at: usize) -> Result<Rc<PreparedStatement>> {
    let is_current = frame.view().sql_functions.borrow().iter().any(|known| Rc::ptr_eq(known, function));
    if let Some(known) = function.statements[at].get().filter(|_| is_current) {
        return Ok(Rc::clone(known));
    }
    let prepared =
        PreparedStatement::new(function.body.analyse(at, &function.types, frame.runtime())?, frame.runtime())?;
    if is_current {
        function.statements[at].get_or_init(|| Rc::clone(&prepared));
    }
    Ok(prepared)
}
