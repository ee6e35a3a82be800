use std::collections::BTreeSet;

use super::*;
use crate::{Runtime, SessionSnapshot, SqlState, catalog::builtin::own_rows, functions::overrides};

#[test]
fn no_symbol_has_two_entries() {
    let mut seen = BTreeSet::new();
    let symbols = AREAS.into_iter().flatten().flat_map(|entry| entry.symbols.split_whitespace());
    let repeated = Vec::from_iter(symbols.filter(|symbol| !seen.insert(*symbol)));
    assert!(repeated.is_empty(), "{repeated:?}");
}

#[test]
fn each_native_function_has_a_known_cost() {
    let is_native = |oid: u32| {
        let has_kernel =
            crate::functions::compat::kernels::for_function(oid).is_some() || body(oid).set_kernel.is_some();
        has_kernel || overrides::is_replaced(oid) || overrides::is_override(oid)
    };
    let rows = builtin::procs().iter().chain(own_rows()).filter(|row| row.kind == b'f' && is_native(row.oid));
    let unknown = rows.filter_map(|row| catalog::function(row.oid)).filter(|row| matches!(cost_of(row), Cost::Unknown));

    let mut symbols = BTreeSet::from_iter(unknown.map(|row| symbol_of(&row).to_owned()));
    symbols.extend(crate::extensions::native_symbols().filter(|symbol| listed(symbol).is_none()).map(str::to_owned));
    assert!(symbols.is_empty(), "read these functions, and give each an entry: {symbols:?}");
}

#[test]
fn a_function_without_an_entry_takes_only_small_arguments() {
    let snapshot = SessionSnapshot::default();
    let session = &Runtime::without_catalog(&snapshot);
    let call = Call { session, args: &[], ret: 0, variadic: false, want: None };
    let refusal = |argument: Value| Cost::default().admit(&call, &[argument]).err().map(|error| error.state());

    assert_eq!(refusal(Value::Text("a".repeat(1000))), None);
    assert_eq!(refusal(Value::Text("a".repeat(100_000))), Some(SqlState::PROGRAM_LIMIT_EXCEEDED));
    assert_eq!(refusal(Value::Int4(-100_000)), Some(SqlState::PROGRAM_LIMIT_EXCEEDED));
}
