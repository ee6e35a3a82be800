//! The DEFERRABLE and INITIALLY clauses of a constraint.

/// When a constraint is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deferral {
    /// NOT DEFERRABLE: checked at the end of each statement.
    #[default]
    Never = 0,
    /// DEFERRABLE INITIALLY IMMEDIATE: checked at the end of each statement, unless SET CONSTRAINTS defers it.
    Immediate = 1,
    /// DEFERRABLE INITIALLY DEFERRED: checked at COMMIT, unless SET CONSTRAINTS makes it immediate.
    Deferred = 2,
}

impl Deferral {
    pub(super) fn new(deferrable: bool, initially_deferred: bool) -> Self {
        match (deferrable, initially_deferred) {
            (_, true) => Deferral::Deferred,
            (true, false) => Deferral::Immediate,
            (false, false) => Deferral::Never,
        }
    }

    /// Returns the DEFERRABLE clause of a constraint definition with a leading space, or an empty string.
    pub fn words(self) -> &'static str {
        ["", " DEFERRABLE", " DEFERRABLE INITIALLY DEFERRED"][self as usize]
    }

    /// Returns the number that represents this value in stored records.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// The inverse of [`Self::number`]. Returns `None` for an unknown number.
    pub fn numbered(number: u32) -> Option<Self> {
        [Deferral::Never, Deferral::Immediate, Deferral::Deferred].get(number as usize).copied()
    }
}
