//! The uniqueness checker: finds values that were inserted twice, appear twice, or were acknowledged and then lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, Kind, Operation, Outcome, Transaction, show};

/// Returns all anomalies of a history of unique inserts.
pub fn check(transactions: &[Transaction]) -> Vec<Anomaly> {
    // For each value, the transactions that tried to insert it.
    let mut inserters: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (at, transaction) in transactions.iter().enumerate() {
        for operation in &transaction.operations {
            if let Operation::Insert(value) = operation {
                inserters.entry(*value).or_default().push(at);
            }
        }
    }

    let mut anomalies = Vec::new();
    let show = |at: usize| show::format_transaction(at, &transactions[at]);
    let is = |at: usize, outcome| transactions[at].outcome == outcome;
    for (value, all) in &inserters {
        let committed_inserters: Vec<usize> = all.iter().copied().filter(|&at| is(at, Outcome::Ok)).collect();
        if committed_inserters.len() > 1 {
            let stories: Vec<_> = committed_inserters.iter().map(|&at| show(at)).collect();
            let story = format!("{} transactions took {value}\n{}", committed_inserters.len(), stories.join("\n"));
            anomalies.push(Anomaly::new(Kind::Duplicate, story));
        }
    }

    for (at, transaction) in transactions.iter().enumerate().filter(|(_, t)| t.outcome == Outcome::Ok) {
        for operation in &transaction.operations {
            let Operation::Rows(values) = operation else { continue };
            let mut say =
                |kind, description: String| anomalies.push(Anomaly::new(kind, format!("{description}\n{}", show(at))));

            let mut table_values = BTreeSet::new();
            for value in values {
                if !table_values.insert(value) {
                    say(Kind::Duplicate, format!("{value} is there twice"));
                }
                match inserters.get(value) {
                    None => say(Kind::FromNowhere, format!("{value} is there and nobody took it")),
                    Some(all) if all.iter().all(|&at| is(at, Outcome::Fail)) => {
                        say(Kind::G1a, format!("{value} is there and everybody who took it failed"));
                    }
                    Some(_) => {}
                }
            }

            for (value, all) in inserters.iter().filter(|(value, _)| !table_values.contains(value)) {
                let lost = |&&t: &&usize| is(t, Outcome::Ok) && transactions[t].returned_ns < transaction.invoked_ns;
                if let Some(&inserter) = all.iter().find(lost) {
                    say(Kind::Lost, format!("{value} was taken and is not there\n{}", show(inserter)));
                }
            }
        }
    }
    anomalies
}
