//! The checker for a set that some clients add to while others clear it. Each read must see the old set or the new one.
//!
//! Clearing takes time, and reads may see either state until it is acknowledged. So only these rules are checked:
//!
//! - An element that was added before a read began is in that read, unless a clear may have come in between.
//! - An element that was added before a clear began is in no read that began after the clear was acknowledged.
//! - No read contains an element whose insert had not begun, or was refused.
//!
//! Each insert also writes its element to a journal table, in the same transaction. The journal is never cleared, so it
//! shows when an insert took effect. If a read does not find an element in the journal, the insert came after that
//! read, and so after every clear that preceded the read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The interval from a call to its answer. An unanswered operation may take effect at any time after its call, or
/// never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// When the operation was called.
    pub called: Duration,
    /// When the operation was answered; `None` if it never was.
    pub answered: Option<Duration>,
}

/// The inserts, clears and reads that clients performed.
#[derive(Debug, Default)]
pub struct History {
    /// For each inserted element, when the insert was sent and when it was answered.
    pub added: BTreeMap<u64, Span>,
    /// Elements that certainly were not added.
    pub refused: BTreeSet<u64>,
    /// The operations that cleared the set, except those that certainly failed. Each has its time span and, if its
    /// transaction also inserted an element, that element.
    pub cleared: Vec<(Span, Option<u64>)>,
    /// All reads of the set, with what they saw.
    pub looks: Vec<Observation>,
}

/// One read, from one snapshot, of the set and of the journal (a record of all inserts that is never cleared).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// When the client sent the read, and when it got the answer.
    pub span: Span,
    /// The elements found in the set.
    pub seen: BTreeSet<u64>,
    /// The elements that this read found in the journal table, from `journal_from` on.
    pub journal: BTreeSet<u64>,
    /// Where this read's scan of the journal table started. The read says nothing about journal entries below this
    /// value.
    pub journal_from: u64,
}

impl Observation {
    fn answered_at(&self) -> Duration {
        self.span.answered.unwrap_or(Duration::MAX)
    }
    /// Returns whether this read provably came before the insert of `element`. Every insert is also recorded in a
    /// journal table, so the proof is that the read scanned the matching part of the journal and did not find the
    /// element.
    fn precedes_insert(&self, element: u64) -> bool {
        element >= self.journal_from && !self.journal.contains(&element)
    }
}

/// The times at which one element may appear in the set, must be in it, may disappear, and must be gone.
struct ElementLifetime {
    /// Whether one transaction both cleared the set and inserted this element. Clearing is a schema change, so reads
    /// may miss the element until every SQL node has loaded the new schema, although the journal table shows it at
    /// once.
    with_emptying: bool,
    /// The earliest time at which the element's insert may have taken effect.
    possible_from: Duration,
    /// The time at which the element's insert was acknowledged. From then on it must be in the set, until a clear
    /// removes it.
    certain_from: Duration,
    /// The time from which the element may be gone, because the set may have been cleared.
    maybe_gone_from: Duration,
    /// The time from which the element is certainly gone, because the set was cleared.
    gone_from: Duration,
}

/// Checks all reads. The error describes the first impossible one.
pub fn check(history: &History) -> Result<(), String> {
    let lifetimes: BTreeMap<u64, ElementLifetime> =
        history.added.iter().map(|(element, span)| (*element, element_lifetime(history, *element, *span))).collect();
    for observation in &history.looks {
        let span = observation.span;
        let seen = &observation.seen;
        let answered = observation.answered_at();
        for element in seen.union(&observation.journal) {
            if history.refused.contains(element) {
                return Err(format!("a look at {:?} saw {element}, whose adding was refused", span.called));
            }
            if history.added.get(element).is_none_or(|added| added.called > answered) {
                return Err(format!("a look at {:?} saw {element}, which nobody had added", span.called));
            }
            let gone = lifetimes[element].gone_from;
            if seen.contains(element) && gone < span.called {
                return Err(format!("a look at {:?} saw {element}, which was cleared away by {gone:?}", span.called));
            }
        }

        let missing = |(element, lifetime): &(&u64, &ElementLifetime)| {
            let came = lifetime.certain_from < span.called
                || (!lifetime.with_emptying && observation.journal.contains(element));
            came && answered < lifetime.maybe_gone_from && !seen.contains(element)
        };
        if let Some((element, lifetime)) = lifetimes.iter().find(missing) {
            return Err(format!(
                "a look at {:?} did not see {element}, which came after {:?} and was not cleared away since",
                span.called, lifetime.possible_from
            ));
        }
    }
    Ok(())
}

fn element_lifetime(history: &History, element: u64, span: Span) -> ElementLifetime {
    let before = history
        .looks
        .iter()
        .filter(|observation| observation.precedes_insert(element))
        .map(|observation| observation.span.called);
    // An unanswered insert may never take effect, or may do so after any clear.
    let from = span.answered.filter(|_| !history.refused.contains(&element)).unwrap_or(Duration::MAX);
    let after = before.chain([span.called]).max().unwrap_or_default();

    let with_emptying = history.cleared.iter().any(|(_, with)| *with == Some(element));
    let mut lifetime = ElementLifetime {
        with_emptying,
        possible_from: after,
        certain_from: from,
        maybe_gone_from: Duration::MAX,
        gone_from: Duration::MAX,
    };

    // If one transaction both clears the set and inserts an element, that element survives the clearing.
    for (clear, _) in history.cleared.iter().filter(|(_, with)| *with != Some(element)) {
        let answered = clear.answered.unwrap_or(Duration::MAX);
        if answered >= lifetime.possible_from {
            lifetime.maybe_gone_from = lifetime.maybe_gone_from.min(clear.called);
        }
        if clear.called > from {
            lifetime.gone_from = lifetime.gone_from.min(answered);
        }
    }
    lifetime
}
