//! rupg stores defaults and checks with their locations in the defining statement. In another statement they then look like its own text.

use rupg_analyze::node;
use rupg_catalog::Catalog;
use rupg_common::Result;

/// Removes those locations, as PostgreSQL does when it reads a stored expression.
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
