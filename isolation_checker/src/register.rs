//! The register checker: each key holds one value, accessed by single statements, and must be linearizable.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    Anomaly, Kind, MalformedHistory, Operation, Outcome, Transaction,
    linearizable::{self, Action},
    show,
};

/// Returns the anomalies of all registers: reads of unwritten or failed values, and linearizability violations.
///
/// # Errors
/// Fails if one value was written twice to the same register, or if 0 was written. The value 0 is reserved for a
/// register that has never been written.
pub fn check(transactions: &[Transaction]) -> Result<Vec<Anomaly>, MalformedHistory> {
    let mut registers: BTreeMap<u64, Vec<linearizable::Operation>> = BTreeMap::new();
    let mut writers: BTreeMap<(u64, u64), usize> = BTreeMap::new();
    for (at, transaction) in transactions.iter().enumerate() {
        for operation in &transaction.operations {
            if let Operation::Write(key, value) = *operation {
                let first = writers.insert((key, value), at).or((value == 0).then_some(at));
                if let Some(first) = first {
                    return Err(MalformedHistory::WrittenTwice { key, value, first, second: at });
                }
            }
            registers.entry(key_of(operation)).or_default().extend(to_register_operation(transaction, operation));
        }
    }

    let mut anomalies = Vec::new();
    for (at, transaction) in transactions.iter().enumerate().filter(|(_, t)| t.outcome == Outcome::Ok) {
        for operation in &transaction.operations {
            let Operation::Read(key, Some(value)) = *operation else { continue };
            let Some(&writer) = writers.get(&(key, value)) else {
                let story =
                    format!("nobody wrote {value} to register {key}\n{}", show::format_transaction(at, transaction));
                anomalies.push(Anomaly::new(Kind::FromNowhere, story));
                continue;
            };

            if transactions[writer].outcome == Outcome::Fail {
                let write = show::format_transaction(writer, &transactions[writer]);
                let read = show::format_transaction(at, transaction);
                let story = format!("{value} of register {key} was seen and its write failed\n{write}\n{read}");
                anomalies.push(Anomaly::new(Kind::G1a, story));
            }
        }
    }

    for (key, operations) in registers {
        if let Err(reason) = linearizable::check(&operations) {
            anomalies.push(Anomaly::new(Kind::NotLinearizable, format!("register {key}: {reason}")));
        }
    }
    Ok(anomalies)
}

fn key_of(operation: &Operation) -> u64 {
    match operation {
        Operation::Write(key, _) | Operation::Read(key, _) => *key,
        _ => 0,
    }
}

/// Converts an operation for the linearizability check. Returns `None` for failed writes and uncommitted reads.
fn to_register_operation(transaction: &Transaction, operation: &Operation) -> Option<linearizable::Operation> {
    let action = match (operation, transaction.outcome) {
        (_, Outcome::Fail) | (Operation::Read(..), Outcome::Unknown) => return None,
        (Operation::Write(_, value), _) => Action::Write(*value),
        (Operation::Read(_, value), Outcome::Ok) => Action::Read(value.unwrap_or(0)),
        _ => return None,
    };
    Some(linearizable::Operation {
        called: Duration::from_nanos(transaction.invoked_ns),
        returned: transaction.done_ns().map(Duration::from_nanos),
        action,
    })
}
