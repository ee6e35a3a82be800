//! What event triggers can ask about a running DDL command.

use std::{collections::VecDeque, sync::Arc};

use analyzer::ddl::DdlEvent;
use catalog::{CatalogSnapshot, changes::CatalogChanges, error::SqlError};
use ddl::command_report::{DroppedObjects, ExecutedCommand};
use parking_lot::Mutex;

/// What the event triggers of one running DDL command can ask about it.
#[derive(Default)]
pub(crate) struct EventTriggerState {
    pub tag: &'static str,
    /// The event whose triggers are running; `None` while the command itself runs.
    pub event: Option<DdlEvent>,
    /// The command once it has run. For CREATE SCHEMA, the statements within it follow.
    pub executed_commands: Vec<ExecutedCommand>,
    pub dropped_objects: Option<DroppedObjects>,
    /// The command's events `table_rewrite`.
    pub rewrites: TableRewriteEventState,
}

/// The oid of a table that is rewritten, and the reasons.
pub(crate) type TableRewrite = (u32, i32);

/// The events `table_rewrite` of one command.
#[derive(Default)]
pub(crate) struct TableRewriteEventState {
    /// The event that has fired last.
    pub current: TableRewrite,
    /// The events that are still to fire.
    pub pending_events: VecDeque<TableRewrite>,
    /// The command's dry run. It has no changes once the command has run.
    pub ddl_dry_run_result: DdlDryRun,
    /// Whether the command has started to change rows.
    pub has_started_rewrite: bool,
    /// The catalog that a trigger has used last, and the same catalog with the changes of the dry run.
    pub cached_base_and_dry_run_catalogs: Mutex<Option<[Arc<CatalogSnapshot>; 2]>>,
}

/// The outcome of a dry run.
#[derive(Default)]
pub(crate) struct DdlDryRun {
    /// The statement's changes. Each table has its present storage id and persistence, although its rows may not fit
    /// the descriptor.
    pub changes: CatalogChanges,
    /// The statement's notices.
    pub notices: Vec<SqlError>,
}
