//! Infers the order of the values in each list, and finds the anomalies that need no cycle search.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::{Anomaly, Kind, MalformedHistory, Operation, Outcome, Transaction, show};

/// An element of a list: the list's key and the appended value.
pub(super) type Element = (u64, u64);

/// The inferred version order of all lists.
pub(super) struct VersionOrder<'a> {
    pub(super) transactions: &'a [Transaction],
    /// The transaction that appended each value, including failed transactions.
    appenders: HashMap<Element, usize>,
    /// For each transaction, whether it took effect.
    took_effect: Vec<bool>,
    /// For each list key, the transaction that read the longest version of the list, and that version.
    longest_reads: BTreeMap<u64, (usize, &'a [u64])>,
    /// For each key, the appended values that took effect but are missing from the longest read of that list. In the
    /// list's order, they must come after all values of that read.
    unread_appends: BTreeMap<u64, Vec<u64>>,
}

impl<'a> VersionOrder<'a> {
    /// Infers the order of the values in each list from the reads.
    ///
    /// # Errors
    /// Fails if one value was appended twice to the same list.
    pub(super) fn infer(transactions: &'a [Transaction]) -> Result<VersionOrder<'a>, MalformedHistory> {
        let mut appenders = HashMap::new();
        for (at, transaction) in transactions.iter().enumerate() {
            for (key, value) in appends(transaction) {
                if let Some(first) = appenders.insert((key, value), at) {
                    return Err(MalformedHistory::WrittenTwice { key, value, first, second: at });
                }
            }
        }

        let took_effect = infer_took_effect(transactions, &appenders);
        let mut longest_reads: BTreeMap<u64, (usize, &[u64])> = BTreeMap::new();
        for (at, key, values) in reads(transactions, &took_effect) {
            let longest_read = longest_reads.entry(key).or_insert((at, values));
            if values.len() > longest_read.1.len() {
                *longest_read = (at, values);
            }
        }

        let read_elements: HashSet<Element> = longest_reads
            .iter()
            .flat_map(|(&key, (_, values))| values.iter().map(move |&value| (key, value)))
            .collect();
        let mut unread_appends: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (_, transaction) in transactions.iter().enumerate().filter(|(at, _)| took_effect[*at]) {
            for (key, value) in appends(transaction).filter(|element| !read_elements.contains(element)) {
                unread_appends.entry(key).or_default().push(value);
            }
        }

        Ok(VersionOrder { transactions, appenders, took_effect, longest_reads, unread_appends })
    }

    pub(super) fn took_effect(&self, at: usize) -> bool {
        self.took_effect[at]
    }

    /// Returns the transaction that appended `element`, if it took effect.
    pub(super) fn writer(&self, element: Element) -> Option<usize> {
        self.appenders.get(&element).copied().filter(|&at| self.took_effect[at])
    }

    /// Returns the key of each list, with the longest version of that list that any transaction read.
    pub(super) fn lists(&self) -> impl Iterator<Item = (u64, &'a [u64])> {
        self.longest_reads.iter().map(|(&key, &(_, values))| (key, values))
    }

    /// Returns the values that were appended to the list `key` but that no read contains. They come after all values
    /// that were read.
    pub(super) fn unread_appends(&self, key: u64) -> &[u64] {
        self.unread_appends.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Returns the longest version of the list `key` that any transaction read, or `None` if `read` is not a prefix of
    /// that version.
    pub(super) fn longest_if_prefix(&self, key: u64, read: &[u64]) -> Option<&'a [u64]> {
        let (_, longest) = self.longest_reads.get(&key)?;
        longest.starts_with(read).then_some(longest)
    }

    /// Returns the reads of the transactions that took effect, as (transaction, key, values).
    pub(super) fn reads(&self) -> impl Iterator<Item = (usize, u64, &'a [u64])> {
        reads(self.transactions, &self.took_effect)
    }

    /// Returns `read` without the reader's own appends at its end.
    pub(super) fn without_own_appends(&self, reader: usize, key: u64, read: &'a [u64]) -> &'a [u64] {
        let own_appends =
            read.iter().rev().take_while(|&&value| self.appenders.get(&(key, value)) == Some(&reader)).count();
        &read[..read.len() - own_appends]
    }

    /// Returns the anomalies that show in the reads alone, without the dependency graph.
    pub(super) fn anomalies(&self) -> Vec<Anomaly> {
        let mut anomalies = Vec::new();
        for (&key, &(reader, longest)) in &self.longest_reads {
            self.check_elements(reader, key, longest, &mut anomalies);
        }

        for (reader, key, read) in self.reads() {
            if self.longest_if_prefix(key, read).is_none() {
                let (other, longest) = self.longest_reads[&key];
                let story = format!(
                    "key {key} was {} and {}\n{}\n{}",
                    show::list(read),
                    show::list(longest),
                    self.format_transaction(reader),
                    self.format_transaction(other)
                );
                anomalies.push(Anomaly::new(Kind::IncompatibleOrders, story));
                self.check_elements(reader, key, read, &mut anomalies);
            }
            anomalies.extend(self.check_intermediate_read(reader, key, read));
        }

        for (at, transaction) in self.transactions.iter().enumerate().filter(|(at, _)| self.took_effect[*at]) {
            if let Some(reason) = check_own_writes(transaction) {
                anomalies.push(Anomaly::new(Kind::Internal, format!("{reason}\n{}", self.format_transaction(at))));
            }
        }
        anomalies.extend(self.lost_updates());
        anomalies
    }

    fn check_elements(&self, reader: usize, key: u64, read: &[u64], anomalies: &mut Vec<Anomaly>) {
        let mut seen = BTreeSet::new();
        for &value in read {
            if !seen.insert(value) {
                let story = format!("{value} is in key {key} twice\n{}", self.format_transaction(reader));
                anomalies.push(Anomaly::new(Kind::Duplicate, story));
            }
            match self.appenders.get(&(key, value)) {
                None => {
                    let story = format!("nobody appended {value} to key {key}\n{}", self.format_transaction(reader));
                    anomalies.push(Anomaly::new(Kind::FromNowhere, story));
                }
                Some(&writer) if self.transactions[writer].outcome == Outcome::Fail => {
                    let story = format!(
                        "{value} of key {key} was seen and its transaction failed\n{}\n{}",
                        self.format_transaction(writer),
                        self.format_transaction(reader)
                    );
                    anomalies.push(Anomaly::new(Kind::G1a, story));
                }
                Some(_) => {}
            }
        }
    }

    /// Detects G1b: the read sees only some of another transaction's appends to the key.
    fn check_intermediate_read(&self, reader: usize, key: u64, read: &[u64]) -> Option<Anomaly> {
        let &last = read.last()?;
        let writer = *self.appenders.get(&(key, last))?;
        let of_key = |&(k, _): &Element| k == key;
        let (_, final_value) = appends(&self.transactions[writer]).filter(of_key).last()?;
        if writer == reader || final_value == last {
            return None;
        }

        let story = format!(
            "key {key} was seen with {last}, before its transaction appended {final_value}\n{}\n{}",
            self.format_transaction(writer),
            self.format_transaction(reader)
        );
        Some(Anomaly::new(Kind::G1b, story))
    }

    /// Finds lost updates: several transactions read the same version of a list and appended to it.
    fn lost_updates(&self) -> Vec<Anomaly> {
        let mut by_version: BTreeMap<(u64, usize), BTreeSet<usize>> = BTreeMap::new();
        for (reader, key, read) in self.reads() {
            let writes = appends(&self.transactions[reader]).any(|(k, _)| k == key);
            if writes && self.longest_if_prefix(key, read).is_some() {
                by_version.entry((key, self.without_own_appends(reader, key, read).len())).or_default().insert(reader);
            }
        }

        let several = by_version.into_iter().filter(|(_, readers)| readers.len() > 1);
        let anomaly = |((key, length), readers): ((u64, usize), BTreeSet<usize>)| {
            let version = &self.longest_reads[&key].1[..length];
            let mut story = format!("all of these found key {key} as {} and appended to it", show::list(version));
            for &reader in &readers {
                story.push_str(&format!("\n{}", self.format_transaction(reader)));
            }
            Anomaly::new(Kind::LostUpdate, story)
        };
        several.map(anomaly).collect()
    }

    pub(super) fn format_transaction(&self, at: usize) -> String {
        show::format_transaction(at, &self.transactions[at])
    }
}

fn appends(transaction: &Transaction) -> impl Iterator<Item = Element> {
    transaction.operations.iter().filter_map(|operation| match operation {
        Operation::Append(key, value) => Some((*key, *value)),
        _ => None,
    })
}

fn list_reads(transaction: &Transaction) -> impl Iterator<Item = (u64, &[u64])> {
    transaction.operations.iter().filter_map(|operation| match operation {
        Operation::List(key, values) => Some((*key, values.as_slice())),
        _ => None,
    })
}

fn reads<'a>(transactions: &'a [Transaction], happened: &[bool]) -> impl Iterator<Item = (usize, u64, &'a [u64])> {
    let those = transactions.iter().enumerate().filter(|(at, _)| happened[*at]);
    those.flat_map(|(at, transaction)| list_reads(transaction).map(move |(key, values)| (at, key, values)))
}

/// Returns for each transaction whether it took effect. A committed transaction did. One of unknown outcome did if its
/// value was read by another transaction that took effect.
fn infer_took_effect(transactions: &[Transaction], appenders: &HashMap<Element, usize>) -> Vec<bool> {
    let mut took_effect: Vec<bool> = transactions.iter().map(|t| t.outcome == Outcome::Ok).collect();
    let mut pending_readers: Vec<usize> = (0..transactions.len()).filter(|&at| took_effect[at]).collect();
    while let Some(reader) = pending_readers.pop() {
        for (key, values) in list_reads(&transactions[reader]) {
            for &value in values {
                let Some(&writer) = appenders.get(&(key, value)) else { continue };
                if !took_effect[writer] && transactions[writer].outcome == Outcome::Unknown {
                    took_effect[writer] = true;
                    pending_readers.push(writer);
                }
            }
        }
    }
    took_effect
}

/// Checks that every read ends with the transaction's own earlier appends. Describes the first read that does not.
fn check_own_writes(transaction: &Transaction) -> Option<String> {
    let mut own_writes: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for operation in &transaction.operations {
        match operation {
            Operation::Append(key, value) => own_writes.entry(*key).or_default().push(*value),
            Operation::List(key, values) => {
                let expected = own_writes.get(key).map_or(&[][..], Vec::as_slice);
                if !values.ends_with(expected) {
                    return Some(format!(
                        "key {key} was {}, it should end in the transaction's own {}",
                        show::list(values),
                        show::list(expected)
                    ));
                }
            }
            _ => {}
        }
    }
    None
}
