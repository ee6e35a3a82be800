//! What a transaction has written and not yet committed.
//!
//! Writes have generations: each place that something may go back to, or that a statement reads at, begins a new one. What is held
//! here is taken out when it is committed, or, with its generations, when it becomes too much for this memory ([`super::spill`]).
//!
//! A statement's view reads the writes up to one generation. A write that replaces one of those keeps it while the view is held.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    ops::Bound,
};

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp,
    wire::{EarlierWrite, Mutation, MutationKind, RowEnd},
};

use crate::Error;

use super::marks::{Mark, Marks};

/// Bytes of keys and values at most: a transaction that makes room stays far below.
const MAX_BYTES: usize = 64 << 20;
/// Bytes of one key with its value at most: both travel in one message and one proposal, with room to spare.
const MAX_ROW_BYTES: usize = 8 << 20;
/// Writes at most, for the same reason.
const MAX_WRITES: usize = 1_000_000;

/// What a write costs besides its bytes, roughly.
const WRITE_OVERHEAD: usize = 128;

/// The generation of a reader that sees all writes.
pub(crate) const NEWEST: u64 = u64::MAX;

/// Stands for the `seen_ts` of a covered write until a timestamp above all that the transaction has seen is known.
const COVERED: u64 = u64::MAX - 1;

/// One key's pending change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    /// A new value.
    Put(Bytes),
    /// A new value for a key that must not have one.
    Insert(Bytes),
    /// Gone.
    Delete,
    /// Inserted and deleted again here: no change, but the key still conflicts.
    Undone,
    /// No change, but conflicts as a write does.
    Lock,
}

/// What the buffer says about a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Own {
    /// This value.
    Value(Bytes),
    /// No value.
    Gone,
    /// Nothing: ask the store.
    Unknown,
}

impl Write {
    /// What this transaction reads under the key.
    pub(crate) fn own(&self) -> Own {
        match self {
            Write::Put(value) | Write::Insert(value) => Own::Value(value.clone()),
            Write::Delete | Write::Undone => Own::Gone,
            Write::Lock => Own::Unknown,
        }
    }

    /// As a spill leaves it. What was inserted and deleted again is seen as gone there.
    fn spilled(&self) -> (MutationKind, Bytes) {
        match self {
            Write::Put(value) => (MutationKind::Put, value.clone()),
            Write::Insert(value) => (MutationKind::Insert, value.clone()),
            Write::Delete | Write::Undone => (MutationKind::Delete, Bytes::new()),
            Write::Lock => (MutationKind::Lock, Bytes::new()),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Write::Put(value) | Write::Insert(value) => value.len(),
            Write::Delete | Write::Undone | Write::Lock => 0,
        }
    }
}

/// A place in a transaction's writes to which it can go back.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    /// Writes that could be taken back, counted from the transaction's beginning.
    undo: usize,
    /// Of the writes before it.
    pub(crate) mark: Mark,
}

/// A write, and how many places came before it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Dated {
    generation: u64,
    write: Write,
    /// The key's earlier writes that views read, with their generations, oldest first.
    viewed: Vec<(u64, Write)>,
    lineage: Option<Box<Lineage>>,
    /// See [`Buffer::set_covered`].
    is_covered: bool,
}

/// Which rows a key has had, where it is more than one row that was inserted, updated or deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Lineage {
    /// How the key's stored row has left it, and in which generation.
    departure: Option<(Departure, u64)>,
    /// The key under which the present row is stored.
    origin: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Departure {
    Deleted,
    /// To the key that names this one as its origin. Without such a key the row was deleted later.
    Moved,
    /// To a key that nobody may follow it to.
    Untraceable,
}

impl Dated {
    fn seen_ts(&self) -> u64 {
        if self.is_covered { COVERED } else { 0 }
    }

    fn departure(&self) -> Option<(Departure, u64)> {
        self.lineage.as_ref()?.departure
    }

    fn origin(&self) -> Option<&Bytes> {
        self.lineage.as_ref()?.origin.as_ref()
    }

