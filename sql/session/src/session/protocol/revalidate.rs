//! Replans prepared statements and portals when the catalog, the search path or the user changes.
//!
//! A statement is replanned after any catalog change that may affect it. As in PostgreSQL, its names and literals keep
//! their original meaning, unless the change invalidates the statement's [`Analysis`]. A portal keeps the search path
//! that was in effect at its Bind or DECLARE.

use std::sync::Arc;

use analyzer::{
    Analyzer, Parameters,
    deparse::{Deparser, Rows},
};
use catalog::{
    CatalogSnapshot, FenceOutcome,
    error::{SqlError, SqlResult},
    snapshot::SearchPathAndRole,
};
use memory::Allocated;
use syntax::{Command, parse_one};

use crate::{
    keyplan::KeyPlan,
    plan::{Analysis, PlanKind, PlanOptions, StatementPlan},
    session::{
        parts::StatementPreparer,
        state::{Portal, PortalResultDelivery, PreparedStatement, no_statement_error},
        transaction::as_of::explain_missing_table,
    },
};

/// Returns `catalog` as seen with the search path that was in effect at the portal's Bind or DECLARE. A query AS OF
/// SYSTEM TIME has no catalog at Bind, and so takes the path when it starts.
fn portal_catalog(portal: &Portal, catalog: &Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
    match portal.prepared.analysis.as_ref().map(|analysis| analysis.catalog.searched()) {
        Some(bound_path) if portal.plan.as_of.is_none() && !bound_path.has_same_path(catalog.searched()) => {
            Arc::new(catalog.seen_from(SearchPathAndRole { actor: catalog.searched().actor, ..bound_path.clone() }))
        }
        _ => Arc::clone(catalog),
    }
}

/// Returns a statement's text and command without its clause AS OF SYSTEM TIME.
pub(crate) fn without_as_of(prepared: &PreparedStatement) -> (&str, &Command) {
    match &prepared.command {
        Command::AsOf(_, command, text) => (text, command),
        command => (&prepared.sql, command),
    }
}

fn has_same_path(prepared: &PreparedStatement, catalog: &CatalogSnapshot) -> bool {
    prepared.analysis.as_ref().is_some_and(|analysis| analysis.catalog.searched().has_same_path(catalog.searched()))
}

/// After ALTER TYPE … RENAME VALUE, returns a prepared statement's text with the new enum labels in its literals.
/// Returns `None` if no label was renamed, or if the statement must be reanalysed anyway.
fn sql_with_renamed_enum_labels(prepared: &PreparedStatement, catalog: &CatalogSnapshot) -> Option<String> {
    let Analysis { catalog: before, session_snapshot, .. } = &**prepared.analysis.as_ref()?;
    if pg::Catalog::type_generation(&**before) == pg::Catalog::type_generation(catalog)
        || catalog.keeps_objects_of(before, pg::ObjectKind::Type)
        || catalog.invalidates_beside_labels(before, prepared.plan.dependencies())
    {
        return None;
    }

    // Analyse the text under the old catalog, where its labels exist, and print it with the names of the new one.
    let before = before.shared();
    let catalog = catalog.shared();
    let parameters =
        Parameters { types: prepared.declared.iter().map(|pg_type| pg_type.oid()).collect(), is_open: false };
    let parsed = pg::parse(&prepared.sql).ok()?.pop()?;
    let query = Analyzer::new(&before, session_snapshot).with_parameters(parameters).statement(parsed.node()).ok()?;

    let deparse = |names| Deparser::stored(names).analysed_under(&before).statement(&query, Rows::None).ok();
    deparse(&catalog).filter(|renamed| Some(renamed) != deparse(&before).as_ref())
}

