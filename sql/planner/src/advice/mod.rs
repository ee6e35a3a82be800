//! What a user can ask of the planner: the `enable_…` settings, and plan advice in the terms of PostgreSQL 19's
//! `pg_plan_advice`. Pure data; the module `constraints` holds plans against it.
//!
//! ```text
//!   JOIN_ORDER(o c) HASH_JOIN(c) INDEX_SCAN(o orders_day) COLUMNAR(e#2)
//! ```
//!
//! Advice names the items of FROM by their aliases. Unlike PostgreSQL, we count the occurrences of an alias through the
//! whole statement, so a target needs no name of a subplan, and does not change when a subquery is pulled up.

mod join_order;
mod parse;

use std::{fmt, sync::Arc};

use catalog::error::SqlResult;
pub(crate) use join_order::{JoinOrder, splits_group};

/// A kind of plan node or a technique that an `enable_…` setting can turn off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum PlanMethod {
    BitmapScan,
    HashAggregate,
    HashJoin,
    IncrementalSort,
    IndexOnlyScan,
    IndexScan,
    Materialize,
    Memoize,
    NestedLoop,
    PartitionPruning,
    SeqScan,
    Sort,
    TidScan,
}

impl PlanMethod {
    /// Returns the method that the setting with this lower-case name enables.
    pub fn of_setting(name: &str) -> Option<Self> {
        Some(match name.strip_prefix("enable_")? {
            "bitmapscan" => PlanMethod::BitmapScan,
            "hashagg" => PlanMethod::HashAggregate,
            "hashjoin" => PlanMethod::HashJoin,
            "incremental_sort" => PlanMethod::IncrementalSort,
            "indexonlyscan" => PlanMethod::IndexOnlyScan,
            "indexscan" => PlanMethod::IndexScan,
            "material" => PlanMethod::Materialize,
            "memoize" => PlanMethod::Memoize,
            "nestloop" => PlanMethod::NestedLoop,
            "partition_pruning" => PlanMethod::PartitionPruning,
            "seqscan" => PlanMethod::SeqScan,
            "sort" => PlanMethod::Sort,
            "tidscan" => PlanMethod::TidScan,
            _ => return None,
        })
    }
}

/// The settings and the advice under which a statement is planned. The default leaves every choice to the planner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Steering {
    /// One bit for each disabled [`PlanMethod`].
    disabled_methods: u16,
    advice: Option<Arc<Advice>>,
}

impl Steering {
    /// Applies the value of the setting of `method`.
    pub fn set_enabled(&mut self, method: PlanMethod, is_enabled: bool) {
        if is_enabled {
            self.disabled_methods &= !(1 << method as u16);
        } else {
            self.disabled_methods |= 1 << method as u16;
        }
    }

    /// Returns whether the setting of `method` is off.
    pub fn disables(&self, method: PlanMethod) -> bool {
        self.disabled_methods & (1 << method as u16) != 0
    }

    /// Replaces the advice.
    pub fn set_advice(&mut self, advice: Advice) {
        self.advice = (!advice.pieces.is_empty()).then(|| Arc::new(advice));
    }

    /// Returns whether there is at least one piece of advice.
    pub fn has_advice(&self) -> bool {
        self.advice.is_some()
    }

    /// Returns whether any choice of the planner may be constrained.
    pub fn is_active(&self) -> bool {
        self.disabled_methods != 0 || self.has_advice()
    }

    pub(crate) fn pieces(&self) -> &[Piece] {
        self.advice.as_ref().map_or(&[], |advice| &advice.pieces)
    }

    pub(crate) fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.pieces().iter().map(|piece| &piece.rule)
    }
}

/// A parsed advice string. The default has no pieces.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Advice {
    pieces: Vec<Piece>,
}

impl Advice {
    /// Parses an advice string. Fails with 22023 if it is malformed, and with 54000 if it is too long or too deep.
    pub fn parse(text: &str) -> SqlResult<Self> {
        parse::pieces(text).map(|pieces| Advice { pieces })
    }
}

/// One request of an advice string. `HASH_JOIN(a b)` has two, and `JOIN_ORDER(a b)` one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The request as EXPLAIN shows it.
    pub text: String,
    pub rule: Rule,
}

/// What a piece of advice demands of a plan.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    Scan(ScanRule),
    JoinOrder(JoinOrder),
    /// These targets and no others are the inner side of a join by this method.
    JoinMethod(Vec<Target>, JoinStrategy),
    Engine(Target, Engine),
    /// `NO_GATHER`, with which every plan complies.
    NoGather(Vec<Target>),
    /// A request for something that our planner lacks, such as a merge join.
    Unavailable(Vec<Target>),
}

