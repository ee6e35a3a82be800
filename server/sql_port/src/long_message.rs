//! Collects long messages within a memory budget that all connections share. This module does no I/O.
//! They also count for the node and for their group, like all that clients make a node hold.
//!
//! A message reserves memory as its bytes arrive, so a client that only announces one reserves one step. If the
//! budget or the node's memory runs out, the messages that have not advanced for the longest time are evicted. So a
//! client that stalls or trickles loses its own message, and never makes that of another fail. The rest of an evicted
//! message is discarded as it arrives, and its connection goes on with the next one.
//!
//! The connection that needs the room frees the buffer, because the stalled one may be blocked in a read.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::BytesMut;
use catalog::error::{SqlError, SqlResult};
use kv::Clock;
use memory::MemoryCharge;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use tokio::time::Instant;

/// A message above this size counts against the [`MessageBudget`]. Shorter ones stay in a connection's own buffer.
pub const LONG_MESSAGE_BYTES: usize = 32 << 10;
/// The steps in which a message reserves memory, in bytes.
const STEP_BYTES: usize = 256 << 10;
/// A message that has not advanced by a step for this long also gives way to what is no message.
const STALE_AFTER: Duration = Duration::from_secs(1);
/// The interval at which [`MessageBudget::make_room`] looks for room.
pub(crate) const ROOM_POLL: Duration = Duration::from_millis(20);

/// The bytes of a message that have arrived, and their charge.
#[derive(Debug)]
struct Buffer {
    bytes: BytesMut,
    charge: MemoryCharge,
}

/// `None` once the message has been refused or evicted.
type SharedBuffer = Arc<Mutex<Option<Buffer>>>;

/// The share of the budget that one message has.
#[derive(Debug)]
struct MemoryReservation {
    buffer: SharedBuffer,
    bytes: usize,
    advanced_at: Instant,
}

/// The memory budget that all sessions share for reading large protocol messages.
#[derive(Clone, Debug)]
pub struct MessageBudget {
    /// The message that has advanced by a step most recently is the last.
    reservations: Arc<Mutex<VecDeque<MemoryReservation>>>,
    total_bytes: usize,
}

impl MessageBudget {
    /// Creates a budget that allows `bytes` bytes of large messages at a time.
    pub fn new(bytes: usize) -> Self {
        Self { reservations: Arc::default(), total_bytes: bytes }
    }

    fn reserved_bytes(&self) -> usize {
        self.reservations.lock().iter().map(|reservation| reservation.bytes).sum()
    }

    /// Returns whether a message of `bytes` and a decoded copy of it would fit, if all others were evicted.
    fn could_hold(&self, bytes: usize) -> bool {
        bytes <= self.total_bytes && memory::check_room((2 * bytes).saturating_sub(self.reserved_bytes())).is_ok()
    }

    /// Sets the reservation of `buffer` to `bytes`, and evicts other messages until the budget holds it and the node
    /// has room for a decoded copy. Returns false if that does not suffice.
    fn reserve(&self, buffer: &SharedBuffer, bytes: usize) -> bool {
        self.release(buffer);
        let reservation = MemoryReservation { buffer: Arc::clone(buffer), bytes, advanced_at: Instant::now() };
        self.reservations.lock().push_back(reservation);

        while self.reserved_bytes() > self.total_bytes || memory::check_room(bytes).is_err() {
            if self.evict_stalest_if(|stalest| !Arc::ptr_eq(&stalest.buffer, buffer)).is_none() {
                return false;
            }
        }

        // The charge may be refused for what its own group holds. So a message that advances gives way only while
        // messages take much memory, and no more go than would make room for one step.
        let is_crowded = self.reserved_bytes() > self.total_bytes / 2;
        let mut evicted_bytes = 0;
        while buffer.lock().as_mut().is_some_and(|buffer| !buffer.charge.resize_if_room(bytes)) {
            let may_evict = |stalest: &MemoryReservation| {
                let is_in_the_way = is_crowded || stalest.advanced_at.elapsed() >= STALE_AFTER;
                is_in_the_way && evicted_bytes < 2 * STEP_BYTES && !Arc::ptr_eq(&stalest.buffer, buffer)
            };
            let Some(freed_bytes) = self.evict_stalest_if(may_evict) else {
                // The last attempt counts as the group's refusal.
                return buffer.lock().as_mut().is_some_and(|buffer| buffer.charge.try_resize(bytes).is_ok());
            };
            evicted_bytes += freed_bytes;
        }
        true
    }

    /// Evicts the message that has not advanced for the longest time, if `may_evict` holds for it. Returns its bytes.
    fn evict_stalest_if(&self, may_evict: impl FnOnce(&MemoryReservation) -> bool) -> Option<usize> {
        let stalest = self.reservations.lock().pop_front_if(|stalest| may_evict(stalest))?;
        *stalest.buffer.lock() = None;
        Some(stalest.bytes)
    }

    /// Evicts one message that has stalled. Returns whether there was any.
    pub(crate) fn evict_stalled(&self) -> bool {
        self.evict_stalest_if(|stalest| stalest.advanced_at.elapsed() >= STALE_AFTER).is_some()
    }

    /// Resizes `charge` to `bytes`, and evicts stalled messages for it. Fails with 53200 if there is no room within
    /// `wait`.
    pub async fn make_room(&self, charge: &mut MemoryCharge, bytes: usize, wait: Duration) -> SqlResult<()> {
        let mut waited = Duration::ZERO;
        while !charge.resize_if_room(bytes) {
            let could_fit = charge.could_hold(bytes);
            if could_fit && self.evict_stalled() {
                continue;
            }

            if !could_fit || waited >= wait {
                // Only the last attempt counts as the group's refusal.
                return charge.try_resize(bytes);
            }
            SystemClock.sleep(ROOM_POLL).await;
            waited += ROOM_POLL;
        }
        Ok(())
    }

