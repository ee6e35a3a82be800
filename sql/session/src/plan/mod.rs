//! How a client's statement runs: as direct key accesses (a key plan), in the executor, or as a session command.

mod cache;
mod dispatch;
mod query_statement;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use catalog::{
    CatalogSnapshot, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    snapshot::SessionRoles,
    table_locks::Mode,
    types::{ColumnType, PgType},
};
use copy_format::CopyStatement;
use executor::plan_cache::CachedQuery;
use memory::MemoryCharge;
use pg::control::{ControlStatement, TransactionControl};
use syntax::{AsOfTime, DeclareStatement, ExecuteStatement, ExplainStatement, PrepareStatement};

use crate::{
    field::Field,
    keyplan::{KeyPlan, ModifyPlan},
};

pub use cache::CacheScope;
pub use dispatch::StatementPlanner;
pub use query_statement::{QueryStatement, declared_parameters};

/// How a statement is run.
#[derive(Clone, Debug, Default)]
pub enum PlanKind {
    /// The empty statement.
    #[default]
    Empty,
    /// Runs as direct key accesses, bypassing the planner and the executor.
    Key(Arc<KeyPlan>),
    /// A statement that goes through the cost-based planner and runs in the executor.
    Query(Arc<QueryStatement>),
    /// A statement that controls the transaction or the session, such as BEGIN, SHOW or LISTEN.
    Control(Arc<ControlStatement>),
    /// An EXECUTE of a prepared statement.
    Execute(Arc<ExecuteStatement>),

    /// DDL for views, types, functions and the like, with its command tag.
    Define(&'static str),
    /// A CREATE TABLE AS statement, which creates a table and fills it from a query.
    CreateAs(Arc<analyzer::ddl::CreateTableAs>),
    /// An INSERT whose query reads AS OF SYSTEM TIME.
    InsertAsOf(Arc<pg::ParsedStatement>),
    /// A COPY FROM STDIN or COPY TO STDOUT statement.
    Copy(Arc<CopyStatement>),
    /// A DECLARE statement, which opens a cursor.
    Declare(Arc<DeclareStatement>),
    /// An EXPLAIN of another statement.
    Explain(Arc<ExplainStatement>),
    /// A PREPARE statement, which creates a named prepared statement.
    Prepare(Arc<PrepareStatement>),
    /// A FETCH or MOVE on a cursor.
    Fetch(Arc<pg::Fetch>),
    /// Table DDL and other utility statements, which run without the planner and the executor.
    Utility,
}

/// The execution plan of a client's statement, made for one catalog version and one user.
#[derive(Clone, Debug, Default)]
pub struct StatementPlan {
    /// How the statement runs: as direct key accesses, in the executor, or as a command.
    pub kind: PlanKind,
    /// The [`CatalogSnapshot::plan_version`] that the plan was made for; 0 if it does not depend on the catalog.
    pub version: u64,
    /// The user that the plan was made for.
    pub actor: SessionRoles,
    /// Types of the client's parameters.
    pub param_types: Vec<PgType>,
    /// The result's columns; `None` when it has none.
    pub fields: Option<Arc<[Field]>>,
    /// The ids of the tables that the statement reads or writes, with their lock modes. For their partitions and
    /// inheritance children see [`Self::tables_with_descendants`].
    pub tables: Vec<(u32, Mode)>,
    /// Whether the statement changes or locks rows.
    pub writes: bool,
    /// Whether the statement calls functions that are volatile or have side effects.
    pub volatile: bool,
    /// The first time of AS OF SYSTEM TIME, if the statement has to load the past before it can run.
    pub as_of: Option<Arc<AsOfTime>>,
    /// The foreign key and deferrable-constraint checks needed if the statement runs as direct key accesses.
    pub constraint_checks: ConstraintChecks,
}

/// The session's inputs to the analysis of a statement.
#[derive(Clone, Copy, Debug)]
pub struct PlanOptions<'a> {
    /// The parameter types that the client has declared, from `$1` on. The statement may have more parameters.
    pub declared: &'a [PgType],
    /// The session's settings and current time, used to parse literals.
    pub session_snapshot: &'a pg::SessionSnapshot,
}

/// The context in which a statement's names and literals were resolved.
#[derive(Debug)]
pub struct Analysis {
    /// The catalog snapshot in which the names were resolved. It includes the session's search path and user.
    pub catalog: Arc<CatalogSnapshot>,
    /// The session's settings and current time, as used to parse literals.
    pub session_snapshot: Arc<pg::SessionSnapshot>,
    /// The memory of the plan that came out of it, and of the settings, in bytes.
    pub bytes: usize,
    /// Counts that memory while prepared statements hold it after the node's cache has let go of it.
    charge_after_eviction: OnceLock<MemoryCharge>,
}

