//! The calls of the analyser that the crate `pg` makes through a catalog: see [`Analysis`].

use std::sync::Arc;

use analyzer::{Analyzer, ExpressionScope, Place};
use pg::{
    SessionSnapshot,
    catalog::{Analysis, Catalog, DomainCheck, Function},
    tree::{Expr, Query},
};

use crate::CatalogSnapshot;

fn analyze_checks(catalog: &Arc<dyn Catalog>, domain: u32) -> pg::Result<Arc<[DomainCheck]>> {
    let row = catalog.type_of(domain);
    let Some(domain) = row.as_ref().and_then(|row| row.domain()) else { return Ok(Arc::new([])) };

    let session = SessionSnapshot::without_path();
    let mut checks = catalog.domain_checks(domain.base)?.to_vec();
    let mut constraints = Vec::from_iter(
        domain.constraints.iter().filter_map(|constraint| Some((&constraint.name, constraint.check.as_ref()?))),
    );
    constraints.sort_by_key(|(name, _)| *name);

    // As in PostgreSQL, VALUE has the collation of the base type, whatever the domain's COLLATE clause says.
    let ty = domain.base;
    let typmod = domain.typmod;
    let collation = catalog.type_of(domain.base).map_or(0, |base| base.collation);
    for (name, check) in constraints {
        let mut analyzer = Analyzer::new(catalog, &session);
        let scope = ExpressionScope::Domain { ty, typmod, collation };
        let condition =
            analyzer.stored(check, |analyzer| analyzer.standalone(check.node()?, Place::DomainCheck, scope, None))?;
        checks.push(DomainCheck { name: name.clone(), condition: analyzer.finish_expression(condition)? });
    }
    Ok(checks.into())
}

impl Analysis for CatalogSnapshot {
    fn domain_checks(&self, domain: u32) -> pg::Result<Arc<[DomainCheck]>> {
        let Some(slot) = self.object(domain).and_then(|_| self.definitions.slot(domain).ok()) else {
            return Ok(Arc::new([]));
        };
        self.check_readable(domain)?;
        if self.type_of(domain).is_none_or(|row| row.domain().is_none()) {
            return Ok(Arc::new([]));
        }

        let generation = self.type_generation();
        if let Some((_, checks)) = slot.checks.lock().as_ref().filter(|(valid_for, _)| *valid_for == generation) {
            return Ok(Arc::clone(checks));
        }

        let checks = self.with_shared(|catalog| analyze_checks(catalog, domain))?;
        *slot.checks.lock() = Some((generation, Arc::clone(&checks)));
        Ok(checks)
    }

    fn function_body(
        &self,
        function: &Function,
        argument_types: &[u32],
        session: &SessionSnapshot,
    ) -> pg::Result<Vec<Query>> {
        self.with_shared(|catalog| Analyzer::new(catalog, session).function_body(function, argument_types))
    }

    fn default_arguments(&self, function: &Function) -> pg::Result<Vec<Expr>> {
        let session = SessionSnapshot::without_path();
        self.with_shared(|catalog| {
            let mut analyzer = Analyzer::new(catalog, &session);
            let defaults = analyzer.default_arguments(function)?;
            defaults.into_iter().map(|default| analyzer.finish_expression(default)).collect()
        })
    }

    fn parse_type(&self, text: &str, session: &SessionSnapshot) -> pg::Result<(u32, i32)> {
        let name = pg::parsed::type_name(text)?;
        self.with_shared(|catalog| Analyzer::new(catalog, session).type_name(&name))
    }
}
