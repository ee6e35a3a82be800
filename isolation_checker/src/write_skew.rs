//! The write-skew checker: at least one member of each pair must be on call. A member goes off call only after reading
//! that the other is on call. If both do so concurrently, neither is left. Only SERIALIZABLE forbids that.

use crate::{Anomaly, Kind, Operation, Outcome, Transaction, show};

/// Returns an anomaly for each committed read of a pair with neither member on call.
pub fn check(transactions: &[Transaction]) -> Vec<Anomaly> {
    let mut anomalies = Vec::new();
    for (at, transaction) in transactions.iter().enumerate().filter(|(_, t)| t.outcome == Outcome::Ok) {
        for operation in &transaction.operations {
            let Operation::Pair(pair, [false, false]) = operation else { continue };
            let mut story = format!("nobody of pair {pair} is on call\n{}", show::format_transaction(at, transaction));
            for who in [0, 1] {
                let left = |t: &Transaction| {
                    t.outcome != Outcome::Fail
                        && t.invoked_ns < transaction.returned_ns
                        && t.operations.contains(&Operation::OnCall(*pair, who, false))
                };
                let last = transactions.iter().enumerate().filter(|(_, t)| left(t)).max_by_key(|(_, t)| t.invoked_ns);
                if let Some((at, last)) = last {
                    story.push_str(&format!("\n{}", show::format_transaction(at, last)));
                }
            }
            anomalies.push(Anomaly::new(Kind::WriteSkew, story));
        }
    }
    anomalies
}
