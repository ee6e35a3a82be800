//! Allows defining a rule or a BEGIN ATOMIC body that writes to a view which is not writable yet. The rupg library
//! checks writability at definition, but PostgreSQL only when the write runs.
//!
//! The view may be writable through rules, or get its INSTEAD OF triggers later, as when a dump is restored.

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
