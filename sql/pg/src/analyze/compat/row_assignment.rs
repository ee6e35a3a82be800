//! `variable := '(1,2)'` converts through text when the variable has a composite type. rupg assigns only rows to such a variable.
//!
//! The expression gets the variable's type as its column name, and its value is converted before the interpreter sees it.

use rupg_analyze::{Env, Target, types};
use rupg_common::Result;
use rupg_types::Value;

use crate::{
    analyze::compat::plpgsql::{BEFORE_STATEMENT, name_expression},
    compat::source::scope::Scope,
    parse::tokens::{Edits, Tokens},
    runtime::Runtime,
};

/// The oid of the type follows.
const COLUMN_PREFIX: &str = "assignment to row type ";

/// Names the expressions that a body assigns to composite variables.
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

/// Converts the value of a column that [`mark`] has named. 22P02 for a text that is no such row.
pub(crate) fn convert(column: &Target, value: &mut Value, runtime: &Runtime<'_>) -> Result<()> {
    let target = column.name.strip_prefix(COLUMN_PREFIX).and_then(|oid| oid.parse::<u32>().ok());
    if let Some(of) = target.filter(|_| !matches!(value, Value::Null | Value::Record(_))) {
        *value = runtime.input(of, &runtime.output(column.expr.ty, value)?, -1)?;
    }
    Ok(())
}
