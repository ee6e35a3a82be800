//! The binder: from an analysed statement to a plan over columns.
//!
//! ```text
//!   pg::Statement ── settled ──► tree of one run ── from ── group ── window ── targets ──► LogicalPlan
//!     names, types,              parameters, time      │       │        │          │
//!     casts decided              are constants         └───────┴── expr, compare ──┘     natively where Arrow means the same,
//!                                                                                        otherwise function: pg, a batch at a time
//! ```
//!
//! The crate `pg` has decided every name, type and cast; nothing is coerced here or by DataFusion. An expression that Arrow computes with
//! PostgreSQL's meaning becomes one of DataFusion's, any other one function over its columns (`function`). What a query does behind its
//! joins and conditions and no operator does (frames with EXCLUDE, sets in the select list, `percentile_cont`, …) `pg` does over the
//! rows that are left (`rows`). A plan serves one run, so every value is known when it is made.
//!
//! | file | |
//! | --- | --- |
//! | `held` | how the values of an expression stand in a column |
//! | `from` | FROM and WHERE |
//! | `expr`, `compare` | expressions; comparisons, order and equality |
//! | `function` | PostgreSQL's functions in DataFusion's expressions |
//! | `subquery` | subqueries in expressions |
//! | `group`, `window`, `sets` | GROUP BY, windows, UNION and its kin, DISTINCT |
//! | `summand` | the bound on what float sums take |
//! | `rows` | all of a query's clauses behind FROM, by `pg` |
//! | `write` | the rows that DML changes |
//! | `locks` | FOR UPDATE |
//!
//! What it does not take is 0A000 ([`refused`]): the row engine has the statement.

mod arithmetic;
mod compare;
mod expr;
mod from;
mod function;
mod group;
mod held;
mod locks;
mod next_value;
mod rows;
mod sets;
mod subquery;
mod summand;
mod window;
mod write;

pub use arithmetic::Arithmetic;
pub use function::{may_fail, rows_of, value_at};
pub use locks::{LockedTable, RowLocks, mode, on_locked};
pub use rows::RowsPlanner;
pub use summand::Summand;
pub use write::{New, write};

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
    types::ColumnType,
};
use datafusion::{
    common::{Column, DataFusionError, tree_node::TreeNode},
    logical_expr::{Expr as Df, LogicalPlan, LogicalPlanBuilder, SortExpr},
    physical_plan::ExecutionPlan,
};
use pg::{
    Facts, Statement, Value,
    tree::{Expr, Query},
};
use tokio::runtime::Handle;

use self::held::Held;
use super::{
    engine,
    estimate::scans_much,
    failure::from_datafusion,
    join_order,
    lookup::separate::{Numbers, separate},
    plan::Rows,
    run::{self, Run, Slot},
    scan::exec::Source,
};
use crate::{Reader, session::Backend, statistics::Known};

/// What the parts of one run of a statement are bound with.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// The statement.
    pub statement: &'a Statement,
    /// What its functions may know.
    pub facts: &'a Arc<Facts>,
    /// The tables that it names, by their oids in it.
    pub tables: &'a [(u32, Table)],
    /// What is known of their rows.
    pub statistics: &'a Known,
    /// The table that is written stands for this one alone, of those whose rows are its own.
    pub member: Option<&'a Table>,
    /// For sequences.
    pub catalog: &'a Arc<CatalogSnapshot>,
    /// The statement's snapshot, if it has been taken. Newer indexes are not read.
    pub read_ts: Option<proto::Timestamp>,
    /// What runs wait by.
    pub clock: &'a Arc<dyn kv::Clock>,
    /// The session.
    pub backend: &'a Arc<Backend>,
}

/// Binds a query, of the tree of one run. Its columns are those of the statement.
pub fn query(context: &Surroundings<'_>, tree: &Query) -> SqlResult<Plan> {
    let mut binder = Binder::new(context, tree);
    binder.may_lock = true;
    let Bound { plan, columns } = binder.query(tree)?;
    let modifiers = tree.targets.iter().filter(|target| !target.junk).map(|target| target.expr.typmod);
    // Behind the query's own columns stand keys of rows.
    let modifiers = modifiers.map(Some).chain(std::iter::repeat(None));
    let shown = columns.into_iter().zip(modifiers).map(|(held, modifier)| match modifier {
        Some(type_mod) => held.shown_with(type_mod),
        None => held,
    });
    let (plan, columns) = binder.projected(LogicalPlanBuilder::from(plan), shown.collect())?;
    let mut plan = Plan::new(Bound { plan: plan.build().map_err(planned)?, columns }, context)?;
    plan.locks = binder.locks;
    Ok(plan)
}

