//! rupg stores defaults and checks with their locations in the defining statement. In another statement they then look like its own text.

use rupg_analyze::node;
use rupg_catalog::Catalog;
use rupg_common::Result;

/// Removes those locations, as PostgreSQL does when it reads a stored expression. Only the bits of `marks` stay.
pub(crate) fn remove(catalog: &mut Catalog, marks: usize) -> Result<()> {
    catalog.change_stored_exprs(&mut |stored, _| {
        let Ok(mut expr) = node::read(stored) else { return Ok(None) };
        expr.each_mut(0, &mut |part, _| {
            part.location = part.location.map(|location| location & marks).filter(|mark| *mark != 0);
            false
        });
        node::write(&expr).map(Some)
    })
}
