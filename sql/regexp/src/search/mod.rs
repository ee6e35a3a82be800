//! Finds the matches of a compiled pattern in one text. Positions are byte offsets.
//!
//! Each lookahead and lookbehind is answered for all positions by one pass over the text, before the first search. So
//! it costs a look at one bit, however often the searches ask, and however far it reaches.

mod groups;
mod positions;
mod references;
mod scan;

use std::ops::Range;

use self::positions::Positions;
use crate::{
    Result,
    automaton::{Dfa, MachineId, Program},
    budget::Budget,
    syntax::Side,
};

pub(crate) struct Search<'a> {
    program: &'a Program,
    dfa: &'a mut Dfa,
    text: &'a str,
    pub budget: &'a mut Budget,
    /// For each lookaround, the positions at which its body matches.
    lookarounds: Vec<Positions>,
    /// For a pattern with back references, the positions at which a match may start.
    possible_starts: Option<Positions>,
    /// What the groups have captured, by their numbers. It is empty until they are needed.
    groups: Vec<Option<Range<usize>>>,
}

impl<'a> Search<'a> {
    pub fn new(program: &'a Program, dfa: &'a mut Dfa, text: &'a str, budget: &'a mut Budget) -> Result<Self> {
        let mut search =
            Search { program, dfa, text, budget, lookarounds: Vec::new(), possible_starts: None, groups: Vec::new() };
        for machine in &program.lookarounds {
            let positions = search.accepting_positions(*machine)?;
            search.budget.push(&mut search.lookarounds, positions)?;
        }
        if program.has_references {
            search.possible_starts = Some(search.accepting_positions(program.whole.any_start)?);
        }
        Ok(search)
    }

    /// Runs a machine over the whole text.
    fn accepting_positions(&mut self, machine: MachineId) -> Result<Positions> {
        let len = self.text.len();
        let (from, limit) = if self.program.direction(machine) == Side::Ahead { (0, len) } else { (len, 0) };
        self.budget.allocate(Positions::bytes_for(len))?;

        let mut positions = Positions::new(0);
        self.scan(machine, from, limit, |at| {
            positions.insert(at);
            true
        })?;
        Ok(positions)
    }

    pub fn group_count(&self) -> usize {
        self.program.group_count
    }

    pub fn is_match(&mut self) -> Result<bool> {
        if self.program.has_references {
            return Ok(self.find_with_references(0)?.is_some());
        }
        Ok(self.first_accept(self.program.whole.any_end, 0, self.text.len())?.is_some())
    }

    /// Returns the first match that starts at `from` or later. Constraints see the text before `from` too.
    pub fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        if self.program.has_references {
            return self.find_with_references(from);
        }

        let whole = &self.program.whole;
        let Some(end) = self.last_accept(whole.preferred_end, from, self.text.len())? else { return Ok(None) };
        let start = if end == from { Some(from) } else { self.last_accept(whole.starts, end, from)? };
        Ok(start.map(|start| start..end))
    }

    /// Returns the match after `previous`. After an empty match, it starts at least one character later.
    pub fn find_next(&mut self, previous: &Range<usize>) -> Result<Option<Range<usize>>> {
        let from = if previous.is_empty() { self.after_character(previous.end) } else { Some(previous.end) };
        from.map_or(Ok(None), |from| self.find(from))
    }

    /// Returns what the groups have captured in the match that was found last. The whole match is at index 0.
    pub fn groups(&mut self, found: &Range<usize>) -> Result<&[Option<Range<usize>>]> {
        // Back references have needed the groups already.
        if !self.program.has_references {
            self.reset_groups()?;
            self.divide(&self.program.root, found.clone())?;
        }
        self.groups[0] = Some(found.clone());
        Ok(&self.groups)
    }

    fn reset_groups(&mut self) -> Result<()> {
        self.budget.allocate(self.program.group_count * size_of::<Option<Range<usize>>>())?;
        self.groups.clear();
        self.groups.resize(self.program.group_count + 1, None);
        Ok(())
    }

    fn after_character(&self, at: usize) -> Option<usize> {
        self.text[at..].chars().next().map(|letter| at + letter.len_utf8())
    }
}
