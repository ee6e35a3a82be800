//! The choice between a statement's generic plan and a custom plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, OnceLock, atomic::Ordering},
};

use catalog::{Table, error::SqlResult, table_locks::Mode};
use memory::{Allocated, KeptMemory};
use pg::Value;
use planner::{
    advice::Steering,
    cost::{calls_users_for_each_row, is_generic_as_good},
    plan::{ColumnarMode, NodeKind, Plan},
};

use super::CachedQuery;

/// The votes needed to switch to the generic plan. Each execution adds a vote if the generic plan is as good as its
/// custom plan, and removes one otherwise. The first execution does not vote, so five custom plans run, as in
/// PostgreSQL.
const GENERIC_PLAN_WINS_TO_SWITCH: u32 = 4;
/// A generic plan of this many bytes is kept only from its second use on. Its constants count for the running statement
/// too, and most such statements run once.
const LARGE_PLAN_BYTES: usize = 4 << 20;
/// A shared plan of at most this many bytes is covered by the size of its entry in the node's cache.
const SMALL_PLAN_BYTES: usize = 8 << 10;

/// How a statement with parameters chooses its plan. The first three are the values of the setting `plan_cache_mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlanCacheMode {
    /// Choose between generic and custom plans by their estimated costs.
    #[default]
    Auto,
    /// One plan for all parameters.
    ForceGeneric,
    /// A new plan for each execution with parameters.
    ForceCustom,
    /// A new plan for each execution, unless the generic plan reads only by unique keys. For PL/pgSQL's EXECUTE.
    GenericByKeys,
}

/// The settings that a plan depends on, in addition to its statement and the statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanSettings {
    /// The value of the setting `flaredb.columnar`.
    pub columnar: ColumnarMode,
    /// The number of rows after which the caller will probably stop; `None` if it reads all.
    pub wanted_rows: Option<u64>,
    /// The `enable_…` settings and the plan advice.
    pub steering: Steering,
}

/// What the plan cache needs from the session: planning, and the versions of table statistics.
pub trait PlanMaker {
    /// Calls the planner. Without `parameters` the plan is generic.
    fn make_plan(&mut self, parameters: Option<&[Value]>) -> SqlResult<CachedPlan>;
    /// Returns a number that changes when the table's statistics have changed enough to require replanning.
    fn statistics_version(&self, table: &Table) -> u64;
}

/// A plan together with the dependencies that each execution must check.
#[derive(Debug)]
pub struct CachedPlan {
    /// The physical plan.
    pub plan: Arc<Plan>,
    /// The table locks needed in addition to [`CachedQuery::locks`]: on partitions and on tables of inlined functions.
    pub locks: Vec<(u32, Mode)>,
    /// The tables that the plan scans.
    pub scanned: Vec<Table>,
    /// The ids of the enum types whose list of labels is built into the plan, because an index scan reads one key range
    /// per label.
    pub scanned_enums: BTreeSet<u32>,
    /// Whether the plan scans a system table or a sequence.
    pub has_system_scan: bool,
    /// The tables whose statistics the plan is based on, each with its [`PlanMaker::statistics_version`] at planning
    /// time.
    pub statistics: Vec<(Table, u64)>,
    /// Whether a user-defined function computed one of the plan's constants. Such a plan must not be shared between
    /// sessions, because the function may be marked IMMUTABLE and still read session state.
    pub is_private: bool,
    /// Whether the plan is valid for all parameter values.
    pub is_generic: bool,
    reads_by_unique_keys: bool,
    plan_shape_hash: OnceLock<u64>,
    /// Counts a generic plan that its query keeps.
    _memory: KeptMemory,
}

impl CachedPlan {
    /// Wraps a plan of `query`. The list of statistics that it depends on starts empty.
    pub fn new(plan: Plan, query: &CachedQuery) -> Self {
        let mut scanned = BTreeMap::new();
        let mut reads_by_unique_keys = true;
        let mut scanned_enums = BTreeSet::new();
        for node in plan.nodes() {
            // These scans may return many rows, so they do not count as unique key lookups.
            reads_by_unique_keys &=
                !matches!(*node.kind, NodeKind::FunctionScan(_) | NodeKind::SystemScan(_) | NodeKind::PastScan(_));
            if let NodeKind::Scan(scan) = &*node.kind {
                scanned.insert(scan.table.id, Arc::clone(&scan.table));
                scanned_enums.extend(scan.enums_by_label().into_iter().filter_map(|oid| query.catalog.owner_of(oid)));
                reads_by_unique_keys &= scan.is_unique_lookup();
            }
        }

        // A scanned partition needs the statement's lock mode on itself and on its ancestors.
        let mut locks = BTreeMap::new();
        for id in scanned.keys() {
            locks.insert(*id, Mode::AccessShare);
            locks
                .extend(query.catalog.upwards(*id).filter_map(|table| Some((table.id, query.lock_mode_of(table.id)?))));
        }

        let has_system_scan = plan.nodes().into_iter().any(|node| matches!(*node.kind, NodeKind::SystemScan(_)));
        CachedPlan {
            plan: Arc::new(plan),
            locks: locks.into_iter().filter(|lock| !query.locks.contains(lock)).collect(),
            scanned: scanned.into_values().collect(),
            scanned_enums,
            has_system_scan,
            statistics: Vec::new(),
            is_private: false,
            is_generic: false,
            reads_by_unique_keys,
            plan_shape_hash: OnceLock::new(),
            _memory: KeptMemory::default(),
        }
    }

    /// Returns a hash of the plan's [outline](planner::explain::outline). It is only valid within this process.
    pub fn outline_hash(&self) -> u64 {
        *self.plan_shape_hash.get_or_init(|| {
            let mut hasher = DefaultHasher::new();
            planner::explain::outline(&self.plan).hash(&mut hasher);
            hasher.finish()
        })
    }
}

