//! Deadlock detection across stores. Pure logic, without I/O.
//!
//! A store with waiters reports all its active waits periodically ([`REPORT_EVERY`]). Each report replaces that store's
//! previous one. PD's node combines the reports into one wait-for graph:
//!
//! ```text
//!   store 1: T1 waits for T2     store 2: T2 waits for T3, T3 for T1     T1 → T2 → T3 → T1: the youngest is aborted
//! ```
//!
//! Reports of different stores are from different times, so a cycle in the graph may never have existed. But a real
//! deadlock persists. So once a cycle is complete, each of its waits must be reported again before it counts as a
//! deadlock. A cycle within a single report counts at once.
//!
//! A session may have two transactions, called twins: its SQL transaction, and one for advisory locks. While one twin
//! waits, the other cannot release its locks. So stores also report an edge from the idle twin to the waiting one. That
//! edge can be part of a cycle, but only the waiting twin can be the victim.
//!
//! A *soft* wait is caused only by queue order: the blocker is itself waiting for the same row. A cycle with a soft
//! wait needs no victim. The store reorders the queue instead, as PostgreSQL's deadlock detector does.
//!
//! The graph is only in memory. A new PD rebuilds it from the reports within one interval.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::{Timestamp, wire};
use raftstore::Instant;

use super::row_locks::WaitEdge;

/// The interval of a store's reports while it has waiters. A deadlock across two stores is found within two or three
/// intervals.
pub const REPORT_EVERY: Duration = Duration::from_millis(40);
/// A report expires after this time: the store is presumed down, and its waits are dropped.
const WAIT_REPORT_TTL: Duration = Duration::from_millis(1_000);
/// Maximum number of waits taken from one report. Further waits are considered once some of these have ended.
pub const MAX_WAITS: usize = 10_000;

/// Returns the pause after a report of `waits` waits. Long reports are sent less often, so that they take a bounded
/// share of the CPU.
pub fn report_pause(waits: usize) -> Duration {
    /// Every 100 waits in a report add one [`REPORT_EVERY`] to the pause before the next report.
    const WAITS_PER_BACKOFF_STEP: usize = 100;
    (REPORT_EVERY * (1 + waits / WAITS_PER_BACKOFF_STEP) as u32).min(WAIT_REPORT_TTL / 2)
}

/// A cycle of waits and its victim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deadlock {
    /// The transaction to abort: the youngest, which loses the least work. If reordering a lock queue can end the
    /// deadlock, this is instead the transaction to move ahead in that queue.
    pub victim: Timestamp,
    /// The waits that form the cycle, starting with the victim's. The holder of each wait is the waiter of the next.
    pub cycle: Vec<WaitEdge>,
}

impl Deadlock {
    /// Returns the cycle's soft wait, if it has one: a wait caused only by the order of a lock queue. Reordering that
    /// queue ends the deadlock.
    pub fn soft_wait(&self) -> Option<&WaitEdge> {
        self.cycle.first().filter(|wait| wait.soft)
    }
}

/// The wait-for graph built from all stores' reports.
#[derive(Debug, Default)]
pub struct Detector {
    reports_by_store: BTreeMap<u64, WaitReport>,
    /// The number of reports received so far.
    report_count: u64,
}

#[derive(Debug)]
struct WaitReport {
    received_at: Instant,
    waits: BTreeMap<WaitEdge, WaitReportSequenceRange>,
}

/// The sequence numbers of the first and the last report that listed a given lock wait.
#[derive(Clone, Copy, Debug)]
struct WaitReportSequenceRange {
    first_report_number: u64,
    last_report_number: u64,
}

type ReportedWaitEdge<'a> = (&'a WaitEdge, WaitReportSequenceRange);

