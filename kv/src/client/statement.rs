//! Tracks which of a transaction's own writes each of its statements sees, and which statement has made each write.
//! This corresponds to PostgreSQL's command ids.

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
    /// Returns a handle of the transaction for a new statement, which sees the writes made so far but no later ones. If
    /// this handle itself sees only the writes up to an earlier point, the new one sees the same writes.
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

    /// Returns whether the transaction has changed `key` since this handle's statement began, and by which statement.
    /// Returns `None` if the client cannot tell, because the write may already have left its memory for the stores.
    /// [`Txn::lock_rows`] then has the answer.
    pub fn own_change(&self, key: &[u8]) -> Option<OwnChange> {
        let state = self.inner.state.lock();
        match state.newest_write(key) {
            Some((generation, _)) => Some(self.change_in(generation)),
            None => state.spilled.is_none().then_some(OwnChange::None),
        }
    }

    /// Returns which statement made the writes with the sequence number `generation`: an earlier one
    /// (`OwnChange::None`), this handle's statement, or a later one.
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
