//! A planar graph, whose edges are lines and whose nodes are their ends.
//!
//! Each line gives two *half-edges*: the number `2n` runs along line `n`, and `2n + 1` against it.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use geo::{
    Kernel, Orientation,
    coordinate_position::{CoordPos, coord_pos_relative_to_ring},
    kernels::RobustKernel,
};

use super::{check_crossing_count, place_key};
use crate::{
    Position, Result, Shape,
    box_tree::BoxIndex,
    construct::signed_area,
    interrupt::{self, CountedOrder},
    overlay::{self, PointKey},
    planar::{coord, line_string},
};

/// The rings of a face. The outer one is first, and runs clockwise.
pub(super) type Face = Vec<Vec<Position>>;

pub(super) struct Graph {
    /// No line has a position twice in a row.
    lines: Vec<Vec<Position>>,
    /// The half-edges that leave each node, counter-clockwise from the east. The nodes ascend by X and Y.
    nodes: Vec<Vec<usize>>,
    /// The node that each half-edge leaves, and its place there.
    origins: Vec<(usize, usize)>,
    /// The places at which [`Graph::merged_lines`] joins nothing.
    separations: BTreeSet<PointKey>,
}

impl Graph {
    /// Takes the lines that have a length.
    pub fn new(lines: impl Iterator<Item = Vec<Position>>) -> Self {
        let mut lines = Vec::from_iter(lines);
        lines.iter_mut().for_each(|line| line.dedup_by(|next, previous| next.coincides(*previous)));
        lines.retain(|line| line.len() > 1);

        let mut half_edges = Vec::from_iter(0..2 * lines.len());
        let origins = vec![(0, 0); half_edges.len()];
        let mut graph = Graph { lines, nodes: Vec::new(), origins, separations: BTreeSet::new() };

        half_edges.sort_by(|one, other| compare_departures(graph.departure(*one), graph.departure(*other)));
        let nodes = half_edges.chunk_by(|one, other| graph.departure(*one)[0].coincides(graph.departure(*other)[0]));
        graph.nodes = nodes.map(<[usize]>::to_vec).collect();

        for (node, half_edges) in graph.nodes.iter().enumerate() {
            for (place, half_edge) in half_edges.iter().enumerate() {
                graph.origins[*half_edge] = (node, place);
            }
        }
        graph
    }

    pub fn separate_at(&mut self, places: impl Iterator<Item = Position>) {
        self.separations.extend(places.map(|at| place_key(&at)));
    }

    /// Returns whether two half-edges leave a node in the same direction, so that their order around it is arbitrary.
    pub fn has_coincident_edges(&self) -> bool {
        let mut neighbours = self.nodes.iter().flat_map(|node| node.windows(2));
        neighbours.any(|pair| compare_departures(self.departure(pair[0]), self.departure(pair[1])).is_eq())
    }

    /// Returns the first two positions of a half-edge.
    fn departure(&self, half_edge: usize) -> [Position; 2] {
        let line = &self.lines[half_edge / 2];
        if is_forward(half_edge) { [line[0], line[1]] } else { [line[line.len() - 1], line[line.len() - 2]] }
    }

    /// Returns the positions along half-edges that follow each other.
    fn path(&self, half_edges: &[usize]) -> Vec<Position> {
        let mut path = Vec::new();
        for half_edge in half_edges {
            let line = self.lines[half_edge / 2].iter().copied();
            if is_forward(*half_edge) { path.extend(line) } else { path.extend(line.rev()) }
        }
        path.dedup_by(|next, previous| next.coincides(*previous));
        path
    }

    /// Returns the half-edge that follows another counter-clockwise, around the node at which that one ends.
    fn next(&self, half_edge: usize) -> usize {
        let (node, place) = self.origins[half_edge ^ 1];
        self.nodes[node][(place + 1) % self.nodes[node].len()]
    }

    /// Joins the lines at each node where exactly two end. A result has the direction of most of its lines. If they
    /// `are_directed`, one must arrive and the other leave.
    pub fn merged_lines(&self, are_directed: bool) -> Vec<Vec<Position>> {
        let is_joint = |node: &[usize]| match *node {
            [one, other] => {
                let is_passable = !are_directed || is_forward(one) != is_forward(other);
                is_passable && !self.separations.contains(&place_key(&self.departure(one)[0]))
            }
            _ => false,
        };

        // What remains after the ends and the junctions are closed loops.
        let (joints, ends): (Vec<_>, Vec<_>) = self.nodes.iter().partition(|node| is_joint(node));
        let starts = ends.into_iter().chain(joints).flatten().filter(|start| !are_directed || is_forward(**start));

        let mut is_used = vec![false; self.lines.len()];
        let mut merged = Vec::new();
        for start in starts {
            let mut chain = Vec::new();
            let mut half_edge = *start;
            while !std::mem::replace(&mut is_used[half_edge / 2], true) {
                chain.push(half_edge);
                if is_joint(&self.nodes[self.origins[half_edge ^ 1].0]) {
                    half_edge = self.next(half_edge);
                }
            }

            let mut line = self.path(&chain);
            if 2 * chain.iter().filter(|half_edge| is_forward(**half_edge)).count() < chain.len() {
                line.reverse();
            }
            merged.push(line);
        }
        merged.retain(|line| !line.is_empty());
        merged
    }

