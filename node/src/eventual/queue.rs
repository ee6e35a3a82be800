//! The durable queue of writes to eventually consistent namespaces: its in-memory state and its record format. This
//! module does no I/O.
//!
//! ```text
//! 'N' 'q' ‖ number u64   1u8 ‖ namespace id u64 ‖ length of key u32 ‖ key ‖ timestamped write (see `kv::space::lww`)
//! 'N' 't'                the last write timestamp, encoded as a deletion, so that timestamps grow across restarts
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv::space::lww::{Stamp, StampedWrite};
use proto::StoreId;

const VERSION: u8 = 1;
const NUMBERED: [u8; 2] = *b"Nq";

/// Maximum bytes of queued writes, which bounds the memory used while a region is unreachable. Further writes are
/// refused.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Approximate memory overhead of an entry, in addition to its key and value.
const ENTRY_BYTES: usize = 128;
/// Maximum number of queued keys that are written to the regions in one transaction.
const CARRIED_KEYS: usize = 256;
/// Maximum bytes of queued writes that are written to the regions in one transaction.
const CARRIED_BYTES: usize = 4 << 20;
/// Maximum number of flushed keys that are looked for in the replicas at a time. Reads wait while they are copied.
const CHECKED_KEYS: usize = 16 << 10;

/// A namespace's id, and a key in it.
pub type NamespacedKey = (u64, Bytes);
/// One write of a key.
pub type WriteId = (NamespacedKey, Stamp);

/// Returns the engine key under which the queued write with this serial number is persisted.
pub fn record_key(number: u64) -> Bytes {
    let mut key = BytesMut::with_capacity(10);
    key.put_slice(&NUMBERED);
    key.put_u64(number);
    key.freeze()
}

/// Returns the engine key range (start inclusive, end exclusive) in which the queued writes are persisted.
pub fn record_keys() -> (Bytes, Bytes) {
    (Bytes::from_static(&NUMBERED), Bytes::from_static(b"Nr"))
}

/// Returns the key under which the last issued write timestamp (`Stamp`) is stored.
pub fn stamp_key() -> Bytes {
    Bytes::from_static(b"Nt")
}

fn encode(place: &NamespacedKey, write: &StampedWrite) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(VERSION);
    out.put_u64(place.0);
    // The cast is safe: key lengths were validated, and are far below 4 GiB.
    out.put_u32(place.1.len() as u32);
    out.put_slice(&place.1);
    out.put_slice(&write.encode());
    out.freeze()
}

fn decode(mut record: Bytes) -> Option<(NamespacedKey, StampedWrite)> {
    if record.len() < 13 || record.get_u8() != VERSION {
        return None;
    }

    let namespace_id = record.get_u64();
    let length = record.get_u32() as usize;
    if record.len() < length {
        return None;
    }
    let key = record.split_to(length);
    Some(((namespace_id, key), StampedWrite::decode(record)?))
}

/// A queued write, with the serial number under which it is persisted in the local engine.
#[derive(Clone, Debug)]
struct QueuedWrite {
    number: u64,
    write: StampedWrite,
}

/// The queued writes by key. Only the last write of each key is retained.
#[derive(Debug, Default)]
pub struct Queue {
    waiting: BTreeMap<NamespacedKey, QueuedWrite>,
    /// The keys in `waiting` whose writes the regions do not have yet.
    unflushed: BTreeSet<NamespacedKey>,
    /// The other keys in `waiting`. Their writes stay until this node's replicas have them too.
    flushed: BTreeSet<NamespacedKey>,
    /// The key at which [`Queue::next_flushed`] goes on.
    last_checked: Option<NamespacedKey>,
    /// The serial numbers of queued writes that a later write of the same key has replaced. Their on-disk records still
    /// have to be deleted.
    replaced: Vec<u64>,
    bytes: usize,
    next_serial: u64,
    last_stamp: Stamp,
}

/// A batch of queued writes that is being written to the replicated regions.
#[derive(Debug, Default)]
pub struct FlushBatch {
    /// The id of the writes' namespace.
    pub namespace_id: u64,
    /// The batch's keys, each with its queued write.
    pub writes: Vec<(Bytes, StampedWrite)>,
}

/// The error for a write that is refused because the queue has reached `QUEUE_BYTES_MAX`.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueFull;

fn entry_size(place: &NamespacedKey, write: &StampedWrite) -> usize {
    ENTRY_BYTES + place.1.len() + write.value.as_ref().map_or(0, Bytes::len)
}

impl Queue {
    /// Loads a queued write's record at startup. Fails if it does not decode.
    pub fn restore_write(&mut self, key: &[u8], record: Bytes) -> Result<(), String> {
        let number = key.get(2..).and_then(|n| n.try_into().ok()).map(u64::from_be_bytes);
        let decoded = number.zip(decode(record));
        let (number, (place, write)) = decoded.ok_or("a queued write of an eventual namespace does not decode")?;
        self.next_serial = self.next_serial.max(number + 1);
        self.last_stamp = self.last_stamp.max(write.stamp);
        self.put(place, QueuedWrite { number, write });
        Ok(())
    }

