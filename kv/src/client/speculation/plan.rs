//! What a speculative statement will read and lock next, so that `prefetch.rs` can ask for it early.

use bytes::Bytes;
use proto::wire::{self, RowKeyRule, RowLockMode};

use crate::IndexLayout;

/// What a statement is expected to read and lock, given the keys that it has read before. A wrong plan costs time, but
/// changes no result.
#[derive(Clone, Debug, Default)]
pub struct PrefetchPlan {
    /// The scans that follow from earlier reads. Each may continue from those before it.
    pub child_scans: Vec<ChildScan>,
    /// Key prefixes, each with the mode in which the statement locks every key that it finds there.
    pub locks: Vec<(Bytes, RowLockMode)>,
    /// If set, `locks` hold only for the rows that pass it, and for other keys only if all rows pass.
    pub lock_filter: Option<wire::RowFilter>,
    /// The index entries that change with the rows that `locks` and `child_scans` lock.
    pub entry_locks: Vec<EntryLocks>,
    /// The statement's text, as in `RowLock::label`.
    pub label: Bytes,
}

impl PrefetchPlan {
    /// Maximum number of child scans, and of the rules in one list of locks, that a leader follows.
    pub const MAX_RULES: usize = 16;
}

/// For each parent that a statement finds, a scan of the keys that begin with `child_prefix` and its primary key.
#[derive(Clone, Debug)]
pub struct ChildScan {
    /// The prefix of the rows or index entries in which the statement finds the parents.
    pub parent_prefix: Bytes,
    /// If those are index entries: the rule, without a row prefix, that gives their primary keys.
    pub parent_rule: Option<RowKeyRule>,
    /// The bytes before the parent's primary key in a child's key.
    pub child_prefix: Bytes,
    /// Set if the children's keys are index entries, and the statement reads their rows too.
    pub child_index: Option<IndexLayout>,
    /// If the parent's primary key is an integer of another width than the children's: the bytes of theirs. Else 0.
    pub integer_width: u32,
    /// As [`PrefetchPlan::locks`], for the keys of this scan. Only children of early locked parents are locked.
    pub locks: Vec<(Bytes, RowLockMode)>,
    /// Further scans, whose parents are only the rows that this one finds.
    pub child_scans: Vec<ChildScan>,
}

/// The unique index entries that a statement deletes or adds when it changes a row of one table. A leader locks them,
/// and a row that has any, in the mode `KeyWrite`. It leaves out the rows that the transaction has locked before,
/// because it does not know their uncommitted values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryLocks {
    /// The prefix of the table's rows.
    pub row_prefix: Bytes,
    /// The mode in which the rest of the plan locks the rows that change in this way.
    pub row_mode: RowLockMode,
    /// The prefix of each index, and its change for [`crate::StoreScan::entry_keys`].
    pub index_changes: Vec<(Bytes, Bytes)>,
}
