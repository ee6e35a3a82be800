//! Tests of the checker of a bank's transfers.

use std::collections::BTreeMap;

use sim::check::ledger::{Ledger, Transfer, check_end, check_snapshot};

fn balances(values: &[u64]) -> BTreeMap<u64, u64> {
    values.iter().copied().enumerate().map(|(i, b)| (i as u64, b)).collect()
}
fn records(values: &[(u64, u64, u64, u64)]) -> BTreeMap<u64, Transfer> {
    values.iter().map(|&(id, from, to, amount)| (id, Transfer { from, to, amount })).collect()
}
fn ledger(acknowledged: &[u64], refused: &[u64], unknown: &[u64]) -> Ledger {
    let set = |ids: &[u64]| ids.iter().copied().collect();
    Ledger { acknowledged: set(acknowledged), refused: set(refused), unknown: set(unknown) }
}

#[test]
fn a_good_bank_passes() {
    check_snapshot(&balances(&[90, 110]), 2, 100).unwrap();
    let end = records(&[(1, 0, 1, 10)]);
    check_end(&ledger(&[1], &[2], &[3]), &end, &balances(&[90, 110]), 100).unwrap();
    check_end(&ledger(&[], &[2], &[1]), &end, &balances(&[90, 110]), 100).unwrap();
}

#[test]
fn half_a_transfer_is_found() {
    assert!(check_snapshot(&balances(&[90, 100]), 2, 100).is_err());
    assert!(check_snapshot(&balances(&[200]), 2, 100).is_err());
    assert!(check_end(&ledger(&[1], &[], &[]), &records(&[(1, 0, 1, 10)]), &balances(&[90, 100]), 100).is_err());
}

#[test]
fn lost_refused_and_foreign_transfers_are_found() {
    let none = records(&[]);
    assert!(check_end(&ledger(&[1], &[], &[]), &none, &balances(&[100, 100]), 100).is_err());
    let one = records(&[(1, 0, 1, 10)]);
    assert!(check_end(&ledger(&[], &[1], &[]), &one, &balances(&[90, 110]), 100).is_err());
    assert!(check_end(&ledger(&[], &[], &[]), &one, &balances(&[90, 110]), 100).is_err());
}

#[test]
fn a_lost_update_is_found() {
    // Two transfers each took 10 from account 0, but one debit overwrote the other, so the sum is too high.
    assert!(check_snapshot(&balances(&[90, 110, 110]), 3, 100).is_err());
    // A transfer whose record is missing is still detected, because the balances do not match the records.
    let one = records(&[(1, 0, 1, 10)]);
    assert!(check_end(&ledger(&[1], &[], &[2]), &one, &balances(&[80, 110, 110]), 100).is_err());
}
