//! A DFA whose states and transitions are computed when a text first needs them, and forgotten when they take too much
//! memory.

use std::{collections::HashMap, ops::Range};

use hashbrown::HashTable;

use super::{
    MachineId, Program,
    alphabet::{Alphabet, Symbol},
    subsets::{Subset, Walker},
};
use crate::{Result, budget::Budget};

/// The least and the most memory for the states. Between those, it grows with the pattern.
const CAPACITY_BYTES: Range<usize> = 2 << 20..8 << 20;
const CAPACITY_BYTES_PER_NODE: usize = 512;

/// A state: the start of its row in the table, below some flags. It is valid until the DFA's next step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct State(u32);

impl State {
    const HAS_ACCEPTED: u32 = 1 << 31;
    const IS_DEAD: u32 = 1 << 30;
    const HAS_QUESTION: u32 = 1 << 29;
    /// Stands for a transition that has not been computed.
    const UNKNOWN: State = State(u32::MAX);

    /// Returns true if the machine accepted just before the last symbol.
    pub fn has_accepted(self) -> bool {
        self.0 & Self::HAS_ACCEPTED != 0
    }

    pub fn is_dead(self) -> bool {
        self.0 & Self::IS_DEAD != 0
    }

    /// Returns true if the next symbol must be the answer to [`Dfa::question`].
    pub fn has_question(self) -> bool {
        self.0 & Self::HAS_QUESTION != 0
    }

    fn is_plain(self) -> bool {
        self.0 < Self::HAS_QUESTION
    }

    fn row(self) -> usize {
        (self.0 % Self::HAS_QUESTION) as usize
    }
}

/// What is known of a state beside its row.
struct Description {
    state: State,
    /// Where its [`Subset`] is in [`States::words`].
    words: Range<u32>,
    hash: u64,
    question: u32,
}

/// All that is forgotten at once.
#[derive(Default)]
struct States {
    table: Vec<State>,
    /// The transitions of the symbols that have no column.
    other_transitions: HashMap<(u32, Symbol), State>,
    descriptions: Vec<Description>,
    words: Vec<u32>,
    /// Indexes into `descriptions`.
    by_subset: HashTable<u32>,
    /// The unstarted state of each machine.
    unstarted: Vec<State>,
}

impl States {
    fn words_of(&self, description: &Description) -> &[u32] {
        &self.words[description.words.start as usize..description.words.end as usize]
    }

    fn bytes(&self) -> usize {
        (self.table.capacity() + self.words.capacity() + 2 * self.by_subset.capacity()) * size_of::<u32>()
            + self.other_transitions.capacity() * size_of::<[u32; 4]>()
            + self.descriptions.capacity() * size_of::<Description>()
    }
}

pub(crate) struct Dfa {
    alphabet: Alphabet,
    column_count: usize,
    capacity_bytes: usize,
    states: States,
    walker: Walker,
    /// The subset of the state that is being looked up.
    candidate: Vec<u32>,
}

impl Dfa {
    pub fn new(program: &Program, budget: &mut Budget) -> Result<Self> {
        let alphabet = Alphabet::new(program, budget)?;
        let capacity_bytes = program.forward_edges.node_count() * CAPACITY_BYTES_PER_NODE;
        Ok(Dfa {
            column_count: alphabet.column_count(),
            alphabet,
            capacity_bytes: capacity_bytes.clamp(CAPACITY_BYTES.start, CAPACITY_BYTES.end),
            states: States { unstarted: budget.filled(State::UNKNOWN, program.machines.len())?, ..States::default() },
            walker: Walker::new(program, budget)?,
            candidate: Vec::new(),
        })
    }

    pub fn bytes(&self) -> usize {
        let words = self.candidate.capacity() + self.states.unstarted.len();
        self.states.bytes() + self.alphabet.bytes() + self.walker.bytes() + words * size_of::<u32>()
    }

    pub fn forget_states(&mut self) {
        let mut unstarted = std::mem::take(&mut self.states.unstarted);
        unstarted.fill(State::UNKNOWN);
        self.states = States { unstarted, ..States::default() };
    }

    /// Returns the symbol of a character, or that of the edge of the text.
    #[inline]
    pub fn symbol(&mut self, letter: Option<char>, program: &Program, budget: &mut Budget) -> Result<Symbol> {
        letter.map_or(Ok(Symbol::EDGE), |letter| self.alphabet.symbol(letter, program, budget))
    }