impl Analysis {
    /// Creates the context of a plan that, with the settings, takes `bytes` of memory.
    pub fn new(catalog: Arc<CatalogSnapshot>, session_snapshot: Arc<pg::SessionSnapshot>, bytes: usize) -> Self {
        Analysis { catalog, session_snapshot, bytes, charge_after_eviction: OnceLock::new() }
    }
}

/// The checks of foreign keys and deferrable constraints that a write statement needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConstraintChecks {
    /// The statement affects no foreign key and no deferrable constraint.
    #[default]
    No,
    /// The statement inserts rows. At its end, they are checked against foreign keys and deferrable unique constraints.
    NewRows,
    /// The statement may update or delete values that a foreign key or a deferrable constraint covers. Rows are locked
    /// before the change, and the constraints are checked at the end of the statement.
    Keys,
}

impl ConstraintChecks {
    /// Returns the constraint checks that an UPDATE of these columns needs.
    fn for_update(table: &TableDescriptor, assigned: &[usize]) -> Self {
        // Generated columns change with the columns that they are computed from.
        let generated = table.visible().filter(|(_, column)| column.generated.is_some() && !assigned.is_empty());
        let assigned = Vec::from_iter(assigned.iter().copied().chain(generated.map(|(at, _)| at)));

        // An update of a referencing column needs checks. So does an update of a primary or unique key, if the table is
        // on either side of a foreign key.
        let changes_foreign_key =
            table.foreign_keys.iter().any(|key| key.columns.iter().any(|at| assigned.contains(at)));
        let unique_indexes = table.indexes.iter().filter(|index| index.unique);
        let unique_columns = unique_indexes.flat_map(|index| index.columns.iter().map(|column| column.at));
        let mut key_columns = table.key.iter().copied().chain(unique_columns);
        let changes_linked_key = table.is_linked() && key_columns.any(|at| assigned.contains(&at));

        // An update of a column in a deferrable index needs checks. So does an update of that table's primary key,
        // because a deferred check finds its row by the primary key.
        let deferrable_indexes = table.indexes.iter().filter(|index| index.is_deferrable());
        let changes_deferrable_key =
            deferrable_indexes.flat_map(|index| &index.columns).any(|column| assigned.contains(&column.at));

        let needs_checks = changes_foreign_key || changes_deferrable_key || changes_linked_key;
        if needs_checks || table.has_exclusion() { ConstraintChecks::Keys } else { ConstraintChecks::No }
    }

    fn for_fast_path_plan(plan: &KeyPlan) -> Self {
        let table = &plan.target().table;
        match plan {
            KeyPlan::Insert(_) if table.checks_new_rows() => Self::NewRows,
            KeyPlan::Modify(ModifyPlan { assignments: None, .. }) if !table.family.referrers.is_empty() => Self::Keys,
            KeyPlan::Read(_) | KeyPlan::Insert(_) | KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => Self::No,
            KeyPlan::Modify(ModifyPlan { assignments: Some(assignments), .. }) => {
                Self::for_update(table, &assignments.iter().map(|(at, _)| *at).collect::<Vec<_>>())
            }
        }
    }

    /// Returns the table locks that a statement on `table` needs, including those on tables linked by foreign keys.
    fn table_locks(self, table: u32, mode: Mode, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
        match self {
            ConstraintChecks::No => vec![(table, mode)],
            ConstraintChecks::NewRows => catalog.reached_by_insert(table),
            ConstraintChecks::Keys => catalog.reached_from(table),
        }
    }
}

impl StatementPlan {
    pub(crate) fn from_kind(kind: PlanKind) -> Self {
        StatementPlan { kind, ..StatementPlan::default() }
    }

    /// Wraps a key plan (direct key accesses) with the table locks and constraint checks that it needs.
    fn from_key_plan(plan: KeyPlan, param_types: Vec<PgType>, catalog: &CatalogSnapshot) -> Self {
        let constraint_checks = ConstraintChecks::for_fast_path_plan(&plan);
        let table = plan.target().table.id;
        let mode = if plan.writes() {
            Mode::RowExclusive
        } else if plan.locks() {
            Mode::RowShare
        } else {
            Mode::AccessShare
        };

        StatementPlan {
            fields: plan.projection().map(|projection| projection.fields.clone().into()),
            tables: constraint_checks.table_locks(table, mode, catalog),
            writes: plan.writes() || plan.locks(),
            // Only reads need this flag, and a SELECT that compiles to a key plan never calls a volatile function.
            volatile: false,
            kind: PlanKind::Key(Arc::new(plan)),
            version: catalog.plan_version(),
            actor: catalog.searched().actor,
            param_types,
            constraint_checks,
            ..StatementPlan::default()
        }
    }

