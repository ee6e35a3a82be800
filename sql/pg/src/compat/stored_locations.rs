//! Strips the source locations from stored defaults and checks. The rupg library keeps their offsets in the defining
//! statement. When another statement embeds such an expression, those offsets would make it look like part of that
//! statement's text.

use rupg_analyze::node;
use rupg_catalog::Catalog;
use rupg_common::Result;

/// Removes the source locations from all stored expressions, as PostgreSQL does on reading them.
pub(crate) fn remove(catalog: &mut Catalog) -> Result<()> {
    catalog.change_stored_exprs(&mut |stored, _| {
        let Ok(mut expr) = node::read(stored) else { return Ok(None) };
        expr.each_mut(0, &mut |part, _| {
            part.location = None;
            false
        });
        node::write(&expr).map(Some)
    })
}