    /// Returns the first state of a machine. `outside` is the symbol on the side that it does not read.
    #[inline]
    pub fn start(
        &mut self,
        machine: MachineId,
        outside: Symbol,
        program: &Program,
        budget: &mut Budget,
    ) -> Result<State> {
        let mut unstarted = self.states.unstarted[machine as usize];
        if unstarted == State::UNKNOWN {
            self.candidate.clear();
            self.candidate.extend(Subset::unstarted(machine));
            unstarted = self.intern_candidate(program, budget)?;
            self.states.unstarted[machine as usize] = unstarted;
        }
        self.next(unstarted, outside, program, budget)
    }

    #[inline]
    pub fn next(&mut self, state: State, symbol: Symbol, program: &Program, budget: &mut Budget) -> Result<State> {
        let known = if (symbol.0 as usize) < self.column_count {
            self.states.table[state.row() + symbol.0 as usize]
        } else {
            self.states.other_transitions.get(&(state.0, symbol)).copied().unwrap_or(State::UNKNOWN)
        };
        if known == State::UNKNOWN { self.compute_next(state, symbol, program, budget) } else { Ok(known) }
    }

    /// Reads ASCII characters as long as nothing happens. Returns the state after them, and their number.
    #[inline]
    pub fn skip<'t>(&self, mut state: State, bytes: impl Iterator<Item = &'t u8>) -> (State, usize) {
        let mut count = 0;
        for byte in bytes {
            let Some(symbol) = self.alphabet.ascii.get(usize::from(*byte)) else { break };
            let next = self.states.table[state.row() + usize::from(*symbol)];
            if !next.is_plain() {
                break;
            }
            state = next;
            count += 1;
        }
        (state, count)
    }

    /// Returns the index of the lookaround that a state asks about.
    #[inline]
    pub fn question(&self, state: State) -> usize {
        self.description(state).question as usize
    }

    fn description(&self, state: State) -> &Description {
        &self.states.descriptions[state.row() / self.column_count]
    }

    #[cold]
    fn compute_next(&mut self, state: State, symbol: Symbol, program: &Program, budget: &mut Budget) -> Result<State> {
        let description = &self.states.descriptions[state.row() / self.column_count];
        let subset = Subset(self.states.words_of(description));
        self.candidate.clear();
        if state.has_question() {
            subset.write_answered(description.question, symbol == Symbol::YES, &mut self.candidate);
        } else {
            let input = (symbol, self.alphabet.sample(symbol));
            budget.step(self.walker.write_successor(program, subset, input, &mut self.candidate))?;
        }

        if self.states.bytes() > self.capacity_bytes {
            self.forget_states();
            return self.intern_candidate(program, budget);
        }
        let next = self.intern_candidate(program, budget)?;
        if (symbol.0 as usize) < self.column_count {
            self.states.table[state.row() + symbol.0 as usize] = next;
        } else {
            self.states.other_transitions.insert((state.0, symbol), next);
        }
        Ok(next)
    }

    fn intern_candidate(&mut self, program: &Program, budget: &mut Budget) -> Result<State> {
        let states = &mut self.states;
        let hash = hash(&self.candidate);
        let is_candidate = |index: &u32| states.words_of(&states.descriptions[*index as usize]) == self.candidate;
        let known = states.by_subset.find(hash, is_candidate).map(|index| states.descriptions[*index as usize].state);
        budget.step(8 + self.candidate.len() / 4)?;
        if let Some(state) = known {
            return Ok(state);
        }

        // All that can fail comes first, so that a cancelled search leaves the DFA whole.
        let subset = Subset(&self.candidate);
        let mut work = 0;
        let question = self.walker.open_question(program, subset, &mut work);
        budget.step(work)?;
        budget.reserve(&mut states.table, self.column_count)?;
        budget.reserve(&mut states.words, self.candidate.len())?;
        budget.reserve(&mut states.descriptions, 1)?;

        let flag = |is_set: bool, flag: u32| if is_set { flag } else { 0 };
        let flags = flag(subset.has_accepted(), State::HAS_ACCEPTED)
            | flag(subset.is_dead(), State::IS_DEAD)
            | flag(question.is_some(), State::HAS_QUESTION);
        let state = State(states.table.len() as u32 | flags);
        states.table.resize(states.table.len() + self.column_count, State::UNKNOWN);

        let words = states.words.len() as u32..(states.words.len() + self.candidate.len()) as u32;
        states.words.extend_from_slice(&self.candidate);
        let index = states.descriptions.len() as u32;
        states.descriptions.push(Description { state, words, hash, question: question.unwrap_or(0) });
        states.by_subset.insert_unique(hash, index, |index| states.descriptions[*index as usize].hash);
        Ok(state)
    }
}

fn hash(words: &[u32]) -> u64 {
    /// 2⁶⁴ divided by the golden ratio.
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let hash =
        words.iter().fold(1_u64, |hash, word| (hash.rotate_left(26) ^ u64::from(*word)).wrapping_mul(MULTIPLIER));
    hash ^ (hash >> 32)
}
