//! The characters that one atom of a pattern matches.

use crate::locale::Classes;

/// A set of characters. Classes stay names, so that a pattern with `\w` is as cheap to compile as one with `a`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct CharSet {
    /// The first and the last code of each range. [`CharSet::normalize`] sorts and joins them.
    pub ranges: Vec<(u32, u32)>,
    /// The set has the members of these classes.
    pub classes: Classes,
    /// For each of these classes, the set has all characters that are not in it.
    pub complemented_classes: Classes,
    /// The set is the complement of what the other fields say.
    pub is_negated: bool,
}

impl CharSet {
    pub fn of_codes(codes: &[u32]) -> Self {
        CharSet { ranges: codes.iter().map(|code| (*code, *code)).collect(), ..CharSet::default() }
    }

    pub fn normalize(&mut self) {
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1 + 1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        self.ranges.shrink_to_fit();
    }

    /// Returns whether the set has the character with this code, which is in the given classes.
    pub fn contains(&self, code: u32, classes: Classes) -> bool {
        let range = self.ranges.get(self.ranges.partition_point(|(_, last)| *last < code));
        let is_listed = range.is_some_and(|(first, _)| *first <= code)
            || self.classes & classes != 0
            || self.complemented_classes & !classes != 0;
        is_listed != self.is_negated
    }

    /// Returns the classes that [`CharSet::contains`] must be told about.
    pub fn named_classes(&self) -> Classes {
        self.classes | self.complemented_classes
    }

    /// Returns the member of a set that has only one.
    pub fn only_member(&self) -> Option<char> {
        let [(first, last)] = self.ranges[..] else { return None };
        char::from_u32(first).filter(|_| first == last && self.named_classes() == 0 && !self.is_negated)
    }

    pub fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.ranges[..])
    }
}