/// A statement's generic plan, and the state of the choice between generic and custom plans. It is valid only for one
/// combination of settings and statistics.
#[derive(Clone, Debug, Default)]
pub(super) struct PlanHistory {
    settings: PlanSettings,
    generic_plan: Option<Arc<CachedPlan>>,
    /// Whether the statement has no usable generic plan. Either generic planning failed, as it does for `CASE WHEN $1
    /// THEN 1 / 0 END`, or the plan cannot be shared between sessions.
    lacks_generic_plan: bool,
    has_run: bool,
    has_made_large_plan: bool,
    /// A score that rises with each custom plan that was no better than the generic plan. Once the score reaches
    /// [`GENERIC_PLAN_WINS_TO_SWITCH`], the generic plan is used.
    generic_plan_preference_score: u32,
}

impl CachedQuery {
    /// Returns the plan for one execution: the cached generic plan, or a custom plan for these parameters. Fails if
    /// planning does.
    pub fn plan(
        &self,
        parameters: &[Value],
        settings: &PlanSettings,
        mode: PlanCacheMode,
        maker: &mut dyn PlanMaker,
    ) -> SqlResult<Arc<CachedPlan>> {
        // Do not hold the mutex during planning, which may block and may even run this same statement.
        let mut history = self.plan_history.lock().clone();
        let mut statistics = history.generic_plan.iter().flat_map(|plan| &plan.statistics);
        // Other settings or new statistics invalidate both the generic plan and the votes on it.
        if history.settings != *settings
            || statistics.any(|(table, version)| maker.statistics_version(table) != *version)
        {
            history = PlanHistory { settings: settings.clone(), ..PlanHistory::default() };
            *self.plan_history.lock() = history.clone();
        }

        let uses_generic = match mode {
            PlanCacheMode::Auto => history.generic_plan_preference_score >= GENERIC_PLAN_WINS_TO_SWITCH,
            PlanCacheMode::GenericByKeys => history.generic_plan.as_ref().is_some_and(|plan| plan.reads_by_unique_keys),
            PlanCacheMode::ForceGeneric => true,
            PlanCacheMode::ForceCustom => false,
        };
        if uses_generic || parameters.is_empty() {
            return match history.generic_plan {
                Some(plan) => Ok(plan),
                None => self.make_generic_plan(settings, maker),
            };
        }

        // The generic plan is made at the second execution, so that a statement that runs once is planned once.
        let should_make_generic = mode != PlanCacheMode::ForceCustom
            && history.has_run
            && !history.lacks_generic_plan
            && history.generic_plan.is_none();
        if should_make_generic {
            match self.make_generic_plan(settings, maker) {
                Ok(plan) if plan.reads_by_unique_keys => return Ok(plan),
                Ok(_) => {}
                // Fall back to custom plans if constant folding failed (class 22) or a feature is unsupported (class
                // 0A).
                Err(error) if ["22", "0A"].contains(&&error.sqlstate.0[..2]) => {
                    self.plan_history.lock().lacks_generic_plan = true
                }
                Err(error) => return Err(error),
            }
        }

        // Make a custom plan, and let it vote on the generic one.
        let custom = maker.make_plan(Some(parameters))?;
        let mut history = self.plan_history.lock();
        // Do not count the generic plan as equally good if it would call a user-defined function for each row. A custom
        // plan knows the parameters, and so may have evaluated that call only once.
        let repeats_calls = |generic: &CachedPlan| custom.is_private && calls_users_for_each_row(&generic.plan);
        let generic = history.generic_plan.as_deref().filter(|generic| !repeats_calls(generic));
        let is_as_good = generic.is_some_and(|generic| is_generic_as_good(&generic.plan, &custom.plan));
        history.generic_plan_preference_score =
            history.generic_plan_preference_score.saturating_add_signed(if is_as_good { 1 } else { -1 });
        history.has_run = true;
        Ok(Arc::new(custom))
    }

    /// Makes the generic plan. Caches it unless it is private to a session, the settings have changed meanwhile, there
    /// is no memory to keep it, or an interrupt may have cost the planner an estimate or an alternative.
    fn make_generic_plan(&self, settings: &PlanSettings, maker: &mut dyn PlanMaker) -> SqlResult<Arc<CachedPlan>> {
        let allocated = Allocated::from_now();
        let (plan, was_interrupted) = pg::interrupt::watched(|| maker.make_plan(None));
        let plan = plan?;
        let bytes = allocated.bytes();

        let mut history = self.plan_history.lock();
        let is_shared = self.is_shared.load(Ordering::Relaxed);
        let is_first_large_plan =
            bytes >= LARGE_PLAN_BYTES && !std::mem::replace(&mut history.has_made_large_plan, true);
        let mut memory = if is_shared { KeptMemory::shared() } else { KeptMemory::default() };
        let may_keep =
            (is_shared && bytes <= SMALL_PLAN_BYTES) || (!is_first_large_plan && memory.resize_if_room(bytes));
        let plan = Arc::new(CachedPlan { is_generic: true, _memory: memory, ..plan });

        // A private plan has a constant that a user's function computed, possibly from one session's state.
        if plan.is_private && is_shared {
            history.lacks_generic_plan = true;
        } else if may_keep && !was_interrupted && history.settings == *settings {
            history.generic_plan = Some(Arc::clone(&plan));
            // A plan that reads only by unique keys suits all parameters, and so needs no votes.
            history.generic_plan_preference_score =
                if plan.reads_by_unique_keys { GENERIC_PLAN_WINS_TO_SWITCH } else { 0 };
        }
        Ok(plan)
    }
}
