//! PL/pgSQL folds constants with rupg's own kernels, before FlareDB sees the query and replaces its functions.
//!
//! So the analyser must find the replacements by itself. They stand in a schema before `pg_catalog`.

use rupg_pgcatalog::builtin::{self, SessionOperator, SessionType};
use rupg_sql::token;

use super::source::text::{Edits, Tokens};
use crate::{oids::OWN_FUNCTIONS, own};

/// `pg_operator.oid` of `numeric ^ numeric`. A comparison cannot be listed, because ANY and ALL call only rupg's kernels.
const OPERATORS: [u32; 1] = [1038];

/// The operators that call replaced functions.
pub(crate) fn operators() -> impl Iterator<Item = SessionType> {
    OPERATORS.into_iter().filter_map(builtin::operator_by_oid).map(|row| {
        SessionType::Operator(SessionOperator {
            oid: row.oid + OWN_FUNCTIONS,
            name: row.name.to_owned(),
            namespace: own::NAMESPACE,
            kind: row.kind,
            can_merge: false,
            can_hash: false,
            left: row.left,
            right: row.right,
            result: row.result,
            commutator: 0,
            negator: 0,
            code: row.code + OWN_FUNCTIONS,
        })
    })
}

/// Keeps PL/pgSQL from folding `'É' ~* 'é'` with rupg's own operator, by a call that is not immutable.
pub(super) fn protect_patterns(tokens: &Tokens<'_>, edits: &mut Edits) {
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
