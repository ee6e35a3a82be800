//! The uniqueness checker: finds values that were inserted twice, appear twice, or were acknowledged and then lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Anomaly, Kind, Operation, Outcome, Transaction, show};

/// Returns all anomalies of a history of unique inserts.
pub fn check(transactions: &[Transaction]) -> Vec<Anomaly> {
    let mut anomalies = Vec::new();
    // For each value, the transactions that tried to insert it.
    let mut takers: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (at, transaction) in transactions.iter().enumerate() {
        for operation in &transaction.operations {
            if let Operation::Insert(value) = operation {
                takers.entry(*value).or_default().push(at);
            }
        }
    }
    let show = |at: usize| show::format_transaction(at, &transactions[at]);
    let is = |at: usize, outcome| transactions[at].outcome == outcome;
    for (value, all) in &takers {
        let took: Vec<usize> = all.iter().copied().filter(|&at| is(at, Outcome::Ok)).collect();
        if took.len() > 1 {
            let stories: Vec<_> = took.iter().map(|&at| show(at)).collect();
            let story = format!("{} transactions took {value}\n{}", took.len(), stories.join("\n"));
            anomalies.push(Anomaly::new(Kind::Duplicate, story));
        }
    }
    for (at, transaction) in transactions.iter().enumerate().filter(|(_, t)| t.outcome == Outcome::Ok) {
        for operation in &transaction.operations {
            let Operation::Rows(values) = operation else { continue };
            let mut say =
                |kind, description: String| anomalies.push(Anomaly::new(kind, format!("{description}\n{}", show(at))));
            let mut there = BTreeSet::new();
            for value in values {
                if !there.insert(value) {
                    say(Kind::Duplicate, format!("{value} is there twice"));
                }
                match takers.get(value) {
                    None => say(Kind::FromNowhere, format!("{value} is there and nobody took it")),
                    Some(all) if all.iter().all(|&at| is(at, Outcome::Fail)) => {
                        say(Kind::G1a, format!("{value} is there and everybody who took it failed"));
                    }
                    Some(_) => {}
                }
            }
            for (value, all) in takers.iter().filter(|(value, _)| !there.contains(value)) {
                let lost = |&&t: &&usize| is(t, Outcome::Ok) && transactions[t].returned_ns < transaction.invoked_ns;
                if let Some(&taker) = all.iter().find(lost) {
                    say(Kind::Lost, format!("{value} was taken and is not there\n{}", show(taker)));
                }
            }
        }
    }
    anomalies
}
