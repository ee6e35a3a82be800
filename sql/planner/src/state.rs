//! The planner's input, and the state that all phases share while planning one statement.

use std::{borrow::Cow, collections::BTreeMap, rc::Rc, sync::Arc};

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult},
};
use pg::{Runtime, Statement, Value, eval, tree::Expr};
use table::{statistics::TableStatistics, virtual_columns::VirtualColumns};

use crate::{
    access::AccessCatalog,
    advice::{Steering, Target},
    constraints::PlanConstraints,
    cost::Estimator,
    logical::{DerivedPath, DerivedTable, SubLink},
    plan::{ColumnId, ColumnarEngine, ColumnarMode, CtePlan, PlanColumn},
};

/// A statement together with everything that its plan depends on.
#[derive(Clone, Copy)]
pub struct PlanRequest<'a> {
    /// The analysed statement.
    pub statement: &'a Statement,
    /// The catalog snapshot that the statement was analysed against.
    pub catalog: &'a Arc<CatalogSnapshot>,
    /// The transaction's snapshot timestamp, if it is older than the catalog. The plan must not use indexes that were
    /// built after this timestamp.
    pub read_ts: Option<proto::Timestamp>,
    /// The indexes of uncommitted tables that were built after the statement's snapshot of those tables, as (storage
    /// id, index id). The plan must not use them either.
    pub missing_indexes: &'a [(u64, u32)],
    /// Whether scans may return two rows with the same unique key, for example because the transaction has reused the
    /// key of a deleted row that its snapshot still sees ([`table::dead_rows`]).
    pub has_dead_rows: bool,
    /// The expression evaluator's context. The planner uses it to fold constants and to check for query cancellation.
    pub runtime: &'a Runtime<'a>,
    /// The parameters of a custom plan, which become constants. `None` for a generic plan.
    pub parameters: Option<&'a [Value]>,
    /// For a generic plan: the parameters of one execution, or empty. They are only used for estimates.
    pub example_parameters: &'a [Value],
    /// Returns a table's statistics; `None` if it was never analysed.
    pub statistics: &'a dyn Fn(&Table) -> Option<Arc<TableStatistics>>,
    /// The columnar engine and its mode; `None` forbids columnar nodes.
    pub columnar: Option<(&'a Arc<dyn ColumnarEngine>, ColumnarMode)>,
    /// The number of rows after which the caller will probably stop; `None` if it reads all.
    pub wanted_rows: Option<f64>,
    /// The `enable_…` settings and the plan advice.
    pub steering: &'a Steering,
}

/// The planner's state for one statement.
pub(crate) struct PlannerState<'a> {
    pub request: PlanRequest<'a>,
    pub estimator: Estimator,
    /// The description of each register (value slot), indexed by [`ColumnId`].
    pub columns: Vec<PlanColumn>,
    /// The subqueries of expressions, by [`crate::plan::SubplanId`].
    pub sublinks: Vec<SubLink>,
    /// The FROM items that are not tables, indexed by the id of [`crate::join::DerivedSource::Subquery`].
    pub derived: Vec<Rc<DerivedTable>>,
    /// The plans made so far for the entries of `derived`. Without this cache, nested subqueries would be planned
    /// exponentially often.
    pub derived_paths: Vec<DerivedPath>,
    pub ctes: Vec<CtePlan>,
    /// As [`crate::plan::Plan::inlined_mentions`].
    pub inlined_mentions: Vec<pg::tree::RelationMention>,
    /// The latest refusal of each query block that the columnar engine was offered.
    pub columnar_refusals: std::cell::RefCell<Vec<crate::plan::ColumnarRefusal>>,
    /// How often each table alias has been used.
    alias_counts: BTreeMap<String, usize>,
    /// The FROM items that have been bound so far.
    targets: Vec<Target>,
}

impl<'a> PlannerState<'a> {
    pub fn new(request: PlanRequest<'a>) -> Self {
        PlannerState {
            request,
            estimator: Estimator::new(request.example_parameters),
            columns: Vec::with_capacity(16),
            sublinks: Default::default(),
            derived: Default::default(),
            derived_paths: Default::default(),
            ctes: Default::default(),
            inlined_mentions: Vec::new(),
            columnar_refusals: Default::default(),
            alias_counts: Default::default(),
            targets: Vec::new(),
        }
    }

    /// Fails with 57014 after a cancel or a timeout.
    pub fn check_interrupts(&self) -> SqlResult<()> {
        Ok(self.request.runtime.host().interrupted()?)
    }

    /// Allocates a register (a value slot of the executor) for a computed value.
    pub fn new_column(&mut self, type_oid: u32) -> ColumnId {
        self.named_column(type_oid, "", "")
    }

