//! Sets of registers (value slots). Planning builds many small ones, so they are sorted vectors with inline storage.

use std::ops::{BitAnd, BitOr, Sub};

use pg::eval::ColumnId;
use smallvec::SmallVec;

/// The number of registers that a set holds without allocating.
const INLINE: usize = 14;

/// A set of registers. Its iterators yield them in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Columns(SmallVec<ColumnId, INLINE>);

impl Columns {
    /// Creates an empty set.
    pub fn new() -> Self {
        Columns::default()
    }

    /// Returns the number of registers.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set has no register.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the registers.
    pub fn iter(&self) -> std::slice::Iter<'_, ColumnId> {
        self.0.iter()
    }

    /// Returns whether `column` is in the set.
    pub fn contains(&self, column: &ColumnId) -> bool {
        self.0.binary_search(column).is_ok()
    }

    /// Adds `column`, and returns whether it is new.
    pub fn insert(&mut self, column: ColumnId) -> bool {
        if self.0.last().is_none_or(|last| *last < column) {
            self.0.push(column);
            return true;
        }
        let Err(at) = self.0.binary_search(&column) else { return false };
        self.0.insert(at, column);
        true
    }

    /// Iterates over the registers that are in both sets.
    pub fn intersection<'a>(&'a self, other: &'a Columns) -> impl Iterator<Item = &'a ColumnId> {
        let (small, large) = if self.len() <= other.len() { (self, other) } else { (other, self) };
        small.iter().filter(move |column| large.contains(column))
    }

    /// Iterates over the registers that are not in `other`.
    pub fn difference<'a>(&'a self, other: &'a Columns) -> impl Iterator<Item = &'a ColumnId> {
        self.iter().filter(move |column| !other.contains(column))
    }

    /// Returns whether the sets have no register in common.
    pub fn is_disjoint(&self, other: &Columns) -> bool {
        self.intersection(other).next().is_none()
    }

    /// Returns whether all registers are also in `other`.
    pub fn is_subset(&self, other: &Columns) -> bool {
        self.difference(other).next().is_none()
    }
}

impl FromIterator<ColumnId> for Columns {
    fn from_iter<I: IntoIterator<Item = ColumnId>>(columns: I) -> Self {
        let mut all = SmallVec::<ColumnId, INLINE>::from_iter(columns);
        all.sort_unstable();
        all.dedup();
        Columns(all)
    }
}

impl Extend<ColumnId> for Columns {
    fn extend<I: IntoIterator<Item = ColumnId>>(&mut self, columns: I) {
        columns.into_iter().for_each(|column| _ = self.insert(column));
    }
}

impl<'a> Extend<&'a ColumnId> for Columns {
    fn extend<I: IntoIterator<Item = &'a ColumnId>>(&mut self, columns: I) {
        self.extend(columns.into_iter().copied());
    }
}

impl IntoIterator for Columns {
    type Item = ColumnId;
    type IntoIter = smallvec::IntoIter<ColumnId, INLINE>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Columns {
    type Item = &'a ColumnId;
    type IntoIter = std::slice::Iter<'a, ColumnId>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl BitAnd for &Columns {
    type Output = Columns;

    fn bitand(self, other: Self) -> Columns {
        Columns(self.intersection(other).copied().collect())
    }
}

impl BitOr for &Columns {
    type Output = Columns;

    fn bitor(self, other: Self) -> Columns {
        let mut all = self.clone();
        all.extend(other);
        all
    }
}

impl Sub for &Columns {
    type Output = Columns;

    fn sub(self, other: Self) -> Columns {
        Columns(self.difference(other).copied().collect())
    }
}
