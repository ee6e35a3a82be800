//! Supports PL/pgSQL's `variable := '(1,2)'` for a composite variable. PostgreSQL parses the text as a row, but the
//! rupg library accepts only row values.
//!
//! So the assigned expression is tagged with a column alias that names the variable's type. At run time, the value of
//! such a column is converted to that type before the interpreter sees it.

use rupg_analyze::{Env, Target, types};
use rupg_common::Result;
use rupg_types::Value;

use crate::{
    analyze::compat::plpgsql::{BEFORE_STATEMENT, name_expression},
    compat::source::scope::Scope,
    parse::tokens::{Edits, Tokens},
    runtime::Runtime,
};

/// FlareDB appends a column alias to an expression that PL/pgSQL assigns to a composite variable, to recognise the
/// value at run time. The alias is this prefix followed by the oid of the variable's type.
const COLUMN_PREFIX: &str = "assignment to row type ";

/// Rewrites each PL/pgSQL assignment to a composite variable as `v := expr AS "<alias>"`. The alias contains the oid of
/// the variable's type, so that FlareDB can convert the value to that type at run time.
pub(crate) fn mark(tokens: &Tokens<'_>, scope: &Scope<'_>, edits: &mut Edits) {
    let row_type = |at: usize| scope.type_of(&tokens.name(at)).filter(|of| types::is_complex(*of));
    for at in (1..tokens.all.len()).filter(|at| tokens.is(at + 1, &[":=", "="]) && tokens.is(at - 1, &BEFORE_STATEMENT))
    {
        let is_row = tokens.word(at + 3) == ";" && row_type(at + 2).is_some();
        if let Some(of) = row_type(at).filter(|_| !is_row) {
            name_expression(tokens, at + 2..tokens.until(at + 2, &[]), &format!("{COLUMN_PREFIX}{of}"), edits);
        }
    }
}

/// If the column's alias shows that `value` is being assigned to a composite PL/pgSQL variable (see [`mark`]), converts
/// the value to that variable's type. Fails with 22P02 for an invalid row literal.
pub(crate) fn convert(column: &Target, value: &mut Value, runtime: &Runtime<'_>) -> Result<()> {
    let target = column.name.strip_prefix(COLUMN_PREFIX).and_then(|oid| oid.parse::<u32>().ok());
    if let Some(of) = target.filter(|_| !matches!(value, Value::Null | Value::Record(_))) {
        *value = runtime.input(of, &runtime.output(column.expr.ty, value)?, -1)?;
    }
    Ok(())
}
