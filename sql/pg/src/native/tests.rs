use std::collections::BTreeSet;

use super::*;

#[test]
fn no_symbol_has_two_entries() {
    let mut seen = BTreeSet::new();
    let symbols = AREAS.into_iter().flatten().flat_map(|entry| entry.symbols.split_whitespace());
    let repeated = Vec::from_iter(symbols.filter(|symbol| !seen.insert(*symbol)));
    assert!(repeated.is_empty(), "{repeated:?}");
}
