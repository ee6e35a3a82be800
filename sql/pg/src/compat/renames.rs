//! Allows renaming an object that a rule or a function body refers to. The rupg library refuses such a rename, because
//! it cannot update their SQL text. FlareDB updates the text itself, in [`binding`](crate::analyze::binding).

use rupg_catalog::{Catalog, DepKind, NewRule, ObjRef, PG_NAMESPACE, PG_PROC, PG_REWRITE, Rule};
use rupg_common::Result;

/// The dependencies of rules and functions, which are removed from the catalog during a rename and restored afterwards.
pub(crate) struct DetachedDependencies(Vec<(ObjRef, Vec<ObjRef>)>);

/// Removes the dependencies of rules and functions from the catalog, because the rupg library refuses to rename an
/// object that they depend on. Returns the dependencies, to be restored after the rename.
pub(crate) fn detach(catalog: &mut Catalog) -> DetachedDependencies {
    let rules = catalog.rules().filter(|rule| catalog.view_of_rule(rule.oid).is_none());
    let calls = catalog.depends().iter().filter(|row| row.object.class == PG_PROC && row.referenced.class == PG_PROC);
    let users = rules.map(|rule| ObjRef::new(PG_REWRITE, rule.oid)).chain(calls.map(|row| row.object));
    let detached = Vec::from_iter(users.map(|user| {
        let dependencies = catalog.depends().iter().filter(|row| row.object == user && row.kind == DepKind::Normal);
        (user, dependencies.map(|row| row.referenced).filter(|used| used.class != PG_NAMESPACE).collect())
    }));
    detached.iter().for_each(|(user, _)| catalog.drop_depends_of(*user));
    DetachedDependencies(detached)
}

impl DetachedDependencies {
    /// Puts back the dependencies of rules and functions that were removed from the catalog for a rename.
    pub(crate) fn restore(self, catalog: &mut Catalog) -> Result<()> {
        for (user, used) in self.0 {
            if let Some(rule) = catalog.rule(user.oid).cloned() {
                let Rule { name, relation, event, instead, qualified, text, path, .. } = rule;
                catalog.create_rule(
                    NewRule { name, relation, event, instead, qualified, text, path },
                    true,
                    &used,
                    &[],
                )?;
            } else if let Some(function) = catalog.function(user.oid).cloned() {
                catalog.replace_function(user.oid, function, &used)?;
            }
        }
        Ok(())
    }
}
