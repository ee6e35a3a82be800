//! Chooses the tokens that a headline shows: one excerpt, or with `MaxFragments` several fragments.

use std::{cmp::Reverse, collections::BTreeMap};

use rupg_common::Result;

use super::{Cover, Kind, Options, Role, Token, push};
use crate::interrupt;

/// A run of tokens, from `start` up to and including `end`.
#[derive(Clone, Copy)]
struct Excerpt {
    start: usize,
    end: usize,
    words: i32,
    hits: i32,
}

impl Excerpt {
    /// Returns an excerpt at `start` that has not yet counted that token.
    fn at(start: usize) -> Self {
        Excerpt { start, end: start, words: 0, hits: 0 }
    }

    fn count(&mut self, token: &Token<'_>) -> Result<()> {
        self.words += i32::from(token.is_word());
        self.hits += i32::from(token.role == Role::Hit);
        interrupt::step(2)
    }
}

struct Chooser<'a, 't> {
    tokens: &'a mut [Token<'t>],
    options: &'a Options,
}

/// Marks the tokens to show. Without a cover, those are the first words.
pub(super) fn choose(tokens: &mut [Token<'_>], covers: &[Cover], options: &Options) -> Result<()> {
    let mut chooser = Chooser { tokens, options };
    let has_excerpt =
        if options.max_fragments == 0 { chooser.show_best(covers)? } else { chooser.show_fragments(covers)? };
    if has_excerpt {
        return Ok(());
    }

    let mut words = 0;
    for token in tokens {
        if words >= options.min_words {
            break;
        }
        words += i32::from(token.is_word());
        token.is_shown = true;
    }
    Ok(())
}

impl Chooser<'_, '_> {
    /// Returns whether an excerpt may begin or end with a token: a hit, or a word that is neither short nor a number.
    fn is_good_end(&self, at: usize) -> bool {
        use Kind::{Decimal, Entity, Protocol, Scientific, SignedInteger, UnsignedInteger, Version};

        let token = &self.tokens[at];
        let is_prose = token.is_word()
            && !matches!(
                token.kind,
                Decimal | Scientific | SignedInteger | UnsignedInteger | Version | Entity | Protocol
            );
        token.role == Role::Hit || (is_prose && token.text.len() as i32 > self.options.short_word)
    }

    fn show(&mut self, excerpt: Excerpt) {
        for token in &mut self.tokens[excerpt.start..=excerpt.end] {
            token.is_shown = token.role != Role::Copy;
        }
    }

    /// Counts the tokens from `start` to `end` until they have `MaxWords` words. Also returns the first uncounted one.
    fn first_words(&self, start: usize, end: usize) -> Result<(Excerpt, usize)> {
        let mut excerpt = Excerpt::at(start);
        let mut next = start;
        while next <= end && excerpt.words < self.options.max_words {
            excerpt.count(&self.tokens[next])?;
            excerpt.end = next;
            next += 1;
        }
        Ok((excerpt, next))
    }

    /// Shows the best excerpt: one with a whole cover, then the one with the most hits, then one with a good end.
    fn show_best(&mut self, covers: &[Cover]) -> Result<bool> {
        let mut best = None;
        for cover in covers {
            let excerpt = self.around(*cover)?;
            let merit = (excerpt.end >= cover.1, excerpt.hits, self.is_good_end(excerpt.end));
            if best.is_none_or(|(greatest, _)| merit > greatest) {
                best = Some((merit, excerpt));
            }
        }

        let Some((_, excerpt)) = best else { return Ok(false) };
        self.show(excerpt);
        Ok(true)
    }

    /// Returns the excerpt for a cover, which has from `MinWords` to `MaxWords` words and good ends where it can.
    fn around(&self, (first, last): Cover) -> Result<Excerpt> {
        let Options { min_words, max_words, .. } = *self.options;
        let (mut excerpt, next) = self.first_words(first, last)?;
        if excerpt.words >= max_words {
            let mut at = next.min(last);
            while at > first && excerpt.words > min_words && !self.is_good_end(at) {
                excerpt.words -= i32::from(self.tokens[at].is_word());
                at -= 1;
                excerpt.end = at;
            }
            return Ok(excerpt);
        }

        let is_done = |excerpt: &Excerpt, edge: usize| {
            excerpt.words >= max_words || (excerpt.words >= min_words && self.is_good_end(edge))
        };
        while excerpt.end + 1 < self.tokens.len() && !is_done(&excerpt, excerpt.end) {
            excerpt.end += 1;
            excerpt.count(&self.tokens[excerpt.end])?;
        }
        if excerpt.words < min_words {
            while excerpt.start > 0 && !is_done(&excerpt, excerpt.start) {
                excerpt.start -= 1;
                excerpt.count(&self.tokens[excerpt.start])?;
            }
        }
        Ok(excerpt)
    }

    /// Shows the fragments with the most hits, and among them the shortest, that do not overlap.
    fn show_fragments(&mut self, covers: &[Cover]) -> Result<bool> {
        let mut candidates = BTreeMap::<_, Vec<Excerpt>>::new();
        for &(mut start, last) in covers {
            while start <= last {
                let fragment = self.first_fragment(start, last)?;
                push(candidates.entry((Reverse(fragment.hits), fragment.words)).or_default(), fragment)?;
                start = fragment.end + 1;
            }
        }

        let mut shown = Vec::<Excerpt>::new();
        for fragment in candidates.into_values().flatten() {
            if shown.len() as i64 >= self.options.max_fragments.into() {
                break;
            }
            interrupt::step(1 + shown.len())?;
            if shown.iter().all(|other| fragment.end < other.start || fragment.start > other.end) {
                let stretched = self.stretch(fragment)?;
                self.show(stretched);
                shown.push(stretched);
            }
        }
        Ok(!shown.is_empty())
    }

    /// Returns the first part of a cover that has at most `MaxWords` words, and begins and ends with a hit.
    fn first_fragment(&self, start: usize, last: usize) -> Result<Excerpt> {
        let first_hit = (start..last).find(|at| self.tokens[*at].role == Role::Hit).unwrap_or(last);
        interrupt::step(first_hit - start)?;
        let (mut fragment, next) = self.first_words(first_hit, last)?;

        fragment.end = next.min(last);
        while next < last && fragment.end > first_hit && self.tokens[fragment.end].role != Role::Hit {
            fragment.words -= i32::from(self.tokens[fragment.end].is_word());
            fragment.end -= 1;
        }
        Ok(fragment)
    }

    /// Extends a fragment towards `MaxWords` words, by half of the missing ones to the left, and up to good ends.
    fn stretch(&self, fragment: Excerpt) -> Result<Excerpt> {
        let max_words = self.options.max_words;
        let mut stretched = fragment;
        if fragment.words >= max_words {
            return Ok(stretched);
        }

        let words_with_left = fragment.words + max_words.saturating_sub(fragment.words) / 2;
        while stretched.start > 0 && stretched.words < words_with_left && !self.tokens[stretched.start - 1].is_shown {
            stretched.start -= 1;
            stretched.count(&self.tokens[stretched.start])?;
        }
        while stretched.start < fragment.start && !self.is_good_end(stretched.start) {
            stretched.words -= i32::from(self.tokens[stretched.start].is_word());
            stretched.start += 1;
        }

        while stretched.words < max_words && self.tokens.get(stretched.end + 1).is_some_and(|next| !next.is_shown) {
            stretched.end += 1;
            stretched.count(&self.tokens[stretched.end])?;
        }
        while stretched.end > fragment.end && !self.is_good_end(stretched.end) {
            stretched.end -= 1;
        }
        Ok(stretched)
    }
}
