//! Finds the items near a segment, in a hierarchy of boxes.
//!
//! A search leaves out each box that the segment itself misses, and not only those that its own box misses. That
//! matters for long slanted segments, whose boxes cover most of a shape.

use super::Point;
use crate::interrupt;

/// The greatest number of items in a leaf.
const LEAF_ITEMS: usize = 4;

/// A box, with its sides.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    min: Point,
    max: Point,
}

impl Extent {
    pub fn of(one: Point, other: Point) -> Self {
        Extent { min: one, max: one }.union(Extent { min: other, max: other })
    }

    fn union(self, other: Self) -> Self {
        interrupt::step();
        Extent {
            min: Point { x: self.min.x.min(other.min.x), y: self.min.y.min(other.min.y) },
            max: Point { x: self.max.x.max(other.max.x), y: self.max.y.max(other.max.y) },
        }
    }

    #[inline]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.min.x <= other.max.x && other.min.x <= self.max.x && self.min.y <= other.max.y && other.min.y <= self.max.y
    }

    /// Returns whether the line through two points comes within half a cell of the box.
    #[inline]
    fn is_near_line(&self, start: Point, end: Point) -> bool {
        let dx = (end.x - start.x) as i128;
        let dy = (end.y - start.y) as i128;
        let twice_offset =
            dx * (self.min.y + self.max.y - 2 * start.y) as i128 - dy * (self.min.x + self.max.x - 2 * start.x) as i128;
        let twice_reach =
            dx.abs() * (self.max.y - self.min.y + 1) as i128 + dy.abs() * (self.max.x - self.min.x + 1) as i128;
        twice_offset.abs() <= twice_reach
    }
}

pub(super) struct SegmentTree<T> {
    /// Each node has a range of them, and its children have the two halves.
    pub items: Vec<T>,
    /// The children of node `n` are `2n + 1` and `2n + 2`.
    extents: Vec<Extent>,
}

impl<T> SegmentTree<T> {
    pub fn new(mut items: Vec<T>, extent_of: fn(&T) -> Extent) -> Self {
        let node_count = 2 * items.len().div_ceil(LEAF_ITEMS).next_power_of_two();
        interrupt::allocate(node_count * size_of::<Extent>());
        let origin = Point { x: 0, y: 0 };
        let mut extents = vec![Extent::of(origin, origin); node_count];
        arrange(&mut items, 0, &mut extents, extent_of);
        SegmentTree { items, extents }
    }

    /// Calls `visit` for some of the items from the place `first` on: at least for each whose box meets that of the
    /// segment, and is within half a cell of its line.
    pub fn each_near(&self, start: Point, end: Point, first: usize, visit: &mut dyn FnMut(&T)) {
        let mut search = Search { tree: self, start, end, extent: Extent::of(start, end), first, visit };
        search.descend(0, 0, self.items.len());
    }
}

/// Halves the items across the longer side of their box.
fn arrange<T>(items: &mut [T], node: usize, extents: &mut [Extent], extent_of: fn(&T) -> Extent) {
    let Some(extent) = items.iter().map(extent_of).reduce(Extent::union) else { return };
    extents[node] = extent;
    if items.len() <= LEAF_ITEMS {
        return;
    }

    let is_wide = extent.max.x - extent.min.x > extent.max.y - extent.min.y;
    let middle = items.len() / 2;
    items.select_nth_unstable_by_key(middle, |item| {
        let Extent { min, max } = extent_of(item);
        if is_wide { min.x + max.x } else { min.y + max.y }
    });

    let (low, high) = items.split_at_mut(middle);
    arrange(low, 2 * node + 1, extents, extent_of);
    arrange(high, 2 * node + 2, extents, extent_of);
}

struct Search<'a, T> {
    tree: &'a SegmentTree<T>,
    start: Point,
    end: Point,
    extent: Extent,
    first: usize,
    visit: &'a mut dyn FnMut(&T),
}

impl<T> Search<'_, T> {
    fn descend(&mut self, node: usize, from: usize, to: usize) {
        interrupt::step();
        let extent = &self.tree.extents[node];
        if to <= self.first || !extent.overlaps(&self.extent) || !extent.is_near_line(self.start, self.end) {
            return;
        }

        if to - from <= LEAF_ITEMS {
            for item in &self.tree.items[from.max(self.first)..to] {
                (self.visit)(item);
            }
            return;
        }
        let middle = from + (to - from) / 2;
        self.descend(2 * node + 1, from, middle);
        self.descend(2 * node + 2, middle, to);
    }
}
