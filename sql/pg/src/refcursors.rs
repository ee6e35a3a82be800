//! The cursors that PL/pgSQL opens (PostgreSQL manual, 43.7). They belong to the transaction, so other functions and the client can fetch.
//!
//! OPEN runs the query to its end and keeps the rows.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use rupg_common::{Error, Result, SqlState};

use crate::{
    cursor::Motion,
    statement::{Rows, Statement},
};

/// Values that the open cursors of a session hold at most. More is 54000.
const MAX_VALUES: usize = 16 << 20;
/// What an empty cursor counts as, for its statement.
const VALUES_OF_STATEMENT: usize = 1 << 10;

/// [`RefCursors`] for the session's task and the threads of its functions.
#[derive(Clone, Debug, Default)]
pub struct SharedCursors(Arc<Mutex<RefCursors>>);

impl SharedCursors {
    /// The cursors.
    pub fn lock(&self) -> MutexGuard<'_, RefCursors> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The open cursors of a session.
#[derive(Debug, Default)]
pub struct RefCursors {
    open: BTreeMap<String, RefCursor>,
    opened: u64,
    unnamed: u64,
    /// The cursors of the running FOR loops. They outlive a COMMIT in the loop.
    pinned: Vec<Option<String>>,
}

#[derive(Debug)]
struct RefCursor {
    statement: Arc<Statement>,
    rows: Rows,
    /// The current row, from 1. 0 is before the first row, one more than there are rows is behind the last.
    at: i64,
    scrolls: bool,
    number: u64,
}

impl RefCursor {
    fn values(&self) -> usize {
        VALUES_OF_STATEMENT + self.rows.len() * self.rows.first().map_or(0, Vec::len)
    }
}

fn missing(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_CURSOR, format!("cursor \"{name}\" does not exist"))
}

impl RefCursors {
    pub(crate) fn new_name(&mut self) -> String {
        self.unnamed += 1;
        format!("<unnamed portal {}>", self.unnamed)
    }

    pub(crate) fn open(&mut self, name: String, statement: Statement, rows: Rows, scrolls: bool) -> Result<()> {
        let cursor = RefCursor { statement: Arc::new(statement), rows, at: 0, scrolls, number: self.opened };
        if self.open.values().chain([&cursor]).map(RefCursor::values).sum::<usize>() > MAX_VALUES {
            let message = format!("the cursors of functions hold at most {MAX_VALUES} values");
            return Err(
                Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Close the cursors that are done.")
            );
        }
        self.opened += 1;
        self.open.insert(name, cursor);
        Ok(())
    }

    pub(crate) fn pin(&mut self, name: Option<&str>) {
        self.pinned.push(name.map(str::to_owned));
    }

    pub(crate) fn unpin(&mut self) {
        self.pinned.pop();
    }

    /// The query of a cursor. 34000.
    pub fn statement(&self, name: &str) -> Result<Arc<Statement>> {
        self.open.get(name).map(|cursor| Arc::clone(&cursor.statement)).ok_or_else(|| missing(name))
    }

    /// Moves a cursor and returns the rows of the FETCH. 34000; 55000 when a NO SCROLL cursor is to go back.
    pub fn fetch(&mut self, name: &str, motion: Motion) -> Result<Rows> {
        let cursor = self.open.get_mut(name).ok_or_else(|| missing(name))?;
        let (from, end) = (cursor.at, cursor.rows.len() as i64 + 1);
        let wanted = match motion {
            Motion::By(count) | Motion::ToRelative(count) => from.saturating_add(count),
            Motion::To(row @ 0..) => row,
            Motion::To(from_end) => end + from_end,
        };
        if !cursor.scrolls && (wanted < from || matches!(motion, Motion::To(..0))) {
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
                .with_hint("Declare it with SCROLL option to enable backward scan."));
        }
        cursor.at = wanted.clamp(0, end);
        let row = |number: i64| cursor.rows.get(usize::try_from(number - 1).ok()?).cloned();
        Ok(match motion {
            Motion::By(1..) => (from + 1..=cursor.at).filter_map(row).collect(),
            Motion::By(..=-1) => (cursor.at..from).rev().filter_map(row).collect(),
            _ => row(cursor.at).into_iter().collect(),
        })
    }

    /// CLOSE. 34000.
    pub fn close(&mut self, name: &str) -> Result<()> {
        self.open.remove(name).map(drop).ok_or_else(|| missing(name))
    }

    /// A mark for [`RefCursors::close_since`].
    pub fn mark(&self) -> u64 {
        self.opened
    }

    /// Closes the cursors that were opened after a mark. 0 is the session's beginning.
    pub fn close_since(&mut self, mark: u64) {
        self.open
            .retain(|name, cursor| cursor.number < mark || self.pinned.iter().flatten().any(|pinned| pinned == name));
    }
}
