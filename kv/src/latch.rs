//! Latches: commands that write the same key take turns, first come first served. Pure logic, without I/O.
//!
//! A command takes the latches of all its keys in one step before it reads them, and holds the latches until its writes
//! are applied. A latch is identified by a 64-bit hash of its key, so even a command with thousands of keys blocks only
//! commands that write one of them.
//!
//! ```text
//!   key a   [cmd 1] cmd 4          cmd 1 holds a and c and runs
//!   key c   [cmd 1] cmd 2 cmd 4    cmd 2 is at the front of b but not of c: it waits
//!   key b   [cmd 2]                cmd 4 waits for both
//! ```
//!
//! A command joins all its queues in one step, so queues agree on the order of any two commands: no cycle, no deadlock.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    hash::{BuildHasherDefault, Hasher},
};

use smallvec::SmallVec;

/// Identifies a command. No id is used twice.
pub type CommandId = u64;

/// The latch queues of a store.
#[derive(Debug, Default)]
pub struct Latches {
    /// The queue of commands for each key hash. No queue is empty.
    queues: HashMap<u64, SmallVec<[CommandId; 2]>, BuildHasherDefault<KeyHasher>>,
    commands: BTreeMap<CommandId, Command>,
    /// The commands that latch all keys.
    barriers: Vec<CommandId>,
}

#[derive(Debug)]
struct Command {
    /// How many things the command still waits for; it may run at zero. Each key that another command is ahead on
    /// counts as one, and so does each command that has this one in its `dependents`.
    blocker_count: usize,
    hashes: Vec<u64>,
    /// The later commands that must wait for this one even without a common key. This is the case if either of the two
    /// commands latches all keys (`acquire_all`).
    dependents: Vec<CommandId>,
}

/// The hasher of the latch map, whose keys are already hashes (see [`hash`]). It only mixes their bits.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, key: &[u8]) {
        self.0 = hash(key);
    }
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
    fn finish(&self) -> u64 {
        self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26)
    }
}

impl Latches {
    /// Queues a command for its keys. Returns `true` if it holds all latches and may run. Otherwise a later `release`
    /// returns its id.
    pub fn acquire<'a>(&mut self, id: CommandId, keys: impl IntoIterator<Item = &'a [u8]>) -> bool {
        let (hashes, mut missing) = (Vec::from_iter(keys.into_iter().map(hash)), self.barriers.len());
        for hash in &hashes {
            let queue = self.queues.entry(*hash).or_default();
            if queue.last() != Some(&id) {
                missing += usize::from(!queue.is_empty());
                queue.push(id);
            }
        }
        for barrier in &self.barriers {
            self.commands.get_mut(barrier).expect("a barrier is a command").dependents.push(id);
        }
        self.add(id, hashes, missing)
    }

    /// Queues a command for the latches of all keys, as needed to change a whole range at once. Returns `true` if it
    /// may run now.
    pub fn acquire_all(&mut self, id: CommandId) -> bool {
        self.commands.values_mut().for_each(|earlier| earlier.dependents.push(id));
        self.barriers.push(id);
        self.add(id, Vec::new(), self.commands.len())
    }

    /// Returns the lowest id of the commands that run or wait.
    pub fn oldest_command(&self) -> Option<CommandId> {
        self.commands.keys().next().copied()
    }

    fn add(&mut self, id: CommandId, hashes: Vec<u64>, missing: usize) -> bool {
        let before = self.commands.insert(id, Command { blocker_count: missing, hashes, dependents: Vec::new() });
        assert!(before.is_none(), "command {id} takes latches twice");
        missing == 0
    }

    /// Removes a command from all queues, whether it ran or gave up waiting. Returns the commands that may run now.
    pub fn release(&mut self, id: CommandId) -> Vec<CommandId> {
        let Some(Command { hashes, dependents: mut next, .. }) = self.commands.remove(&id) else { return Vec::new() };
        self.barriers.retain(|barrier| *barrier != id);
        for hash in hashes {
            let Entry::Occupied(mut entry) = self.queues.entry(hash) else { continue };
            let queue = entry.get_mut();
            let Some(at) = queue.iter().position(|waiting| *waiting == id) else { continue };
            queue.remove(at);
            next.extend(queue.first().filter(|_| at == 0));
            if queue.is_empty() {
                entry.remove();
            }
        }
        next.retain(|id| {
            self.commands.get_mut(id).is_some_and(|waiting| {
                waiting.blocker_count -= 1;
                waiting.blocker_count == 0
            })
        });
        next
    }

    /// Returns the number of commands that hold or wait for latches.
    pub fn len(&self) -> usize {
        self.commands.len()
    }

    /// Returns whether no command holds or waits for a latch.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }
}

/// Hashes a key with FNV-1a. Unlike Rust's default hasher, it gives the same result in every run.
pub(crate) fn hash(key: &[u8]) -> u64 {
    key.iter().fold(0xcbf2_9ce4_8422_2325, |h, &byte| (h ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
