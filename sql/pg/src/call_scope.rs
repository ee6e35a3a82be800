//! What a statement knows of the functions and triggers that it runs in.
//!
//! Each statement of a VOLATILE function has a snapshot of its own. A STABLE or IMMUTABLE function reads at the snapshot of the
//! statement that calls it, and may not write (PostgreSQL manual, 38.7).

use std::{
    any::Any,
    sync::{Arc, OnceLock},
};

use rupg_common::{Error, Result, SqlState};

use crate::statement::Rows;

/// The functions and triggers around a statement.
#[derive(Clone, Debug, Default)]
pub struct CallScope {
    /// `pg_trigger_depth()`
    pub(crate) depth: i32,
    /// The transition tables. Only the trigger function's own statements see them.
    pub(crate) tables: Vec<TransitionTable>,
    reading: Reading,
}

/// OLD TABLE or NEW TABLE.
#[derive(Clone, Debug)]
pub(crate) struct TransitionTable {
    pub name: String,
    /// The oid of the table whose columns it has.
    pub relation: u32,
    pub rows: Arc<Rows>,
}

/// The place of a snapshot, whose type only the session knows. The first statement that reads fills an empty place.
pub type SharedSnapshot = Arc<OnceLock<Box<dyn Any + Send + Sync>>>;

#[derive(Clone, Debug, Default)]
enum Reading {
    /// In a VOLATILE function.
    #[default]
    Fresh,
    /// In no function of the running statement.
    Statement(SharedSnapshot),
    /// In a function that is not VOLATILE.
    Shared(SharedSnapshot),
}

impl CallScope {
    /// The scope of the expressions of a statement that reads at this snapshot.
    pub fn of_statement(self, snapshot: impl Any + Send + Sync) -> Self {
        let snapshot: Box<dyn Any + Send + Sync> = Box::new(snapshot);
        CallScope { reading: Reading::Statement(Arc::new(snapshot.into())), ..self }
    }

    /// The scope of a function's body.
    pub(crate) fn of_function(self, is_volatile: bool) -> Self {
        let reading = match self.reading {
            _ if is_volatile => Reading::Fresh,
            Reading::Fresh => Reading::Shared(SharedSnapshot::default()),
            Reading::Statement(snapshot) | Reading::Shared(snapshot) => Reading::Shared(snapshot),
        };
        CallScope { depth: self.depth, tables: Vec::new(), reading }
    }

    /// The snapshot that a statement must read at. `None`: the statement takes a new one.
    pub fn snapshot(&self) -> Option<&SharedSnapshot> {
        if let Reading::Shared(snapshot) = &self.reading { Some(snapshot) } else { None }
    }

    /// 0A000 in a function that is not VOLATILE. `command` names a statement that writes or locks.
    pub fn check_writes(&self, command: &str) -> Result<()> {
        let message = || format!("{command} is not allowed in a non-volatile function");
        self.snapshot().map_or(Ok(()), |_| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message())))
    }
}
