//! The dependency graph of a history: which transaction must precede which, and why.
//!
//! Real-time order would need an edge from each transaction to nearly every later one. Instead, the graph has a chain
//! of extra vertices ("moments"), one for each time a transaction returned. Each transaction has an edge to the moment
//! of its return, and an edge from the last moment before it began.
//!
//! ```text
//!   T1 ──► ● ──► ● ──► ● ──► T4      T4 began after T1, T2 and T3 had returned
//!          T2 ──►┘     │
//!          T3 ────────►┘
//! ```

use std::collections::BTreeMap;

use super::versions::VersionOrder;
use crate::show;

/// The kind of an edge: why its source transaction precedes its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DependencyKind {
    /// In some list, the target transaction's value directly follows the source transaction's value.
    WriteWrite,
    /// The target transaction read a value that the source transaction appended.
    WriteRead,
    /// The source transaction read a list that did not yet have the target transaction's value (an anti-dependency).
    ReadWrite,
    /// One session ran the source transaction first and the target transaction later.
    Process,
    /// The source transaction returned before the target transaction began.
    Realtime,
}

/// An edge of the dependency graph: the transaction that it starts from must precede the vertex `to`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub(super) to: u32,
    pub(super) kind: DependencyKind,
    /// The list key and the value that prove the dependency; both 0 for session and real-time edges.
    key: u64,
    value: u64,
}

/// The dependency graph. Its vertices are the transactions that took effect, followed by points in time ("moments")
/// that encode real-time order.
pub(super) struct Graph<'a> {
    versions: &'a VersionOrder<'a>,
    /// For each vertex that is a transaction, its index in the history. The graph's remaining vertices are points in
    /// time, which encode real-time order.
    transactions: Vec<usize>,
    edges: Vec<Vec<Edge>>,
}

impl<'a> Graph<'a> {
    pub(super) fn build(versions: &'a VersionOrder<'a>) -> Graph<'a> {
        let all = 0..versions.transactions.len();
        let transactions: Vec<usize> = all.filter(|&index| versions.took_effect(index)).collect();
        let mut vertex = vec![u32::MAX; versions.transactions.len()];
        for (v, &index) in transactions.iter().enumerate() {
            vertex[index] = v as u32;
        }

