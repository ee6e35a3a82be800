//! Makes the CHECK constraints of domains call FlareDB's versions of built-in functions. The rupg library evaluates
//! these constraints itself, and its own `lower` and regular expressions handle only ASCII.

use std::sync::OnceLock;

use rupg_analyze::{Expr, node};
use rupg_pgcatalog::builtin::SessionType;

use crate::AnalyzerCatalog;

/// The hook that replaces the rupg library's built-in functions in a check of the domain with this oid, and applies
/// its collations. It is set before the first statement is analysed, and so before any domain exists.
pub(crate) static REPLACE_CALLS: OnceLock<fn(&mut Expr, u32, &AnalyzerCatalog)> = OnceLock::new();

/// Rewrites a domain's checks to call FlareDB's replacement functions.
pub(crate) fn use_overrides(session_type: &mut SessionType, names: &AnalyzerCatalog) {
    let (SessionType::Domain(domain), Some(replace_calls)) = (session_type, REPLACE_CALLS.get()) else { return };
    for (_, stored) in &mut domain.checks {
        // Skip a check that cannot be deserialized; the rupg library reports the error when it evaluates the check.
        let Ok(mut check) = node::read(stored) else { continue };
        replace_calls(&mut check, domain.rows.oid, names);
        if let Ok(replaced) = node::write(&check) {
            *stored = replaced;
        }
    }
}
