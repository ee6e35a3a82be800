//! Matches patterns with back references.
//!
//! The automata propose matches and their divisions in the order of preference, and the references check them. That can
//! take exponential time, as in PostgreSQL. Like there, a part is divided in only one way for each stretch.

use std::ops::Range;

use super::{Search, positions::Positions};
use crate::{
    Result,
    automaton::{Link, Part, Program, Shape},
    budget::BYTES_PER_STEP,
    syntax::{Preference, Quantifier},
};

impl Search<'_> {
    /// Like [`Search::find`]. It also sets the groups.
    pub(super) fn find_with_references(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        self.reset_groups()?;

        let mut next = from;
        while let Some(start) = self.possible_starts.as_ref().and_then(|starts| starts.first_from(next)) {
            if start == self.text.len() && !self.reaches_end_of_text(from)? {
                break;
            }

            if let Some(end) = self.match_end(start)? {
                return Ok(Some(start..end));
            }
            next = start + 1;
        }
        Ok(None)
    }

    /// Returns the end of the preferred match that begins at `start`.
    fn match_end(&mut self, start: usize) -> Result<Option<usize>> {
        let Program { root, whole, .. } = self.program;
        let rest = start..self.text.len();
        let preference = root.traits.preference();

        // The longest end is known only with all others. The shortest must not wait for them.
        let mut all_ends = (preference == Preference::Longest).then(|| self.all_ends(whole.ends, &rest)).transpose()?;
        let mut end = None;
        loop {
            end = match &mut all_ends {
                Some(ends) => ends.pop(preference),
                None => self.next_end(whole.ends, &rest, preference, end)?,
            };
            if end.map_or(Ok(true), |end| self.divide(root, start..end))? {
                return Ok(end);
            }
        }
    }

    /// Returns true if PostgreSQL tries a match at the very end of the text, after all others have failed. It tries the
    /// starts in batches, each up to the nearest end of a proposed match, and begins no further batch at the end.
    fn reaches_end_of_text(&mut self, mut from: usize) -> Result<bool> {
        let len = self.text.len();
        while let Some(batch_end) = self.first_accept(self.program.whole.any_end, from, len)? {
            match self.after_character(batch_end) {
                None => return Ok(true),
                Some(next) if next == len => break,
                Some(next) => from = next,
            }
        }
        Ok(false)
    }

    #[inline(never)]
    pub(super) fn divide_chain_by_trials(&mut self, links: &[Link], stretch: Range<usize>) -> Result<bool> {
        // For each link that has been reached: its start, and the ends that are left to try.
        let mut trials = vec![(stretch.start, self.possible_ends(links, &stretch)?)];
        while let Some(at) = trials.len().checked_sub(1) {
            let part = &links[at].piece.part;
            self.unset_groups(part)?;
            let (start, ends) = &mut trials[at];
            let Some(end) = ends.pop(part.traits.preference()) else {
                trials.pop();
                continue;
            };
            if !matches!(part.shape, Shape::Reference { .. }) && !self.divide(part, *start..end)? {
                continue;
            }

            let rest = end..stretch.end;
            let next = &links[at + 1];
            if at + 2 < links.len() {
                let ends = self.possible_ends(&links[at + 1..], &rest)?;
                self.budget.push(&mut trials, (end, ends))?;
                continue;
            }

            let may_match = is_reference(&next.piece.part) || self.spans(next.piece.ends, &rest)?;
            if may_match && self.divide(&next.piece.part, rest)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns where the first of two or more links can end, without most ends at which the others cannot follow.
    #[inline(never)]
    fn possible_ends(&mut self, links: &[Link], stretch: &Range<usize>) -> Result<Positions> {
        let Link { piece, rest_starts } = &links[0];
        if let Shape::Reference { number, quantifier } = piece.part.shape {
            return self.reference_ends(number, quantifier, stretch);
        }

        // Reading the whole rest pays only if it may save trials that cost more than the comparison of a reference.
        let own_ends = self.all_ends(piece.ends, stretch)?;
        let Some(first) = own_ends.first_from(stretch.start) else { return Ok(own_ends) };
        let has_choice = own_ends.first_from(first + 1).is_some();
        if !piece.part.traits.has_references && (!has_choice || is_reference(&links[1].piece.part)) {
            return Ok(own_ends);
        }

        let mut ends = Positions::new(stretch.start);
        self.scan(*rest_starts, stretch.end, first, |at| {
            if own_ends.contains(at) {
                ends.insert(at);
            }
            true
        })?;
        Ok(ends)
    }

    /// Returns true if a stretch consists of repetitions of what a group has captured.
    #[inline(never)]
    pub(super) fn repeats_group(
        &mut self,
        number: usize,
        quantifier: Quantifier,
        stretch: Range<usize>,
    ) -> Result<bool> {
        // The lengths tell most stretches apart, unless the cases of a letter differ in length.
        let len = self.groups[number].as_ref().map_or(0, Range::len);
        let fits = |count| count * len == stretch.len() && quantifier.allows(count);
        if !self.program.options.ignores_case && stretch.len().checked_div(len).is_some_and(|count| !fits(count)) {
            return Ok(false);
        }
        Ok(self.reference_ends(number, quantifier, &stretch)?.contains(stretch.end))
    }

    /// Returns the ends of a repeated reference at the start of a stretch. There are none if the group is unset, even
    /// if the quantifier allows zero repetitions.
    fn reference_ends(&mut self, number: usize, quantifier: Quantifier, stretch: &Range<usize>) -> Result<Positions> {
        let mut ends = Positions::new(stretch.start);
        let Some(captured) = self.groups[number].clone().map(|group| &self.text[group]) else { return Ok(ends) };
        if captured.is_empty() || quantifier.min == 0 {
            ends.insert(stretch.start);
        }

        let mut at = stretch.start;
        let most = if captured.is_empty() { 0 } else { quantifier.max.map_or(usize::MAX, usize::from) };
        for count in 1..=most {
            let Some(len) = self.prefix_len(&self.text[at..stretch.end], captured)? else { break };
            at += len;
            if quantifier.allows(count) {
                ends.insert(at);
            }
        }
        Ok(ends)
    }

    /// If `text` starts with `prefix`, returns how many of its bytes that takes.
    fn prefix_len(&mut self, text: &str, prefix: &str) -> Result<Option<usize>> {
        let options = self.program.options;
        if !options.ignores_case {
            self.budget.step(1 + prefix.len() / BYTES_PER_STEP)?;
            return Ok(text.starts_with(prefix).then_some(prefix.len()));
        }

        let mut letters = text.chars();
        for expected in prefix.chars() {
            self.budget.step(1)?;
            if letters.next().map(|letter| options.locale.lower(letter)) != Some(options.locale.lower(expected)) {
                return Ok(None);
            }
        }
        Ok(Some(text.len() - letters.as_str().len()))
    }
}

/// Returns true for a back reference, also in parentheses or repeated. Dividing such a part checks its whole stretch.
fn is_reference(part: &Part) -> bool {
    match &part.shape {
        Shape::Reference { .. } => true,
        Shape::Group { body, .. } => is_reference(body),
        Shape::Loop { body, .. } => is_reference(&body.part),
        Shape::Opaque | Shape::Chain(_) | Shape::Choice(_) => false,
    }
}
