//! Bit sets of the relations (items) of one join, for the join order search.

use smallvec::SmallVec;

const BITS: usize = u64::BITS as usize;

/// A set of the relations of one join, as a bit set over their positions. It has no trailing zero words, so equal sets
/// compare as equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ItemSet(SmallVec<u64, 1>);

impl ItemSet {
    pub fn with(mut self, item: usize) -> Self {
        self.0.resize(self.0.len().max(item / BITS + 1), 0);
        self.0[item / BITS] |= 1 << (item % BITS);
        self
    }

    pub fn contains(&self, item: usize) -> bool {
        self.0.get(item / BITS).is_some_and(|word| (word >> (item % BITS)) & 1 == 1)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_subset(&self, other: &ItemSet) -> bool {
        self.0.len() <= other.0.len() && self.0.iter().zip(&other.0).all(|(bits, other)| bits & !other == 0)
    }

    pub fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().enumerate().flat_map(|(at, word)| {
            let rests = std::iter::successors(Some(*word), |rest| Some(rest & rest.wrapping_sub(1)));
            rests.take_while(|rest| *rest != 0).map(move |rest| at * BITS + rest.trailing_zeros() as usize)
        })
    }

    /// Returns the only item, if the set has exactly one.
    pub fn only(&self) -> Option<usize> {
        let mut items = self.iter();
        items.next().filter(|_| items.next().is_none())
    }
}

impl FromIterator<usize> for ItemSet {
    fn from_iter<I: IntoIterator<Item = usize>>(items: I) -> Self {
        items.into_iter().fold(ItemSet::default(), ItemSet::with)
    }
}
