//! Stops the rupg library's PL/pgSQL interpreter from constant-folding `~`, `~*` and ILIKE. It would use its own
//! ASCII-only operators, before FlareDB can substitute its Unicode-aware versions.
//!
//! Functions do not have this problem: FlareDB's versions are in a schema that is searched before `pg_catalog`.
//! Operators cannot be shadowed like that, because rupg treats two operators with the same signature as ambiguous.

use rupg_sql::token;

use crate::parse::tokens::{Edits, Tokens};

/// Appends `|| concat('')` to the non-ASCII literal in a pattern match such as `'É' ~* 'é'`. `concat` is not immutable,
/// so the PL/pgSQL interpreter cannot constant-fold the match with its ASCII-only operator.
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
