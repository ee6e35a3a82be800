//! rupg evaluates the checks of a domain by itself, so they would call its own `lower` and regular expressions, which know only ASCII.

use rupg_analyze::node;
use rupg_pgcatalog::builtin::SessionType;

use crate::own;

/// Has the checks of a domain call the functions that FlareDB replaces.
pub(crate) fn use_overrides(known: &mut SessionType) {
    let SessionType::Domain(domain) = known else { return };
    for (_, stored) in &mut domain.checks {
        // rupg reports an unreadable check when it evaluates it.
        let Ok(mut check) = node::read(stored) else { continue };
        own::replace_calls(&mut check);
        if let Ok(replaced) = node::write(&check) {
            *stored = replaced;
        }
    }
}
