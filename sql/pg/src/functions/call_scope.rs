//! The context that a statement inherits from the functions and triggers that it runs in.
//!
//! Each statement of a VOLATILE function has its own snapshot. A STABLE or IMMUTABLE function reads at the snapshot of
//! the statement that calls it, and may not write (PostgreSQL manual, 38.7).

use std::{
    any::Any,
    sync::{Arc, OnceLock},
};

use rupg_common::Result;

/// The context that a statement inherits from the functions and triggers that it runs in. The default value is that of
/// a statement sent by the client.
#[derive(Clone, Debug, Default)]
pub struct CallScope {
    /// The number of enclosing triggers, as `pg_trigger_depth()` reports it.
    pub trigger_depth: i32,
    /// The transition tables. Only the trigger function's own statements see them.
    pub transition_tables: Vec<TransitionTable>,
    /// The statement runs inside a function or trigger, so a procedure cannot end the transaction.
    pub is_atomic: bool,
    /// The statement belongs to a function, a procedure or a DO block.
    pub is_in_routine: bool,
    snapshot: SnapshotChoice,
}

/// The name of the transition table with the rows of COPY FROM. The NUL keeps SQL text from referring to it.
pub const COPY_ROWS: &str = "\0copy";

/// The rows of a transition table, whose type only the executor knows.
pub type TransitionRows = Arc<dyn Any + Send + Sync>;

/// A trigger's transition table (OLD TABLE or NEW TABLE).
#[derive(Clone, Debug)]
pub struct TransitionTable {
    /// The name in REFERENCING.
    pub name: String,
    /// The oid of the trigger's table, whose columns the transition table has.
    pub relation: u32,
    /// The rows.
    pub rows: TransitionRows,
}

/// The snapshot that the statements of a function read at.
#[derive(Clone, Debug, Default)]
pub enum SnapshotChoice {
    /// Use the snapshot of the calling statement.
    #[default]
    Statement,
    /// A new snapshot for each statement, because the function is VOLATILE.
    Fresh,
    /// All statements of the function share one snapshot, taken by the first of them. Used when a VOLATILE function
    /// calls a STABLE or IMMUTABLE one from an expression that is evaluated without a snapshot, such as `x := f()`.
    Shared(Arc<OnceLock<Box<dyn Any + Send + Sync>>>),
}

impl CallScope {
    /// Creates the scope of the INSERT that implements COPY FROM, which reads `rows` as a transition table.
    pub fn of_copy(rows: TransitionRows) -> Self {
        let mut scope = CallScope::default();
        scope.transition_tables.push(TransitionTable { name: COPY_ROWS.to_owned(), relation: 0, rows });
        scope
    }

    /// Returns the context for running a foreign key action, such as ON DELETE CASCADE. PostgreSQL runs actions as
    /// triggers, so `pg_trigger_depth()` is one higher.
    #[must_use]
    pub fn of_foreign_key_action(&self) -> CallScope {
        CallScope { trigger_depth: self.trigger_depth + 1, ..self.clone() }
    }

    /// Returns the context of a statement that the client sent directly, outside any function or trigger.
    pub fn top_level() -> &'static CallScope {
        static TOP: CallScope = CallScope {
            trigger_depth: 0,
            transition_tables: Vec::new(),
            is_atomic: false,
            is_in_routine: false,
            snapshot: SnapshotChoice::Statement,
        };
        &TOP
    }

    /// Returns the context for evaluating the expressions of one statement in a function's body. A STABLE or IMMUTABLE
    /// function called from these expressions uses that statement's snapshot.
    pub fn of_statement(&self) -> Self {
        CallScope { snapshot: SnapshotChoice::Statement, ..self.clone() }
    }

    /// Returns this context for a statement in which no procedure may end the transaction.
    pub fn to_atomic(&self) -> Self {
        CallScope { is_atomic: true, ..self.clone() }
    }

    /// Returns the context for the body of a function that is called from this context.
    pub fn for_function(&self, is_volatile: bool, may_commit: bool) -> Self {
        let snapshot = match &self.snapshot {
            _ if is_volatile => SnapshotChoice::Fresh,
            SnapshotChoice::Fresh => SnapshotChoice::Shared(Arc::default()),
            callers => callers.clone(),
        };

        CallScope {
            trigger_depth: self.trigger_depth,
            transition_tables: Vec::new(),
            is_atomic: self.is_atomic || !may_commit,
            is_in_routine: true,
            snapshot,
        }
    }

    /// Returns the names of the transition tables, each with the oid of the table whose columns it has.
    pub fn transition_relations(&self) -> Vec<(String, u32)> {
        self.transition_tables.iter().map(|table| (table.name.clone(), table.relation)).collect()
    }

    /// The snapshot that a statement must read at.
    pub fn snapshot(&self) -> &SnapshotChoice {
        &self.snapshot
    }

    /// Fails with 0A000 in the body of a non-volatile function. `command` names the statement that writes or locks.
    pub fn check_writes(&self, command: &str) -> Result<()> {
        if matches!(self.snapshot, SnapshotChoice::Fresh) {
            return Ok(());
        }
        Err(pg_error!(FEATURE_NOT_SUPPORTED, "{command} is not allowed in a non-volatile function"))
    }
}