    fn release(&self, buffer: &SharedBuffer) {
        self.reservations.lock().retain(|reservation| !Arc::ptr_eq(&reservation.buffer, buffer));
    }
}

/// A message that was discarded, because it does not fit into the node's memory.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
#[error("out of memory")]
pub struct SkippedMessage {
    /// The message's type byte.
    pub kind: u8,
    /// Its size in bytes.
    pub bytes: usize,
}

impl From<SkippedMessage> for SqlError {
    fn from(message: SkippedMessage) -> Self {
        memory::out_of_memory()
            .with_detail(format!("A message of {} bytes needs more memory than this node has left.", message.bytes))
    }
}

/// A long message that is being read. Dropping it gives its share of the budget back.
pub(crate) struct LongMessage {
    budget: MessageBudget,
    buffer: SharedBuffer,
    kind: u8,
    bytes: usize,
    arrived_bytes: usize,
    reserved_bytes: usize,
}

impl LongMessage {
    /// Begins a message with the type byte `kind`, which has `bytes` bytes with its header. It counts for the
    /// group of the empty `charge`.
    pub fn new(budget: &MessageBudget, charge: MemoryCharge, kind: u8, bytes: usize) -> Self {
        let mut buffer = None;
        if budget.could_hold(bytes) && charge.could_hold(bytes) {
            // The pages of the buffer take memory only once they are written.
            memory::announce(bytes);
            buffer = Some(Buffer { bytes: BytesMut::with_capacity(bytes), charge });
        }

        let buffer = Arc::new(Mutex::new(buffer));
        LongMessage { budget: budget.clone(), buffer, kind, bytes, arrived_bytes: 0, reserved_bytes: 0 }
    }

    /// Takes the message's next bytes from the start of `input`. Returns whether all of it has arrived.
    pub fn receive(&mut self, input: &mut BytesMut) -> bool {
        let piece = input.split_to(input.len().min(self.bytes - self.arrived_bytes));
        self.arrived_bytes += piece.len();

        if !self.is_lost() && self.arrived_bytes > self.reserved_bytes {
            self.reserved_bytes = self.bytes.min(self.arrived_bytes.next_multiple_of(STEP_BYTES));
            if !self.budget.could_hold(self.bytes) || !self.budget.reserve(&self.buffer, self.reserved_bytes) {
                self.budget.release(&self.buffer);
                *self.buffer.lock() = None;
            }
        }

        if let Some(buffer) = &mut *self.buffer.lock() {
            buffer.bytes.extend_from_slice(&piece);
        }
        self.arrived_bytes == self.bytes
    }

    /// Returns whether the message has been refused or evicted.
    pub fn is_lost(&self) -> bool {
        self.buffer.lock().is_none()
    }

    /// Returns the bytes that have arrived. Fails if the message was refused or evicted.
    pub fn into_bytes(self) -> Result<BytesMut, SkippedMessage> {
        let buffer = self.buffer.lock().take();
        buffer.map(|buffer| buffer.bytes).ok_or(SkippedMessage { kind: self.kind, bytes: self.bytes })
    }
}

impl Drop for LongMessage {
    fn drop(&mut self) {
        self.budget.release(&self.buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: usize = STEP_BYTES;

    fn send(message: &mut LongMessage, bytes: usize) -> bool {
        message.receive(&mut BytesMut::zeroed(bytes))
    }

    #[test]
    fn the_message_that_has_not_advanced_for_longest_is_evicted() {
        let budget = MessageBudget::new(6 * STEP);
        let [mut steady, mut trickling, mut newest] =
            [(); 3].map(|()| LongMessage::new(&budget, MemoryCharge::default(), b'd', 3 * STEP));
        send(&mut steady, STEP);
        send(&mut trickling, STEP + 1);
        send(&mut steady, STEP);
        send(&mut trickling, 1);

        assert!(send(&mut newest, 3 * STEP));
        assert!(send(&mut steady, STEP));
        assert!(send(&mut trickling, 2 * STEP - 2));
        let is_kept = [steady, trickling, newest].map(|message| message.into_bytes().is_ok());
        assert_eq!(is_kept, [true, false, true]);
        assert_eq!(budget.reserved_bytes(), 0);
    }

    #[tokio::test]
    async fn a_wait_for_room_is_one_refusal() {
        let group = memory::GroupMemory::new();
        group.configure(Some(64 * STEP as u64), 100);
        let mut held = MemoryCharge::of_group(Arc::clone(&group));
        held.set(40 * STEP);

        let outcome = MessageBudget::new(0).make_room(&mut held.sibling(), 40 * STEP, 2 * ROOM_POLL).await;
        assert!(outcome.is_err());
        assert_eq!(group.refusals(), 1);
    }

    #[test]
    fn a_message_that_is_only_announced_or_too_long_evicts_nothing() {
        let budget = MessageBudget::new(4 * STEP);
        let mut stalled = LongMessage::new(&budget, MemoryCharge::default(), b'd', 3 * STEP);
        send(&mut stalled, 3 * STEP - 1);

        let mut announced = LongMessage::new(&budget, MemoryCharge::default(), b'd', 4 * STEP);
        send(&mut announced, 5);
        let mut too_long = LongMessage::new(&budget, MemoryCharge::default(), b'Q', 4 * STEP + 1);
        assert!(send(&mut too_long, 4 * STEP + 1));
        assert_eq!(too_long.into_bytes(), Err(SkippedMessage { kind: b'Q', bytes: 4 * STEP + 1 }));

        assert!(send(&mut stalled, 1));
        assert_eq!(stalled.into_bytes().map(|bytes| bytes.len()), Ok(3 * STEP));
    }
}