    /// Returns the bounded faces. Lines with the same face on both sides, and rings that cross themselves, are left out.
    pub fn faces(&self) -> Result<Vec<Face>> {
        let mut shells = Vec::new();
        let mut holes = Vec::new();
        for ring in self.cycles().iter().map(|cycle| self.path(cycle)) {
            interrupt::step();
            check_crossing_count(&Vec::from_iter(line_string(&ring).lines()))?;
            if ring.len() >= 4 && overlay::is_simple(&Shape::Line(ring.clone()))? {
                if signed_area(&ring) < 0.0 { shells.push(ring) } else { holes.push(ring) }
            }
        }

        let bounds = |ring: &[Position]| Shape::Line(ring.to_vec()).bounds().unwrap_or_default();
        let boxes = Vec::from_iter(shells.iter().map(|shell| bounds(shell)));
        let index = BoxIndex::new(boxes.iter().copied().enumerate());
        let areas = Vec::from_iter(shells.iter().map(|shell| -signed_area(shell)));

        // A hole belongs to the smallest shell around it. One without a shell is the outline of a part of the graph.
        let mut faces = Vec::from_iter(shells.into_iter().map(|shell| vec![shell]));
        for hole in holes {
            interrupt::step();
            let hole_box = bounds(&hole);
            let candidates = index.overlapping(hole_box).filter(|at| boxes[*at] != hole_box);
            let around = candidates.filter(|at| boxes[*at].contains(hole_box) && encloses(&faces[*at][0], &hole));
            if let Some(at) = around.min_by(|one, other| areas[*one].counted_cmp(&areas[*other])) {
                faces[at].push(hole);
            }
        }
        Ok(faces)
    }

    /// Walks around each face, which lies to the right, and cuts the walk into cycles that pass no node twice.
    fn cycles(&self) -> Vec<Vec<usize>> {
        let mut is_used = vec![false; self.origins.len()];
        let mut cycles = Vec::new();
        for start in 0..self.origins.len() {
            let mut walk = Vec::new();
            let mut visits = BTreeMap::new();
            let mut half_edge = start;
            while !std::mem::replace(&mut is_used[half_edge], true) {
                visits.insert(self.origins[half_edge].0, walk.len());
                walk.push(half_edge);
                half_edge = self.next(half_edge);

                if let Some(place) = visits.get(&self.origins[half_edge].0) {
                    let cycle = walk.split_off(*place);
                    for part in &cycle {
                        visits.remove(&self.origins[*part].0);
                    }
                    cycles.push(cycle);
                }
            }
        }
        cycles.retain(|cycle| !matches!(cycle[..], [forth, back] if forth == back ^ 1));
        cycles
    }
}

fn is_forward(half_edge: usize) -> bool {
    half_edge.is_multiple_of(2)
}

/// Compares segments by their starts, and then by their directions, counter-clockwise from the east.
fn compare_departures([start, one]: [Position; 2], [other_start, other]: [Position; 2]) -> Ordering {
    let is_southward = |end: Position| end.y < start.y || (end.y == start.y && end.x < start.x);
    let turn = || match RobustKernel::orient2d(coord(&start), coord(&one), coord(&other)) {
        Orientation::CounterClockwise => Ordering::Less,
        Orientation::Clockwise => Ordering::Greater,
        Orientation::Collinear => Ordering::Equal,
    };
    start.order(&other_start).then(is_southward(one).cmp(&is_southward(other))).then_with(turn)
}

/// Returns whether a ring lies inside another that it does not cross. As in PostGIS, the first vertex that they do not
/// share decides.
fn encloses(shell: &[Position], ring: &[Position]) -> bool {
    let shell = line_string(shell);
    let own_vertex =
        ring.iter().map(coord).inspect(|_| interrupt::steps(shell.0.len())).find(|vertex| !shell.0.contains(vertex));
    own_vertex.is_some_and(|vertex| coord_pos_relative_to_ring(vertex, &shell) != CoordPos::Outside)
}

/// Keeps each face that fills no hole of another, and then each second level of the faces that do.
pub(super) fn alternate_faces(faces: Vec<Face>) -> Vec<Face> {
    let vertices = |ring: &Vec<Position>| BTreeSet::from_iter(ring.iter().map(place_key));
    let mut hole_owners = BTreeMap::new();
    for (at, face) in faces.iter().enumerate() {
        hole_owners.extend(face[1..].iter().map(|hole| (vertices(hole), at)));
    }

    // A face is smaller than the one whose hole it fills, so that one is decided first.
    let areas = Vec::from_iter(faces.iter().map(|face| -signed_area(&face[0])));
    let mut order = Vec::from_iter(0..faces.len());
    order.sort_by(|one, other| areas[*other].counted_cmp(&areas[*one]));

    let mut is_kept = vec![true; faces.len()];
    for at in order {
        is_kept[at] = hole_owners.get(&vertices(&faces[at][0])).is_none_or(|owner| !is_kept[*owner]);
    }
    faces.into_iter().zip(is_kept).filter(|(_, is_kept)| *is_kept).map(|(face, _)| face).collect()
}
