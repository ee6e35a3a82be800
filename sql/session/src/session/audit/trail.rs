//! What a session remembers between the lines of its audit log.

use std::{
    cell::Cell,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use catalog::CatalogSnapshot;
use gateway::audit_log::is_stored;

use super::entry::Entry;

/// The lines of one message that are remembered for its retries. Further ones are written again.
const MAX_REMEMBERED_LINES: usize = 1 << 16;

/// How a query that starts in the executor is logged.
#[derive(Default)]
pub(crate) enum AuditAs {
    /// With the text for which it was analysed, if it uses a relation or a function.
    #[default]
    Query,
    /// With that text in any case, as the statement of EXPLAIN.
    Explained,
    /// With this text, as a statement of a function.
    Nested(String),
    /// Not at all, because its caller has logged it.
    Logged,
}

/// A utility statement that has not ended yet.
#[derive(Default)]
pub(super) struct RunningCommand {
    pub(super) sql: String,
    /// The entry of a COPY whose table is not logged yet.
    pub(super) copy_entry: Option<Entry>,
    /// The id of the table or materialized view that the command is about to fill.
    pub(super) filled_table: Option<u32>,
    pub(super) change: Option<CatalogChange>,
}

/// What the steps of one command have done to the catalog.
pub(super) struct CatalogChange {
    /// The catalog on which the first step has worked, under its locks.
    pub(super) before: Arc<CatalogSnapshot>,
    pub(super) after: Arc<CatalogSnapshot>,
    /// As `ExecutedCommand::written`.
    pub(super) written: Vec<u32>,
}

/// How far a session's audit log has come.
#[derive(Clone, Copy, Default)]
pub(crate) struct AuditPosition {
    /// The number of the client's last statement that has a line.
    pub(super) statement_id: u32,
    /// The number of logged statements within the client's running one, which counts too.
    pub(super) substatement_id: u32,
    /// The number of lines of the client's running message.
    pub(super) line_count: u32,
    /// The number of functions that have a line in the client's running statement.
    function_count: u32,
}

/// What a session remembers between the lines of its audit log.
#[derive(Default)]
pub(crate) struct AuditTrail {
    pub position: AuditPosition,
    /// The hashes of the running message's lines. Those after `position` belong to an abandoned attempt.
    line_hashes: Vec<u64>,
    /// The oids of the functions that have a line. Those after `position` belong to an abandoned attempt.
    pub(super) functions: Vec<u32>,
    /// The running utility statements, the innermost last.
    pub(super) commands: Vec<RunningCommand>,
    /// The hash of the last logged error, which is reported again by each function that it leaves.
    pub(super) last_error: Cell<Option<u64>>,
    pub(super) is_in_message: bool,
}

impl AuditTrail {
    /// Starts a Query or Execute message.
    pub fn begin_message(&mut self) {
        self.position.line_count = 0;
        self.line_hashes.clear();
        self.last_error.set(None);
        self.is_in_message = true;
    }

    /// Notes that the session waits for its client.
    pub fn rest(&mut self) {
        self.last_error.set(None);
        self.is_in_message = false;
    }

    /// Starts a statement of the client.
    pub fn begin_statement(&mut self) {
        self.position.substatement_id = 0;
        self.position.function_count = 0;
        self.commands.clear();
    }

    /// Notes that `function` gets a line. Returns false if the client's statement has one for it already.
    pub(super) fn note_function(&mut self, function: u32) -> bool {
        self.functions.truncate(self.position.function_count as usize);
        if self.functions.contains(&function) {
            return false;
        }
        self.functions.push(function);
        self.position.function_count += 1;
        true
    }

    /// Returns the entry and the text of the running COPY, once, for the lines of its table.
    pub(super) fn take_copy(&mut self) -> Option<(Entry, String)> {
        let command = self.commands.last_mut()?;
        Some((command.copy_entry.take()?, command.sql.clone()))
    }

    /// Returns the statement id and the substatement id of the next logged statement.
    pub(super) fn next_ids(&mut self) -> (u32, u32) {
        let position = &mut self.position;
        if position.substatement_id == 0 {
            position.statement_id = position.statement_id.wrapping_add(1);
        }
        position.substatement_id = position.substatement_id.saturating_add(1);
        (position.statement_id, position.substatement_id)
    }

    /// Calls `write` for the next line, unless an abandoned attempt has stored the same line in this place. Returns
    /// whether the line is stored.
    pub(super) fn store_once(&mut self, line: &str, write: impl FnOnce()) -> bool {
        let hash = hash_of(line);
        let at = self.position.line_count as usize;
        if self.line_hashes.get(at) != Some(&hash) {
            if !is_stored(write) {
                return false;
            }
            self.line_hashes.truncate(at);
            if at < MAX_REMEMBERED_LINES {
                self.line_hashes.push(hash);
            }
        }

        self.position.line_count = self.position.line_count.saturating_add(1);
        true
    }
}

pub(super) fn hash_of(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}
