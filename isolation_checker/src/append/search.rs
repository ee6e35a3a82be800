//! Finds cycles in the dependency graph, from the most severe kind to the mildest.
//!
//! Each kind of cycle is described by a rule that says which edge may follow which. The search runs on a derived graph
//! whose nodes are pairs of a vertex and the kind of edge that led to it. The cycles that obey a rule lie in the
//! strongly connected components of that graph, so Tarjan's algorithm finds them in linear time. For each component,
//! the shortest cycle through a few of its vertices is reported.
//!
//! | rule | allowed edges | lowest level that forbids such a cycle |
//! |---|---|---|
//! | Writes | ww | read committed: G0 |
//! | Dependencies | and wr | read committed: G1c |
//! | Stale | and rw right after a session or real-time edge | read committed in real time: a stale read |
//! | Skew | rw, but not right after rw | snapshot isolation: G-single, G-nonadjacent |
//! | All | rw anywhere | serializable: G2 |
//!
//! To avoid redundant reports, a component is skipped if it shares a transaction with an already reported cycle that is
//! at least as severe and needs no additional kind of edge (session order, real-time order).

use std::collections::{HashMap, HashSet, VecDeque};

use super::graph::{DependencyKind, Edge, Graph};
use crate::{Anomaly, Kind, Order};

/// The maximum number of start vertices from which a short cycle is searched in one strongly connected component.
const STARTS_MAX: usize = 8;
/// The maximum number of dependency cycles that are reported for each kind of cycle (a `Rule` and an `Order`).
const CIRCLES_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    Writes,
    Dependencies,
    Stale,
    Skew,
    All,
}

const RULES: [Rule; 5] = [Rule::Writes, Rule::Dependencies, Rule::Stale, Rule::Skew, Rule::All];
const ORDERS: [Order; 3] = [Order::Data, Order::Process, Order::Realtime];

/// The cycle search remembers the kind of edge that it followed last, because that limits which edge may come next.
/// These constants are the possible values of that state.
const AFTER_DEPENDENCY: u32 = 0;
const AFTER_READ_WRITE: u32 = 1;
const AFTER_TIME: u32 = 2;
const STATES: u32 = 3;

fn order_of(kind: DependencyKind) -> Order {
    match kind {
        DependencyKind::Process => Order::Process,
        DependencyKind::Realtime => Order::Realtime,
        _ => Order::Data,
    }
}

/// The dependency graph as it is searched for one kind of cycle, with only the edges that `rule` allows. A node of this
/// graph is a pair: a vertex, and the kind of edge by which the search reached that vertex.
struct CycleSearch<'a> {
    graph: &'a Graph<'a>,
    rule: Rule,
    order: Order,
    /// For each vertex, whether the search may visit it.
    allowed_vertices: &'a [bool],
}

