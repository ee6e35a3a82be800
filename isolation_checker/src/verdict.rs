//! The result of checking a history.

use std::{collections::BTreeMap, fmt};

use crate::{Guarantee, Kind, Order, Outcome, Transaction};

/// A verdict describes at most this many anomalies of one kind. The rest are only counted.
const TOLD_MAX: usize = 4;

/// An observation in a history that at least one isolation level forbids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The kind of the anomaly.
    pub kind: Kind,
    /// Whether the anomaly's dependency cycle relies on session order or real-time order. It is `Order::Data` if the
    /// cycle relies on neither, or if the anomaly is not a cycle.
    pub order: Order,
    /// The transactions involved and why they contradict each other: one or more lines, without a final newline.
    pub story: String,
}

impl Anomaly {
    pub(crate) fn new(kind: Kind, story: String) -> Anomaly {
        Anomaly { kind, order: Order::Data, story }
    }

    /// Returns the anomaly's name, as verdicts print it.
    pub fn name(&self) -> String {
        let suffix = if self.kind == Kind::StaleRead { "" } else { self.order.suffix() };
        format!("{}{suffix}", self.kind.name())
    }
}

/// The result of checking a history against a [`Guarantee`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    guarantee: Guarantee,
    /// The numbers of committed transactions, failed ones, and those of unknown outcome.
    outcomes: [usize; 3],
    anomalies: Vec<Anomaly>,
}

impl Verdict {
    /// Builds a verdict from the anomalies found. Those that `promise` forbids are sorted first.
    pub fn new(transactions: &[Transaction], promise: Guarantee, mut anomalies: Vec<Anomaly>) -> Verdict {
        let count = |outcome| transactions.iter().filter(|t| t.outcome == outcome).count();
        anomalies.sort_by_key(|a| (!promise.forbids(a.kind, a.order), a.kind, a.order));
        let outcomes = [count(Outcome::Ok), count(Outcome::Fail), count(Outcome::Unknown)];
        Verdict { guarantee: promise, outcomes, anomalies }
    }

    /// Returns whether the history has no anomaly that the guarantee forbids.
    pub fn is_valid(&self) -> bool {
        self.broken().next().is_none()
    }

    /// Returns the anomalies that the guarantee forbids.
    pub fn broken(&self) -> impl Iterator<Item = &Anomaly> {
        self.anomalies.iter().filter(|a| self.guarantee.forbids(a.kind, a.order))
    }

    /// Returns all anomalies, including those that the guarantee allows.
    pub fn anomalies(&self) -> &[Anomaly] {
        &self.anomalies
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = BTreeMap::<(Kind, Order), usize>::new();
        for anomaly in &self.anomalies {
            let reported = names.entry((anomaly.kind, anomaly.order)).or_default();
            *reported += 1;
            if *reported <= TOLD_MAX && self.guarantee.forbids(anomaly.kind, anomaly.order) {
                writeln!(f, "{}:", anomaly.name())?;
                for line in anomaly.story.lines() {
                    writeln!(f, "  {line}")?;
                }
            }
        }

        let [ok, fail, unknown] = self.outcomes;
        let word = if self.is_valid() { "valid" } else { "INVALID" };
        write!(f, "{word} at {}: {ok} transactions committed, {fail} failed, {unknown} unknown", self.guarantee)?;

        for forbidden in [true, false] {
            let counts = names.iter().filter(|((kind, order), _)| self.guarantee.forbids(*kind, *order) == forbidden);
            let named = counts.map(|(&(kind, order), count)| {
                let name = Anomaly { kind, order, story: String::new() }.name();
                format!("{count} × {name}")
            });
            let list = named.collect::<Vec<_>>().join(", ");
            if !list.is_empty() {
                write!(f, "; {}: {list}", if forbidden { "found" } else { "allowed" })?;
            }
        }
        writeln!(f)
    }
}
