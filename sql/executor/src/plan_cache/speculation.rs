//! Decides whether a plan runs speculatively ([`kv::Speculation`]). It must be short, and a run that is undone must
//! leave no trace.

use catalog::{CatalogSnapshot, table_locks::Mode};
use pg::{
    Statement, oids,
    tree::{self, Volatility},
};
use planner::plan::{Access, ModifyTable, NodeKind};
use table::write::speculation;

use super::{CachedPlan, CachedQuery};

/// A statement that is expected to write or return more rows than this does not speculate.
const MAX_SPECULATIVE_ROWS: f64 = 256.0;
/// A plain read does not speculate if its estimated time is above this, in microseconds.
const MAX_SPECULATIVE_READ_COST: f64 = 1000.0;
/// The built-in VOLATILE functions whose calls leave no trace in a run that is undone.
const UNDOABLE_FUNCTIONS: [&str; 7] =
    ["clock_timestamp", "currval", "gen_random_uuid", "lastval", "nextval", "random", "timeofday"];

impl CachedPlan {
    /// Returns the statement's hash if this plan of `query` should speculate on this run.
    /// `is_whole_transaction` means that the transaction has no other statement.
    pub fn admit_speculation(
        &self,
        query: &CachedQuery,
        takes_locks: bool,
        is_whole_transaction: bool,
        catalog: &CatalogSnapshot,
        client: &kv::Client,
    ) -> Option<u64> {
        // A write may reach any partition, and a read only those that its plan scans.
        let named_tables = if query.writes { query.tables() } else { &query.locks };
        let partitions = || self.locks.iter().filter(|(id, _)| query.lock_mode_of(*id).is_some());
        let tables = || named_tables.iter().chain(partitions()).filter_map(|(id, _)| catalog.by_id(*id));

        // A speculative run saves round trips, but may be undone and repeated. So it must be short, and must call
        // nothing whose effects outlast it.
        let estimate = &self.plan.root.estimate;
        let is_long_read =
            !takes_locks && (estimate.rows > MAX_SPECULATIVE_ROWS || estimate.total > MAX_SPECULATIVE_READ_COST);
        if is_long_read
            || !speculation::saves_round_trips(client, takes_locks, tables())
            || tables().any(|table| table.family.callable.has_session_expression())
            || !has_only_undoable_calls(query.statement())
        {
            return None;
        }

        // A statement with a user's function takes its snapshot first.
        let mut needs_rounds =
            !self.scanned.is_empty() || !self.plan.ctes.is_empty() || query.statement().calls_users();
        for node in self.plan.nodes() {
            match &*node.kind {
                NodeKind::SystemScan(_) | NodeKind::PastScan(_) | NodeKind::Columnar(_) => return None,
                NodeKind::Scan(scan) if matches!(scan.access, Access::Nearest(_)) => return None,
                NodeKind::ModifyTable(write) if !may_speculate_write(write, catalog) => return None,
                NodeKind::ModifyTable(write) => {
                    needs_rounds |= write.on_conflict.is_some()
                        || write.relation.tables().any(|table| {
                            speculation::insert_needs_rounds(table, is_whole_transaction, catalog, client)
                        });
                }
                _ => {}
            }
        }

        // Speculation saves round trips only for a statement that needs several.
        if !needs_rounds {
            return None;
        }
        // The shape and the functions identify the statement for `admit`, which has the last word.
        let shape = (query.write_kind.map(|kind| kind as u8), self.plan.node_count, self.plan.columns.len());
        speculation::admit(client, tables().next()?, (shape, query.statement().function_oids()))
    }
}

/// Returns whether the statement's functions only compute values. If a user's function calls into the session all the
/// same, that ends the run ([`kv::Txn::forbid_speculation`]).
fn has_only_undoable_calls(statement: &Statement) -> bool {
    // `tree::function` looks in the thread's current catalog, which must be the statement's to have its user-defined
    // functions.
    if statement.calls_users() {
        statement.recall_functions();
    }

    statement.function_oids().iter().all(|oid| {
        // `asks` is true for a function that can run only in a session.
        let Some(tree::Function { name, volatility, asks, .. }) = tree::function(*oid) else { return false };
        let is_user_defined = oids::is_user_defined(*oid);
        let is_volatile = matches!(volatility, Volatility::Volatile);
        if is_user_defined {
            !is_volatile || !asks
        } else if is_volatile {
            UNDOABLE_FUNCTIONS.contains(&name)
        } else {
            name == "current_setting" || !pg::overrides::is_sessions(name)
        }
    })
}

/// Returns whether a write is short, and neither it nor its foreign keys' actions run a user's code.
fn may_speculate_write(write: &ModifyTable, catalog: &CatalogSnapshot) -> bool {
    // A foreign key action writes the tables that it locks in RowExclusive mode.
    let runs_code = |(id, mode): (u32, Mode)| {
        let needs_session = catalog.by_id(id).is_none_or(|table| table.family.callable.has_session_expression());
        mode == Mode::RowExclusive && (needs_session || catalog.has_triggers(id) || catalog.has_rules(id))
    };
    let mut action_tables = write.relation.tables().flat_map(|table| catalog.reached_from(table.id));
    write.input.estimate.rows <= MAX_SPECULATIVE_ROWS
        && write.relation.table.is_some()
        && !write.effects.has_triggers
        && !(write.effects.queues_events && action_tables.any(runs_code))
}
