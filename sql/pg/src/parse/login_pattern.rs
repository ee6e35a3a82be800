//! Takes a role's name out of an external identity, with the regular expression of a user map (manual, 20.2).
//!
//! Which text a group captures depends on the matcher: PostgreSQL's prefers the longest alternative, and most others
//! the first.

use regexp::{Locale, Occurrence, Options, Pattern};

/// The longest identity that is searched, in bytes. Nothing can cancel the search.
const MAX_IDENTITY_BYTES: usize = 1024;

/// Returns what the first group of `pattern` captures in `identity`; `None` if there is no match, or the pattern is
/// invalid. The pattern must have no back reference, which could take exponential time.
pub fn first_group(pattern: &str, identity: &str) -> Option<String> {
    if identity.len() > MAX_IDENTITY_BYTES {
        return None;
    }
    let pattern = Pattern { source: pattern, options: Options::new(Locale::Ascii), check: |_, _| Ok(()) };
    let has_group = pattern.group_count().ok()? > 0;
    let group = pattern.find(identity, Occurrence::FIRST, 1).ok()?.filter(|_| has_group)?;
    Some(identity[group].to_owned())
}
