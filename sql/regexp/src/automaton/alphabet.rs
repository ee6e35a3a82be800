//! Maps the characters that a pattern does not tell apart to one input symbol of its DFA.

use std::collections::HashMap;

use super::{ContextBits, NO_CHARACTER, Program};
use crate::{Result, budget::Budget, locale::Classes};

/// An input of the DFA: the answer to a lookaround, the edge of the text, or a kind of character.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Symbol(pub(super) u32);

impl Symbol {
    pub const NO: Symbol = Symbol(0);
    pub const YES: Symbol = Symbol(1);
    pub const EDGE: Symbol = Symbol(2);
}

/// What the NFA needs to know of a symbol.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// One of its characters.
    pub code: u32,
    pub classes: Classes,
    pub context: ContextBits,
}

/// So many characters beyond ASCII are remembered with their symbols.
const RECENT_CHARACTERS: usize = 512;
/// At most so many symbols beyond ASCII get a column in the DFA's table.
const MAX_WIDE_COLUMNS: usize = 64;

/// The symbols of a pattern. Those beyond ASCII are added as texts bring them.
pub(super) struct Alphabet {
    pub ascii: [u8; 128],
    /// The codes at which a range of some set begins or has just ended, ascending.
    borders: Vec<u32>,
    classes: Classes,
    samples: Vec<Sample>,
    /// The symbols beyond ASCII, by the number of borders up to their characters, and by their classes.
    wide: HashMap<(usize, Classes), Symbol>,
    recent: Vec<(char, Symbol)>,
}

impl Alphabet {
    pub fn new(program: &Program, budget: &mut Budget) -> Result<Self> {
        // The sets of newlines and of word characters always exist. They split symbols only if a constraint asks.
        let asked = program.asked_context[0] | program.asked_context[1];
        let is_unused = |id: usize| (0..2).any(|at| program.context_sets[at] as usize == id && asked & (2 << at) == 0);

        let mut borders = Vec::new();
        let mut classes = 0;
        for (_, set) in program.sets.iter().enumerate().filter(|(id, _)| !is_unused(*id)) {
            budget.reserve(&mut borders, 2 * set.ranges.len())?;
            borders.extend(set.ranges.iter().flat_map(|(first, last)| [*first, last + 1]));
            classes |= set.named_classes();
        }
        borders.sort_unstable();
        borders.dedup();

        let samples = vec![Sample { code: 0, classes: 0, context: NO_CHARACTER }; Symbol::EDGE.0 as usize + 1];
        let mut alphabet =
            Alphabet { ascii: [0; 128], borders, classes, samples, wide: HashMap::new(), recent: Vec::new() };
        alphabet.add_ascii(program);
        Ok(alphabet)
    }

    fn add_ascii(&mut self, program: &Program) {
        let mut first_since_border = self.samples.len();
        for code in 0..128_u8 {
            if self.borders.binary_search(&code.into()).is_ok() {
                first_since_border = self.samples.len();
            }

            let classes = program.options.locale.classes_of(code.into(), self.classes);
            let known = (first_since_border..self.samples.len()).find(|at| self.samples[*at].classes == classes);
            self.ascii[usize::from(code)] = known.unwrap_or(self.samples.len()) as u8;
            if known.is_none() {
                self.samples.push(sample(program, code.into(), classes));
            }
        }
    }

    /// Returns how many symbols should have a column in the DFA's table.
    pub fn column_count(&self) -> usize {
        let wide_stretches = 1 + self.borders.len() - self.borders.partition_point(|border| *border <= 128);
        self.samples.len() + (wide_stretches << self.classes.count_ones().min(3)).min(MAX_WIDE_COLUMNS)
    }

    #[inline]
    pub fn symbol(&mut self, letter: char, program: &Program, budget: &mut Budget) -> Result<Symbol> {
        if let Some(symbol) = self.ascii.get(letter as usize) {
            return Ok(Symbol((*symbol).into()));
        }
        match self.recent.get(letter as usize % RECENT_CHARACTERS) {
            Some((recent, symbol)) if *recent == letter => Ok(*symbol),
            _ => self.wide_symbol(letter, program, budget),
        }
    }

    #[cold]
    fn wide_symbol(&mut self, letter: char, program: &Program, budget: &mut Budget) -> Result<Symbol> {
        budget.step(8)?;
        budget.reserve(&mut self.samples, 1)?;
        let classes = program.options.locale.classes_of(letter, self.classes);
        let stretch = self.borders.partition_point(|border| *border <= letter.into());
        let symbol = *self.wide.entry((stretch, classes)).or_insert_with(|| {
            self.samples.push(sample(program, letter.into(), classes));
            Symbol(self.samples.len() as u32 - 1)
        });

        self.recent.resize(RECENT_CHARACTERS, ('\0', Symbol::EDGE));
        self.recent[letter as usize % RECENT_CHARACTERS] = (letter, symbol);
        Ok(symbol)
    }

    pub fn sample(&self, symbol: Symbol) -> Sample {
        self.samples[symbol.0 as usize]
    }

    pub fn bytes(&self) -> usize {
        self.borders.capacity() * size_of::<u32>()
            + self.samples.capacity() * size_of::<Sample>()
            + self.wide.capacity() * size_of::<((usize, Classes), Symbol)>()
            + size_of_val(&self.recent[..])
    }
}

fn sample(program: &Program, code: u32, classes: Classes) -> Sample {
    let bit =
        |(at, set): (usize, &u32)| ContextBits::from(program.sets[*set as usize].contains(code, classes)) << (at + 1);
    Sample { code, classes, context: program.context_sets.iter().enumerate().map(bit).sum() }
}
