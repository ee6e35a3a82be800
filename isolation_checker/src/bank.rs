//! The bank checker: transfers between accounts must neither create nor lose money.
//!
//! Every transfer writes a ledger record in the same transaction. Every read of all balances must add up to the initial
//! total, and a ledger read in the same transaction must explain each balance. A ledger must contain every transfer
//! that was acknowledged before the read began, and no failed one. Transfers with an unknown outcome are optional.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Accounts, Anomaly, Kind, Operation, Outcome, Transaction, Transfer, show};

/// Returns all anomalies of a bank history.
pub fn check(transactions: &[Transaction], accounts: Accounts) -> Vec<Anomaly> {
    let requested_transfers = RequestedTransfers::new(transactions);
    let mut anomalies = Vec::new();
    for (at, transaction) in transactions.iter().enumerate().filter(|(_, t)| t.outcome == Outcome::Ok) {
        let mut say = |kind, description: String| {
            anomalies.push(Anomaly::new(kind, format!("{description}\n{}", show::format_transaction(at, transaction))));
        };
        let mut ledger: Option<&[Transfer]> = None;
        for operation in &transaction.operations {
            match operation {
                Operation::Ledger(transfers) => {
                    requested_transfers.check_snapshot(transaction.invoked_ns, transfers, &mut say);
                    ledger = Some(transfers);
                }
                Operation::Balances(balances) => check_balances(accounts, balances, ledger, &mut say),
                _ => {}
            }
        }
    }
    anomalies
}

fn check_balances(
    accounts: Accounts,
    balances: &[i64],
    ledger: Option<&[Transfer]>,
    say: &mut impl FnMut(Kind, String),
) {
    let sum: i128 = balances.iter().map(|&balance| i128::from(balance)).sum();
    let expected = i128::from(accounts.count) * i128::from(accounts.initial);
    if balances.len() as u64 != accounts.count || sum != expected {
        let count = balances.len();
        let should = accounts.count;
        say(Kind::WrongSum, format!("{count} accounts hold {sum}, should be {should} with {expected}"));
    }

    let Some(ledger) = ledger else { return };
    let mut moved: BTreeMap<u64, i128> = BTreeMap::new();
    for transfer in ledger {
        *moved.entry(transfer.from).or_default() -= i128::from(transfer.amount);
        *moved.entry(transfer.to).or_default() += i128::from(transfer.amount);
    }

    for (account, &balance) in (0..).zip(balances) {
        let ledger_balance = i128::from(accounts.initial) + moved.get(&account).copied().unwrap_or(0);
        if ledger_balance != i128::from(balance) {
            say(Kind::WrongSum, format!("account {account} holds {balance}, its transfers say {ledger_balance}"));
        }
    }
}

/// The transfers that clients requested.
struct RequestedTransfers {
    /// The outcome, return time (ns) and content of each transfer, by id.
    transfers: BTreeMap<u64, (Outcome, u64, Transfer)>,
}

impl RequestedTransfers {
    fn new(transactions: &[Transaction]) -> RequestedTransfers {
        let mut transfers = BTreeMap::new();
        for transaction in transactions {
            for operation in &transaction.operations {
                if let Operation::Transfer(transfer) = operation {
                    transfers.insert(transfer.id, (transaction.outcome, transaction.returned_ns, *transfer));
                }
            }
        }
        RequestedTransfers { transfers }
    }

    fn check_snapshot(&self, since_ns: u64, ledger: &[Transfer], say: &mut impl FnMut(Kind, String)) {
        let mut ledger_ids = BTreeSet::new();
        for transfer in ledger {
            let id = transfer.id;
            if !ledger_ids.insert(id) {
                say(Kind::Duplicate, format!("transfer {id} is there twice"));
            }
            match self.transfers.get(&id) {
                Some((Outcome::Fail, ..)) => say(Kind::G1a, format!("transfer {id} failed and is there")),
                Some((_, _, requested)) if requested == transfer => {}
                _ => say(Kind::FromNowhere, format!("transfer {id} is there as nobody asked for it: {transfer:?}")),
            }
        }

        for (id, (outcome, returned_ns, _)) in &self.transfers {
            if *outcome == Outcome::Ok && *returned_ns < since_ns && !ledger_ids.contains(id) {
                say(Kind::Lost, format!("transfer {id} was acknowledged at {returned_ns} and is not there"));
            }
        }
    }
}
