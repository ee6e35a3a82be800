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
//!
//! A command with many keys joins no queue. It brings a [`KeySet`], and is compared with each other command. So it
//! holds up the store's small commands only for a moment.

use std::{
    collections::{BTreeMap, HashMap, HashSet, hash_map::Entry},
    hash::{BuildHasherDefault, Hasher},
};

use smallvec::SmallVec;

/// Identifies a command. No id is used twice.
pub type CommandId = u64;

/// The latch queues of a store.
#[derive(Debug, Default)]
pub struct Latches {
    /// The queue of commands for each key hash. No queue is empty.
    queues_by_key_hash: HashMap<u64, SmallVec<CommandId, 2>, BuildHasherDefault<KeyHasher>>,
    queued_commands: BTreeMap<CommandId, Command>,
    /// The commands that are in no queue, with their keys. `None` stands for all keys.
    unqueued_bulk_commands: Vec<(CommandId, Option<KeySet>)>,
}

/// The keys of a command that has many.
#[derive(Debug)]
pub struct KeySet {
    min_and_max_key: [Vec<u8>; 2],
    hashes: HashSet<u64, BuildHasherDefault<KeyHasher>>,
}

impl KeySet {
    /// Hashes `keys`, which need not be sorted.
    pub fn new<'a>(keys: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let bounds = [keys.clone().min(), keys.clone().max()].map(|key| key.unwrap_or_default().to_vec());
        KeySet { min_and_max_key: bounds, hashes: keys.map(hash_key).collect() }
    }

    fn contains_any(&self, hashes: &[u64]) -> bool {
        hashes.iter().any(|hash| self.hashes.contains(hash))
    }

    fn intersects(&self, other: &KeySet) -> bool {
        self.min_and_max_key[0] <= other.min_and_max_key[1]
            && other.min_and_max_key[0] <= self.min_and_max_key[1]
            && !self.hashes.is_disjoint(&other.hashes)
    }
}

#[derive(Debug)]
struct Command {
    /// How many things the command still waits for; it may run at zero. Each key that another command is ahead on
    /// counts as one, and so does each command that has this one in its `waiting_commands`.
    blocker_count: usize,
    key_hashes: Vec<u64>,
    /// The later commands that wait for this one outside the queues, because one of the two is a bulk command.
    waiting_commands: Vec<CommandId>,
}

