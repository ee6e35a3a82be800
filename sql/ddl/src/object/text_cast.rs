//! Refuses a new cast to `text` that an existing definition would not follow. In PostgreSQL, `||` and `quote_literal`
//! in a check or an index key use it from then on, while here they keep their meaning.

use std::sync::Arc;

use analyzer::{Analyzer, ExpressionScope, Place, table::type_cast_to_text};
use catalog::{
    CatalogSnapshot, TableDescriptor,
    error::{SqlError, SqlResult},
};
use pg::{
    ObjectKind, SessionSnapshot,
    binding::TextKind,
    catalog::{Cast, CastMethod, Catalog, Definition, Row, StoredSql, with_current},
    oid,
    tree::Expr,
};

/// Fails with 0A000 if `definition` is a cast function to `text`, and an expression of a table, a domain or a trigger
/// in `catalog` casts a value of its source type without saying so.
pub(super) fn check_unused(catalog: &CatalogSnapshot, definition: &Definition) -> SqlResult<()> {
    let is_relevant = |cast: &&Arc<Cast>| cast.target == oid::TEXT && matches!(cast.method, CastMethod::Function(_));
    let Some(cast) = definition.first::<Cast>().filter(is_relevant) else { return Ok(()) };

    let shared = catalog.shared();
    let mut is_cast =
        |part: &Expr, _: usize| type_cast_to_text(part).filter(|ty| shared.base_type(*ty, -1).0 == cast.source);
    let mut check = |name: &str, exprs: Vec<Expr>| {
        if exprs.iter().all(|expr| expr.find(0, &mut is_cast).is_none()) {
            return Ok(());
        }
        let feature =
            format!("a cast to text that changes what || or quote_literal gives in the definition of \"{name}\"");
        Err(SqlError::unsupported(feature).with_hint("Create the cast first, or write the definition with ::text."))
    };

    for table in catalog.tables() {
        check(&table.name, table_expressions(catalog, table))?;
    }
    for object in catalog.of_kind(ObjectKind::Type).chain(catalog.of_kind(ObjectKind::Trigger)) {
        let Ok(definition) = catalog.definition_of(object.id) else { continue };
        let exprs = with_current(&shared, || definition.rows.iter().flat_map(|row| conditions(&shared, row)).collect());
        check(&object.name, exprs)?;
    }
    Ok(())
}

/// Returns the expressions of a table. One that cannot be read fails at each use anyway, and is left out.
fn table_expressions(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Vec<Expr> {
    let mut copy = table.clone();
    let texts = copy.texts_mut().into_iter().filter(|(kind, _)| *kind != TextKind::Index);
    texts.flat_map(|(kind, text)| catalog.analyze_stored(table, (kind, text)).unwrap_or_default()).collect()
}

/// Returns the condition of a trigger, or the checks and the default of a domain.
fn conditions(catalog: &Arc<dyn Catalog>, row: &Row) -> Vec<Expr> {
    let session = SessionSnapshot::without_path();
    let analyze = |sql: &StoredSql, place: Place, scope: ExpressionScope<'_>| {
        Analyzer::new(catalog, &session)
            .stored(sql, |analyzer| analyzer.standalone(sql.node()?, place, scope, None))
            .ok()
    };

    match row {
        Row::Trigger(trigger) if let Some(table) = catalog.relation(trigger.relation) => {
            let scope = ExpressionScope::OldAndNew(&table);
            trigger.condition.iter().filter_map(|sql| analyze(sql, Place::TriggerWhen, scope)).collect()
        }
        Row::Type(row) if let Some(domain) = row.domain() => {
            let scope = ExpressionScope::Domain { ty: domain.base, typmod: domain.typmod, collation: row.collation };
            let checks = domain.constraints.iter().filter_map(|constraint| constraint.check.as_ref());
            checks.chain(&domain.default).filter_map(|sql| analyze(sql, Place::DomainCheck, scope)).collect()
        }
        _ => Vec::new(),
    }
}