    /// The lineage of the key after `write` has replaced this one.
    fn lineage_after(&self, write: &Write) -> Option<Box<Lineage>> {
        let has_row = matches!(write, Write::Put(_) | Write::Insert(_));
        let replaced = (has_row && self.write == Write::Delete).then_some((Departure::Deleted, self.generation));
        let lineage =
            Lineage { departure: self.departure().or(replaced), origin: self.origin().filter(|_| has_row).cloned() };
        (lineage != Lineage::default()).then(|| Box::new(lineage))
    }

    /// The newest write up to a generation.
    fn at(&self, generation: u64) -> Option<(u64, &Write)> {
        let all = self.viewed.iter().map(|(at, write)| (*at, write)).chain([(self.generation, &self.write)]);
        all.rev().find(|(at, _)| *at <= generation)
    }

    /// The writes that views at these ascending generations read.
    fn seen_by(&self, views: &[u64]) -> Vec<(u64, Write)> {
        let mut seen = Vec::from_iter(views.iter().filter_map(|view| self.at(*view)));
        seen.dedup_by_key(|(at, _)| *at);
        seen.into_iter().map(|(at, write)| (at, write.clone())).collect()
    }

    fn bytes(&self) -> usize {
        self.write.bytes() + self.viewed.iter().map(|(_, write)| write.bytes()).sum::<usize>()
    }
}

/// Pending changes by key.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    writes: BTreeMap<Bytes, Dated>,
    bytes: usize,
    /// What each write since the first savepoint replaced, oldest first.
    undo: VecDeque<(Bytes, Option<Dated>)>,
    /// Those that can't be undone here any more: nobody wants to, or they were spilled.
    undone: usize,
    undo_bytes: usize,
    /// Places to go back to, and those that something reads at.
    marks: Marks,
    savepoints: Marks,
    views: Marks,
    /// The generation of the last write, and the place of the statement that made it.
    last_writer: (u64, Option<u64>),
    /// Rows that have left their key and not yet reached the new one: origin and generation, by the new key.
    moving: BTreeMap<Bytes, (Bytes, u64)>,
}

impl Buffer {
    /// From now on every write can be taken back. Costs the memory of what is overwritten, while the place is held.
    pub(crate) fn savepoint(&mut self) -> Place {
        self.forget_undo();
        Place { undo: self.undone + self.undo.len(), mark: self.savepoints.hold_with(&self.marks) }
    }

    /// A place that something reads at: later writes are of another generation.
    pub(crate) fn mark(&self) -> Mark {
        self.marks.hold()
    }

    /// A place whose writes stay readable here, whatever replaces them. Costs their memory while the place is held.
    pub(crate) fn view(&self) -> Mark {
        self.views.hold_with(&self.marks)
    }

    /// The next write is made by this statement, or outside of any. All writes of one generation have the same maker.
    pub(crate) fn attribute(&mut self, statement: Option<&Mark>) {
        let (generation, writer) = (self.marks.next(), statement.map(Mark::generation));
        if self.last_writer == (generation, writer) {
            return;
        }
        if self.last_writer.0 == generation {
            self.marks.advance();
        }
        self.last_writer = (self.marks.next(), writer);
        if let Some(statement) = statement {
            statement.note_write(self.last_writer.0);
        }
    }

    /// Generations that are still wanted, sorted.
    pub(crate) fn marks(&self) -> Vec<u64> {
        self.marks.held()
    }

    /// The number of the generation of the next write; from here on a place that is gone back to lies before it.
    pub(crate) fn next_generation(&self) -> u64 {
        self.marks.next()
    }

