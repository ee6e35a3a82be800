//! Runs a machine over a stretch of the text.

use std::ops::Range;

use super::{Search, positions::Positions};
use crate::{
    Result,
    automaton::{MachineId, Symbol},
    syntax::{Preference, Side},
};

/// The most bytes that are read without a report to the budget.
const CHUNK_BYTES: usize = 1 << 14;
/// Reading so many bytes through known transitions counts as one step.
const BYTES_PER_STEP: usize = 4;

impl Search<'_> {
    /// Runs a machine from `from` to `limit`. Calls `accept` at each position at which it accepts, until that returns
    /// false.
    #[inline]
    pub(super) fn scan(
        &mut self,
        machine: MachineId,
        from: usize,
        limit: usize,
        accept: impl FnMut(usize) -> bool,
    ) -> Result<()> {
        match self.program.direction(machine) {
            Side::Ahead => self.scan_towards::<true>(machine, from, limit, accept),
            Side::Behind => self.scan_towards::<false>(machine, from, limit, accept),
        }
    }

    fn scan_towards<const AHEAD: bool>(
        &mut self,
        machine: MachineId,
        from: usize,
        limit: usize,
        mut accept: impl FnMut(usize) -> bool,
    ) -> Result<()> {
        let Search { program, dfa, text, budget, lookarounds, .. } = self;
        let neighbour =
            |at: usize, ahead| if ahead { text[at..].chars().next() } else { text[..at].chars().next_back() };
        let moved = |at: usize, bytes: usize| if AHEAD { at + bytes } else { at - bytes };

        let outside = dfa.symbol(neighbour(from, !AHEAD), program, budget)?;
        let mut state = dfa.start(machine, outside, program, budget)?;
        let mut at = from;
        loop {
            while state.has_question() {
                budget.step(1)?;
                let answer = if lookarounds[dfa.question(state)].contains(at) { Symbol::YES } else { Symbol::NO };
                state = dfa.next(state, answer, program, budget)?;
            }

            let most = at.abs_diff(limit).min(CHUNK_BYTES);
            let skipped;
            (state, skipped) = if AHEAD {
                dfa.skip(state, text.as_bytes()[at..at + most].iter())
            } else {
                dfa.skip(state, text.as_bytes()[at - most..at].iter().rev())
            };
            at = moved(at, skipped);
            budget.step(1 + skipped / BYTES_PER_STEP)?;

            // At the limit too, only the next character tells whether the machine accepts.
            let letter = neighbour(at, AHEAD);
            let symbol = dfa.symbol(letter, program, budget)?;
            state = dfa.next(state, symbol, program, budget)?;
            if (state.has_accepted() && !accept(at)) || at == limit || state.is_dead() {
                return Ok(());
            }
            at = moved(at, letter.map_or(0, char::len_utf8));
        }
    }

    pub(super) fn first_accept(&mut self, machine: MachineId, from: usize, limit: usize) -> Result<Option<usize>> {
        self.first_accept_where(machine, from, limit, |_| true)
    }

    pub(super) fn first_accept_where(
        &mut self,
        machine: MachineId,
        from: usize,
        limit: usize,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Option<usize>> {
        let mut first = None;
        self.scan(machine, from, limit, |at| {
            first = Some(at).filter(|at| is_wanted(*at));
            first.is_none()
        })?;
        Ok(first)
    }

    pub(super) fn last_accept(&mut self, machine: MachineId, from: usize, limit: usize) -> Result<Option<usize>> {
        let mut last = None;
        self.scan(machine, from, limit, |at| {
            last = Some(at);
            true
        })?;
        Ok(last)
    }

    /// Returns true if a machine that reads forwards matches exactly this stretch.
    pub(super) fn spans(&mut self, machine: MachineId, stretch: &Range<usize>) -> Result<bool> {
        Ok(self.last_accept(machine, stretch.start, stretch.end)? == Some(stretch.end))
    }

    /// Returns where the matches of a machine that reads forwards end, if they start with `stretch` and stay inside.
    pub(super) fn all_ends(&mut self, machine: MachineId, stretch: &Range<usize>) -> Result<Positions> {
        let mut ends = Positions::new(stretch.start);
        self.scan(machine, stretch.start, stretch.end, |at| {
            ends.insert(at);
            true
        })?;
        Ok(ends)
    }

    /// Returns that one of [`Search::all_ends`] which comes after `rejected` in the order of `preference`. Reads no
    /// more of the text than that takes.
    pub(super) fn next_end(
        &mut self,
        machine: MachineId,
        stretch: &Range<usize>,
        preference: Preference,
        rejected: Option<usize>,
    ) -> Result<Option<usize>> {
        let Range { start, end } = *stretch;
        match (preference, rejected) {
            (Preference::Shortest, _) => self.first_accept_where(machine, start, end, |at| Some(at) > rejected),
            (Preference::Longest, None) => self.last_accept(machine, start, end),
            (Preference::Longest, Some(rejected)) if rejected == start => Ok(None),
            (Preference::Longest, Some(rejected)) => {
                self.last_accept(machine, start, self.text.floor_char_boundary(rejected - 1))
            }
        }
    }
}