/// A bound statement, optimised. It can run more than once, at different snapshots.
pub struct Plan {
    logical: LogicalPlan,
    /// The joins have their smaller input on the left.
    ordered: bool,
    /// Forms of its columns.
    pub forms: Vec<ColumnType>,
    /// A row of a table may come more than once.
    pub joins: bool,
    /// The rows that it locks.
    pub locks: Option<RowLocks>,
    clock: Arc<dyn kv::Clock>,
    backend: Arc<Backend>,
}

impl std::fmt::Debug for Plan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.logical.display_indent())
    }
}

impl Plan {
    fn new(Bound { plan, columns }: Bound, context: &Surroundings<'_>) -> SqlResult<Self> {
        let several = |plan: &LogicalPlan| {
            Ok(!matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::TableScan(_)))
        };
        let logical = caught(|| {
            let plan = separate(plan, &mut Numbers::default())?;
            join_order::order(run::cut(engine::optimise(plan)?)?)
        })?;
        let (ordered, logical) = logical.map(|plan| (plan.transformed, plan.data)).map_err(planned)?;
        let joins = logical.exists(several).map_err(planned)?;
        let forms = columns.iter().map(|held| held.form).collect();
        let (clock, backend) = (Arc::clone(context.clock), Arc::clone(context.backend));
        Ok(Plan { logical, ordered, forms, joins, locks: None, clock, backend })
    }

    /// Whether the plan has an aggregate or a window, which mostly reads its whole input before its first row.
    pub fn has_aggregate_or_window(&self) -> bool {
        self.logical
            .exists(|node| Ok(matches!(node, LogicalPlan::Aggregate(_) | LogicalPlan::Window(_))))
            .unwrap_or(false)
    }

    /// Starts a run. 0A000 for what DataFusion has no operator for.
    pub async fn start(&self, reader: Reader) -> SqlResult<Rows> {
        self.start_on(reader, None).await
    }

    /// The same beside sessions that are busy: a run that scans a large table gives way to them.
    pub async fn start_in_company(&self, reader: Reader) -> SqlResult<Rows> {
        let is_large = self.logical.exists(|node| Ok(scans_much(node))).map_err(planned)?;
        self.start_on(reader, engine::background().filter(|_| is_large)).await
    }

    async fn start_on(&self, reader: Reader, runtime: Option<&Handle>) -> SqlResult<Rows> {
        let (slot, source) = (Slot::new(), Source::new(reader, Arc::clone(&self.clock), Arc::clone(&self.backend)));
        let physical = engine::physical(&self.logical, self.ordered, &slot).await.map_err(planned)?;
        source.reader().profile().into_iter().for_each(|profile| profile.runs(&physical, self.estimates()));
        slot.fill(Arc::new(Run { source: Arc::new(source) }));
        Rows::start(physical, engine::task_context(&slot), runtime)
    }

    /// The rows that the planner expects, for EXPLAIN.
    pub(super) fn estimates(&self) -> super::expected::Estimates {
        super::expected::Estimates::new(&self.logical)
    }

    /// The physical plan, for EXPLAIN.
    pub async fn physical(&self) -> SqlResult<Arc<dyn ExecutionPlan>> {
        engine::physical(&self.logical, self.ordered, &Slot::new()).await.map_err(planned)
    }
}

/// 0A000 where DataFusion's planner panics: `optimize_projections` of version 56 does, on an outer join below NOT EXISTS. Nothing is
/// shared with a plan that is being made.
fn caught<T>(plan: impl FnOnce() -> T) -> SqlResult<T> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(plan)).map_err(|_| {
        tracing::warn!("DataFusion's planner has panicked: the statement is left to the row engine");
        refused("such a statement")
    })
}

/// What the binder does not take: 0A000.
pub fn refused(what: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format!("{what} over columns"))
}

/// DataFusion does not take what the binder has made.
fn planned(error: DataFusionError) -> SqlError {
    match from_datafusion(error) {
        error if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => error,
        error => {
            tracing::warn!(%error, "a plan over columns could not be made: the statement is left to the row engine");
            refused("such a statement")
        }
    }
}