/// The hasher of the latch map, whose keys are already hashes (see [`hash_key`]). It only mixes their bits.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, key: &[u8]) {
        self.0 = hash_key(key);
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
        let hashes = Vec::from_iter(keys.into_iter().map(hash_key));
        let mut blocker_count = 0;
        for hash in &hashes {
            let queue = self.queues_by_key_hash.entry(*hash).or_default();
            // Two keys of the command may have the same hash, and it must not wait for itself.
            if queue.last() == Some(&id) {
                continue;
            }
            if !queue.is_empty() {
                blocker_count += 1;
            }
            queue.push(id);
        }

        // Bulk commands are in no queue, so each is compared with the keys.
        for (bulk_id, bulk_keys) in &self.unqueued_bulk_commands {
            if bulk_keys.as_ref().is_none_or(|keys| keys.contains_any(&hashes)) {
                self.queued_commands.get_mut(bulk_id).expect("a bulk command is a command").waiting_commands.push(id);
                blocker_count += 1;
            }
        }
        self.add_command(id, hashes, blocker_count)
    }

    /// Like [`Latches::acquire`], for many keys. `None` stands for all keys, as needed to change a whole range at once.
    pub fn acquire_bulk(&mut self, id: CommandId, keys: Option<KeySet>) -> bool {
        let mut blocker_count = 0;
        for (earlier_id, earlier) in &mut self.queued_commands {
            // A command for all keys conflicts with every other. Otherwise the two must share a key.
            let conflicts = match (&keys, self.unqueued_bulk_commands.iter().find(|(bulk_id, _)| bulk_id == earlier_id))
            {
                (None, _) | (_, Some((_, None))) => true,
                (Some(keys), Some((_, Some(earlier_keys)))) => keys.intersects(earlier_keys),
                (Some(keys), None) => keys.contains_any(&earlier.key_hashes),
            };
            if conflicts {
                earlier.waiting_commands.push(id);
                blocker_count += 1;
            }
        }

        self.unqueued_bulk_commands.push((id, keys));
        self.add_command(id, Vec::new(), blocker_count)
    }

    /// Returns the lowest id of the commands that run or wait.
    pub fn oldest_command(&self) -> Option<CommandId> {
        self.queued_commands.keys().next().copied()
    }

    fn add_command(&mut self, id: CommandId, hashes: Vec<u64>, blocker_count: usize) -> bool {
        let previous = self
            .queued_commands
            .insert(id, Command { blocker_count, key_hashes: hashes, waiting_commands: Vec::new() });
        assert!(previous.is_none(), "command {id} takes latches twice");
        blocker_count == 0
    }

    /// Removes a command from all queues, whether it ran or gave up waiting. Returns the commands that may run now.
    pub fn release(&mut self, id: CommandId) -> Vec<CommandId> {
        let Some(Command { key_hashes: hashes, waiting_commands: mut successors, .. }) =
            self.queued_commands.remove(&id)
        else {
            return Vec::new();
        };
        self.unqueued_bulk_commands.retain(|(bulk_id, _)| *bulk_id != id);

        for hash in hashes {
            let Entry::Occupied(mut entry) = self.queues_by_key_hash.entry(hash) else { continue };
            let queue = entry.get_mut();
            let Some(position) = queue.iter().position(|queued_id| *queued_id == id) else { continue };
            queue.remove(position);
            // Only the front of a queue holds the latch, and hands it on.
            if position == 0
                && let Some(next_id) = queue.first()
            {
                successors.push(*next_id);
            }
            if queue.is_empty() {
                entry.remove();
            }
        }

        debug_assert!(
            !self.queued_commands.is_empty() || self.queues_by_key_hash.is_empty(),
            "no latch outlives its command"
        );

        // Each successor loses one blocker for each time that it is listed. Those with none left may run.
        successors.retain(|id| {
            let Some(command) = self.queued_commands.get_mut(id) else { return false };
            command.blocker_count -= 1;
            command.blocker_count == 0
        });
        successors
    }

    /// Returns the number of commands that hold or wait for latches.
    pub fn len(&self) -> usize {
        self.queued_commands.len()
    }

    /// Returns whether no command holds or waits for a latch.
    pub fn is_empty(&self) -> bool {
        self.queued_commands.is_empty()
    }
}

/// Hashes a key, eight bytes at a time. Unlike Rust's default hasher, it gives the same result in every run.
pub(crate) fn hash_key(key: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| {
        let product = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        (product >> 64) as u64 ^ product as u64
    };
    let (words, rest) = key.as_chunks();
    let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(0xcbf2_9ce4_8422_2325, mix);
    mix(hash, rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_commands_wait_only_for_common_keys() {
        let keys = |letters: &'static str| letters.as_bytes().chunks(1);
        let mut latches = Latches::default();
        assert!(latches.acquire(1, keys("c")));
        assert!(!latches.acquire_bulk(2, Some(KeySet::new(keys("eac")))));
        assert!(latches.acquire_bulk(3, Some(KeySet::new(keys("bd")))), "only the bounds overlap");
        assert!(!latches.acquire_bulk(4, Some(KeySet::new(keys("eg")))), "the bounds touch");
        assert!(!latches.acquire(5, keys("ab")));
        assert!(latches.acquire(6, keys("f")));
        assert!(!latches.acquire_bulk(7, None));
        assert!(!latches.acquire(8, keys("z")));

        assert_eq!(latches.release(1), [2]);
        assert_eq!(latches.release(2), [4]);
        assert_eq!(latches.release(3), [5]);
        assert_eq!(latches.release(7), [8], "a command may give up waiting");
        assert!([4, 5, 6, 8].into_iter().all(|id| latches.release(id).is_empty()));
        assert!(latches.is_empty());
    }
}
