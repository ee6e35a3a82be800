//! Divides a match among the parts of the pattern, which decides what the groups capture (manual, 9.7.3.5).
//!
//! A part gets only stretches that its section of the NFA matches. So dividing can fail only where there is a back
//! reference, and a part that fails leaves its groups unset.

use std::{collections::HashSet, ops::Range};

use super::Search;
use crate::{
    Result,
    automaton::{Link, Part, Piece, Shape},
    syntax::{Preference, Quantifier},
};

/// The functions for the shapes are not inlined, to keep the frames of the recursion small.
impl Search<'_> {
    /// Sets the groups of a part for its stretch. Returns false if its back references do not match there.
    pub(super) fn divide(&mut self, part: &Part, stretch: Range<usize>) -> Result<bool> {
        self.budget.step(1)?;
        match &part.shape {
            Shape::Opaque => Ok(true),
            Shape::Group { number, body } => {
                let matches = self.divide(body, stretch.clone())?;
                self.groups[*number] = matches.then_some(stretch);
                Ok(matches)
            }
            Shape::Reference { number, quantifier } => self.repeats_group(*number, *quantifier, stretch),
            Shape::Chain(links) if part.traits.has_references => self.divide_chain_by_trials(links, stretch),
            Shape::Chain(links) => self.divide_chain(links, stretch),
            Shape::Choice(pieces) => self.choose(pieces, stretch),
            Shape::Loop { body, quantifier } => self.divide_loop(body, *quantifier, stretch),
        }
    }

    pub(super) fn unset_groups(&mut self, part: &Part) -> Result<()> {
        self.groups[part.traits.groups.clone()].fill(None);
        self.budget.step(part.traits.groups.len() / 4)
    }

    #[inline(never)]
    fn choose(&mut self, pieces: &[Piece], stretch: Range<usize>) -> Result<bool> {
        for piece in pieces {
            if self.spans(piece.ends, &stretch)? && self.divide(&piece.part, stretch.clone())? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    #[inline(never)]
    fn divide_chain(&mut self, links: &[Link], mut rest: Range<usize>) -> Result<bool> {
        let needed = links.iter().rposition(|link| !link.piece.part.traits.is_opaque()).map_or(0, |at| at + 1);
        for (at, link) in links[..needed].iter().enumerate() {
            let end = if at + 1 == links.len() { Some(rest.end) } else { self.preferred_end(link, &rest)? };
            let Some(end) = end else { return Ok(false) };
            self.divide(&link.piece.part, rest.start..end)?;
            rest.start = end;
        }
        Ok(true)
    }

    /// Returns where a link ends, in a stretch that it is known to match together with the links after it.
    #[inline(never)]
    fn preferred_end(&mut self, link: &Link, stretch: &Range<usize>) -> Result<Option<usize>> {
        let ends = self.all_ends(link.piece.ends, stretch)?;
        let Some(first) = ends.first_from(stretch.start) else { return Ok(None) };
        if ends.first_from(first + 1).is_none() {
            return Ok(Some(first));
        }

        let wants_shortest = link.piece.part.traits.preference() == Preference::Shortest;
        let mut preferred = None;
        self.scan(link.rest_starts, stretch.end, first, |at| {
            if ends.contains(at) {
                preferred = Some(at);
            }
            wants_shortest || preferred.is_none()
        })?;
        Ok(preferred)
    }

    #[inline(never)]
    fn divide_loop(&mut self, body: &Piece, quantifier: Quantifier, stretch: Range<usize>) -> Result<bool> {
        // An empty stretch may be no repetition, or an empty one that sets the groups.
        let may_skip = stretch.is_empty() && quantifier.min == 0;
        if may_skip && body.part.traits.preference() == Preference::Shortest {
            return Ok(true);
        }

        let Some(last_start) = self.last_repetition(body, quantifier, &stretch)? else { return Ok(may_skip) };
        if body.part.traits.has_references { Ok(true) } else { self.divide(&body.part, last_start..stretch.end) }
    }

    /// Searches depth first for repetitions that cover a stretch, and returns the start of the last one. If the body
    /// has back references, it also sets the body's groups.
    fn last_repetition(
        &mut self,
        body: &Piece,
        quantifier: Quantifier,
        stretch: &Range<usize>,
    ) -> Result<Option<usize>> {
        let preference = body.part.traits.preference();
        let mut starts = vec![stretch.start];
        let mut rejected = None;

        // Where no further repetitions fit, with the number before them as far as it matters. Without this memory, the
        // search could take exponential time.
        let mut dead_ends = HashSet::new();
        let relevant = |count: usize| if quantifier.max.is_some() { count } else { count.min(quantifier.min.into()) };

        while let Some(&start) = starts.last() {
            let count = starts.len();
            let Some(end) = self.next_end(body.ends, &(start..stretch.end), preference, rejected)? else {
                if dead_ends.len() == dead_ends.capacity() {
                    self.budget.allocate(3 * dead_ends.len() * size_of::<(usize, usize)>())?;
                }
                dead_ends.insert((start, relevant(count - 1)));
                rejected = starts.pop();
                continue;
            };

            rejected = Some(end);
            let is_last = end == stretch.end;
            let is_allowed = if is_last {
                quantifier.allows(count)
            } else {
                self.may_go_on(quantifier, count, start..end, stretch.end)
                    && !dead_ends.contains(&(end, relevant(count)))
            };
            if !is_allowed || !self.references_hold(&body.part, start..end)? {
                continue;
            }

            if is_last {
                return Ok(Some(start));
            }
            self.budget.push(&mut starts, end)?;
            rejected = None;
        }

        self.unset_groups(&body.part)?;
        Ok(None)
    }

    /// Returns true if another repetition may follow the `count`th. An empty one is taken only if the characters up to
    /// `loop_end` are too few for the repetitions that are still required.
    fn may_go_on(&self, quantifier: Quantifier, count: usize, repetition: Range<usize>, loop_end: usize) -> bool {
        let required = usize::from(quantifier.min).saturating_sub(count);
        let is_short_of_characters = || self.text[repetition.end..loop_end].chars().nth(required).is_none();
        quantifier.max.is_none_or(|max| count < max.into()) && (!repetition.is_empty() || is_short_of_characters())
    }

    fn references_hold(&mut self, part: &Part, stretch: Range<usize>) -> Result<bool> {
        if !part.traits.has_references {
            return Ok(true);
        }
        self.unset_groups(part)?;
        self.divide(part, stretch)
    }
}