impl Detector {
    /// Replaces a store's waits with `waits`. Returns the deadlocks whose victim waits at that store.
    pub fn report(&mut self, store: u64, waits: Vec<WaitEdge>, now: Instant) -> Vec<Deadlock> {
        self.report_count += 1;
        let count = self.report_count;
        let previous_waits = self.reports_by_store.remove(&store).map(|report| report.waits).unwrap_or_default();
        // A store that has stopped reporting is presumed down, so its waits no longer count.
        self.reports_by_store.retain(|_, report| now.since(report.received_at) < WAIT_REPORT_TTL);
        if waits.is_empty() {
            return Vec::new();
        }

        // A wait that the store has reported before keeps the number of its first report.
        let span_of = |wait: &WaitEdge| WaitReportSequenceRange {
            first_report_number: previous_waits.get(wait).map_or(count, |span| span.first_report_number),
            last_report_number: count,
        };
        let waits = waits.into_iter().take(MAX_WAITS).map(|wait| (wait.clone(), span_of(&wait))).collect();
        self.reports_by_store.insert(store, WaitReport { received_at: now, waits });
        self.deadlocks_for_store(store)
    }

    /// Combines all reports into one wait-for graph, and returns the deadlocks that `store` must resolve.
    fn deadlocks_for_store(&self, store: u64) -> Vec<Deadlock> {
        let mut graph: BTreeMap<Timestamp, Vec<ReportedWaitEdge<'_>>> = BTreeMap::new();
        for (wait, span) in self.reports_by_store.values().flat_map(|report| &report.waits) {
            graph.entry(wait.waiter).or_default().push((wait, *span));
        }
        prune_acyclic_txns(&mut graph);

        let store_waits = &self.reports_by_store[&store].waits;
        let waiters: BTreeSet<Timestamp> = store_waits.keys().map(|wait| wait.waiter).collect();
        // Normally only cycles whose youngest transaction waits at this store matter here. But a cycle with a soft wait
        // (one caused only by queue order) is resolved by the store of that wait. So if this store has a soft wait,
        // search all cycles.
        let has_soft = store_waits.keys().any(|wait| wait.soft);
        let deadlock_here = |youngest: &Timestamp| {
            let deadlock = find_cycle(&graph, *youngest)?;
            let is_here =
                deadlock.soft_wait().map_or(waiters.contains(youngest), |wait| store_waits.contains_key(wait));
            is_here.then_some(deadlock)
        };

        // To find each cycle only once, start from its youngest transaction and follow edges to older ones only.
        graph
            .keys()
            .rev()
            .filter(|youngest| has_soft || waiters.contains(*youngest))
            .filter_map(deadlock_here)
            .collect()
    }
}

/// Prunes transactions that cannot be part of a cycle, by Kahn's algorithm in both edge directions. Without this, a
/// plain queue of n waiters would make the cycle search quadratic.
fn prune_acyclic_txns(graph: &mut BTreeMap<Timestamp, Vec<ReportedWaitEdge<'_>>>) {
    for backwards in [true, false] {
        // For each transaction: its number of incoming edges, and the targets of its outgoing edges.
        let mut nodes: BTreeMap<Timestamp, (usize, Vec<Timestamp>)> = BTreeMap::new();
        for (wait, _) in graph.values().flatten() {
            let (from, to) = if backwards { (wait.holder, wait.waiter) } else { (wait.waiter, wait.holder) };
            nodes.entry(from).or_default().1.push(to);
            nodes.entry(to).or_default().0 += 1;
        }

        // A transaction without incoming edges is in no cycle. Removing it may leave others without any.
        let mut sources = Vec::from_iter(nodes.iter().filter(|(_, (edges, _))| *edges == 0).map(|(node, _)| *node));
        while let Some(node) = sources.pop() {
            graph.remove(&node);
            for next in nodes.remove(&node).unwrap_or_default().1 {
                let Some((edges, _)) = nodes.get_mut(&next) else { continue };
                *edges -= 1;
                if *edges == 0 {
                    sources.push(next);
                }
            }
        }
    }
}

