//! The notices and notifications that wait for a session's client. Both queues are bounded in bytes, and neither loses
//! a message in silence.

use catalog::error::{Report, Severity, SqlError, SqlState};

use crate::notification::Notification;

/// The bytes of notifications that may wait for one client however short of memory the node is.
const GUARANTEED_NOTIFICATION_BYTES: usize = 16 << 20;
/// The node's memory is measured each time a queue of notifications has grown by this many bytes.
const MEMORY_CHECK_BYTES: usize = 1 << 20;
/// Maximum bytes of notices that wait for one client. They are sent only when a statement returns rows or ends.
const MAX_NOTICE_BYTES: usize = 32 << 20;

/// Notifications that have not been sent to the client yet.
#[derive(Debug, Default)]
pub(crate) struct NotificationQueue {
    pub notifications: Vec<Notification>,
    bytes: usize,
}

impl NotificationQueue {
    /// Adds a notification. Returns false instead if the queue is large, and exceeds the bytes by which the process may
    /// still grow, which `headroom` measures.
    pub fn push(&mut self, notification: Notification, headroom: impl FnOnce() -> isize) -> bool {
        let bytes = self.bytes + notification.channel.len() + notification.payload.len() + size_of::<Notification>();
        let is_check_due = bytes / MEMORY_CHECK_BYTES > self.bytes / MEMORY_CHECK_BYTES;
        if is_check_due && bytes > GUARANTEED_NOTIFICATION_BYTES && bytes.cast_signed() > headroom() {
            return false;
        }

        self.bytes = bytes;
        self.notifications.push(notification);
        true
    }
}

/// Notices of functions that have not been sent to the client yet. Each is stored with the queue's bytes up to its end.
#[derive(Debug, Default)]
pub(crate) struct NoticeQueue(Vec<(SqlError, usize)>);

impl NoticeQueue {
    /// Adds a notice. The one that fills the queue is followed by a warning, and later ones are dropped.
    pub fn push(&mut self, notice: SqlError) {
        let earlier_bytes = self.0.last().map_or(0, |(_, bytes)| *bytes);
        if earlier_bytes > MAX_NOTICE_BYTES {
            return;
        }

        let details: usize = [&notice.detail, &notice.hint].into_iter().flatten().map(String::len).sum();
        let bytes = earlier_bytes + size_of::<Report>() + notice.message.len() + details;
        self.0.push((notice, bytes));

        if bytes > MAX_NOTICE_BYTES {
            let message = format!("notices exceed {} MiB; further ones are dropped", MAX_NOTICE_BYTES >> 20);
            self.0.push((SqlError::notice(Severity::Warning, SqlState::WARNING, message), bytes));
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
        for _ in 0..40 {
            queue.push(notice());
        }

        let notices = queue.take();
        assert_eq!(notices.len(), 33);
        assert_eq!(notices[32].severity, Severity::Warning);

        queue.push(notice());
        assert_eq!(queue.len(), 1);
    }

    #[test]
    fn notifications_wait_while_the_node_has_memory() {
        let notification = || Notification { pid: 1, channel: "c".into(), payload: "p".repeat(7999) };
        let accepted_count = |headroom: isize| {
            let mut queue = NotificationQueue::default();
            (0..5000).position(|_| !queue.push(notification(), || headroom))
        };
        assert_eq!(accepted_count(1 << 30), None);
        assert!(accepted_count(-1).is_some_and(|count| (2000..2300).contains(&count)));
    }
}
