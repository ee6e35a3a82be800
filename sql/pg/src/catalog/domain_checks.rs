//! rupg evaluates the checks of a domain by itself, so they would call its own `lower` and regular expressions, which know only ASCII.

use std::sync::OnceLock;

use rupg_analyze::{Expr, node};
use rupg_pgcatalog::builtin::SessionType;

/// Puts the replacements into an expression. They are registered before the first statement is analysed, so before any domain exists.
pub(crate) static REPLACE_CALLS: OnceLock<fn(&mut Expr)> = OnceLock::new();

/// Has the checks of a domain call the functions that FlareDB replaces.
pub(crate) fn use_overrides(known: &mut SessionType) {
    let (SessionType::Domain(domain), Some(replace_calls)) = (known, REPLACE_CALLS.get()) else { return };
    for (_, stored) in &mut domain.checks {
        // rupg reports an unreadable check when it evaluates it.
        let Ok(mut check) = node::read(stored) else { continue };
        replace_calls(&mut check);
        if let Ok(replaced) = node::write(&check) {
            *stored = replaced;
        }
    }
}
