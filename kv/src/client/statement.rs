//! Statements of a transaction: which of its writes they read, and which they have made (PostgreSQL's command ids).

use super::{Txn, buffer::NEWEST, undo_marks::UndoMark};

/// Whether a transaction has changed a row since one of its statements began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OwnChange {
    /// The transaction has not changed the row since the statement began. Also used outside of statements.
    #[default]
    None,
    /// The statement itself has made the row's last change.
    ThisStatement,
    /// A later statement has made the row's last change: one run by a trigger or a function that this statement has
    /// called.
    LaterStatement,
}

impl Txn {
    /// Returns a handle of the transaction for a new statement. It sees the writes made so far, but no later ones. If
    /// this handle already has such a limit, the new one keeps it.
    #[must_use]
    pub fn as_statement(&self) -> Txn {
        let statement = self.view().cloned().unwrap_or_else(|| self.inner.state.lock().buffer.view());
        Txn { statement: Some(statement), reads_newest: false, ..self.clone() }
    }

    /// Returns a handle of the same statement that also sees the writes made since the statement began, as constraint
    /// checks must.
    #[must_use]
    pub fn reading_newest(&self) -> Txn {
        Txn { reads_newest: true, ..self.clone() }
    }

    /// Returns whether, and by which statement, the transaction has changed `key` since this handle's statement began.
    /// Returns `None` if that is unknown because writes were spilled to the stores; [`Txn::lock_rows`] then reports it.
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

    /// Returns the generation (sequence number) up to which this handle sees the transaction's own writes.
    pub(crate) fn generation(&self) -> u64 {
        self.view().map_or(NEWEST, UndoMark::generation)
    }
}