/// Binds one statement.
struct Binder<'a> {
    context: &'a Surroundings<'a>,
    /// The queries around what is being bound, the innermost last.
    levels: Vec<Level>,
    /// How many columns are called so. No two columns of a plan have one name, or DataFusion would mix them up.
    names: HashMap<String, usize>,
    /// The operands of the CASEs around an expression.
    cases: Vec<Held>,
    /// The columns of the subquery that a test of ANY or ALL reads.
    sub: Vec<Held>,
    /// The outermost query may lock rows: it is run by somebody who does so.
    may_lock: bool,
    locks: Option<RowLocks>,
    /// The names of the WITH queries that must run once.
    unrepeatable: BTreeSet<String>,
    /// Those that have a reader so far. The position is the number of their scans.
    ctes: Vec<(String, Query)>,
}

/// What the expressions of a query can read.
#[derive(Default)]
struct Level {
    /// The columns of each relation of FROM.
    relations: Vec<Vec<Held>>,
    /// The same of tables, hidden ones too, in the order of the descriptor.
    rows: Vec<write::Rows>,
    /// The `ctid` of each relation that is one table, if the statement may use it.
    locators: Vec<Option<Held>>,
    /// What a step below has computed: keys of groups, aggregates, windows.
    done: Vec<(Expr, Held)>,
    /// Rows are groups by now: only what is done can be read.
    grouped: bool,
    /// It is a subquery in FROM.
    in_from: bool,
}

/// What the names for values of a column begin with. Only [`Binder::name`] writes `#`.
fn stem(name: &str) -> &str {
    name.split('#').next().filter(|stem| !stem.is_empty()).unwrap_or("value")
}

/// A plan and its columns.
struct Bound {
    plan: LogicalPlan,
    columns: Vec<Held>,
}

impl<'a> Binder<'a> {
    fn new(context: &'a Surroundings<'a>, tree: &Query) -> Self {
        Binder {
            context,
            levels: Vec::new(),
            names: HashMap::new(),
            cases: Vec::new(),
            sub: Vec::new(),
            may_lock: false,
            locks: None,
            unrepeatable: pg::tree::unrepeatable_ctes(tree),
            ctes: Vec::new(),
        }
    }

    /// A new name: `k`, then `k#2` and so on.
    fn name(&mut self, like: &str) -> String {
        let count = self.names.entry(like.to_owned()).or_default();
        *count += 1;
        if *count == 1 { like.to_owned() } else { format!("{like}#{count}") }
    }

    /// A new name for the values of an expression, by which EXPLAIN can be read.
    fn name_for(&mut self, expr: &Df) -> String {
        let like = match expr {
            Df::Column(column) | Df::OuterReferenceColumn(_, column) => &column.name,
            Df::ScalarFunction(call) => call.func.name(),
            Df::Cast(cast) => return self.name_for(&cast.expr),
            _ => "",
        };
        self.name(stem(like))
    }

    fn level(&mut self) -> &mut Level {
        if self.levels.is_empty() {
            self.levels.push(Level::default());
        }
        let last = self.levels.len() - 1;
        &mut self.levels[last]
    }

