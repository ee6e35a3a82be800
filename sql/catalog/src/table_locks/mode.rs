//! The table lock modes and their conflicts (PostgreSQL manual, 13.3.1). Pure logic, without I/O.

use std::fmt;

/// A table lock mode, in PostgreSQL's order. Each variant lists typical statements that take it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// Taken by SELECT.
    AccessShare,
    /// Taken by SELECT … FOR UPDATE and FOR SHARE.
    RowShare,
    /// Taken by INSERT, UPDATE and DELETE.
    RowExclusive,
    /// Taken by VALIDATE CONSTRAINT and CREATE INDEX CONCURRENTLY.
    ShareUpdateExclusive,
    /// Taken by CREATE INDEX.
    Share,
    /// Taken by ADD FOREIGN KEY.
    ShareRowExclusive,
    /// Taken by LOCK TABLE.
    Exclusive,
    /// Taken by DROP TABLE, TRUNCATE and ALTER TABLE.
    AccessExclusive,
}

use Mode::{
    AccessExclusive, AccessShare, Exclusive, RowExclusive, RowShare, Share, ShareRowExclusive, ShareUpdateExclusive,
};

impl Mode {
    /// All modes, weakest first.
    pub const ALL: [Mode; 8] = [
        AccessShare,
        RowShare,
        RowExclusive,
        ShareUpdateExclusive,
        Share,
        ShareRowExclusive,
        Exclusive,
        AccessExclusive,
    ];

    /// Returns true for a strong lock mode: one that conflicts with DML or with itself. A SQL node cannot grant such a
    /// lock without involving the rest of the cluster.
    pub fn is_strong(self) -> bool {
        self >= ShareUpdateExclusive
    }

    /// Returns the modes that conflict with this one.
    pub fn excludes(self) -> Modes {
        let from = |weakest: Mode| Modes::of(Mode::ALL.into_iter().filter(move |mode| *mode >= weakest));
        match self {
            AccessShare => from(AccessExclusive),
            RowShare => from(Exclusive),
            RowExclusive => from(Share),
            ShareUpdateExclusive => from(ShareUpdateExclusive),
            Share => from(RowExclusive).without(Share),
            ShareRowExclusive => from(RowExclusive),
            Exclusive => from(RowShare),
            AccessExclusive => from(AccessShare),
        }
    }

    /// Returns the mode's name in `pg_locks`.
    pub fn pg_name(self) -> &'static str {
        match self {
            AccessShare => "AccessShareLock",
            RowShare => "RowShareLock",
            RowExclusive => "RowExclusiveLock",
            ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Share => "ShareLock",
            ShareRowExclusive => "ShareRowExclusiveLock",
            Exclusive => "ExclusiveLock",
            AccessExclusive => "AccessExclusiveLock",
        }
    }
}

/// A set of modes: bit n is the n-th of [`Mode::ALL`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Modes(u8);

impl Modes {
    /// Creates a set of these modes.
    pub fn of(modes: impl IntoIterator<Item = Mode>) -> Self {
        Modes(modes.into_iter().fold(0, |bits, mode| bits | 1 << mode as u8))
    }

    /// Creates a set from its bit mask.
    pub fn from_bits(bits: u8) -> Self {
        Modes(bits)
    }

    /// Returns the bit mask.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Returns the set with `mode` added.
    pub fn with(self, mode: Mode) -> Self {
        Modes(self.0 | 1 << mode as u8)
    }

    fn without(self, mode: Mode) -> Self {
        Modes(self.0 & !(1 << mode as u8))
    }

    /// Returns true if the set has no modes.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Iterates over the modes, weakest first.
    pub fn iter(self) -> impl Iterator<Item = Mode> {
        Mode::ALL.into_iter().filter(move |mode| self.0 & 1 << *mode as u8 != 0)
    }

    /// Returns true if any mode in this set conflicts with `mode`.
    pub fn exclude(self, mode: Mode) -> bool {
        self.0 & mode.excludes().0 != 0
    }

    /// Returns true if any mode in this set conflicts with any mode in `others`.
    pub fn exclude_any(self, others: Modes) -> bool {
        others.iter().any(|mode| self.exclude(mode))
    }

    /// Returns true if some lock mode in this set is at least as strong as `mode`: it conflicts with everything that
    /// `mode` conflicts with.
    #[inline]
    pub fn cover(self, mode: Mode) -> bool {
        self.iter().any(|held_mode| mode.excludes().0 & !held_mode.excludes().0 == 0)
    }
}

impl fmt::Debug for Modes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_exclude_each_other_as_the_manual_says() {
        // The manual's conflict table: one string per mode, with an x for each conflicting mode.
        let manual = [".......x", "......xx", "....xxxx", "...xxxxx", "..xx.xxx", "..xxxxxx", ".xxxxxxx", "xxxxxxxx"];
        for (mode, row) in Mode::ALL.into_iter().zip(manual) {
            let conflict_row: String =
                Mode::ALL.into_iter().map(|other| if Modes::of([other]).exclude(mode) { 'x' } else { '.' }).collect();
            assert_eq!(conflict_row, row, "{mode:?}");
        }
    }

    #[test]
    fn a_mode_covers_what_excludes_less() {
        let covers = |held_mode, mode| Modes::of([held_mode]).cover(mode);
        for mode in Mode::ALL {
            assert!(covers(mode, mode) && covers(AccessExclusive, mode));
        }
        assert!(covers(RowExclusive, AccessShare) && covers(ShareUpdateExclusive, RowExclusive));
        assert!(!covers(Share, RowExclusive) && !covers(RowExclusive, Share) && !covers(AccessShare, RowShare));
        assert!(!Modes::default().cover(AccessShare));
    }
}