impl CycleSearch<'_> {
    fn states_per_vertex(&self) -> u32 {
        if matches!(self.rule, Rule::Stale | Rule::Skew) { STATES } else { 1 }
    }

    fn len(&self) -> u32 {
        self.graph.len() as u32 * self.states_per_vertex()
    }

    fn vertex(&self, node: u32) -> u32 {
        node / self.states_per_vertex()
    }

    /// Follows the `n`th edge of `node`, and returns the node that it leads to together with the edge. Returns `None`
    /// if there is no such edge, and `Some(None)` if the search rule forbids it.
    fn follow_edge(&self, node: u32, n: usize) -> Option<Option<(u32, Edge)>> {
        let edge = *self.graph.edges(self.vertex(node)).get(n)?;
        let last = node % self.states_per_vertex();
        let allowed = order_of(edge.kind) <= self.order
            && self.allowed_vertices[edge.to as usize]
            && match edge.kind {
                DependencyKind::WriteWrite | DependencyKind::Process | DependencyKind::Realtime => true,
                DependencyKind::WriteRead => self.rule >= Rule::Dependencies,
                DependencyKind::ReadWrite => match self.rule {
                    Rule::Writes | Rule::Dependencies => false,
                    Rule::Stale => last == AFTER_TIME,
                    Rule::Skew => last != AFTER_READ_WRITE,
                    Rule::All => true,
                },
            };

        let state = match edge.kind {
            _ if self.states_per_vertex() == 1 => 0,
            DependencyKind::ReadWrite => AFTER_READ_WRITE,
            DependencyKind::Process | DependencyKind::Realtime => AFTER_TIME,
            DependencyKind::WriteWrite | DependencyKind::WriteRead => AFTER_DEPENDENCY,
        };
        Some(allowed.then_some((edge.to * self.states_per_vertex() + state, edge)))
    }

    /// Returns the strongly connected components of more than one node (Tarjan's algorithm, with an explicit stack).
    fn components(&self) -> Vec<Vec<u32>> {
        let mut tarjan = Tarjan::new(self.len() as usize);
        for root in 0..self.len() {
            if self.allowed_vertices[self.vertex(root) as usize] && tarjan.index[root as usize] == UNSEEN {
                tarjan.visit(self, root);
            }
        }
        tarjan.components
    }

    /// Returns a short cycle in a strongly connected component.
    fn short_cycle(&self, component: &[u32]) -> Vec<(u32, Edge)> {
        let members: HashSet<u32> = component.iter().copied().collect();
        let mut starts: Vec<u32> =
            component.iter().copied().filter(|&node| !self.graph.is_time_vertex(self.vertex(node))).collect();
        starts.sort_unstable();
        let every = starts.len().div_ceil(STARTS_MAX).max(1);
        let circles = starts.iter().step_by(every).filter_map(|&start| self.shortest_cycle(start, &members));
        circles.min_by_key(Vec::len).unwrap_or_default()
    }

    /// Returns the shortest cycle through `start`. A real-time dependency between two transactions counts as one edge,
    /// although the graph stores it as a path through points in time.
    fn shortest_cycle(&self, start: u32, members: &HashSet<u32>) -> Option<Vec<(u32, Edge)>> {
        let mut came_from: HashMap<u32, (u32, Edge)> = HashMap::new();
        let mut settled: HashSet<u32> = HashSet::new();
        let mut queue = VecDeque::from([(start, None)]);
        while let Some((node, by)) = queue.pop_front() {
            if let Some(by) = by {
                if !settled.insert(node) {
                    continue;
                }
                came_from.insert(node, by);
                if node == start {
                    return Some(self.reconstruct_cycle(start, &came_from));
                }
            }

            for n in 0.. {
                let Some(step) = self.follow_edge(node, n) else { break };
                let Some((to, edge)) = step.filter(|(to, _)| members.contains(to) && !settled.contains(to)) else {
                    continue;
                };
                // A real-time dependency is a path through vertices that stand for points in time ("moments"). Count
                // the whole path as one edge, by giving length 0 to every edge that leaves a moment.
                if self.graph.is_time_vertex(self.vertex(node)) {
                    queue.push_front((to, Some((node, edge))))
                } else {
                    queue.push_back((to, Some((node, edge))))
                }
            }
        }
        None
    }

    fn reconstruct_cycle(&self, start: u32, came_from: &HashMap<u32, (u32, Edge)>) -> Vec<(u32, Edge)> {
        let mut steps = Vec::new();
        let mut node = start;
        loop {
            let (from, edge) = came_from[&node];
            if !self.graph.is_time_vertex(self.vertex(from)) {
                steps.push((self.vertex(from), edge));
            }
            node = from;
            if node == start {
                break;
            }
        }
        steps.reverse();
        steps
    }
}

const UNSEEN: u32 = u32::MAX;

struct Tarjan {
    next: u32,
    index: Vec<u32>,
    low: Vec<u32>,
    on_stack: Vec<bool>,
    stack: Vec<u32>,
    components: Vec<Vec<u32>>,
}

impl Tarjan {
    fn new(len: usize) -> Tarjan {
        Tarjan {
            next: 0,
            index: vec![UNSEEN; len],
            low: vec![0; len],
            on_stack: vec![false; len],
            stack: Vec::new(),
            components: Vec::new(),
        }
    }

    fn enter(&mut self, node: u32) {
        self.index[node as usize] = self.next;
        self.low[node as usize] = self.next;
        self.next += 1;
        self.stack.push(node);
        self.on_stack[node as usize] = true;
    }