impl Rule {
    /// The targets that the rule names.
    pub fn targets(&self) -> &[Target] {
        match self {
            Rule::Scan(ScanRule { target, .. }) | Rule::Engine(target, _) => std::slice::from_ref(target),
            Rule::JoinOrder(order) => order.targets(),
            Rule::JoinMethod(targets, _) | Rule::NoGather(targets) | Rule::Unavailable(targets) => targets,
        }
    }

    /// Returns whether the rule describes a plan of the row executor.
    pub fn needs_row_executor(&self) -> bool {
        matches!(self, Rule::Scan(_) | Rule::JoinOrder(_) | Rule::JoinMethod(..) | Rule::Engine(_, Engine::Rows))
    }
}

/// Advice on how to read a table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScanRule {
    pub target: Target,
    /// The partition or inheritance child that the rule is about; `None` for all.
    pub partition: Option<QualifiedName>,
    pub method: ScanMethod,
    /// The index of an index scan or an index-only scan.
    pub index: Option<QualifiedName>,
}

/// The ways to read a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScanMethod {
    Sequential,
    Index,
    IndexOnly,
    Bitmap,
    Tid,
}

impl ScanMethod {
    const ALL: [Self; 5] = [Self::Sequential, Self::Index, Self::IndexOnly, Self::Bitmap, Self::Tid];

    pub fn tag(self) -> &'static str {
        match self {
            ScanMethod::Sequential => "SEQ_SCAN",
            ScanMethod::Index => "INDEX_SCAN",
            ScanMethod::IndexOnly => "INDEX_ONLY_SCAN",
            ScanMethod::Bitmap => "BITMAP_HEAP_SCAN",
            ScanMethod::Tid => "TID_SCAN",
        }
    }

    /// Returns whether the method's tag takes the name of an index after each target.
    pub fn names_index(self) -> bool {
        matches!(self, ScanMethod::Index | ScanMethod::IndexOnly)
    }
}

/// The ways to join that advice tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinStrategy {
    PlainLoop,
    MaterializedLoop,
    MemoizedLoop,
    Hash,
}

impl JoinStrategy {
    const ALL: [Self; 4] = [Self::PlainLoop, Self::MaterializedLoop, Self::MemoizedLoop, Self::Hash];

    pub fn tag(self) -> &'static str {
        match self {
            JoinStrategy::PlainLoop => "NESTED_LOOP_PLAIN",
            JoinStrategy::MaterializedLoop => "NESTED_LOOP_MATERIALIZE",
            JoinStrategy::MemoizedLoop => "NESTED_LOOP_MEMOIZE",
            JoinStrategy::Hash => "HASH_JOIN",
        }
    }
}

/// The engine that reads a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Engine {
    Rows,
    Columnar,
}

impl Engine {
    const ALL: [Self; 2] = [Self::Rows, Self::Columnar];

    pub fn tag(self) -> &'static str {
        match self {
            Engine::Rows => "ROW_EXECUTOR",
            Engine::Columnar => "COLUMNAR",
        }
    }
}

/// An item of FROM as advice names it: `t`, or `t#2` for the statement's second item with that alias.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The item's alias, or its name if it has none.
    pub alias: Arc<str>,
    /// The item's number among those with the same alias, from 1.
    pub occurrence: u32,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&pg::quoted(&self.alias))?;
        if self.occurrence > 1 {
            write!(f, "#{}", self.occurrence)?;
        }
        Ok(())
    }
}

/// The name of an index or a partition, with or without its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QualifiedName {
    pub schema: Option<String>,
    pub name: String,
}

impl QualifiedName {
    /// Returns whether the name may stand for an object of `schema`.
    pub fn fits_schema(&self, schema: &str) -> bool {
        self.schema.as_deref().is_none_or(|own| own == schema)
    }
}

impl fmt::Display for QualifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schema) = &self.schema {
            write!(f, "{}.", pg::quoted(schema))?;
        }
        f.write_str(&pg::quoted(&self.name))
    }
}

/// Returns whether two lists without repetitions have the same targets.
pub(crate) fn is_same_set(first: &[Target], second: &[Target]) -> bool {
    first.len() == second.len() && is_subset(first, second)
}

fn is_subset(part: &[Target], all: &[Target]) -> bool {
    part.iter().all(|target| all.contains(target))
}
