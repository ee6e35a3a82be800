//! The notices and notifications that wait for a session's client. Both queues grow while the node has memory, and
//! neither loses a message in silence.

use std::sync::Arc;

use catalog::error::{Report, Severity, SqlError, SqlState};
use memory::{GUARANTEED_SESSION_BYTES, KeptMemory, SessionMemory};

use crate::notification::Notification;

/// The bytes that a queue of notices may hold however short of memory the node is.
const GUARANTEED_BYTES: usize = 16 << 20;
/// The node's memory is measured each time a queue has grown by this many bytes.
const MEMORY_CHECK_BYTES: usize = 1 << 20;

/// Returns whether a queue may grow from `old_bytes` to `new_bytes`. Sending it takes as much memory again, so a large
/// queue must not exceed the bytes by which the process may still grow, which `headroom` measures.
fn may_grow(old_bytes: usize, new_bytes: usize, headroom: impl FnOnce() -> isize) -> bool {
    let is_check_due = new_bytes / MEMORY_CHECK_BYTES > old_bytes / MEMORY_CHECK_BYTES;
    !is_check_due || new_bytes <= GUARANTEED_BYTES || new_bytes.cast_signed() <= headroom()
}

/// Notifications that have not been sent to the client yet.
#[derive(Debug)]
pub(crate) struct NotificationQueue {
    notifications: Vec<Notification>,
    memory: KeptMemory,
}

impl NotificationQueue {
    pub fn new(session: &Arc<SessionMemory>) -> Self {
        NotificationQueue { notifications: Vec::new(), memory: KeptMemory::of_session(session) }
    }

    pub fn is_empty(&self) -> bool {
        self.notifications.is_empty()
    }

    /// Adds a notification. Returns false instead if the queue is long, and the session may not keep more.
    pub fn push(&mut self, notification: Notification) -> bool {
        // Sending it takes as much memory again.
        let bytes = 2 * (notification.channel.len() + notification.payload.len() + size_of::<Notification>());
        let queue_bytes = self.memory.bytes() + bytes;

        // A session that takes its notifications must not end for what else it or its group keeps.
        if queue_bytes <= GUARANTEED_SESSION_BYTES {
            self.memory.set(queue_bytes);
        } else if !self.memory.resize_if_room(queue_bytes) {
            return false;
        }
        self.notifications.push(notification);
        true
    }

    /// Returns the notifications oldest first.
    pub fn as_slice(&self) -> &[Notification] {
        &self.notifications
    }

    /// Empties the queue, and returns the notifications oldest first.
    pub fn take(&mut self) -> Vec<Notification> {
        self.memory.set(0);
        std::mem::take(&mut self.notifications)
    }
}

/// Notices of functions that have not been sent to the client yet. They are sent when a statement returns rows or ends.
///
/// Each is stored with the queue's bytes up to its end. The warning that closes a full queue has `None`.
#[derive(Debug, Default)]
pub(crate) struct NoticeQueue(Vec<(SqlError, Option<usize>)>);

impl NoticeQueue {
    /// Adds a notice. Once the queue may not grow (see [`may_grow`]), a warning follows, and later ones are dropped.
    pub fn push(&mut self, notice: SqlError, headroom: impl FnOnce() -> isize) {
        let Some(earlier_bytes) = self.0.last().map_or(Some(0), |(_, bytes)| *bytes) else { return };

        let details: usize = [&notice.detail, &notice.hint].into_iter().flatten().map(String::len).sum();
        let bytes = earlier_bytes + size_of::<Report>() + notice.message.len() + details;
        self.0.push((notice, Some(bytes)));

        if !may_grow(earlier_bytes, bytes, headroom) {
            let message = "the node has no memory for more notices of this statement; further ones are dropped";
            self.0.push((SqlError::notice(Severity::Warning, SqlState::WARNING, message), None));
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Keeps only the first `count` notices.
    pub fn truncate(&mut self, count: usize) {
        self.0.truncate(count);
    }

    /// Empties the queue, and returns the notices oldest first.
    pub fn take(&mut self) -> Vec<SqlError> {
        Vec::from_iter(std::mem::take(&mut self.0).into_iter().map(|(notice, _)| notice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_of_notices_ends_with_a_warning() {
        let notice = || SqlError::notice(Severity::Notice, SqlState::SUCCESS, "x".repeat(1 << 20));
        let mut queue = NoticeQueue::default();
        for _ in 0..20 {
            queue.push(notice(), || -1);
        }

        let notices = queue.take();
        assert_eq!(notices.len(), 17);
        assert_eq!(notices[16].severity, Severity::Warning);

        for _ in 0..20 {
            queue.push(notice(), || 1 << 30);
        }
        assert_eq!(queue.len(), 20);
    }

    #[test]
    fn notifications_wait_while_their_group_has_memory() {
        let group = memory::GroupMemory::new();
        group.configure(Some(16 << 20), 100);
        let session = SessionMemory::new(Arc::clone(&group));
        let mut queue = NotificationQueue::new(&session);

        let notification = || Notification { pid: 1, channel: "c".into(), payload: "p".repeat(7999) };
        let accepted_count = (0..5000).position(|_| !queue.push(notification())).unwrap();
        assert!((700..800).contains(&accepted_count), "{accepted_count}");
        assert_eq!(queue.take().len(), accepted_count);
        assert_eq!(group.used_bytes(), 0);

        let mut statements = KeptMemory::of_session(&session);
        statements.set(16 << 20);
        assert!(queue.push(notification()), "a short queue needs no room");
    }
}
