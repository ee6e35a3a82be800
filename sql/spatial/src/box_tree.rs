//! Searches among boxes. [`BoxIndex`] finds those that overlap another. [`closest_pair`] finds the closest pair among
//! two sets of edges: branch and bound over two bounding volume hierarchies.

use rstar::{AABB, RTree, RTreeObject};

use crate::{
    Bounds,
    interrupt::{self, CountedOrder},
};

/// Numbered boxes in X and Y.
pub(crate) struct BoxIndex(RTree<NumberedBox>);

/// The memory that a tree needs for a box while it is built, in bytes.
const ENTRY_BYTES: usize = 160;

struct NumberedBox {
    envelope: AABB<[f64; 2]>,
    number: usize,
}

impl RTreeObject for NumberedBox {
    type Envelope = AABB<[f64; 2]>;

    /// The tree calls this for each comparison, also while it is built.
    fn envelope(&self) -> Self::Envelope {
        interrupt::step();
        self.envelope
    }
}

impl BoxIndex {
    /// Takes each box with its number.
    pub fn new(boxes: impl Iterator<Item = (usize, Bounds)>) -> Self {
        let entries = Vec::from_iter(boxes.map(|(number, bounds)| NumberedBox { envelope: envelope(bounds), number }));
        interrupt::allocate(entries.len() * ENTRY_BYTES);
        BoxIndex(RTree::bulk_load(entries))
    }

    pub fn insert(&mut self, number: usize, bounds: Bounds) {
        self.0.insert(NumberedBox { envelope: envelope(bounds), number });
    }

    /// Returns the numbers of the boxes that have a point in common with `bounds`, in any order.
    pub fn overlapping(&self, bounds: Bounds) -> impl Iterator<Item = usize> {
        self.0.locate_in_envelope_intersecting(envelope(bounds)).map(|entry| entry.number)
    }
}

fn envelope(Bounds { min, max }: Bounds) -> AABB<[f64; 2]> {
    AABB::from_corners([min[0], min[1]], [max[0], max[1]])
}

/// The greatest number of items in a leaf.
const LEAF_ITEMS: usize = 16;

/// The box of an edge, and its place in its set.
type Item = (Bounds, usize);

/// A node of a hierarchy. It has either items or two children.
struct BoxTree<'a> {
    bounds: Bounds,
    items: &'a [Item],
    children: Vec<BoxTree<'a>>,
}

impl<'a> BoxTree<'a> {
    /// Halves the items along their widest axis, until at most `leaf_items` are left.
    fn new(items: &'a mut [Item], leaf_items: usize) -> Self {
        let bounds = items.iter().map(|item| item.0).reduce(Bounds::union).unwrap_or_default();
        if items.len() <= leaf_items {
            return BoxTree { bounds, items, children: Vec::new() };
        }

        let width = |axis: &usize| bounds.max[*axis] - bounds.min[*axis];
        let axis = (0..3_usize).max_by(|one, other| width(one).counted_cmp(&width(other))).unwrap_or(0);
        let middle = items.len() / 2;
        items.select_nth_unstable_by(middle, |one, other| one.0.min[axis].counted_cmp(&other.0.min[axis]));

        let (low, high) = items.split_at_mut(middle);
        BoxTree { bounds, items: &[], children: vec![BoxTree::new(low, leaf_items), BoxTree::new(high, leaf_items)] }
    }

    fn diagonal(&self) -> f64 {
        Bounds::at(self.bounds.min).distance(Bounds::at(self.bounds.max), 3)
    }
}

struct ClosestPairSearch<'a> {
    distance: &'a dyn Fn(usize, usize) -> f64,
    /// The least distance so far, and the places of its pair.
    best: (f64, [usize; 2]),
}

impl ClosestPairSearch<'_> {
    fn visit<'t>(&mut self, one: &BoxTree<'t>, other: &BoxTree<'t>) {
        if one.bounds.distance(other.bounds, 3) > self.best.0 {
            return;
        }

        let mut pairs = match (&one.children[..], &other.children[..]) {
            ([low, high], others) if others.is_empty() || one.diagonal() > other.diagonal() => {
                [(low, other), (high, other)]
            }
            (_, [low, high]) => [(one, low), (one, high)],
            _ => return self.visit_leaves(one.items, other.items),
        };

        if pairs[1].0.bounds.distance(pairs[1].1.bounds, 3) < pairs[0].0.bounds.distance(pairs[0].1.bounds, 3) {
            pairs.swap(0, 1);
        }
        for (first, second) in pairs {
            self.visit(first, second);
        }
    }

    fn visit_leaves(&mut self, one: &[Item], other: &[Item]) {
        for &(one_bounds, one_place) in one {
            for &(bounds, place) in other {
                if one_bounds.distance(bounds, 3) > self.best.0 {
                    continue;
                }

                let candidate = ((self.distance)(one_place, place), [one_place, place]);
                if candidate < self.best {
                    self.best = candidate;
                }
            }
        }
    }
}

/// Returns the places of the two items with the least `distance`, the first such pair if there are several; `None` if
/// a set is empty. The `distance` of two items must be at least that of their boxes.
pub(crate) fn closest_pair(boxes: [Vec<Bounds>; 2], distance: &dyn Fn(usize, usize) -> f64) -> Option<[usize; 2]> {
    let [mut one, mut other] = boxes.map(|set| Vec::<Item>::from_iter(set.into_iter().zip(0_usize..)));

    // Beside a small set, a hierarchy costs more to build than it saves.
    let leaf_items = match one.len().min(other.len()) {
        0 => return None,
        1..=LEAF_ITEMS => usize::MAX,
        _ => LEAF_ITEMS,
    };

    let mut search = ClosestPairSearch { distance, best: (f64::INFINITY, [0, 0]) };
    search.visit(&BoxTree::new(&mut one, leaf_items), &BoxTree::new(&mut other, leaf_items));
    Some(search.best.1)
}
