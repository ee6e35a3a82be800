//! Statements of a transaction: which of its writes they read, and which they have made (PostgreSQL's command ids).

use super::{Txn, buffer::NEWEST, undo_marks::UndoMark};

/// Whether a transaction has changed a row since one of its statements began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OwnChange {
    /// The transaction has not changed the row, or the handle belongs to no statement.
    #[default]
    None,
    /// The last change was made through a handle of this statement.
    ThisStatement,
    /// The last change was made through another handle: by a trigger or a function that the statement has called.
    LaterStatement,
}

impl Txn {
    /// Returns a handle for a new statement, which sees only the transaction's writes so far. If this handle is already
    /// limited in that way, returns a clone.
    #[must_use]
    pub fn as_statement(&self) -> Txn {
        let statement = self.view().cloned().unwrap_or_else(|| self.inner.state.lock().buffer.view());
        Txn { statement: Some(statement), reads_newest: false, ..self.clone() }
    }

    /// A handle of the same statement that reads all of the transaction's writes, as checks of constraints do.
    #[must_use]
    pub fn reading_newest(&self) -> Txn {
        Txn { reads_newest: true, ..self.clone() }
    }

    /// Returns which statement has changed `key` since this handle's statement began. Returns `None` if such a change
    /// may have been spilled; use [`Txn::lock_rows`] then.
    pub fn own_change(&self, key: &[u8]) -> Option<OwnChange> {
        let state = self.inner.state.lock();
        match state.newest_write(key) {
            Some((generation, _)) => Some(self.change_in(generation)),
            None => state.spilled.is_none().then_some(OwnChange::None),
        }
    }

    /// Returns whether the writes of `generation` were made before this handle's statement, by it, or by a later one.
    pub(crate) fn change_in(&self, generation: u64) -> OwnChange {
        match self.statement.as_ref().filter(|statement| generation > statement.generation()) {
            None => OwnChange::None,
            Some(statement) if statement.has_written_in(generation) => OwnChange::ThisStatement,
            Some(_) => OwnChange::LaterStatement,
        }
    }

    /// Returns the point up to which this handle sees the transaction's writes, or `None` if it sees all.
    pub(crate) fn view(&self) -> Option<&UndoMark> {
        self.statement.as_ref().filter(|_| !self.reads_newest)
    }

    /// Returns the newest generation (write sequence number) of the transaction's writes that this handle sees.
    pub(crate) fn generation(&self) -> u64 {
        self.view().map_or(NEWEST, UndoMark::generation)
    }
}
