//! The store loop's event queue: bounded, with many senders and one receiver that takes all events at once.

use std::{
    cell::RefCell,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;

use crate::{config::Limits, effect::Event};

type StoreLoopWaker = Arc<dyn Fn() + Send + Sync>;

thread_local! {
    /// The store wake-ups that this thread has deferred until the enclosing [`together`] call ends; `None` outside such
    /// a call.
    static DEFERRED_WAKERS: RefCell<Option<Vec<StoreLoopWaker>>> = const { RefCell::new(None) };
}

/// Runs the closure `send`, and postpones waking any store loop until it returns. The requests that it queues for
/// several regions are then processed as one batch, with one log sync and one message to each peer.
pub fn together<T>(send: impl FnOnce() -> T) -> T {
    /// A guard that calls the deferred wakers on drop, even if `send` panics.
    struct DeferredWakeGuard;
    impl Drop for DeferredWakeGuard {
        fn drop(&mut self) {
            for wake in DEFERRED_WAKERS.with_borrow_mut(Option::take).unwrap_or_default() {
                wake();
            }
        }
    }

    // Calls may nest. Only the outermost one wakes.
    let is_outermost = DEFERRED_WAKERS.with_borrow(Option::is_none);
    let _wake_guard = if is_outermost {
        DEFERRED_WAKERS.set(Some(Vec::new()));
        Some(DeferredWakeGuard)
    } else {
        None
    };
    send()
}

/// Calls `wake` at once, or, if this thread is inside a call of [`together`], when that call ends.
pub fn wake_together(wake: &Arc<dyn Fn() + Send + Sync>) {
    let is_deferred = DEFERRED_WAKERS.with_borrow_mut(|deferred| {
        let Some(wakers) = deferred else { return false };
        wakers.push(wake.clone());
        true
    });
    if !is_deferred {
        wake();
    }
}

/// The reason why the inbox rejected an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InboxRejection {
    /// The inbox is at its limit.
    Full,
    /// The store has stopped.
    Closed,
}

#[derive(Default)]
struct EventQueue {
    events: Vec<Event>,
    request_count: usize,
    raft_message_count: usize,
    is_closed: bool,
}

/// The queue of events that wait for the store loop.
pub(crate) struct Inbox {
    queue: Mutex<EventQueue>,
    limits: Limits,
    waker: OnceLock<StoreLoopWaker>,
}

impl Inbox {
    pub(crate) fn new(limits: Limits) -> Self {
        Inbox { queue: Mutex::default(), limits, waker: OnceLock::new() }
    }

    /// Sets the callback for when the queue becomes non-empty. Only the first call has an effect.
    pub(crate) fn set_waker(&self, waker: StoreLoopWaker) {
        if self.waker.set(waker).is_ok() && !self.queue.lock().events.is_empty() {
            self.wake_store_loop();
        }
    }

    fn wake_store_loop(&self) {
        if let Some(waker) = self.waker.get() {
            wake_together(waker);
        }
    }

    /// Queues an event for the store loop. Requests and Raft messages are rejected when their limit is reached. Other
    /// events, such as I/O completions, have no limit.
    pub(crate) fn push(&self, event: Event) -> Result<(), InboxRejection> {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Err(InboxRejection::Closed);
        }

        match &event {
            Event::Propose(_) | Event::Read(..) | Event::Admin(_) => {
                if queue.request_count >= self.limits.inbox_requests {
                    return Err(InboxRejection::Full);
                }
                queue.request_count += 1;
            }
            Event::Received(messages) => {
                if queue.raft_message_count + messages.len() > self.limits.inbox_messages {
                    return Err(InboxRejection::Full);
                }
                queue.raft_message_count += messages.len();
            }
            _ => {}
        }

        let was_empty = queue.events.is_empty();
        queue.events.push(event);
        // The waker may drain the inbox on this thread, so it must run without the lock.
        drop(queue);
        if was_empty {
            self.wake_store_loop();
        }
        Ok(())
    }

    /// Removes and returns all queued events.
    pub(crate) fn drain(&self) -> Vec<Event> {
        let mut queue = self.queue.lock();
        queue.request_count = 0;
        queue.raft_message_count = 0;
        std::mem::take(&mut queue.events)
    }

    /// Returns the numbers of queued requests and Raft messages.
    pub(crate) fn request_and_message_counts(&self) -> (usize, usize) {
        let queue = self.queue.lock();
        (queue.request_count, queue.raft_message_count)
    }

    /// Discards the queued events and rejects all further ones.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        *queue = EventQueue { is_closed: true, ..EventQueue::default() };
    }
}