    fn visit(&mut self, walk: &CycleSearch<'_>, root: u32) {
        self.enter(root);
        let mut calls: Vec<(u32, usize)> = vec![(root, 0)];
        while let Some((node, n)) = calls.last_mut() {
            let node = *node;
            match walk.follow_edge(node, *n) {
                Some(step) => {
                    *n += 1;
                    let Some((to, _)) = step else { continue };
                    if self.index[to as usize] == UNSEEN {
                        self.enter(to);
                        calls.push((to, 0));
                    } else if self.on_stack[to as usize] {
                        self.low[node as usize] = self.low[node as usize].min(self.index[to as usize]);
                    }
                }
                None => {
                    calls.pop();
                    if let Some((caller, _)) = calls.last() {
                        let low = self.low[node as usize];
                        self.low[*caller as usize] = self.low[*caller as usize].min(low);
                    }
                    self.leave(node);
                }
            }
        }
    }

    fn leave(&mut self, node: u32) {
        if self.low[node as usize] != self.index[node as usize] {
            return;
        }
        let from = self.stack.iter().rposition(|&other| other == node).expect("a root is on the stack");
        let component = self.stack.split_off(from);
        component.iter().for_each(|&member| self.on_stack[member as usize] = false);
        if component.len() > 1 {
            self.components.push(component);
        }
    }
}

/// Returns the cycles of the graph as anomalies, the most severe first.
pub(super) fn cycles(graph: &Graph<'_>) -> Vec<Anomaly> {
    let everywhere = vec![true; graph.len()];
    let all = CycleSearch { graph, rule: Rule::All, order: Order::Realtime, allowed_vertices: &everywhere };
    let components = all.components();
    if components.is_empty() {
        return Vec::new();
    }

    // Restrict the search to vertices that lie on some cycle. Usually there are none.
    let mut within = vec![false; graph.len()];
    for &vertex in components.iter().flatten() {
        within[vertex as usize] = true;
    }

    let mut anomalies = Vec::new();
    let mut reported: Vec<(Rule, Order, HashSet<u32>)> = Vec::new();
    for order in ORDERS {
        for rule in RULES {
            let walk = CycleSearch { graph, rule, order, allowed_vertices: &within };
            let mut cycle_count = 0;
            for component in walk.components() {
                let is_reported = reported.iter().any(|(worse, less, members)| {
                    *worse <= rule && *less <= order && component.iter().any(|&n| members.contains(&walk.vertex(n)))
                });
                let cycle =
                    if is_reported || cycle_count == CIRCLES_MAX { Vec::new() } else { walk.short_cycle(&component) };
                if cycle.is_empty() {
                    continue;
                }

                cycle_count += 1;
                reported.push((rule, order, cycle.iter().map(|&(v, _)| v).collect()));
                anomalies.push(anomaly(graph, &cycle));
            }
        }
    }
    anomalies
}

/// Turns a dependency cycle into an anomaly. The anomaly's kind follows from the cycle's edges, not from the search
/// rule that found the cycle.
fn anomaly(graph: &Graph<'_>, cycle: &[(u32, Edge)]) -> Anomaly {
    let order = cycle.iter().map(|(_, edge)| order_of(edge.kind)).max().unwrap_or(Order::Data);
    let reason = |n: usize| cycle[n % cycle.len()].1.kind;
    let anti: Vec<usize> = (0..cycle.len()).filter(|&n| reason(n) == DependencyKind::ReadWrite).collect();
    let before = |&n: &usize| reason(n + cycle.len() - 1);

    let kind = match anti.len() {
        0 if (0..cycle.len()).any(|n| reason(n) == DependencyKind::WriteRead) => Kind::G1c,
        0 => Kind::G0,
        _ if anti.iter().all(|n| order_of(before(n)) != Order::Data) => Kind::StaleRead,
        1 => Kind::GSingle,
        _ if anti.iter().all(|n| before(n) != DependencyKind::ReadWrite) => Kind::GNonadjacent,
        _ => Kind::G2,
    };
    Anomaly { kind, order, story: graph.describe_cycle(cycle) }
}