        let edges = vec![Vec::new(); transactions.len()];
        let mut graph = Graph { versions, transactions, edges };
        graph.add_writes(&vertex);
        graph.add_reads(&vertex);
        graph.add_sessions();
        graph.add_real_time();
        graph
    }

    fn add(&mut self, from: u32, to: u32, kind: DependencyKind, key: u64, value: u64) {
        if from != to {
            self.edges[from as usize].push(Edge { to, kind, key, value });
        }
    }

    fn add_writes(&mut self, vertex: &[u32]) {
        let versions = self.versions;
        for (key, list) in versions.lists() {
            let writer = |value: u64| versions.writer((key, value)).map(|at| vertex[at]);
            let mut before = None;
            for &value in list {
                let this = writer(value);
                if let (Some(before), Some(this)) = (before, this) {
                    self.add(before, this, DependencyKind::WriteWrite, key, value);
                }
                before = this;
            }

            for &value in versions.unread_appends(key) {
                if let (Some(before), Some(this)) = (before, writer(value)) {
                    self.add(before, this, DependencyKind::WriteWrite, key, value);
                }
            }
        }
    }

    fn add_reads(&mut self, vertex: &[u32]) {
        let versions = self.versions;
        for (at, key, read) in versions.reads() {
            let reader = vertex[at];
            let others_appends = versions.without_own_appends(at, key, read);
            let writer = |value: u64| versions.writer((key, value)).map(|at| vertex[at]);
            if let Some((&last, writer)) = others_appends.last().and_then(|last| Some((last, writer(*last)?))) {
                self.add(writer, reader, DependencyKind::WriteRead, key, last);
            }

            let Some(longest) = versions.longest_if_prefix(key, read) else { continue };
            let next = match longest.get(others_appends.len()) {
                Some(next) => std::slice::from_ref(next),
                None => versions.unread_appends(key),
            };
            for &missed in next {
                if let Some(writer) = writer(missed) {
                    self.add(reader, writer, DependencyKind::ReadWrite, key, missed);
                }
            }
        }
    }

    fn add_sessions(&mut self) {
        let mut sessions: BTreeMap<u64, Vec<(u64, u32)>> = BTreeMap::new();
        for (v, &at) in self.transactions.iter().enumerate() {
            let transaction = &self.versions.transactions[at];
            sessions.entry(transaction.session).or_default().push((transaction.invoked_ns, v as u32));
        }

        for mut session in sessions.into_values() {
            session.sort_unstable();
            for pair in session.windows(2) {
                let from = pair[0].1;
                let to = pair[1].1;
                // Add no session-order edge from a transaction with an unknown outcome: it may have taken effect after
                // the session's next transaction.
                if self.completion_time(from).is_some_and(|done| done <= pair[1].0) {
                    self.add(from, to, DependencyKind::Process, 0, 0);
                }
            }
        }
    }

    fn add_real_time(&mut self) {
        let count = self.transactions.len() as u32;
        let mut returns: Vec<(u64, u32)> = (0..count).filter_map(|v| Some((self.completion_time(v)?, v))).collect();
        returns.sort_unstable();
        self.edges.resize(self.transactions.len() + returns.len(), Vec::new());

        for (moment, &(_, v)) in (count..).zip(&returns) {
            self.add(v, moment, DependencyKind::Realtime, 0, 0);
            if moment > count {
                self.add(moment - 1, moment, DependencyKind::Realtime, 0, 0);
            }
        }

        for v in 0..count {
            let invoked = self.transaction(v).invoked_ns;
            let before = returns.partition_point(|&(returned, _)| returned < invoked) as u32;
            if before > 0 {
                self.add(count + before - 1, v, DependencyKind::Realtime, 0, 0);
            }
        }
    }

    fn transaction(&self, v: u32) -> &crate::Transaction {
        &self.versions.transactions[self.transactions[v as usize]]
    }

    fn completion_time(&self, v: u32) -> Option<u64> {
        self.transaction(v).done_ns()
    }

    /// Returns the number of vertices: one per transaction, plus the helper vertices that encode real-time order.
    pub(super) fn len(&self) -> usize {
        self.edges.len()
    }

    pub(super) fn is_time_vertex(&self, v: u32) -> bool {
        v as usize >= self.transactions.len()
    }

    pub(super) fn edges(&self, v: u32) -> &[Edge] {
        &self.edges[v as usize]
    }

    /// Describes a cycle: first its transactions, then each edge with its reason.
    pub(super) fn describe_cycle(&self, cycle: &[(u32, Edge)]) -> String {
        let mut lines = Vec::new();
        for &(v, _) in cycle {
            let line = self.versions.format_transaction(self.transactions[v as usize]);
            if !lines.contains(&line) {
                lines.push(line);
            }
        }

        for (n, (from, edge)) in cycle.iter().enumerate() {
            let to = cycle[(n + 1) % cycle.len()].0;
            lines.push(self.describe_edge(*from, to, *edge));
        }
        lines.join("\n")
    }

    fn describe_edge(&self, from: u32, to: u32, edge: Edge) -> String {
        let name = |v: u32| format!("T{}", self.transactions[v as usize]);
        let a = name(from);
        let b = name(to);
        let key = edge.key;
        let value = edge.value;

        let reason = match edge.kind {
            DependencyKind::WriteWrite => {
                let list = self.versions.lists().find(|(k, _)| *k == key).map_or(&[][..], |(_, list)| list);
                let upto = list.iter().position(|&v| v == value).unwrap_or(list.len());
                format!("ww: {b} appended {value} to key {key} behind {a}'s in {}", show::list(&list[..upto]))
            }
            DependencyKind::WriteRead => format!("wr: {b} saw {value}, which {a} appended to key {key}"),
            DependencyKind::ReadWrite => format!("rw: {a} saw key {key} without {value}, which {b} appended"),
            DependencyKind::Process => {
                format!("process: session {} did {a} before {b}", self.transaction(from).session)
            }
            DependencyKind::Realtime => format!(
                "realtime: {a} returned at {}, before {b} began at {}",
                self.transaction(from).returned_ns,
                self.transaction(to).invoked_ns
            ),
        };
        format!("{a} → {b} {reason}")
    }
}
