//! A session's part in applying the changes of another server.

use replication::{Lsn, subscription::origin::Origin};

/// What makes a session write as a subscriber. The default is an ordinary session.
#[derive(Default)]
pub(crate) struct ReplicationState {
    /// The replication origin that the session has set up.
    pub origin: Option<Box<SessionOrigin>>,
    /// As whom the session runs the code of tables, if it is the worker of a subscription.
    pub apply_role: Option<ApplyRole>,
}

/// The replication origin that a session holds.
pub(crate) struct SessionOrigin {
    pub origin: Origin,
    /// The remote position that the session's commits record.
    pub lsn: Lsn,
    /// Whether a commit records the position even if its transaction has written nothing.
    pub is_eager: bool,
}

/// As whom the worker of a subscription runs the code of a table: the option `run_as_owner`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyRole {
    /// The owner of each table.
    TableOwner,
    /// The owner of the subscription.
    SubscriptionOwner,
}