    /// Loads the last issued write timestamp at startup, so that timestamps keep growing across restarts.
    pub fn restore_stamp(&mut self, record: Bytes) -> Result<(), String> {
        let stamp = StampedWrite::decode(record).ok_or("the last stamp of eventual writes does not decode")?.stamp;
        self.last_stamp = self.last_stamp.max(stamp);
        Ok(())
    }

    fn put(&mut self, place: NamespacedKey, waiting: QueuedWrite) {
        let current = self.waiting.get(&place);
        if !waiting.write.beats(current.map(|w| &w.write)) {
            self.replaced.push(waiting.number);
            return;
        }

        self.bytes += entry_size(&place, &waiting.write);
        self.flushed.remove(&place);
        self.unflushed.insert(place.clone());
        if let Some(old) = self.waiting.insert(place.clone(), waiting) {
            self.bytes -= entry_size(&place, &old.write);
            self.replaced.push(old.number);
        }
    }

    /// Assigns write timestamps to changes of a namespace. The caller makes the returned records durable, then passes
    /// them to [`Queue::accept`].
    pub fn stamp(
        &mut self,
        namespace_id: u64,
        changes: &[(Bytes, Option<Bytes>)],
        wall_ms: u64,
        store: StoreId,
    ) -> Result<Vec<AcceptedWrite>, QueueFull> {
        if self.bytes >= QUEUE_BYTES_MAX {
            return Err(QueueFull);
        }

        let mut accepted_writes = Vec::with_capacity(changes.len());
        for (key, value) in changes {
            self.last_stamp = self.last_stamp.next(wall_ms, store);
            let number = self.next_serial;
            self.next_serial += 1;

            let write = StampedWrite { stamp: self.last_stamp, value: value.clone() };
            let place = (namespace_id, key.clone());
            accepted_writes.push(AcceptedWrite {
                record: (record_key(number), encode(&place, &write)),
                key: place,
                queued: QueuedWrite { number, write },
            });
        }
        Ok(accepted_writes)
    }

    /// Returns the engine keys of the queued writes that a later write of the same key has replaced, and forgets them.
    /// The caller deletes these records from disk.
    pub fn replaced(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.replaced).into_iter().map(record_key).collect()
    }

    /// Adds writes to the in-memory queue, where this node's reads see them. They must already be persisted.
    pub fn accept(&mut self, accepted: Vec<AcceptedWrite>) {
        accepted.into_iter().for_each(|a| self.put(a.key, a.queued));
    }

    /// Returns the write of this key that is still waiting in the queue, if there is one.
    pub fn get(&self, place: &NamespacedKey) -> Option<&StampedWrite> {
        self.waiting.get(place).map(|w| &w.write)
    }

    /// Returns whether no write is queued.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the next batch of writes that the regions lack, all of one namespace.
    pub fn next_batch(&self) -> Option<FlushBatch> {
        let namespace_id = self.unflushed.first()?.0;
        let mut batch = FlushBatch { namespace_id, ..FlushBatch::default() };

        let mut bytes = 0;
        for place in self.unflushed.iter().take_while(|place| place.0 == namespace_id).take(CARRIED_KEYS) {
            let waiting = &self.waiting[place];
            bytes += entry_size(place, &waiting.write);
            if bytes > CARRIED_BYTES && !batch.writes.is_empty() {
                break;
            }
            batch.writes.push((place.1.clone(), waiting.write.clone()));
        }
        Some(batch)
    }

    /// Returns false if a later write has replaced the one with this stamp.
    fn has_write(&self, place: &NamespacedKey, stamp: Stamp) -> bool {
        self.get(place).is_some_and(|write| write.stamp == stamp)
    }

    /// Notes that the regions have a batch. Its writes stay readable here.
    pub fn mark_flushed(&mut self, batch: FlushBatch) {
        for (key, write) in batch.writes {
            let place = (batch.namespace_id, key);
            if self.has_write(&place, write.stamp) {
                self.unflushed.remove(&place);
                self.flushed.insert(place);
            }
        }
    }

    /// Returns some of the writes that the regions have. Successive calls go round all of them.
    pub fn next_flushed(&mut self) -> Vec<WriteId> {
        let start = self.last_checked.take().unwrap_or_default();
        let places = self.flushed.range(start.clone()..).chain(self.flushed.range(..start)).take(CHECKED_KEYS);
        let writes = Vec::from_iter(places.map(|place| (place.clone(), self.waiting[place].write.stamp)));
        self.last_checked = writes.last().map(|(place, _)| place.clone());
        writes
    }

    /// Has a flushed write be part of a batch again.
    pub fn flush_again(&mut self, (place, stamp): WriteId) {
        if self.has_write(&place, stamp) && self.flushed.remove(&place) {
            self.unflushed.insert(place);
        }
    }

    /// Removes flushed writes from the queue, once this node's reads find them in the regions.
    ///
    /// Returns the engine keys of their on-disk records, and the encoded timestamp of the newest write. The caller must
    /// persist that timestamp and then delete the records.
    pub fn remove(&mut self, writes: Vec<WriteId>) -> (Vec<Bytes>, Bytes) {
        for (place, stamp) in writes {
            if self.has_write(&place, stamp)
                && self.flushed.remove(&place)
                && let Some(removed) = self.waiting.remove(&place)
            {
                self.bytes -= entry_size(&place, &removed.write);
                self.replaced.push(removed.number);
            }
        }
        (self.replaced(), StampedWrite { stamp: self.last_stamp, value: None }.encode())
    }
}

