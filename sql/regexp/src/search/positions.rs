//! A set of positions in a text.

use crate::syntax::Preference;

const WORD_BITS: usize = u64::BITS as usize;

/// A set of byte offsets, with one bit for each from its base up to its highest member.
pub(super) struct Positions {
    base: usize,
    words: Vec<u64>,
    /// No word before this one has a member.
    first_word: usize,
}

impl Positions {
    /// Returns an empty set for the positions from `base` on.
    pub fn new(base: usize) -> Self {
        Positions { base, words: Vec::new(), first_word: 0 }
    }

    /// Returns the most memory that a set takes for a stretch of `len` bytes.
    pub fn bytes_for(len: usize) -> usize {
        len / 4
    }

    #[inline]
    pub fn insert(&mut self, position: usize) {
        let bit = position - self.base;
        if self.words.len() <= bit / WORD_BITS {
            self.words.resize(bit / WORD_BITS + 1, 0);
        }
        self.words[bit / WORD_BITS] |= 1 << (bit % WORD_BITS);
    }

    #[inline]
    pub fn contains(&self, position: usize) -> bool {
        let bit = position - self.base;
        self.words.get(bit / WORD_BITS).is_some_and(|word| word & (1 << (bit % WORD_BITS)) != 0)
    }

    /// Returns the lowest member from `position` on.
    pub fn first_from(&self, position: usize) -> Option<usize> {
        let bit = position - self.base;
        let mut index = bit / WORD_BITS;
        let mut word = self.words.get(index)? & (u64::MAX << (bit % WORD_BITS));
        while word == 0 {
            index += 1;
            word = *self.words.get(index)?;
        }
        Some(self.base + index * WORD_BITS + word.trailing_zeros() as usize)
    }

    /// Removes and returns the highest member for `Longest`, and else the lowest. Nothing may be inserted afterwards.
    pub fn pop(&mut self, preference: Preference) -> Option<usize> {
        let position = match preference {
            Preference::Shortest => {
                let position = self.first_from(self.base + self.first_word * WORD_BITS)?;
                self.first_word = (position - self.base) / WORD_BITS;
                position
            }
            Preference::Longest => {
                while self.words.pop_if(|word| *word == 0).is_some() {}
                self.base + self.words.len() * WORD_BITS - self.words.last()?.leading_zeros() as usize - 1
            }
        };

        let bit = position - self.base;
        self.words[bit / WORD_BITS] &= !(1 << (bit % WORD_BITS));
        Some(position)
    }
}
