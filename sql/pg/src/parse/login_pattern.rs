//! Takes a role's name out of an external identity, with the regular expression of a user map (manual, 20.2).
//!
//! Which text a group captures depends on the matcher: PostgreSQL's prefers the longest alternative, and most others
//! the first.

/// The longest identity that is searched, in bytes. The library's matcher takes more than linear time.
const MAX_IDENTITY_BYTES: usize = 1024;

/// Returns what the first group of `pattern` captures in `identity`; `None` if there is no match, or the pattern is
/// invalid. The caller must have bounded the nesting of `pattern`.
pub fn first_group(pattern: &str, identity: &str) -> Option<String> {
    if identity.len() > MAX_IDENTITY_BYTES {
        return None;
    }
    rupg_func::auth_search(pattern, identity).ok()??.group
}