/// A write that has been given its timestamp, but is not yet persisted in the local queue.
#[derive(Debug)]
pub struct AcceptedWrite {
    /// The key and value of the on-disk queue record that the caller must write.
    pub record: (Bytes, Bytes),
    key: NamespacedKey,
    queued: QueuedWrite,
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = StoreId(3);

    fn b(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn write(queue: &mut Queue, key: &str, value: &str, wall_ms: u64) -> (Bytes, Bytes) {
        let accepted = queue.stamp(100, &[(b(key), Some(b(value)))], wall_ms, STORE).unwrap();
        let record = accepted[0].record.clone();
        queue.accept(accepted);
        record
    }

    fn value(queue: &Queue, key: &str) -> Option<Bytes> {
        queue.get(&(100, b(key))).and_then(|w| w.value.clone())
    }

    fn deliver(queue: &mut Queue, batch: FlushBatch) -> (Vec<Bytes>, Bytes) {
        queue.mark_flushed(batch);
        let flushed = queue.next_flushed();
        queue.remove(flushed)
    }

    #[test]
    fn a_flushed_write_is_readable_until_it_is_removed() {
        let mut queue = Queue::default();
        write(&mut queue, "a", "1", 10);
        write(&mut queue, "b", "1", 10);
        queue.mark_flushed(queue.next_batch().unwrap());
        assert!(queue.next_batch().is_none());
        assert_eq!(value(&queue, "a"), Some(b("1")));

        let flushed = queue.next_flushed();
        queue.flush_again(flushed[1].clone());
        write(&mut queue, "a", "2", 11);
        queue.remove(flushed);
        assert_eq!((value(&queue, "a"), value(&queue, "b")), (Some(b("2")), Some(b("1"))));
        assert_eq!(queue.next_batch().unwrap().writes.len(), 2);
    }

    #[test]
    fn the_last_write_of_a_key_is_carried_once() {
        let mut queue = Queue::default();
        write(&mut queue, "a", "1", 10);
        write(&mut queue, "b", "1", 10);
        // The wall clock goes backwards, but the writes' timestamps must not.
        write(&mut queue, "a", "2", 5);
        assert_eq!(value(&queue, "a"), Some(b("2")));

        let batch = queue.next_batch().unwrap();
        assert_eq!(
            batch.writes.iter().map(|(k, w)| (k.clone(), w.stamp.count)).collect::<Vec<_>>(),
            [(b("a"), 2), (b("b"), 1)]
        );

        write(&mut queue, "a", "3", 11);
        let (deleted_keys, _) = deliver(&mut queue, batch);
        assert_eq!(deleted_keys.len(), 3, "the one that arrived, and two that were replaced");
        assert_eq!((value(&queue, "a"), value(&queue, "b")), (Some(b("3")), None));

        let rest = queue.next_batch().unwrap();
        deliver(&mut queue, rest);
        assert!(queue.is_empty() && queue.next_batch().is_none() && queue.bytes == 0);
    }

    #[test]
    fn it_is_the_same_after_a_restart() {
        let mut queue = Queue::default();
        let records =
            [write(&mut queue, "a", "1", 10), write(&mut queue, "a", "2", 10), write(&mut queue, "b", "", 10)];

        let mut again = Queue::default();
        // Load the records in reverse: their order must not matter.
        for (key, record) in records.iter().rev() {
            again.restore_write(key, record.clone()).unwrap();
        }
        assert_eq!((value(&again, "a"), value(&again, "b")), (Some(b("2")), Some(b(""))));
        assert_eq!(
            (again.next_serial, again.last_stamp, again.bytes),
            (queue.next_serial, queue.last_stamp, queue.bytes)
        );

        let batch = again.next_batch().unwrap();
        let (_, stamp) = deliver(&mut again, batch);
        let mut third = Queue::default();
        third.restore_stamp(stamp).unwrap();
        assert_eq!(third.last_stamp, queue.last_stamp);
        assert!(third.restore_write(b"Nq", Bytes::new()).is_err() && third.restore_stamp(b("junk")).is_err());
    }

    #[test]
    fn it_has_a_bound() {
        let mut queue = Queue::default();
        let big = "x".repeat(1 << 20);
        let mut write_count = 0;
        while queue.stamp(100, &[(b("probe"), None)], 1, STORE).is_ok() {
            write(&mut queue, &write_count.to_string(), &big, 1);
            write_count += 1;
        }
        assert_eq!(write_count, QUEUE_BYTES_MAX >> 20);

        let batch = queue.next_batch().unwrap();
        assert!(batch.writes.len() <= CARRIED_BYTES >> 20);
        deliver(&mut queue, batch);
        assert!(queue.stamp(100, &[(b("probe"), None)], 1, STORE).is_ok());
    }
}
