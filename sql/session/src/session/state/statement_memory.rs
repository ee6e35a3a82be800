//! What prepared statements and portals take in memory, for as long as their session keeps them.

use std::sync::Arc;

use catalog::{error::SqlResult, types::Datum};
use memory::{Allocated, GUARANTEED_SESSION_BYTES, KeptMemory};

use super::{portal::Portal, prepared_statement::PreparedStatement};
use crate::session::settings::Settings;

/// An entry in the session's list of statements or portals, without its name and its struct.
const ENTRY_BYTES: usize = 128;
/// A portal's running statement, without its executor, which counts for the transaction.
const RUNNING_BYTES: usize = 2048;
/// A new plan may be larger than the old one by this many bytes, also in a session that may not grow.
const REPLAN_MARGIN_BYTES: usize = 16 << 10;

/// The size of a prepared statement, as the allocator has counted it. What the node's plan cache has lent is left out.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatementMemory {
    /// The bytes of its texts and its parse tree.
    pub source_bytes: usize,
    /// The bytes of its analysis. A generic plan is made later, and counts itself.
    pub plan_bytes: usize,
    /// Set once the session has stored the statement.
    kept: Option<Arc<KeptMemory>>,
    /// Counts the values of the settings that its analysis holds, also after they have changed.
    _settings: Option<Arc<KeptMemory>>,
}

impl StatementMemory {
    /// Returns the size of a statement that has only its text to itself.
    pub fn of_text(sql: &str) -> Self {
        StatementMemory { source_bytes: sql.len(), ..StatementMemory::default() }
    }

    pub fn new(source_bytes: usize, plan_bytes: usize, settings: &Settings) -> Self {
        StatementMemory { source_bytes, plan_bytes, kept: None, _settings: Some(Arc::clone(settings.memory())) }
    }

    /// Returns the size after a new analysis of `plan_bytes`. Fails with 53200 if the session may not grow by that much.
    pub fn replanned(&self, plan_bytes: usize, settings: &Settings) -> SqlResult<Self> {
        let replanned = StatementMemory::new(self.source_bytes, plan_bytes, settings);
        let Some(kept) = &self.kept else { return Ok(replanned) };

        // The old plan is about to go, so only the difference needs room.
        let growth = plan_bytes.saturating_sub(self.plan_bytes);
        drop(if growth <= REPLAN_MARGIN_BYTES {
            KeptMemory::try_from_reserve(growth)?
        } else {
            KeptMemory::try_new(growth)?
        });

        let kept = KeptMemory::new(kept.bytes() - self.plan_bytes + plan_bytes);
        Ok(StatementMemory { kept: Some(Arc::new(kept)), ..replanned })
    }
}

/// Returns the size of the parse tree of `sql`. It is measured on a second tree, because the statement inside of PREPARE
/// or DECLARE has been parsed with its whole message.
pub(crate) fn parse_tree_bytes(sql: &str) -> usize {
    let allocated = Allocated::from_now();
    let _tree = syntax::parse_one(sql);
    allocated.bytes()
}

impl PreparedStatement {
    pub(crate) fn bytes(&self) -> usize {
        let shown_bytes = self.named.as_ref().map_or(0, |named| named.statement.len());
        size_of::<Self>() + self.memory.source_bytes + self.memory.plan_bytes + shown_bytes
    }

    /// Counts the statement for its session, which stores it under `name`. Fails with 53200.
    pub(crate) fn keep(&mut self, name: &str) -> SqlResult<()> {
        let bytes = ENTRY_BYTES + name.len() + self.bytes();
        let kept = if name.is_empty() && bytes <= GUARANTEED_SESSION_BYTES {
            // There is only one, and many drivers can run nothing without it.
            KeptMemory::new(bytes)
        } else if self.plan.frees_memory() && bytes <= GUARANTEED_SESSION_BYTES {
            KeptMemory::try_from_reserve(bytes)?
        } else {
            KeptMemory::try_new(bytes)?
        };
        self.memory.kept = Some(Arc::new(kept));
        Ok(())
    }
}

impl Portal {
    /// Counts the portal for its session, which stores it under `name`. Fails with 53200.
    pub(crate) fn keep(&mut self, name: &str) -> SqlResult<()> {
        let parameter_bytes: usize = self.params.iter().map(|datum| size_of::<Datum>() + datum.heap_bytes()).sum();
        if name.is_empty() && parameter_bytes <= GUARANTEED_SESSION_BYTES {
            return Ok(());
        }

        // A cursor has a statement of its own.
        let statement_bytes = if self.prepared.memory.kept.is_none() { self.prepared.bytes() } else { 0 };
        let bytes = ENTRY_BYTES + name.len() + size_of::<Self>() + RUNNING_BYTES + self.formats.len();

        let bytes = bytes + parameter_bytes + statement_bytes;
        let frees_memory = self.plan.frees_memory() && bytes <= GUARANTEED_SESSION_BYTES;
        self.memory = if frees_memory {
            KeptMemory::try_from_reserve(bytes)?
        } else if name.is_empty() {
            KeptMemory::try_for_request(bytes)?
        } else {
            KeptMemory::try_new(bytes)?
        };
        Ok(())
    }
}
