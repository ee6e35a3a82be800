//! The switches and counters of one node's shortcuts.
//!
//! A *shortcut* is a faster way to read or to commit, which falls back to the ordinary way where it cannot succeed. No
//! result depends on one. So a switch may flip at any instant, and the nodes need not agree. A switch decides only
//! whether its shortcut is entered: what has begun runs to its end, and a store honours the leases that it has granted.
//! Read a switch once for each decision.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use proto::{StoreId, wire::ShortcutStatus};

/// A faster way to read or to commit. `docs/internals/statement.md` says what each one gains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortcut {
    /// A store answers from its [`crate::caches::row_cache`].
    RowCache,
    /// The gateway reads its own store's row cache by a function call.
    CachedRead,
    /// A read of one key takes no timestamp.
    NewestVersion,
    /// The gateway's follower answers such a read under a lease.
    ReadLease,
    /// The gateway's replicas guess the row of a statement, and its leader confirms it.
    Hint,
    /// One round trip lets the gateway's followers answer all reads of a statement.
    ReadBarrier,
    /// The gateway's follower answers a read of the past.
    FollowerRead,
    /// A read of index entries brings their rows.
    IndexLookup,
    /// A statement runs first, and validates its reads and takes its locks afterwards.
    Speculation,
    /// A leader reads and locks ahead of a speculating statement.
    PrefetchPlan,
    /// The commit of a single row validates the version that the gateway's follower had.
    SpeculativeRow,
    /// A statement keeps the rows that it has got with their locks.
    LockedValues,
    /// A transaction in several regions is committed by its prewrites.
    AsyncCommit,
    /// A commit relies on the leases of the row locks that it does not write.
    LockLease,
}

impl Shortcut {
    /// All shortcuts, with their names in settings, views and metrics.
    pub const ALL: [(Shortcut, &str); 14] = [
        (Shortcut::RowCache, "row_cache"),
        (Shortcut::CachedRead, "cached_read"),
        (Shortcut::NewestVersion, "newest_version"),
        (Shortcut::ReadLease, "read_lease"),
        (Shortcut::Hint, "hint"),
        (Shortcut::ReadBarrier, "read_barrier"),
        (Shortcut::FollowerRead, "follower_read"),
        (Shortcut::IndexLookup, "index_lookup"),
        (Shortcut::Speculation, "speculation"),
        (Shortcut::PrefetchPlan, "prefetch_plan"),
        (Shortcut::SpeculativeRow, "speculative_row"),
        (Shortcut::LockedValues, "locked_values"),
        (Shortcut::AsyncCommit, "async_commit"),
        (Shortcut::LockLease, "lock_lease"),
    ];
}

/// A set of shortcuts. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortcutSet(u32);

impl ShortcutSet {
    /// The set of all shortcuts.
    pub const ALL: ShortcutSet = ShortcutSet((1 << Shortcut::ALL.len()) - 1);

    /// Returns whether the set has `shortcut`.
    #[inline]
    pub fn contains(self, shortcut: Shortcut) -> bool {
        self.0 & (1 << shortcut as u32) != 0
    }
}

impl FromIterator<Shortcut> for ShortcutSet {
    fn from_iter<I: IntoIterator<Item = Shortcut>>(shortcuts: I) -> Self {
        ShortcutSet(shortcuts.into_iter().fold(0, |bits, shortcut| bits | (1 << shortcut as u32)))
    }
}

/// The counters of one shortcut. They have their own cache line, so that counting does not slow the reads of the
/// switches.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Counters {
    tries: AtomicU64,
    fallbacks: AtomicU64,
}

/// Which shortcuts are off on one node, and how each has fared since the node started.
#[derive(Debug, Default)]
pub struct Shortcuts {
    disabled: AtomicU32,
    counters: [Counters; Shortcut::ALL.len()],
}

impl Shortcuts {
    /// Switches the shortcuts of `disabled` off, and all others on.
    pub fn set_disabled(&self, disabled: ShortcutSet) {
        self.disabled.store(disabled.0, Ordering::Relaxed);
    }

    /// Returns whether `shortcut` may be entered now.
    #[inline]
    pub fn is_enabled(&self, shortcut: Shortcut) -> bool {
        !ShortcutSet(self.disabled.load(Ordering::Relaxed)).contains(shortcut)
    }

    /// Counts that `shortcut` was entered.
    #[inline]
    pub fn record_try(&self, shortcut: Shortcut) {
        self.counters[shortcut as usize].tries.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts that a try of `shortcut` has ended in the ordinary way.
    #[inline]
    pub fn record_fallback(&self, shortcut: Shortcut) {
        self.counters[shortcut as usize].fallbacks.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a try of `shortcut`, and a fallback if it has no `answer`. Returns `answer`.
    #[inline]
    pub fn record_outcome<T>(&self, shortcut: Shortcut, answer: Option<T>) -> Option<T> {
        self.record_try(shortcut);
        if answer.is_none() {
            self.record_fallback(shortcut);
        }
        answer
    }

    /// Returns the switch and the counters of each shortcut. `store` is that of this node.
    pub fn statuses(&self, store: StoreId) -> Vec<ShortcutStatus> {
        Vec::from_iter(Shortcut::ALL.map(|(shortcut, name)| ShortcutStatus {
            store_id: store.0,
            name: name.to_owned(),
            is_enabled: self.is_enabled(shortcut),
            tries: self.counters[shortcut as usize].tries.load(Ordering::Relaxed),
            fallbacks: self.counters[shortcut as usize].fallbacks.load(Ordering::Relaxed),
        }))
    }
}
