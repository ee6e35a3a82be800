//! The plan cache: analysed statements with their plans. It serves the simple and extended query protocols, function
//! bodies, triggers and foreign key actions.
//!
//! ```text
//!   CachedQuery   one analysed statement; valid while the descriptors, privileges and roles that it depends on stay the same
//!     └─ CachedPlan   its generic plan; valid while the statistics and the planner's settings stay the same
//! ```
//!
//! A statement that reads only by unique keys uses its generic plan from the second execution on. Any other statement
//! first gets five custom plans, and switches if its generic plan is as good (PostgreSQL manual, PREPARE).

mod choice;
mod lock_filter;
mod prefetch;
mod repeatable;
mod speculation;
mod validity;

use std::{
    cmp::Reverse,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use catalog::{CatalogSnapshot, Table, error::SqlResult, table_locks::Mode};
use parking_lot::Mutex;
use pg::{ObjectKind, Statement, WriteKind};

pub use choice::{CachedPlan, PlanCacheMode, PlanMaker, PlanSettings};
pub use repeatable::is_repeatable_function;
pub use validity::ValidCatalog;

/// An analysed statement with its generic plan (PostgreSQL's `CachedPlanSource`).
#[derive(Debug)]
pub struct CachedQuery {
    statement: Statement,
    text: Arc<str>,
    catalog: Arc<CatalogSnapshot>,
    /// The ids of the tables and views that the statement names, with their lock modes (PostgreSQL manual, 13.3.1).
    pub locks: Vec<(u32, Mode)>,
    /// The result of [`CachedQuery::tables`]. A read of one partition among thousands does not need it.
    tables: std::sync::OnceLock<Vec<(u32, Mode)>>,
    /// `pg_type.oid` of the result's columns.
    pub column_types: Vec<u32>,
    /// The kind of write that the top-level statement performs, if any.
    pub write_kind: Option<WriteKind>,
    /// Whether the statement changes rows, at its top level or in WITH.
    pub writes: bool,
    /// Whether the statement has FOR UPDATE or a weaker locking clause.
    pub locks_rows: bool,
    /// Whether the statement calls a volatile built-in or a user-defined function, which may wait for other sessions.
    pub may_wait: bool,
    /// An unpopulated materialized view that the statement reads, if any.
    unpopulated_view: Option<Table>,
    last_valid_catalog: ValidCatalog,
    plan_history: Mutex<choice::PlanHistory>,
    is_shared: AtomicBool,
    /// The result of [`CachedQuery::for_cursor`], unless that is this query itself.
    query_variant_for_cursor: std::sync::OnceLock<Option<Arc<CachedQuery>>>,
}

impl AsRef<Statement> for CachedQuery {
    fn as_ref(&self) -> &Statement {
        &self.statement
    }
}

impl CachedQuery {
    /// Caches `statement`, which was analysed against `catalog`. `text` is shown to sessions that wait for its locks.
    /// Fails with 42809 if the statement modifies a materialized view, and with 0A000 if it uses a temporary table of
    /// another session.
    pub fn new(statement: Statement, text: Arc<str>, catalog: &Arc<CatalogSnapshot>) -> SqlResult<Arc<Self>> {
        let query = statement.query();
        // The lock mode depends on whether a table is written, has its rows locked, or is only read.
        let parts = query.ctes.iter().filter(|cte| cte.write.is_some()).map(|cte| &*cte.query).chain([query]);
        let written_oids = Vec::from_iter(parts.filter_map(|part| Some(part.write.as_ref()?.table)));
        let row_locked_oids = statement.locked_tables();

        let mut locks = Vec::new();
        let mut unpopulated_view = None;
        for oid in statement.named_objects() {
            // Of the objects other than tables, only views are locked.
            if let Some(object) = catalog.object(oid) {
                if object.kind == ObjectKind::View {
                    locks.push((oid, Mode::AccessShare));
                }
                continue;
            }

            let Some(table) = catalog.by_id(oid) else { continue };
            catalog.check_not_other_temporary(table, "access")?;
            let mode = if written_oids.contains(&oid) {
                if let Err(error) = table.check_changeable() {
                    // As in PostgreSQL, a missing privilege is reported first.
                    statement.check_privileges()?;
                    return Err(error);
                }
                Mode::RowExclusive
            } else if row_locked_oids.contains(&oid) {
                Mode::RowShare
            } else {
                Mode::AccessShare
            };
            // Reading a materialized view without data fails only at execution, so it is just noted here.
            if mode != Mode::RowExclusive && table.check_populated().is_err() {
                unpopulated_view = Some(Arc::clone(table));
            }

            locks.push((table.id, mode));
            catalog.check_collator_versions_from(table.id)?;
        }

        Ok(Arc::new(CachedQuery {
            text,
            catalog: Arc::clone(catalog),
            locks,
            tables: std::sync::OnceLock::new(),
            column_types: statement.columns().iter().map(|column| column.oid).collect(),
            write_kind: query.write.as_ref().map(|write| write.kind),
            writes: !written_oids.is_empty(),
            locks_rows: !row_locked_oids.is_empty(),
            may_wait: statement.is_volatile() || statement.calls_users(),
            unpopulated_view,
            last_valid_catalog: ValidCatalog::default(),
            plan_history: Mutex::default(),
            is_shared: AtomicBool::new(false),
            query_variant_for_cursor: std::sync::OnceLock::new(),
            statement,
        }))
    }

    /// Returns the entries of `locks`, plus all their partitions and inheritance children, sorted by id. An execution
    /// locks a partition or child only if its plan scans it.
    pub fn tables(&self) -> &[(u32, Mode)] {
        self.tables.get_or_init(|| {
            let mut tables = Vec::new();
            for &(id, mode) in &self.locks {
                let members = self.catalog.visible_descendant_ids(id).into_iter().chain([id]);
                tables.extend(members.map(|member| (member, mode)));
            }

            // The strongest mode of each table comes first, and stays.
            tables.sort_by_key(|(id, mode)| (*id, Reverse(*mode)));
            tables.dedup_by_key(|(id, _)| *id);
            tables
        })
    }

    /// Returns the strongest of the `locks` on a table and its ancestors; `None` if the statement names none of them.
    fn lock_mode_of(&self, table: u32) -> Option<Mode> {
        let own_modes = self.locks.iter().filter(|(id, _)| *id == table).map(|(_, mode)| *mode);
        let parents = self.catalog.by_id(table).into_iter().flat_map(|table| &table.family.parents);
        parents.filter_map(|parent| self.lock_mode_of(*parent)).chain(own_modes).max()
    }

    /// Returns the query that a cursor runs. Its rows may end with hidden columns for WHERE CURRENT OF, which
    /// [`CachedQuery::column_types`] does not count.
    pub fn for_cursor(self: &Arc<Self>) -> &Arc<Self> {
        let cursor_query = self.query_variant_for_cursor.get_or_init(|| {
            // WHERE CURRENT OF finds the row by its primary key if it can, so the query must also output the key's
            // columns.
            let key_positions = self.cursor_key_table().map(|table| {
                Vec::from_iter(
                    table.key.iter().filter_map(|key| table.visible().position(|(position, _)| position == *key)),
                )
            });
            let statement = self.statement.with_cursor_columns(key_positions.as_deref())?;
            CachedQuery::new(statement, Arc::clone(&self.text), &self.catalog).ok()
        });

        // The derived query is used by the same sessions, so it must not cache one session's plans either.
        if self.is_shared.load(Ordering::Relaxed)
            && let Some(query) = cursor_query
        {
            query.share();
        }
        cursor_query.as_ref().unwrap_or(self)
    }

    /// Returns the table of a cursor whose hidden columns are a primary key. That is so if it reads one table without
    /// children and locks no rows, and the key has only plain types.
    pub fn cursor_key_table(&self) -> Option<&Table> {
        let [scanned] = self.statement.cursor_tables()[..] else { return None };
        let table = self.catalog.by_id(scanned.oid)?;
        let is_plain = table
            .key
            .iter()
            .all(|position| !table.columns[*position].hidden && !table.columns[*position].column_type.is_opaque());
        (is_plain && !self.locks_rows && !table.family.has_others_rows()).then_some(table)
    }

    /// The analysed statement.
    pub fn statement(&self) -> &Statement {
        &self.statement
    }

    /// The statement's SQL text.
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// The catalog snapshot against which the statement was analysed and is planned.
    pub fn catalog(&self) -> &Arc<CatalogSnapshot> {
        &self.catalog
    }

    /// Fails with 55000 if the statement reads an unpopulated materialized view.
    pub fn check_populated(&self) -> SqlResult<()> {
        self.unpopulated_view.iter().try_for_each(|table| table.check_populated())
    }

    /// Marks the statement as shared between sessions. It then never caches a plan that may depend on one session's
    /// state ([`CachedPlan::is_private`]).
    pub fn share(&self) {
        self.is_shared.store(true, Ordering::Relaxed);
    }
}
