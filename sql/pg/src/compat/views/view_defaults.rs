//! Rejects an INSERT into a view that has a default for a column that is not updatable. The rupg library ignores such
//! a default.

use rupg_analyze::{Env, ExprKind, Query, WriteKind};
use rupg_common::{Error, Result, SqlState};

/// The bit of INSERT among the privileges that a statement needs.
const INSERT: u32 = 1;

/// Fails with 0A000 if `query` inserts through such a view.
pub(crate) fn check(query: &Query, env: &dyn Env) -> Result<()> {
    let write = query.write.as_ref().filter(|write| write.kind == WriteKind::Insert && write.views > 0);
    let (Some(write), Some(catalog)) = (write, env.catalog()) else { return Ok(()) };
    let written = query.perms.iter().filter(|perm| perm.required & INSERT != 0 && perm.relid != write.table);
    for view in written.filter_map(|perm| catalog.relation(perm.relid)).filter(|relation| relation.view.is_some()) {
        let has_default = |number: i16| catalog.default_of(view.oid, number).is_some();
        if !(1..).take(view.columns.len()).any(has_default) {
            continue;
        }
        let targets = rupg_analyze::view_query(env, view.oid)?.map(|view_query| view_query.targets).unwrap_or_default();
        for (number, (column, target)) in (1..).zip(view.columns.iter().zip(&targets)) {
            if has_default(number) && !matches!(&target.expr.kind, ExprKind::Var(var) if var.attnum > 0) {
                let message = format!("cannot insert into column \"{}\" of view \"{}\"", column.name, view.name);
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail("View columns that are not columns of their base relation are not updatable."));
            }
        }
    }
    Ok(())
}
