//! Keeps compiled patterns, with the states that their DFAs have built.
//!
//! A thread keeps a few small ones, which it reaches without a lock. What does not fit there goes to a cache that all
//! threads share, so the memory hardly grows with their number. A pattern that is in use is in neither.

use std::{
    cell::RefCell,
    sync::{Mutex, PoisonError},
};

use crate::{
    Options, Result,
    automaton::{Dfa, Program, compile},
    budget::Budget,
    syntax::parse,
};

const THREAD_BYTES: usize = 64 << 10;
const SHARED_BYTES: usize = 16 << 20;
/// The most patterns in one cache, which is searched linearly.
const MAX_PATTERNS: usize = 64;

pub(crate) struct Compiled {
    pattern: String,
    options: Options,
    pub program: Program,
    pub dfa: Dfa,
}

impl Compiled {
    fn new(pattern: &str, options: Options, budget: &mut Budget) -> Result<Self> {
        let program = compile(parse(pattern, options, budget)?, budget)?;
        Ok(Compiled { pattern: budget.copy(pattern)?, options, dfa: Dfa::new(&program, budget)?, program })
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.pattern.len() + self.program.bytes + self.dfa.bytes()
    }
}

/// Patterns with their sizes. The one that was used last comes last.
struct Cache {
    entries: Vec<(Box<Compiled>, usize)>,
    bytes: usize,
}

impl Cache {
    const EMPTY: Cache = Cache { entries: Vec::new(), bytes: 0 };

    fn take(&mut self, pattern: &str, options: Options) -> Option<Box<Compiled>> {
        let at = self.entries.iter().rposition(|(entry, _)| entry.options == options && entry.pattern == pattern)?;
        Some(self.remove(at))
    }

    fn remove(&mut self, at: usize) -> Box<Compiled> {
        let (entry, bytes) = self.entries.remove(at);
        self.bytes -= bytes;
        entry
    }

    /// Adds a pattern, and gives `evict` those that then exceed the capacity.
    fn put(&mut self, entry: Box<Compiled>, capacity_bytes: usize, mut evict: impl FnMut(Box<Compiled>)) {
        let bytes = entry.bytes();
        if bytes > capacity_bytes {
            return evict(entry);
        }

        self.entries.push((entry, bytes));
        self.bytes += bytes;
        while self.bytes > capacity_bytes || self.entries.len() > MAX_PATTERNS {
            evict(self.remove(0));
        }
    }
}

static SHARED: Mutex<Cache> = Mutex::new(Cache::EMPTY);

thread_local! {
    static OF_THREAD: RefCell<Cache> = const { RefCell::new(Cache::EMPTY) };
}

/// Takes a pattern out of the caches, or compiles it.
pub(crate) fn take(pattern: &str, options: Options, budget: &mut Budget) -> Result<Box<Compiled>> {
    let cached = OF_THREAD.with_borrow_mut(|cache| cache.take(pattern, options));
    let cached = cached.or_else(|| SHARED.lock().unwrap_or_else(PoisonError::into_inner).take(pattern, options));
    cached.map_or_else(|| Compiled::new(pattern, options, budget).map(Box::new), Ok)
}

/// Keeps a pattern for its next use, if there is room.
pub(crate) fn put(entry: Box<Compiled>) {
    OF_THREAD.with_borrow_mut(|cache| cache.put(entry, THREAD_BYTES, share));
}

fn share(mut entry: Box<Compiled>) {
    if entry.bytes() > SHARED_BYTES {
        entry.dfa.forget_states();
    }

    // Those that are evicted are freed after the lock is released.
    let mut evicted = Vec::new();
    SHARED.lock().unwrap_or_else(PoisonError::into_inner).put(entry, SHARED_BYTES, |old| evicted.push(old));
}
