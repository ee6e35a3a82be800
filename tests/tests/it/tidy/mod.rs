//! The repository's coding rules, enforced as tests.
//!
//! Each rule collects all of its violations, so that one run reports them all.

mod arrows;
mod circles;
mod documents;
mod features;
mod paths;
mod purity;
mod sizes;
mod spawns;
mod style;
mod targets;
mod third_party;
mod words;

/// Fails if there are any findings, listing one per line.
fn none(rule: &str, findings: Vec<String>) {
    assert!(findings.is_empty(), "{rule}:\n  {}", findings.join("\n  "));
}