/// Finds a deadlock in which `victim` is the youngest transaction.
fn find_cycle(graph: &BTreeMap<Timestamp, Vec<ReportedWaitEdge<'_>>>, victim: Timestamp) -> Option<Deadlock> {
    let mut path: Vec<ReportedWaitEdge<'_>> = Vec::new();
    let mut visited: BTreeSet<Timestamp> = BTreeSet::from([victim]);
    // For each step of the path, the edges that are left to try.
    let mut untried_edges: Vec<Vec<ReportedWaitEdge<'_>>> = vec![graph.get(&victim)?.clone()];
    // A depth-first search along the waits, back to the victim.
    while let Some(edges) = untried_edges.last_mut() {
        let Some(edge) = edges.pop() else {
            untried_edges.pop();
            path.pop();
            continue;
        };

        let next = edge.0.holder;
        if next == victim {
            path.push(edge);
            // Reports are from different times, so the cycle is real only if all its waits have existed together.
            if are_waits_simultaneous(&path)
                && let Some(deadlock) = cycle_to_deadlock(path.iter().map(|(wait, _)| (*wait).clone()).collect())
            {
                return Some(deadlock);
            }
            path.pop();
        } else if next < victim
            && visited.insert(next)
            && let Some(edges) = graph.get(&next)
        {
            path.push(edge);
            untried_edges.push(edges.clone());
        }
    }
    None
}

/// Turns a cycle of waits into a `Deadlock`. A soft wait (one caused only by queue order) is put first, if there is
/// one.
///
/// Edges without a key are not real waits: they link two transactions of one session. They are folded into the
/// preceding wait. Returns `None` if no real wait is left.
fn cycle_to_deadlock(mut cycle: Vec<WaitEdge>) -> Option<Deadlock> {
    let soft = cycle.iter().position(|wait| wait.soft);
    let first = soft.or_else(|| cycle.iter().position(|wait| !wait.key.is_empty()))?;
    cycle.rotate_left(first);

    let mut waits: Vec<WaitEdge> = Vec::with_capacity(cycle.len());
    for wait in cycle {
        match waits.last_mut() {
            Some(last) if wait.key.is_empty() => last.holder = wait.holder,
            _ => waits.push(wait),
        }
    }
    Some(Deadlock { victim: waits[0].waiter, cycle: waits })
}

/// Returns whether all waits of the cycle existed at the same time.
fn are_waits_simultaneous(cycle: &[ReportedWaitEdge<'_>]) -> bool {
    let completed_in = cycle.iter().map(|(_, span)| span.first_report_number).max();
    let confirmed_until = cycle.iter().map(|(_, span)| span.last_report_number).min();
    completed_in <= confirmed_until
}

impl From<WaitEdge> for wire::RowWait {
    fn from(wait: WaitEdge) -> Self {
        wire::RowWait {
            waiter: wait.waiter.0,
            holder: wait.holder.0,
            key: wait.key,
            label: wait.label,
            soft: wait.soft,
        }
    }
}

impl From<wire::RowWait> for WaitEdge {
    fn from(wait: wire::RowWait) -> Self {
        WaitEdge {
            waiter: Timestamp(wait.waiter),
            holder: Timestamp(wait.holder),
            key: wait.key,
            label: wait.label,
            soft: wait.soft,
        }
    }
}

impl From<Deadlock> for wire::Deadlock {
    fn from(deadlock: Deadlock) -> Self {
        wire::Deadlock { cycle: deadlock.cycle.into_iter().map(Into::into).collect() }
    }
}

impl From<wire::Deadlock> for Deadlock {
    fn from(deadlock: wire::Deadlock) -> Self {
        let cycle: Vec<WaitEdge> = deadlock.cycle.into_iter().map(Into::into).collect();
        Deadlock { victim: cycle.first().map_or(Timestamp::ZERO, |wait| wait.waiter), cycle }
    }
}