    /// Takes back the writes since `savepoint`, and with them the savepoints since then. What was spilled meanwhile is not its affair.
    pub(crate) fn roll_back_to(&mut self, savepoint: &Place) {
        while self.undone + self.undo.len() > savepoint.undo {
            let Some((key, old)) = self.undo.pop_back() else { break };
            self.undo_bytes -= undo_bytes(&key, old.as_ref());
            let key_bytes = key.len();
            let new = match old {
                Some(old) => {
                    self.bytes += key_bytes + old.bytes();
                    self.writes.insert(key, old)
                }
                None => self.writes.remove(&key),
            };
            self.bytes -= new.map_or(0, |new| key_bytes + new.bytes());
        }
        self.moving.retain(|_, (_, generation)| *generation <= savepoint.mark.generation());
        self.marks.advance();
    }

    /// Nobody can go back any more.
    fn forget_undo(&mut self) {
        if !self.undo.is_empty() && self.savepoints.is_empty() {
            self.undone += self.undo.len();
            self.undo.clear();
            self.undo_bytes = 0;
        }
    }

    /// Memory it takes, roughly.
    pub(crate) fn weight(&self) -> usize {
        self.bytes + self.undo_bytes + WRITE_OVERHEAD * (self.writes.len() + self.undo.len())
    }

    /// Takes everything out to be spilled. Generations go on.
    pub(crate) fn split(&mut self) -> Buffer {
        self.forget_undo();
        let rest = Buffer {
            undone: self.undone + self.undo.len(),
            marks: self.marks.clone(),
            savepoints: self.savepoints.clone(),
            views: self.views.clone(),
            last_writer: self.last_writer,
            ..Buffer::default()
        };
        std::mem::replace(self, rest)
    }

    /// The changes as they are spilled, in key order, each with what it replaced and somebody may want again.
    pub(crate) fn spilled(&self) -> Vec<Mutation> {
        // Of one generation the last write counts.
        let mut replaced: BTreeMap<&Bytes, BTreeMap<u64, &Write>> = BTreeMap::new();
        for (key, old) in self.undo.iter().filter_map(|(key, old)| Some((key, old.as_ref()?))) {
            replaced.entry(key).or_default().insert(old.generation, &old.write);
        }
        let earlier_write = |(generation, write): (&u64, &&Write)| {
            let (kind, value) = write.spilled();
            EarlierWrite { generation: *generation, kind: kind as i32, value }
        };
        let mutation = |(key, dated): (&Bytes, &Dated)| {
            let (kind, value) = dated.write.spilled();
            let mut earlier: BTreeMap<u64, &Write> = replaced.remove(key).unwrap_or_default();
            earlier.extend(dated.viewed.iter().map(|(generation, write)| (*generation, write)));
            let earlier = earlier.range(..dated.generation).map(earlier_write).collect();
            let (kind, key, generation) = (kind as i32, key.clone(), dated.generation);
            // The row may move again when its origin is no longer known here, so a spill names no new key.
            let row_end = dated.departure().map(|(departure, generation)| {
                Box::new(RowEnd { moved: departure != Departure::Deleted, new_key: Bytes::new(), generation })
            });
            Mutation { kind, key, value, seen_ts: dated.seen_ts(), generation, earlier, row_end, ..Mutation::default() }
        };
        self.writes.iter().map(mutation).collect()
    }

    /// Whether the key had no value before this transaction inserted it.
    pub(crate) fn is_inserted(&self, key: &Bytes) -> bool {
        matches!(self.write(key), Some(Write::Insert(_) | Write::Undone))
    }

