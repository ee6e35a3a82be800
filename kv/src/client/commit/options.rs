//! What the caller of a commit may choose.

use std::sync::Arc;

use proto::Timestamp;

/// The source of a commit timestamp's lower bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommitTsFloor {
    /// The lower bound is a timestamp fetched from PD at COMMIT. This orders the commit after all transactions that
    /// have finished before COMMIT. Meant for explicit transactions.
    #[default]
    Pd,
    /// The transaction's start timestamp is the lower bound, which saves a request to PD. Meant for an autocommit
    /// statement that has just fetched that timestamp.
    StartTs,
}

/// The upper bound of a commit timestamp: the time at which the gateway's lease on its cached catalog expires. The
/// bound moves if the lease is renewed during the commit.
#[derive(Clone)]
pub struct CommitBound(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl CommitBound {
    /// Creates a bound that can move. `now` returns its current value, which must not be zero. It is called before each
    /// prewrite, and once the commit timestamp is known.
    pub fn new(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        CommitBound(Arc::new(now))
    }

    /// Returns the bound's current value.
    pub fn now(&self) -> Timestamp {
        (self.0)()
    }
}

impl std::fmt::Debug for CommitBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CommitBound({})", self.now())
    }
}

/// The options of a commit.
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    /// The source of the commit timestamp's lower bound.
    pub floor: CommitTsFloor,
    /// The commit timestamp must be below this, or the commit is refused with `Error::Fenced`.
    pub max_commit_ts: Option<CommitBound>,
}