    /// Allocates a register (a value slot of the executor) for a column of a relation.
    pub fn named_column(&mut self, type_oid: u32, relation: &str, name: impl Into<Cow<'static, str>>) -> ColumnId {
        let relation = match self.columns.last() {
            Some(previous) if *previous.relation == *relation => Arc::clone(&previous.relation),
            _ => Arc::from(relation),
        };
        self.columns.push(PlanColumn { type_oid, relation, name: name.into() });
        ColumnId(self.columns.len() as u32 - 1)
    }

    /// Returns a table alias that is unique for EXPLAIN (`t`, `t_1`, `t_2`), and labels the table's registers (value
    /// slots) with it. They must be labelled with `name` so far.
    pub fn unique_alias(&mut self, name: &str, columns: impl Iterator<Item = ColumnId>) -> String {
        let earlier = *self.alias_counts.entry(name.to_owned()).and_modify(|count| *count += 1).or_default();
        if earlier == 0 {
            return name.to_owned();
        }
        let alias = format!("{name}_{earlier}");
        let label = Arc::<str>::from(alias.as_str());
        columns.for_each(|column| self.columns[column.index()].relation.clone_from(&label));
        alias
    }

    /// Returns the name by which advice refers to the next FROM item with this alias.
    pub fn new_target(&mut self, alias: &str) -> Target {
        let namesake = self.targets.iter().rfind(|target| *target.alias == *alias);
        let target = Target { alias: alias.into(), occurrence: namesake.map_or(1, |target| target.occurrence + 1) };
        self.targets.push(target.clone());
        target
    }

    /// Returns an expression that reads `column` from its register (its value slot at run time).
    pub fn column_expr(&self, column: ColumnId) -> Expr {
        eval::column(column, self.columns[column.index()].type_oid, -1)
    }

    /// Returns the stored table that the analysed statement refers to by `oid`; `None` for any other relation.
    pub fn find_table(&self, oid: u32) -> Option<Table> {
        self.request.catalog.by_id(oid).cloned()
    }

    /// Returns the virtual generated columns of the table with this oid, if it is a table that has any.
    pub fn virtual_columns(&self, oid: u32) -> SqlResult<Option<Arc<VirtualColumns>>> {
        let Some(table) = self.find_table(oid).filter(|table| table.has_virtual_columns()) else { return Ok(None) };
        let columns = table::virtual_columns::of(&table);
        self.request.runtime.activate();
        columns.map(Some)
    }

    /// Returns whether `query` reads a virtual generated column of its relation number `at`, or its whole row with one.
    pub fn reads_virtual_column(&self, query: &pg::tree::Query, at: usize) -> bool {
        self.find_table(query.relations[at].oid).filter(|table| table.has_virtual_columns()).is_some_and(|table| {
            let read = crate::expression::attributes_read(query, at);
            let mut columns = (1_i16..).zip(table.visible());
            read.contains(&0) || columns.any(|(attnum, (_, column))| column.is_virtual && read.contains(&attnum))
        })
    }

    /// Like `find_table`, for planning a scan: indexes that were built after the transaction's snapshot are hidden.
    pub fn readable_table(&self, oid: u32) -> Option<Table> {
        let mut table = self.request.catalog.readable_at(&self.find_table(oid)?, self.request.read_ts).into_owned();
        for &(storage_id, index_id) in self.request.missing_indexes {
            if storage_id == table.storage_id {
                let descriptor = Arc::make_mut(&mut table);
                descriptor.indexes.iter_mut().for_each(|index| index.public &= index.id != index_id);
                descriptor.expression_indexes.iter_mut().for_each(|index| index.public &= index.id != index_id);
            }
        }
        Some(table)
    }
}

impl AccessCatalog for PlannerState<'_> {
    fn has_dead_rows(&self) -> bool {
        self.request.has_dead_rows
    }

    fn names(&self) -> &dyn pg::Catalog {
        &**self.request.statement.catalog()
    }

    fn snapshot(&self) -> &CatalogSnapshot {
        self.request.catalog
    }

    fn runtime(&self) -> &Runtime<'_> {
        self.request.runtime
    }

    fn table(&mut self, oid: u32) -> SqlResult<Table> {
        self.readable_table(oid).ok_or_else(|| SqlError::internal(format!("the relation {oid} is no stored table")))
    }

    fn statistics(&mut self, table: &Table) -> Option<Arc<TableStatistics>> {
        (self.request.statistics)(table)
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        PlannerState::check_interrupts(self)
    }

    fn new_column(&mut self, type_oid: u32) -> ColumnId {
        PlannerState::new_column(self, type_oid)
    }

    fn constraints(&self) -> PlanConstraints<'_> {
        PlanConstraints { steering: self.request.steering, catalog: self.request.catalog }
    }

    fn estimator(&self) -> &Estimator {
        &self.estimator
    }
}
