//! Tracks which of a transaction's own writes each of its statements sees, and which statement has made each write.
//! This corresponds to PostgreSQL's command ids.

use crate::{
    Txn,
    client::write::{buffer::NEWEST_GENERATION, undo_marks::UndoMark},
};

/// Whether a transaction has changed a row since one of its statements began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OwnChange {
    /// The transaction has not changed the row since the statement began. Also used outside of statements.
    #[default]
    None,
    /// The statement itself has made the row's last change.
    ThisStatement,
    /// The row was last changed by a nested statement, run by a trigger or function that this statement has called.
    LaterStatement,
}

impl Txn {
    /// Returns a clone of the transaction for a new statement. The clone sees the transaction's writes so far, but no
    /// later ones. If `self` is already limited to a statement's view, the clone inherits that view.
    #[must_use]
    pub fn as_statement(&self) -> Txn {
        let statement = self
            .statement_start_mark()
            .cloned()
            .unwrap_or_else(|| self.inner.state.lock().buffer.create_statement_mark());
        Txn { statement_start: Some(statement), sees_all_own_writes: false, ..self.clone() }
    }

    /// Returns a clone of the transaction that also sees the writes made since the current statement began. Constraint
    /// checks need this.
    #[must_use]
    pub fn reading_newest(&self) -> Txn {
        Txn { sees_all_own_writes: true, ..self.clone() }
    }

    /// Returns whether the transaction has changed `key` since the current statement began, and in which statement.
    /// Returns `None` if that is unknown here, because the transaction has already moved writes from memory to the
    /// stores. Use [`Txn::lock_rows`] in that case.
    pub fn own_change(&self, key: &[u8]) -> Option<OwnChange> {
        let state = self.inner.state.lock();
        match state.newest_write_of_key(key) {
            Some((generation, _)) => Some(self.classify_write_by_statement(generation)),
            None => state.spill_state.is_none().then_some(OwnChange::None),
        }
    }

    /// Returns whether the transaction may have put a new row under `key` since the current statement began, by an
    /// insert or by moving a row there. Once such writes were sent to the stores, the answer is true for all keys of
    /// their index.
    pub fn may_have_inserted(&self, key: &[u8]) -> bool {
        let generation = self.inner.state.lock().buffer.newest_insert_generation(key);
        self.classify_write_by_statement(generation) != OwnChange::None
    }

    /// Returns whether a write was made before the current statement (`OwnChange::None`), by it, or by a later
    /// statement. `generation` is the write's sequence number.
    pub(crate) fn classify_write_by_statement(&self, generation: u64) -> OwnChange {
        match self.statement_start.as_ref().filter(|statement| generation > statement.generation()) {
            None => OwnChange::None,
            Some(statement) if statement.is_statement_write(generation) => OwnChange::ThisStatement,
            Some(_) => OwnChange::LaterStatement,
        }
    }

    /// Returns the start of the current statement if reads must ignore the writes made since, or else `None`.
    pub(crate) fn statement_start_mark(&self) -> Option<&UndoMark> {
        self.statement_start.as_ref().filter(|_| !self.sees_all_own_writes)
    }

    /// Returns the generation (sequence number) up to which this handle sees the transaction's own writes.
    pub(crate) fn visible_write_generation(&self) -> u64 {
        self.statement_start_mark().map_or(NEWEST_GENERATION, UndoMark::generation)
    }
}
