//! Preserves the values of a prepared statement's enum literals when a label is renamed.

use rupg_analyze::ExprKind;
use rupg_common::Result;
use rupg_sql::token;

use crate::{
    AnalyzerCatalog, SessionSnapshot, Statement,
    oids::object_of,
    parse::{
        tokens::{Edits, Tokens},
        walk::each_own_expr,
    },
};

impl Statement {
    /// Updates the enum literals in the SQL `text` after ALTER TYPE … RENAME VALUE. Returns `None` if none changes.
    ///
    /// `all` holds the statements of `text` as analysed before the rename, and `now` is the catalog after it.
    pub fn with_renamed_labels(
        all: &[&Statement],
        text: &str,
        now: &AnalyzerCatalog,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        let (tokens, mut edits) = (Tokens::new(text), Edits::default());
        for statement in all {
            let (mut constants, before) = (Vec::new(), statement.names());
            each_own_expr(&mut statement.query.clone(), &mut |expr| {
                if let (ExprKind::Const(value), Some(location), Some(_)) =
                    (&expr.kind, expr.location, object_of(expr.ty))
                {
                    constants.extend(
                        tokens.token_index(location as i32).map(|at| (&tokens.all[at], expr.ty, value.clone())),
                    );
                }
            });
            for (literal, type_oid, value) in constants {
                // Check that the token really is this constant. A constant may come from a row security policy, and its
                // location then refers to the policy's text.
                let written = literal.text().filter(|_| literal.kind == token::SCONST);
                if written.is_some_and(|written| {
                    before.input(type_oid, written, session_snapshot).is_ok_and(|input| input == value)
                }) && let Ok(Some(new)) = now.output(type_oid, &value, session_snapshot)
                    && before.output(type_oid, &value, session_snapshot)?.as_ref() != Some(&new)
                {
                    edits.replace(literal.start..literal.end, format!("'{}'", new.replace('\'', "''")));
                }
            }
        }
        Ok(edits.apply(text))
    }
}
