//! PL/pgSQL folds constants with rupg's own kernels, before FlareDB sees the query and replaces its functions.
//!
//! So the analyser must find the replacements by itself. They stand in a schema before `pg_catalog`.
//! An operator cannot be hidden that way: rupg takes two operators with one signature for ambiguous.

use rupg_sql::token;

use crate::parse::tokens::{Edits, Tokens};

/// Keeps PL/pgSQL from folding `'É' ~* 'é'` with rupg's own operator, by a call that is not immutable.
pub(crate) fn protect_patterns(tokens: &Tokens<'_>, edits: &mut Edits) {
    let is_string = |at: usize| tokens.all.get(at).is_some_and(|found| found.kind == token::SCONST);
    for at in (0..tokens.all.len()).filter(|at| is_string(*at) && !tokens.word(*at).is_ascii()) {
        let at = if tokens.is(at + 1, &["::"]) && tokens.is(at + 2, &["text"]) { at + 2 } else { at };
        let operator = at + 1 + usize::from(tokens.is(at + 1, &["not"]));
        if tokens.is(operator, &["~", "~*", "!~", "!~*", "ilike"])
            && (is_string(operator + 1) || tokens.is(operator + 1, &["any", "all"]))
        {
            edits.append(tokens, at, " || pg_catalog.concat('')".to_owned());
        }
    }
}
