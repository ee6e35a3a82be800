//! The bank checker: money must be neither created nor lost.
//!
//! Every transfer writes a record (id, from, to, amount) in the same transaction. Three things must hold. In every
//! snapshot, the balances add up to the initial total. At the end, the balances match the records. And the records
//! include every acknowledged transfer and no refused one; transfers of unknown outcome are optional.

use std::collections::{BTreeMap, BTreeSet};

/// Moves `amount` from one account to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The account that is debited.
    pub from: u64,
    /// The account that is credited.
    pub to: u64,
    /// The amount of money moved.
    pub amount: u64,
}

/// The outcome of each transfer, as its client saw it.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The ids of the transfers whose commit was acknowledged.
    pub acknowledged: BTreeSet<u64>,
    /// The ids of the transfers that certainly did not commit.
    pub refused: BTreeSet<u64>,
    /// The ids of the transfers whose commit response was lost.
    pub unknown: BTreeSet<u64>,
}

/// Checks that one snapshot has all accounts, and that their balances add up to the initial total.
pub fn check_snapshot(balances: &BTreeMap<u64, u64>, accounts: u64, initial: u64) -> Result<(), String> {
    let total: u64 = balances.values().sum();
    if balances.len() as u64 != accounts || total != accounts * initial {
        return Err(format!(
            "{} accounts hold {total}, should be {accounts} with {}: {balances:?}",
            balances.len(),
            accounts * initial
        ));
    }
    Ok(())
}

/// Checks the final state. `records` and `balances` must come from one snapshot taken after the last transfer.
pub fn check_end(
    ledger: &Ledger,
    records: &BTreeMap<u64, Transfer>,
    balances: &BTreeMap<u64, u64>,
    initial: u64,
) -> Result<(), String> {
    if let Some(id) = ledger.acknowledged.iter().find(|id| !records.contains_key(id)) {
        return Err(format!("transfer {id} was acknowledged and is lost"));
    }
    if let Some(id) = ledger.refused.iter().find(|id| records.contains_key(id)) {
        return Err(format!("transfer {id} was refused and is there"));
    }
    let is_unaccounted = |id: &&u64| !ledger.acknowledged.contains(id) && !ledger.unknown.contains(id);
    if let Some(id) = records.keys().find(is_unaccounted) {
        return Err(format!("transfer {id} is there and nobody committed it"));
    }

    let mut expected: BTreeMap<u64, i128> = balances.keys().map(|&a| (a, i128::from(initial))).collect();
    for transfer in records.values() {
        *expected.entry(transfer.from).or_default() -= i128::from(transfer.amount);
        *expected.entry(transfer.to).or_default() += i128::from(transfer.amount);
    }

    for (account, balance) in balances {
        if expected[account] != i128::from(*balance) {
            return Err(format!("account {account} holds {balance}, its transfers say {}", expected[account]));
        }
    }
    Ok(())
}
