//! Sweeps over edges that meet only at their ends, from the west. The windings below a new edge are those above the
//! next edge beneath it.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BinaryHeap},
};

use super::{Edge, Point, Windings, turn};
use crate::interrupt;

/// An edge between the inside and the outside of the result. The inside is to its right.
pub(super) struct Side {
    pub from: Point,
    pub to: Point,
    /// The place of an earlier side that has above it the area which this one has below it.
    pub floor: Option<usize>,
}

/// An edge that the sweep line crosses. Such edges are ordered from the bottom.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Crossed {
    start: Point,
    end: Point,
}

impl Ord for Crossed {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.start.cmp(&other.start) {
            Ordering::Less => 0.cmp(&turn(self.start, self.end, other.start)),
            Ordering::Equal => 0.cmp(&turn(self.start, self.end, other.end)),
            Ordering::Greater => turn(other.start, other.end, self.start).cmp(&0),
        }
    }
}

impl PartialOrd for Crossed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What lies just above an edge.
#[derive(Clone, Copy, Default)]
struct Area {
    windings: Windings,
    /// The place of a side that has this part of the result, or of its outside, above it.
    floor: Option<usize>,
}

/// Returns the border of the places that pass `is_inside`, in the order of the sweep. The edges are sorted by their
/// starts.
pub(super) fn border(mut edges: Vec<Edge>, is_inside: &dyn Fn(Windings) -> bool) -> Vec<Side> {
    for fan in edges.chunk_by_mut(|one, other| one.start == other.start) {
        fan.sort_unstable_by(|one, other| 0.cmp(&turn(one.start, one.end, other.end)));
    }

    let mut sides = Vec::new();
    let mut areas = BTreeMap::<Crossed, Area>::new();
    let mut endings = BinaryHeap::new();
    for Edge { start, end, weights } in edges {
        while let Some(Reverse((first_end, its_start))) = endings.peek().copied()
            && first_end <= start
        {
            areas.remove(&Crossed { start: its_start, end: first_end });
            endings.pop();
        }

        let edge = Crossed { start, end };
        let below = areas.range(..edge).next_back().map_or_else(Area::default, |(_, area)| *area);
        let mut above = Area { windings: [below.windings[0] + weights[0], below.windings[1] + weights[1]], ..below };
        if is_inside(below.windings) != is_inside(above.windings) {
            above.floor = Some(sides.len());
            let (from, to) = if is_inside(below.windings) { (start, end) } else { (end, start) };
            interrupt::push(&mut sides, Side { from, to, floor: below.floor });
        }

        areas.insert(edge, above);
        endings.push(Reverse((end, start)));
    }
    sides
}