    /// Creates the plan of a statement that the executor runs.
    pub fn query(statement: QueryStatement, catalog: &CatalogSnapshot) -> SqlResult<Self> {
        // `is_sessions` holds for the built-in functions that the session implements, such as `pg_notify`.
        let has_effects =
            |query: &Arc<CachedQuery>| query.may_wait || query.statement().functions().any(pg::overrides::is_sessions);
        Ok(StatementPlan {
            fields: statement.result_fields()?,
            tables: statement.queries.iter().flat_map(|query| &query.locks).copied().collect(),
            writes: statement.queries.iter().any(|query| query.writes || query.locks_rows),
            volatile: statement.queries.iter().any(has_effects),
            param_types: statement.parameter_types.clone(),
            version: catalog.plan_version(),
            actor: catalog.searched().actor,
            ..StatementPlan::from_kind(PlanKind::Query(Arc::new(statement)))
        })
    }

    /// Returns whether the statement is a query or a write that has to load the past before it can run.
    pub fn is_query_as_of(&self) -> bool {
        self.as_of.is_some() && matches!(self.kind, PlanKind::Key(_) | PlanKind::Query(_))
    }

    /// Returns the queries that the executor runs for the statement.
    pub fn queries(&self) -> &[Arc<CachedQuery>] {
        if let PlanKind::Query(statement) = &self.kind { &statement.queries } else { &[] }
    }

    /// Returns the entries of `tables`, and the partitions and inheritance children that the statement may reach.
    pub fn tables_with_descendants(&self) -> Vec<(u32, Mode)> {
        if self.queries().is_empty() {
            return self.tables.clone();
        }
        self.queries().iter().flat_map(|query| query.tables()).copied().collect()
    }

    /// Returns the table locks to take before the statement is planned.
    pub fn locks(&self) -> &[(u32, Mode)] {
        if let PlanKind::Query(statement) = &self.kind { &statement.locks } else { &self.tables }
    }

    /// Returns whether the plan is still valid for `catalog` and its user.
    pub fn is_valid(&self, catalog: &Arc<CatalogSnapshot>) -> bool {
        let is_same_catalog_and_user =
            self.version == catalog.plan_version() && !catalog.private && self.actor == catalog.searched().actor;
        is_same_catalog_and_user || matches!(&self.kind, PlanKind::Query(statement) if statement.is_valid(catalog))
    }

    /// Returns the oids of the relations and functions that the statement refers to.
    pub fn dependencies(&self) -> BTreeSet<u32> {
        match &self.kind {
            PlanKind::Key(plan) => BTreeSet::from([plan.target().table.id]),
            _ => self.queries().iter().flat_map(|query| query.statement().named_objects()).collect(),
        }
    }

    /// Fails with 42501 if the plan's user lacks a privilege. Key plans are skipped: they were checked when compiled.
    pub fn check_privileges(&self) -> SqlResult<()> {
        for query in self.queries() {
            query.statement().check_privileges()?;
        }
        Ok(())
    }

    /// Returns whether both plans have result columns of the same names and types.
    pub fn same_result(&self, other: &StatementPlan) -> bool {
        fn result_columns(plan: &StatementPlan) -> Option<Vec<(&str, ColumnType)>> {
            plan.fields.as_ref().map(|fields| fields.iter().map(|field| (&*field.name, field.column_type)).collect())
        }
        result_columns(self) == result_columns(other)
    }

    /// Returns whether the statement changes rows, directly or in a WITH clause.
    pub fn changes_rows(&self) -> bool {
        match &self.kind {
            PlanKind::Key(plan) => plan.writes(),
            // A statement that reads the past is analysed only when it runs.
            PlanKind::Query(statement) if statement.queries.is_empty() => self.writes,
            _ => self.queries().iter().any(|query| query.writes),
        }
    }

    /// Returns whether the statement locks the rows that it returns.
    pub fn locks_rows(&self) -> bool {
        match &self.kind {
            PlanKind::Key(plan) => plan.locks(),
            _ => self.queries().iter().any(|query| query.locks_rows),
        }
    }

    /// Returns whether a read that failed with `error` should be rerun in the executor. Key plans fail with 0A000 on a
    /// numeric of more than 38 digits, which the executor can handle.
    pub fn needs_executor_after(&self, error: &SqlError) -> bool {
        matches!(self.kind, PlanKind::Key(_)) && !self.writes && error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED
    }

    /// Returns whether this is COMMIT, ROLLBACK or ROLLBACK TO, which are allowed in a failed transaction.
    pub fn ends_transaction(&self) -> bool {
        matches!(&self.kind, PlanKind::Control(statement) if statement.ends_transaction())
    }

    /// Returns whether the statement is one with which a session or a database gives memory back.
    pub fn frees_memory(&self) -> bool {
        use ControlStatement::{Close, Deallocate, Discard, Unlisten};
        match &self.kind {
            PlanKind::Control(statement) => {
                let is_rollback_to =
                    matches!(**statement, ControlStatement::Transaction(TransactionControl::RollbackTo(_)));
                statement.is_rollback()
                    || is_rollback_to
                    || matches!(**statement, Close(_) | Deallocate(_) | Discard(_) | Unlisten(_))
            }
            PlanKind::Define(tag) => tag.starts_with("DROP"),
            _ => false,
        }
    }
}