impl StatementPreparer<'_> {
    /// Returns the prepared statement with this name, replanned if the search path has changed since it was analysed.
    /// Fails with 26000 if there is none.
    pub(crate) fn lookup_and_revalidate(&mut self, name: &str) -> SqlResult<Arc<PreparedStatement>> {
        let prepared = Arc::clone(self.statements.get(name).ok_or_else(|| no_statement_error(name))?);
        if !matches!(prepared.plan.kind, PlanKind::Key(_) | PlanKind::Query(_)) || prepared.plan.as_of.is_some() {
            return Ok(prepared);
        }

        let snapshot = self.access.snapshot();
        if has_same_path(&prepared, &snapshot) {
            return Ok(prepared);
        }
        self.access.transaction.check_not_failed()?;
        self.replan(&prepared, snapshot)
    }

    /// Replans the portal's statement if its plan is not valid for `snapshot` and its user.
    fn revalidate_portal(&mut self, portal: &mut Portal, snapshot: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        if portal.plan.is_valid(snapshot) && (portal.plan.as_of.is_none() || has_same_path(&portal.prepared, snapshot))
        {
            return Ok(());
        }
        if portal.prepared.unparsed {
            return self.replan_text_cached_statement(portal, snapshot);
        }

        let snapshot = portal_catalog(portal, snapshot);
        portal.plan = Arc::clone(&self.replan(&portal.prepared, snapshot)?.plan);
        Ok(())
    }

    /// Replans a portal for the executor if its key plan (direct key accesses) cannot be used. That is the case if:
    ///
    /// - the plan's index is newer than the transaction's snapshot,
    /// - a lookup by key could miss rows that the snapshot sees, for example after a table rewrite,
    /// - it is a read whose consumer takes Arrow batches, which the columnar engine may supply,
    /// - the portal is started at Bind ([`Portal::starts_at_bind`]), or
    /// - there is advice for the statement, or a setting disables the plan's kind of scan.
    ///
    /// The audit log needs the executor too if grants on columns may select its lines: a key plan asks for whole rows.
    fn replan_if_fast_path_unusable(&mut self, portal: &mut Portal, catalog: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let PlanKind::Key(plan) = &portal.plan.kind else { return Ok(()) };
        if portal.starts_at_bind || (portal.result_form != PortalResultDelivery::Rows && !plan.writes()) {
            return self.replan_for_executor(portal, catalog);
        }

        if self.access.settings.parsed.log.audit.has_role
            && !catalog.protection(&catalog::access::Securable::table(&plan.target().table)).columns.is_empty()
        {
            return self.replan_for_executor(portal, catalog);
        }

        let steering = self.access.settings.steering_for(catalog.configuration(), || portal.prepared.query_ids())?;
        if steering.is_active() && plan.is_ruled_out_by(&steering) {
            return self.replan_for_executor(portal, catalog);
        }

        let Some(open) = self.access.transaction.as_open_mut() else {
            return Ok(());
        };
        let Some(read_ts) = open.fixed_snapshot().filter(|_| !matches!(**plan, KeyPlan::Insert(_))) else {
            return Ok(());
        };

        let table = &plan.target().table;
        let is_newer =
            plan.index().is_some_and(|index| catalog.is_index_newer((table.id, index.descriptor.id), Some(read_ts)));
        if is_newer || self.access.transaction.key_lookup_may_miss_rows(std::slice::from_ref(table), catalog) {
            return self.replan_for_executor(portal, catalog);
        }
        Ok(())
    }

    /// Replaces a portal's key plan (direct key accesses) with a plan for the executor.
    pub(crate) fn replan_for_executor(&mut self, portal: &mut Portal, catalog: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let prepared = &portal.prepared;
        let catalog = portal_catalog(portal, catalog);
        let (sql, _) = without_as_of(prepared);

        let options = PlanOptions {
            declared: &prepared.declared,
            session_snapshot: &self.access.view().session_snapshot_in(Arc::clone(&catalog)),
        };
        let plan = self.node.planner.analyze(sql, &catalog, options)?;
        portal.plan = Arc::new(StatementPlan { as_of: portal.plan.as_of.clone(), ..plan });
        if prepared.unparsed {
            // The cached plan took the statement's literals as parameters. The new plan contains them as constants.
            portal.params.clear();
        }
        Ok(())
    }

    /// Replans a simple-protocol statement that was found in the cache by its text without literals.
    fn replan_text_cached_statement(&self, portal: &mut Portal, snapshot: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let sql = &portal.prepared.sql;
        let options = PlanOptions { declared: &[], session_snapshot: &self.access.view().session_snapshot() };
        portal.plan = Arc::new(self.node.planner.plan(sql, &parse_one(sql)?, snapshot, options)?);
        portal.params.clear();
        Ok(())
    }

    /// Replans a prepared statement, and updates it in the session's list. Fails with 0A000 if its result columns or
    /// parameter types would change.
    fn replan(
        &mut self,
        prepared: &Arc<PreparedStatement>,
        snapshot: Arc<CatalogSnapshot>,
    ) -> SqlResult<Arc<PreparedStatement>> {
        let dependencies = prepared.plan.dependencies();
        let current_session = self.access.view().session_snapshot_in(Arc::clone(&snapshot));
        let renamed_sql = sql_with_renamed_enum_labels(prepared, &snapshot);
        // Keep the first analysis while it is valid, so that names and literals keep their meaning.
        let is_valid =
            |analysis: &Arc<Analysis>| renamed_sql.is_some() || !snapshot.invalidates(&analysis.catalog, &dependencies);
        let valid_analysis = prepared.analysis.clone().filter(|_| prepared.plan.as_of.is_none()).filter(is_valid);
        let analysis = valid_analysis
            .unwrap_or_else(|| Arc::new(Analysis::new(Arc::clone(&snapshot), Arc::new(current_session.clone()), 0)));

        // While the first analysis holds, an object that has appeared earlier on the search path must not shadow one
        // that the statement uses.
        let version = snapshot.plan_version();
        let catalog = snapshot.without_later_namesakes(&analysis.catalog, &dependencies).map_or(snapshot, Arc::new);
        let session_snapshot =
            pg::SessionSnapshot { user: current_session.user, ..(*analysis.session_snapshot).clone() };
        let options = PlanOptions { declared: &prepared.declared, session_snapshot: &session_snapshot };
        let (sql, command) = without_as_of(prepared);
        let allocated = Allocated::from_now();
        let plan = match &renamed_sql {
            Some(sql) => self.node.planner.analyze(sql, &catalog, options),
            None => self.node.planner.plan(sql, command, &catalog, options),
        };
        let plan = match plan.map_err(|error| error.shifted(prepared.sql_offset)) {
            Err(error) if self.access.transaction.is_as_of() => return Err(explain_missing_table(error)),
            plan => plan?,
        };

        if !(prepared.simple || plan.same_result(&prepared.plan)) || plan.param_types != prepared.plan.param_types {
            return Err(SqlError::result_type_changed());
        }

        let memory = prepared.memory.replanned(allocated.bytes(), self.access.settings)?;
        let plan = Arc::new(StatementPlan { version, as_of: prepared.plan.as_of.clone(), ..plan });
        let replanned = Arc::new(PreparedStatement {
            plan,
            analysis: Some(analysis),
            memory,
            ..PreparedStatement::clone(prepared)
        });
        self.statements.replace(prepared, &replanned);
        Ok(replanned)
    }

    /// Revalidates the portal's plan against the current catalog, and tries to lock its tables. Returns that catalog
    /// and the outcome.
    pub(crate) fn revalidate_and_lock_tables(
        &mut self,
        portal: &mut Portal,
    ) -> SqlResult<(Arc<CatalogSnapshot>, FenceOutcome)> {
        let catalog = self.access.snapshot();
        self.revalidate_portal(portal, &catalog)?;
        self.replan_if_fast_path_unusable(portal, &catalog)?;

        portal.plan.check_privileges()?;
        if let PlanKind::Key(plan) = &portal.plan.kind {
            // A materialized view that was created WITH NO DATA cannot be read.
            plan.target().table.check_populated()?;
        }

        let outcome = self.access.transaction.try_fast_path_lock(portal.plan.locks(), &catalog, self.access.catalog)?;
        Ok((catalog, outcome))
    }
}