    /// Columns that have the values of `exprs`, each under a name of its own.
    fn projected(&mut self, plan: LogicalPlanBuilder, exprs: Vec<Held>) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let mut named = Vec::with_capacity(exprs.len());
        let mut columns = Vec::with_capacity(exprs.len());
        for held in exprs {
            let name = self.name_for(&held.expr);
            columns.push(Held { expr: column(&name), form: held.form });
            named.push(held.expr.alias(name));
        }
        // A plan without columns loses its rows.
        if named.is_empty() {
            let name = self.name("row");
            named.push(datafusion::logical_expr::lit(true).alias(name));
        }
        Ok((plan.project(named).map_err(planned)?, columns))
    }

    fn query(&mut self, query: &Query) -> SqlResult<Bound> {
        self.within(Level::default(), |binder| binder.query_here(query))
    }

    /// A subquery in FROM, which does not see what stands beside it.
    fn query_in_from(&mut self, query: &Query) -> SqlResult<Bound> {
        self.within(Level { in_from: true, ..Level::default() }, |binder| binder.query_here(query))
    }

    fn within<T>(&mut self, level: Level, bind: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        self.levels.push(level);
        let bound = bind(self);
        self.levels.pop();
        bound
    }

    fn query_here(&mut self, query: &Query) -> SqlResult<Bound> {
        let locks = !query.row_marks.is_empty();
        if query.write.is_some() || (locks && !(self.may_lock && self.levels.len() == 1)) {
            return Err(refused("such a locking clause"));
        }
        let mut plan = match &query.set_op {
            Some(op) => self.set_operation(query, op)?,
            None => self.from(query)?,
        };
        if let Some(filter) = &query.filter {
            let filter = self.condition(filter)?;
            plan = from::filtered(plan, filter)?;
        }
        if !Self::has_operators(query) {
            return self.by_rows(query, plan);
        }
        if query.grouped {
            plan = match self.group(query, plan.clone())? {
                Some(grouped) => grouped,
                None => return self.by_rows(query, plan),
            };
            if let Some(having) = &query.having {
                let having = self.condition(having)?;
                plan = from::filtered(plan, having)?;
            }
        }
        if !query.windows.is_empty() {
            plan = match self.windows(query, plan.clone())? {
                Some(plan) => plan,
                None if query.grouped => return Err(refused("such a window over groups")),
                None => return self.by_rows(query, plan),
            };
        }
        let mut targets =
            query.targets.iter().map(|target| self.scalar(&target.expr)).collect::<SqlResult<Vec<_>>>()?;
        let mut marked = Vec::new();
        if locks {
            let visible = query.targets.iter().filter(|target| !target.junk).count();
            let (keys, tables) = self.marked(query, visible)?;
            marked = tables;
            targets.extend(keys);
        }
        let (mut plan, mut columns) = self.projected(plan, targets)?;
        if !query.distinct.is_empty() {
            let is_key = |at| query.distinct.iter().any(|item| item.target == at);
            (plan, columns) = self.distinct_with(plan, columns, is_key, Vec::new())?;
        }
        let (skip, fetch) = limits(query)?;
        plan = self.sorted(query, plan, &columns)?;
        if locks {
            let visible = query.targets.iter().filter(|target| !target.junk).count();
            self.locks = Some(RowLocks { tables: marked, visible, limit: fetch, offset: skip.unwrap_or(0) });
        } else if skip.is_some() || fetch.is_some() {
            plan = plan.limit(skip.unwrap_or(0), fetch).map_err(planned)?;
        }
        let keys = columns.split_off(query.targets.len());
        let shown = query.targets.iter().zip(columns).filter(|(target, _)| !target.junk).map(|(_, column)| column);
        let columns: Vec<Held> = shown.chain(keys).collect();
        // What is sorted by and not shown goes; the order stays.
        let plan = plan.project(columns.iter().map(|column| column.expr.clone())).map_err(planned)?;
        Ok(Bound { plan: plan.build().map_err(planned)?, columns })
    }

    /// ORDER BY.
    fn sorted(
        &mut self,
        query: &Query,
        mut plan: LogicalPlanBuilder,
        columns: &[Held],
    ) -> SqlResult<LogicalPlanBuilder> {
        if !query.sort.is_empty() {
            let sorts = query.sort.iter().map(|item| {
                let descends = pg::tree::descends(item.operator).ok_or_else(|| refused("an order by this operator"))?;
                Ok(SortExpr::new(columns[item.target].key()?, !descends, item.nulls_first))
            });
            plan = plan.sort(sorts.collect::<SqlResult<Vec<_>>>()?).map_err(planned)?;
            // The query around sees the order of a subquery, as that of PostgreSQL does.
            if query.limit.is_none() && self.level().in_from {
                plan = LogicalPlanBuilder::from(super::ordered::Ordered::plan(plan.build().map_err(planned)?));
            }
        }
        Ok(plan)
    }
}

/// OFFSET and LIMIT.
fn limits(query: &Query) -> SqlResult<(Option<usize>, Option<usize>)> {
    let negative = |state, clause: &str| SqlError::new(SqlState(state), format!("{clause} must not be negative"));
    let skip = count(query.offset.as_ref(), || negative("2201X", "OFFSET"))?;
    Ok((skip, count(query.limit.as_ref(), || negative("2201W", "LIMIT"))?))
}

/// The number of a LIMIT or OFFSET; `None` for NULL and no clause.
fn count(expr: Option<&Expr>, negative: impl Fn() -> SqlError) -> SqlResult<Option<usize>> {
    match expr.map(|expr| expr.as_const()) {
        None | Some(Some(Value::Null)) => Ok(None),
        Some(Some(value)) => match value.as_i64() {
            Some(number) if number < 0 => Err(negative()),
            Some(number) => Ok(Some(usize::try_from(number).unwrap_or(usize::MAX))),
            None => Err(refused("such a LIMIT")),
        },
        Some(None) => Err(refused("a LIMIT that is computed")),
    }
}

fn column(name: &str) -> Df {
    Df::Column(Column::new_unqualified(name))
}
