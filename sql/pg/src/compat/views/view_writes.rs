//! Allows defining a rule or a BEGIN ATOMIC body that writes to a view which is not writable yet. The rupg library
//! checks writability at definition, but PostgreSQL only when the write runs.
//!
//! The view may be writable through rules, or get its INSTEAD OF triggers later, as when a dump is restored.

use rupg_catalog::{
    Catalog, NewRule, NewTrigger, Rule, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD, TRIGGER_ROW, TRIGGER_UPDATE,
};
use rupg_common::Result;

/// The `tgtype` of a trigger that replaces every write to a view.
const ALL_WRITES: i16 = TRIGGER_INSTEAD | TRIGGER_ROW | TRIGGER_INSERT | TRIGGER_UPDATE | TRIGGER_DELETE;

/// Returns a copy of the catalog in which every view has an INSTEAD OF trigger, so that the analyser accepts writes to
/// any view. The copy is used only for analysis.
pub(crate) fn with_writable_views(catalog: &Catalog) -> Result<Catalog> {
    let mut copy = catalog.clone();

    for view in catalog.relations().filter(|relation| relation.view.is_some()) {
        copy.create_trigger(NewTrigger { relation: view.oid, kind: ALL_WRITES, ..NewTrigger::default() }, true, &[])?;
    }
    Ok(copy)
}

/// Returns a copy of the catalog in which no rule fires, and in which the views with rules are writable. The analyser
/// then accepts a write whose rules are applied later, as in a function's body. The copy is used only for analysis.
pub(crate) fn without_rules(catalog: &Catalog) -> Result<Catalog> {
    const NO_EVENT: u8 = 0;
    let mut copy = catalog.clone();
    for rule in catalog.rules().filter(|rule| catalog.view_of_rule(rule.oid).is_none()) {
        let Rule { name, relation, instead, qualified, text, path, .. } = rule.clone();
        copy.create_rule(NewRule { name, relation, event: NO_EVENT, instead, qualified, text, path }, true, &[], &[])?;
        if instead && catalog.relation(relation).is_some_and(|relation| relation.view.is_some()) {
            copy.create_trigger(NewTrigger { relation, kind: ALL_WRITES, ..NewTrigger::default() }, true, &[])?;
        }
    }
    Ok(copy)
}