    pub(crate) fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.set(key, false, |old| match old {
            Some(Write::Insert(_) | Write::Undone) => Some(Write::Insert(value)),
            _ => Some(Write::Put(value)),
        })
    }

    pub(crate) fn insert(&mut self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.set(key, false, |old| match old {
            Some(Write::Put(_) | Write::Insert(_)) => None,
            Some(Write::Delete) => Some(Write::Put(value)),
            Some(Write::Undone | Write::Lock) | None => Some(Write::Insert(value)),
        })
    }

    pub(crate) fn delete(&mut self, key: Bytes) -> Result<(), Error> {
        self.set(key, false, |old| match old {
            Some(Write::Insert(_) | Write::Undone) => Some(Write::Undone),
            _ => Some(Write::Delete),
        })
    }

    /// Sets or removes a key whose conflicts are those of another key.
    pub(crate) fn set_covered(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), Error> {
        self.set(key, true, |_| Some(value.map_or(Write::Delete, Write::Put)))
    }

    pub(crate) fn has_covered(&self) -> bool {
        self.writes.values().any(|dated| dated.is_covered)
    }

    /// Deletes a key whose row is about to be written under `new_key`.
    pub(crate) fn delete_moved(&mut self, key: Bytes, new_key: Option<Bytes>) -> Result<(), Error> {
        let old = self.writes.get(&key);
        let is_stored_row =
            old.is_none_or(|old| old.lineage.is_none() && matches!(old.write, Write::Put(_) | Write::Lock));
        let origin = if is_stored_row { Some(key.clone()) } else { old.and_then(Dated::origin).cloned() };
        self.delete(key.clone())?;
        if is_stored_row && let Some(dated) = self.writes.get_mut(&key) {
            let departure = if new_key.is_some() { Departure::Moved } else { Departure::Untraceable };
            dated.lineage.get_or_insert_default().departure = Some((departure, dated.generation));
        }
        self.moving.extend(new_key.zip(origin.map(|origin| (origin, self.marks.next()))));
        Ok(())
    }

    pub(crate) fn lock(&mut self, key: Bytes) -> Result<(), Error> {
        if self.writes.contains_key(&key) {
            return Ok(());
        }
        self.set(key, false, |_| Some(Write::Lock))
    }

    fn write(&self, key: &[u8]) -> Option<&Write> {
        self.writes.get(key).map(|dated| &dated.write)
    }

    /// `change` gives the write that follows the key's present one; `None` for [`Error::AlreadyExists`].
    fn set(
        &mut self,
        key: Bytes,
        is_covered: bool,
        change: impl FnOnce(Option<&Write>) -> Option<Write>,
    ) -> Result<(), Error> {
        let (key_bytes, count) = (key.len(), self.writes.len());
        let entry = self.writes.entry(key);
        let old = if let Entry::Occupied(old) = &entry { Some(old.get()) } else { None };
        let write =
            change(old.map(|old| &old.write)).ok_or_else(|| Error::AlreadyExists { key: entry.key().clone() })?;
        let added = key_bytes + write.bytes();
        if added > MAX_ROW_BYTES {
            return Err(Error::TooLarge(format!("a key with its value has at most {MAX_ROW_BYTES} bytes")));
        }
        if self.bytes + self.undo_bytes + added > MAX_BYTES {
            return Err(Error::TooLarge(format!("a transaction writes at most {MAX_BYTES} bytes")));
        }
        if (count >= MAX_WRITES && old.is_none()) || self.undo.len() >= MAX_WRITES {
            return Err(Error::TooLarge(format!("a transaction writes at most {MAX_WRITES} keys")));
        }
        let mut lineage = old.filter(|_| !is_covered).and_then(|old| old.lineage_after(&write));
        if matches!(write, Write::Put(_) | Write::Insert(_))
            && let Some((origin, _)) = self.moving.remove(entry.key())
        {
            lineage.get_or_insert_default().origin = Some(origin);
        }
        let viewed = old.map(|old| old.seen_by(&self.views.held())).unwrap_or_default();
        let new = Dated { generation: self.marks.next(), write, viewed, lineage, is_covered };
        self.bytes += key_bytes + new.bytes();
        let undone = (!self.savepoints.is_empty()).then(|| entry.key().clone());
        let old = match entry {
            Entry::Occupied(mut entry) => Some(entry.insert(new)),
            Entry::Vacant(entry) => {
                entry.insert(new);
                None
            }
        };
        self.bytes -= old.as_ref().map_or(0, |old| key_bytes + old.bytes());
        match undone {
            Some(key) => {
                self.undo_bytes += undo_bytes(&key, old.as_ref());
                self.undo.push_back((key, old));
            }
            None => self.forget_undo(),
        }
        Ok(())
    }

    /// The generation of the key's last change, and the value that it has left.
    pub(crate) fn newest_write(&self, key: &[u8]) -> Option<(u64, Option<Bytes>)> {
        let dated = self.writes.get(key)?;
        match dated.write.own() {
            Own::Value(value) => Some((dated.generation, Some(value))),
            Own::Gone => Some((dated.generation, None)),
            Own::Unknown => None,
        }
    }

    /// What a reader of the writes up to a generation finds under a key.
    pub(crate) fn own(&self, key: &[u8], generation: u64) -> Own {
        self.writes.get(key).and_then(|dated| dated.at(generation)).map_or(Own::Unknown, |(_, write)| write.own())
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The same for the written keys in `range`, in order.
    pub(crate) fn range<'a>(
        &'a self,
        range: &'a KeyRange,
        generation: u64,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Own)> {
        let upper = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(range.end.as_ref()) };
        let bounds = (Bound::Included(range.start.as_ref()), upper);
        let inside = (!range.is_empty()).then(|| self.writes.range::<[u8], _>(bounds)).into_iter().flatten();
        inside.filter_map(move |(key, dated)| dated.at(generation).map(|(_, write)| (key.clone(), write.own())))
    }

    /// The changes as they are prewritten, in key order; the buffer is empty afterwards.
    pub(crate) fn take(&mut self) -> Vec<Mutation> {
        let writes = std::mem::take(&mut self.writes);
        (self.bytes, self.undo, self.undone, self.undo_bytes, self.moving) = Default::default();
        let arrivals = writes.iter().filter_map(|(key, dated)| Some((dated.origin()?.clone(), key.clone())));
        let mut new_keys = BTreeMap::from_iter(arrivals);
        let mutation = |(key, dated): (Bytes, Dated)| {
            let row_end = dated.departure().map(|(departure, _)| {
                let new_key = new_keys.remove(&key);
                let moved = new_key.is_some() || departure == Departure::Untraceable;
                Box::new(RowEnd { moved, new_key: new_key.unwrap_or_default(), generation: 0 })
            });
            let seen_ts = dated.seen_ts();
            let (kind, value) = match dated.write {
                Write::Put(value) => (MutationKind::Put, value),
                Write::Insert(value) => (MutationKind::Insert, value),
                Write::Delete => (MutationKind::Delete, Bytes::new()),
                Write::Undone | Write::Lock => (MutationKind::Lock, Bytes::new()),
            };
            Mutation { kind: kind as i32, key, value, seen_ts, row_end, ..Mutation::default() }
        };
        writes.into_iter().map(mutation).collect()
    }
}

