//! Rejects the forms of MERGE that the rupg library accepts but PostgreSQL 15 does not.

use rupg_analyze::Env;
use rupg_catalog::RelKind;
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::MergeStmt;

/// Fails with 42601 for WITH RECURSIVE, and with 0A000 if the target is a view.
pub(crate) fn check(merge: &MergeStmt, env: &dyn Env) -> Result<()> {
    if merge.withClause.as_ref().is_some_and(|with| with.recursive) {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "WITH RECURSIVE is not supported for MERGE statement"));
    }
    let target = merge.relation.as_ref().and_then(|table| {
        let name = Vec::from_iter(table.schemaname.as_deref().into_iter().chain(table.relname.as_deref()));
        env.catalog()?.relation(rupg_analyze::relation_by_names(env, &name).ok()??)
    });
    match target.filter(|relation| relation.kind == RelKind::View) {
        Some(view) => {
            let message = format!("cannot execute MERGE on relation \"{}\"", view.name);
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
            Err(error.with_detail("This operation is not supported for views."))
        }
        None => Ok(()),
    }
}
