//! Keeps the plans of prepared statements and portals in step with the catalog, the search path and the user.
//!
//! A plan is made again after any change of the catalog. The statement's meaning changes less often, as in PostgreSQL: while its
//! [`Analysis`] is valid, names mean the same objects and literals the same values. A portal keeps the search path of its Bind or DECLARE.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    snapshot::Searched,
};

use super::{
    Session,
    plan::{PlanKind, StatementPlan},
    portal::{Portal, Prepared, no_statement},
};
use crate::statement::parse_one;

/// What a statement's names and literals were resolved with.
#[derive(Debug)]
pub(super) struct Analysis {
    pub catalog: Arc<CatalogSnapshot>,
    pub facts: pg::Facts,
}

impl StatementPlan {
    /// The oids of the relations and functions that the statement names.
    pub(super) fn dependencies(&self) -> BTreeSet<u32> {
        match &self.kind {
            PlanKind::Key(plan) => BTreeSet::from([pg::oids::oid_of(plan.target().table.id)]),
            PlanKind::Rows(plan) => plan.parts.iter().flat_map(|part| part.statement.named_objects()).collect(),
            _ => BTreeSet::new(),
        }
    }

    /// Whether a partition of one of its tables was attached or detached between its planning and `catalog`.
    fn has_other_partitions(&self, catalog: &CatalogSnapshot) -> bool {
        let PlanKind::Rows(plan) = &self.kind else { return false };
        let mut versions = self.tables.iter().filter_map(|(id, _)| plan.catalog.by_id(*id).zip(catalog.by_id(*id)));
        versions.any(|(old, new)| !old.family.has_same_children(&new.family))
    }
}

/// `catalog` with the search path of the portal's Bind or DECLARE.
fn portal_catalog(portal: &Portal, catalog: &Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
    match portal.prepared.analysis.as_ref().map(|analysis| analysis.catalog.searched()) {
        Some(own) if !own.has_same_path(catalog.searched()) => {
            Arc::new(catalog.seen_from(Searched { actor: catalog.searched().actor, ..own.clone() }))
        }
        _ => Arc::clone(catalog),
    }
}

impl Session {
    /// The prepared statement of this name, resolved by the session's present search path. 26000 if there is none.
    pub(super) fn statement(&mut self, name: &str) -> SqlResult<Arc<Prepared>> {
        let prepared = Arc::clone(self.statements.get(name).ok_or_else(|| no_statement(name))?);
        if !matches!(prepared.plan.kind, PlanKind::Key(_) | PlanKind::Rows(_)) {
            return Ok(prepared);
        }
        let snapshot = self.snapshot();
        match &prepared.analysis {
            Some(analysis) if analysis.catalog.searched().has_same_path(snapshot.searched()) => Ok(prepared),
            _ => self.transaction.check().and_then(|()| self.replan(&prepared, snapshot)),
        }
    }

    /// DISCARD PLANS: each prepared statement is analysed again at its next use.
    pub(super) fn discard_plans(&mut self) {
        self.statements.values_mut().for_each(|prepared| Arc::make_mut(prepared).analysis = None);
    }

    /// Makes the portal's plan one for `snapshot` and its user.
    pub(super) fn revalidate(&mut self, portal: &mut Portal, snapshot: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let actor = snapshot.searched().actor;
        if portal.plan.version == snapshot.version && !snapshot.private && portal.plan.actor == actor {
            return Ok(());
        }
        // A cursor reads the partitions that it has locked at DECLARE.
        if self.transaction.open().is_some_and(|open| open.reading.is_some())
            && portal.plan.has_other_partitions(snapshot)
        {
            return Ok(());
        }
        if portal.prepared.unparsed {
            return self.replan_by_shape(portal, snapshot);
        }
        let snapshot = portal_catalog(portal, snapshot);
        portal.plan = Arc::clone(&self.replan(&portal.prepared, snapshot)?.plan);
        Ok(())
    }

    /// Replaces a key plan by an index that is newer than the statement's snapshot. The row engine chooses its indexes when it runs.
    pub(super) fn avoid_newer_index(&mut self, portal: &mut Portal, catalog: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let plan = match (&portal.plan.kind, &portal.plan.short) {
            (PlanKind::Key(plan), _) => &**plan,
            (_, Some(short)) => &short.read,
            _ => return Ok(()),
        };
        let Some(index) = plan.index().filter(|_| portal.plan.as_of.is_none()) else { return Ok(()) };
        let read_ts = self.transaction.open().and_then(|open| open.fixed_snapshot());
        if catalog.is_index_newer((plan.target().table.id, index.descriptor.id), read_ts) {
            let (prepared, catalog) = (&portal.prepared, portal_catalog(portal, catalog));
            let facts = self.facts_in(Arc::clone(&catalog));
            let options = self.said(&prepared.declared, &facts);
            portal.plan = Arc::new(self.gateway.planner().rows(&prepared.sql, &catalog, options, None)?);
            if prepared.unparsed {
                // The literals stand in the text.
                portal.params.clear();
            }
        }
        Ok(())
    }

    /// Plans a statement of the simple protocol again whose literals have become parameters.
    fn replan_by_shape(&self, portal: &mut Portal, snapshot: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        let (planner, sql) = (self.gateway.planner(), &portal.prepared.sql);
        planner.learn(sql, snapshot);
        (portal.plan, portal.params) = match planner.simple(sql, snapshot, &self.settings.format) {
            Some(ready) => (ready.plan, ready.params),
            None => {
                (Arc::new(planner.plan(sql, &parse_one(sql)?, snapshot, self.said(&[], &self.facts()))?), Vec::new())
            }
        };
        Ok(())
    }

    /// Plans a statement again, and keeps the result under the statement's name. 0A000 when its columns or parameters have changed.
    fn replan(&mut self, prepared: &Arc<Prepared>, snapshot: Arc<CatalogSnapshot>) -> SqlResult<Arc<Prepared>> {
        let (used, now) = (prepared.plan.dependencies(), self.facts_in(Arc::clone(&snapshot)));
        let valid = prepared.analysis.clone().filter(|analysis| !snapshot.invalidates(&analysis.catalog, &used));
        let analysis =
            valid.unwrap_or_else(|| Arc::new(Analysis { catalog: Arc::clone(&snapshot), facts: now.clone() }));
        let version = snapshot.plan_version();
        let catalog = snapshot.without_later_namesakes(&analysis.catalog, &used).map_or(snapshot, Arc::new);
        let facts = pg::Facts { user: now.user, ..analysis.facts.clone() };
        let options = self.said(&prepared.declared, &facts);
        let plan = self.gateway.planner().plan(&prepared.sql, &prepared.command, &catalog, options)?;
        if !(prepared.simple || plan.same_result(&prepared.plan)) || plan.param_types != prepared.plan.param_types {
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cached plan must not change result type"));
        }
        let plan = Arc::new(StatementPlan { version, ..plan });
        let replanned = Arc::new(Prepared { plan, analysis: Some(analysis), ..Prepared::clone(prepared) });
        if let Some(kept) = self.statements.values_mut().find(|kept| Arc::ptr_eq(kept, prepared)) {
            *kept = Arc::clone(&replanned);
        }
        Ok(replanned)
    }
}
