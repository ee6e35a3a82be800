//! Finds the function that a call names, and checks that the user may execute it.

use std::{cell::Cell, rc::Rc, sync::Arc};

use pg::{Error, Result, Runtime, catalog::Function};

use super::cache::RoutineCache;

/// A function as one user sees it in one version of the catalog.
pub(super) struct Callee {
    pub function: Arc<Function>,
    is_known_executable: Cell<bool>,
}

impl Callee {
    pub(super) fn new(function: Arc<Function>) -> Rc<Self> {
        Rc::new(Callee { function, is_known_executable: Cell::new(false) })
    }

    /// Looks up a function. A session has its current definition, which may be newer than the calling statement's plan.
    pub(super) fn look_up(runtime: &Runtime<'_>, oid: u32) -> Result<Rc<Self>> {
        let context = || RoutineCache::for_calling_statement(runtime)?.current_analysis_context(runtime);
        let in_session = runtime.host().statements().and_then(|_| context().ok()?.callee(oid));
        in_session
            .or_else(|| runtime.catalog().function(oid).or_else(|| pg::catalog::function(oid)).map(Callee::new))
            .ok_or_else(|| Error::internal(format!("cache lookup failed for function {oid}")))
    }

    /// Checks the EXECUTE privilege for one call, before anything has run since [`Callee::look_up`]. Checking once per
    /// statement would not be enough, because a function may also be called indirectly, by a domain's constraint or a
    /// stored expression.
    pub(super) fn check_execute_privilege(&self, runtime: &Runtime<'_>) -> Result<()> {
        if self.is_known_executable.get() {
            return Ok(());
        }

        let oid = self.function.oid;
        let outcome = runtime.authority().map_or(Ok(()), |user| user.check_execute(oid));
        self.is_known_executable.set(outcome.is_ok());
        if outcome.is_err() && runtime.is_call_granted(oid) { Ok(()) } else { outcome }
    }
}
