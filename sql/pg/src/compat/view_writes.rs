//! rupg requires a view to be writable already when a rule or a BEGIN ATOMIC body that writes it is defined. PostgreSQL
//! checks only when the write runs.
//!
//! The view may therefore rely on rules, or get its triggers later, as it does in a dump.

use rupg_catalog::{Catalog, NewTrigger, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD, TRIGGER_ROW, TRIGGER_UPDATE};
use rupg_common::Result;

/// Returns a copy of the catalog in which every view has an INSTEAD OF trigger, so that the analyser accepts writes to
/// any view. The copy is used only for analysis.
pub(crate) fn with_writable_views(catalog: &Catalog) -> Result<Catalog> {
    let mut copy = catalog.clone();
    let kind = TRIGGER_INSTEAD | TRIGGER_ROW | TRIGGER_INSERT | TRIGGER_UPDATE | TRIGGER_DELETE;
    for view in catalog.relations().filter(|relation| relation.view.is_some()) {
        copy.create_trigger(NewTrigger { relation: view.oid, kind, ..NewTrigger::default() }, true, &[])?;
    }
    Ok(copy)
}