/// Lets the covered writes pass all versions up to `ts`.
pub(crate) fn cover_up_to(mutations: &mut [Mutation], ts: Timestamp) {
    mutations.iter_mut().filter(|mutation| mutation.seen_ts == COVERED).for_each(|mutation| mutation.seen_ts = ts.0);
}

fn undo_bytes(key: &Bytes, old: Option<&Dated>) -> usize {
    key.len() + old.map_or(0, Dated::bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b(s: &'static str) -> Bytes {
        Bytes::from_static(s.as_bytes())
    }

    #[test]
    fn an_insert_stays_an_insert_and_one_undone_changes_nothing() {
        let mut buffer = Buffer::default();
        buffer.insert(b("a"), b("1")).unwrap();
        assert_eq!(buffer.insert(b("a"), b("2")), Err(Error::AlreadyExists { key: b("a") }));
        buffer.put(b("a"), b("22")).unwrap();
        assert_eq!((buffer.own(b"a", NEWEST), buffer.bytes()), (Own::Value(b("22")), 3));
        buffer.insert(b("b"), b("1")).unwrap();
        buffer.delete(b("b")).unwrap();
        assert_eq!((buffer.own(b"b", NEWEST), buffer.own(b"c", NEWEST)), (Own::Gone, Own::Unknown));
        let kinds: Vec<_> = buffer.take().iter().map(|m| m.kind()).collect();
        assert_eq!(kinds, [MutationKind::Insert, MutationKind::Lock]);
        assert_eq!((buffer.len(), buffer.bytes()), (0, 0));
    }

    #[test]
    fn going_back_to_a_savepoint_leaves_the_buffer_as_it_was() {
        let mut buffer = Buffer::default();
        buffer.put(b("a"), b("1")).unwrap();
        let before = (buffer.writes.clone(), buffer.bytes());
        let first = buffer.savepoint();
        buffer.put(b("a"), b("22")).unwrap();
        buffer.insert(b("b"), b("1")).unwrap();
        let middle = (buffer.writes.clone(), buffer.bytes());
        let second = buffer.savepoint();
        buffer.delete(b("b")).unwrap();
        buffer.delete(b("a")).unwrap();
        buffer.lock(b("c")).unwrap();
        buffer.put(b("a"), b("333")).unwrap();
        buffer.roll_back_to(&second);
        assert_eq!((buffer.writes.clone(), buffer.bytes()), middle);
        // A savepoint stays when it is gone back to.
        buffer.put(b("d"), b("4")).unwrap();
        buffer.roll_back_to(&second);
        assert_eq!((buffer.writes.clone(), buffer.bytes()), middle);
        buffer.roll_back_to(&first);
        assert_eq!((buffer.writes.clone(), buffer.bytes()), before);
        assert_eq!((buffer.undo.len(), buffer.undo_bytes), (0, 0));
    }

    #[test]
    fn what_is_spilled_brings_what_it_may_go_back_to() {
        let mut buffer = Buffer::default();
        buffer.insert(b("a"), b("1")).unwrap();
        let place = buffer.savepoint();
        buffer.put(b("a"), b("2")).unwrap();
        buffer.put(b("a"), b("3")).unwrap();
        buffer.delete(b("b")).unwrap();
        let mut spilled = buffer.split();
        assert_eq!((buffer.len(), spilled.marks()), (0, vec![place.mark.generation()]));
        let mutations = spilled.spilled();
        let [a, _] = &mutations[..] else { panic!("{mutations:?}") };
        let earlier: Vec<_> = a.earlier.iter().map(|earlier| (earlier.generation, earlier.kind())).collect();
        assert_eq!((a.kind(), a.value.clone()), (MutationKind::Insert, b("3")));
        assert_eq!(earlier, [(place.mark.generation(), MutationKind::Insert)]);
        assert!(a.generation > place.mark.generation());
        // What was spilled is not undone here, what came afterwards is.
        buffer.put(b("c"), b("1")).unwrap();
        buffer.roll_back_to(&place);
        assert_eq!(buffer.len(), 0);
        assert!(buffer.next_generation() > a.generation);
        drop((place, spilled.take()));
        buffer.put(b("c"), b("1")).unwrap();
        assert!(buffer.undo.is_empty() && buffer.marks().is_empty());
    }

    #[test]
    fn a_replaced_write_is_kept_while_a_view_reads_it() {
        let mut buffer = Buffer::default();
        buffer.put(b("a"), b("1")).unwrap();
        let view = buffer.view();
        buffer.put(b("a"), b("22")).unwrap();
        buffer.delete(b("a")).unwrap();
        buffer.put(b("b"), b("1")).unwrap();
        let seen = [b"a", b"b"].map(|key| buffer.own(key, view.generation()));
        assert_eq!((seen, buffer.bytes()), ([Own::Value(b("1")), Own::Unknown], 4));
        assert_eq!(buffer.spilled()[0].earlier[0].value, b("1"));
        drop(view);
        buffer.delete(b("a")).unwrap();
        assert_eq!(buffer.bytes(), 3);
    }

    #[test]
    fn a_row_deleted_here_may_be_inserted_again() {
        let mut buffer = Buffer::default();
        buffer.delete(b("a")).unwrap();
        buffer.insert(b("a"), b("1")).unwrap();
        assert_eq!(buffer.take()[0].kind(), MutationKind::Put);
    }
}
