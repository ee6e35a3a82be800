//! A session's portals and cursors by name, and the rules for how long they live.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    types::Format,
};
use executor::plan_cache::CachedQuery;
use pg::Value;
use syntax::Command;

use super::portal::{CursorHoldState, Portal, PortalState};
use crate::session::query::running::ExecutorRowSource;

/// The portals of the extended protocol and the cursors, which share one name space. `""` is the unnamed portal.
///
/// A portal is taken out while it runs, because it needs the whole session.
#[derive(Default)]
pub(crate) struct Portals {
    by_name: BTreeMap<String, Portal>,
    /// The number in the last name that was generated for an unnamed cursor.
    pub unnamed_cursors: u64,
}

impl Portals {
    pub fn get(&self, name: &str) -> Option<&Portal> {
        self.by_name.get(name)
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Portal> {
        self.by_name.get_mut(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Portal)> {
        self.by_name.iter()
    }

    /// Stores a portal that was taken out to run.
    pub fn insert(&mut self, name: String, portal: Portal) {
        self.by_name.insert(name, portal);
    }

    pub fn remove(&mut self, name: &str) -> Option<Portal> {
        self.by_name.remove(name)
    }

    pub fn remove_entry(&mut self, name: &str) -> Option<(String, Portal)> {
        self.by_name.remove_entry(name)
    }

    pub fn clear(&mut self) {
        self.by_name.clear();
    }

    /// Closes all portals that have none of these names.
    pub fn retain_named(&mut self, names: &[String]) {
        self.by_name.retain(|name, _| names.contains(name));
    }

    /// Stores a new portal or cursor, which replaces only the unnamed one. Fails with 42P03 or 53200.
    pub fn bind(&mut self, name: &str, mut portal: Portal) -> SqlResult<()> {
        if !name.is_empty() {
            self.check_new_name(name)?;
        }
        portal.keep(name)?;
        self.by_name.insert(name.to_owned(), portal);
        Ok(())
    }

    /// Generates an unused name for an unnamed cursor.
    pub fn new_cursor_name(&mut self) -> String {
        loop {
            self.unnamed_cursors += 1;
            let name = format!("<unnamed portal {}>", self.unnamed_cursors);
            if !self.by_name.contains_key(&name) {
                return name;
            }
        }
    }

    /// Returns the name of a portal that passes `filter`, and whose query has not run to its end.
    pub fn find_running(&mut self, filter: impl Fn(&Portal) -> bool) -> Option<String> {
        let mut candidates = self.by_name.iter_mut().filter(|(_, portal)| filter(portal));
        candidates.find_map(|(name, portal)| portal.executor_row_source()?.running.as_ref().map(|_| name.clone()))
    }

    /// Marks the WITH HOLD cursors of the committing transaction, whose remaining rows have been stored.
    pub fn mark_stored(&mut self) {
        for portal in self.by_name.values_mut() {
            if portal.hold == CursorHoldState::Declared && !matches!(portal.progress, PortalState::Failed) {
                portal.hold = CursorHoldState::Stored;
                // The cursor now belongs to no savepoint, and WHERE CURRENT OF can no longer use its scan.
                portal.savepoints = 0;
                if let Some(source) = portal.executor_row_source() {
                    source.rows.hold();
                    source.scan = None;
                }
            }
        }
    }

    /// Closes the portals that do not outlive a commit.
    pub fn close_before_commit(&mut self) {
        self.by_name.retain(|_, portal| matches!(portal.hold, CursorHoldState::Stored | CursorHoldState::Held));
    }

    /// Hands the portals that were started after the savepoint at this position over to the enclosing level.
    pub fn release(&mut self, savepoint: usize) {
        for portal in self.by_name.values_mut() {
            portal.savepoints = portal.savepoints.min(savepoint);
        }
    }

    /// Closes the portals that were started after the savepoint at this position.
    pub fn roll_back_to(&mut self, savepoint: usize) {
        self.by_name.retain(|_, portal| portal.savepoints <= savepoint);
    }

    /// Runs CLOSE ALL. Fails like [`Self::close_cursor`].
    pub fn close_all_cursors(&mut self) -> SqlResult<()> {
        for name in Vec::from_iter(self.by_name.keys().cloned()) {
            self.close_cursor(&name)?;
        }
        Ok(())
    }

    /// Fails with 42P03 if the name is taken.
    pub fn check_new_name(&self, name: &str) -> SqlResult<()> {
        if self.by_name.contains_key(name) {
            sql_bail!(DUPLICATE_CURSOR, "cursor \"{name}\" already exists");
        }
        Ok(())
    }

    /// Pins or unpins the cursor of a PL/pgSQL FOR loop. A pinned cursor cannot be closed, and survives a COMMIT.
    pub fn pin_cursor(&mut self, name: &str, is_pinned: bool) {
        if let Some(Portal { cursor: Some(cursor), hold, .. }) = self.by_name.get_mut(name) {
            cursor.is_pinned = is_pinned;
            *hold = if is_pinned { CursorHoldState::Declared } else { CursorHoldState::No };
        }
    }

    /// Returns a cursor's query, or 34000 if there is no such cursor.
    pub fn cursor_query(&self, name: &str) -> SqlResult<Arc<CachedQuery>> {
        self.by_name
            .get(name)
            .and_then(|portal| portal.plan.queries().last().cloned())
            .ok_or_else(|| no_cursor_error(name))
    }

    /// Returns the result formats of a simple-protocol statement: binary for FETCH from a BINARY cursor, and otherwise
    /// an empty list, which means text.
    pub fn simple_formats(&self, command: &Command) -> Vec<Format> {
        let Command::Fetch(fetch) = command else { return Vec::new() };
        let cursor = self.by_name.get(&fetch.name).and_then(|portal| portal.cursor);
        Vec::from_iter(cursor.filter(|cursor| cursor.is_binary).map(|_| Format::Binary))
    }

    /// Closes a cursor. Fails with 34000 if it does not exist, and with 24000 if a PL/pgSQL FOR loop is reading it.
    pub fn close_cursor(&mut self, name: &str) -> SqlResult<()> {
        if self.by_name.get(name).and_then(|portal| portal.cursor).is_some_and(|cursor| cursor.is_pinned) {
            return Err(SqlError::new(SqlState("24000"), format!("cannot drop pinned portal \"{name}\"")));
        }
        self.by_name.remove(name).map(drop).ok_or_else(|| no_cursor_error(name))
    }

    /// Closes all portals and cursors, except the WITH HOLD cursors of earlier transactions.
    pub fn close_unheld(&mut self) {
        self.by_name.retain(|_, portal| portal.hold == CursorHoldState::Held);
    }

    /// Closes the cursors at the end of a transaction. WITH HOLD cursors survive a commit. The cursor of a running
    /// PL/pgSQL FOR loop survives a rollback too.
    pub fn end_transaction(&mut self, committed: bool) {
        self.by_name.retain(|_, portal| {
            let Some(cursor) = portal.cursor else { return true };
            if portal.hold == CursorHoldState::Stored && (committed || cursor.is_pinned) {
                portal.hold = CursorHoldState::Held;
            }
            portal.hold == CursorHoldState::Held
        });
    }

    /// Moves a cursor to its next row if that is stored, and replaces `row` by it. Returns `false`, and does nothing,
    /// in every other case.
    pub fn next_stored_row(&mut self, name: &str, row: &mut Vec<Value>) -> SqlResult<bool> {
        let source = self.by_name.get_mut(name).and_then(Portal::executor_row_source);
        let Some(ExecutorRowSource { query, rows, .. }) =
            source.filter(|source| source.rows.position() < source.rows.count())
        else {
            return Ok(false);
        };

        rows.move_to(rows.position() + 1)?;
        rows.current(row)?;
        // The values after the result's columns are the row's address, for WHERE CURRENT OF.
        rows.set_address(row.drain(query.column_types.len().min(row.len())..));
        Ok(true)
    }
}

/// Returns error 34000 for an unknown cursor.
pub(crate) fn no_cursor_error(name: &str) -> SqlError {
    sql_error!(INVALID_CURSOR_NAME, "cursor \"{name}\" does not exist")
}
