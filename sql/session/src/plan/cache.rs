//! The plan cache that a node's sessions share, so that a known statement is not parsed, analysed or planned again.
//!
//! A statement is looked up by its text or, in the simple protocol, by its *shape*: the text without its literals.
//!
//! In a simple lookup or write by key, all literals become parameters. In other statements, a literal becomes a
//! parameter only once it has been seen to vary, so that the planner still sees constants such as `LIMIT 10`.
//!
//! A plan is cached only on the statement's second use, so that one-off statements do not fill the cache.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    aging_cache::AgingCache,
    snapshot::SearchPathAndRole,
    types::{Datum, FormatSettings, PgType, Text, text},
};
use memory::MemoryCharge;
use parking_lot::Mutex;
use syntax::{
    Command,
    normalise::{self, Literal},
};

use super::{Analysis, PlanKind, QueryStatement, StatementPlan, StatementPlanner};

/// Maximum estimated size of the statement cache. Enough for a few thousand statements.
const MAX_CACHE_BYTES: usize = 64 << 20;
/// A plan above this size is not cached, because it would displace too many others.
const MAX_PLAN_BYTES: usize = MAX_CACHE_BYTES / 4;
/// A cache entry with a plan is estimated to take this many times the memory of one without, beside its analysis.
const ENTRY_WITH_PLAN_SIZE_MULTIPLIER: usize = 32;
/// Estimated bytes of an entry, excluding its texts.
const ENTRY_OVERHEAD_BYTES: usize = 512;
/// How many times the cache tries to turn a statement's literals into parameters before it gives up.
const MAX_PARAMETERIZE_ATTEMPTS: u8 = 3;

/// The session state that a statement's meaning depends on, and that is therefore part of the cache key.
#[derive(Clone, Copy)]
pub struct CacheScope<'a> {
    /// The catalog, with the database, the search path and the user.
    pub catalog: &'a Arc<CatalogSnapshot>,
    /// The values of the settings that analysis and constant folding read.
    pub settings_key: &'a Arc<str>,
    /// The session settings, such as TimeZone and DateStyle, that are used to parse literals.
    pub format: &'a FormatSettings,
}

#[derive(PartialEq, Eq, Hash)]
struct CacheKey {
    text: String,
    has_literals_stripped: bool,
    /// The types of the declared parameters, or of the literals that were stripped from the text.
    parameter_types: Vec<PgType>,
    path_and_role: SearchPathAndRole,
    analysis_settings: Arc<str>,
}

impl CacheScope<'_> {
    /// Returns the cache key; `None` if the text is too long or the catalog is private to the session.
    fn cache_key(&self, text: impl Into<String> + AsRef<str>, is_shape: bool, types: Vec<PgType>) -> Option<CacheKey> {
        if self.catalog.private || text.as_ref().len() > normalise::MAX_SHAPE_BYTES {
            return None;
        }

        let path_and_role = self.catalog.searched().clone();
        let settings = Arc::clone(self.settings_key);
        Some(CacheKey {
            text: text.into(),
            has_literals_stripped: is_shape,
            parameter_types: types,
            path_and_role,
            analysis_settings: settings,
        })
    }

    fn key_without_literals(&self, sql: &str) -> Option<(CacheKey, Vec<Literal>)> {
        let shape = normalise::shape(sql)?;
        let types = shape.literals.iter().map(|literal| literal.literal_type(sql)).collect();
        Some((self.cache_key(shape.text, true, types)?, shape.literals))
    }

    /// Parses literals as values of these types. Returns `None` if one is invalid; the statement then bypasses the
    /// cache, and planning it reports the error.
    fn parse_literals<'a>(
        &self,
        sql: &str,
        literals: impl Iterator<Item = &'a Literal>,
        types: &[PgType],
    ) -> Option<Vec<Datum>> {
        // Clear the current time, so that literals like 'now' and 'today' fail to parse and bypass the cache. They need
        // the transaction's start time, and the transaction may not have begun yet.
        let timeless = (self.format.now_us != 0).then(|| FormatSettings { now_us: 0, ..self.format.clone() });
        let format = timeless.as_ref().unwrap_or(self.format);

        literals
            .zip(types)
            .map(|(literal, pg_type)| text::parse_plain(&Text::from(&*literal.value(sql)), *pg_type, format).ok())
            .collect()
    }
}

/// An analysis that the cache lends to prepared statements, which do not count it for their sessions.
struct LentAnalysis {
    analysis: Arc<Analysis>,
    /// An empty charge of the group that has made it.
    charge: MemoryCharge,
}

impl Drop for LentAnalysis {
    fn drop(&mut self) {
        // The parse tree and a small generic plan take about as much as the analysis.
        self.charge.set(2 * self.analysis.bytes);
        _ = self.analysis.charge_after_eviction.set(std::mem::take(&mut self.charge));
    }
}

#[derive(Default)]
struct CacheEntry {
    plan: Option<Arc<StatementPlan>>,
    /// The [`Analysis::bytes`] of `plan`.
    plan_bytes: usize,
    /// The parsed statement and the context of its analysis, for analysing it again later. Set only if the entry's key
    /// is the statement's exact text.
    parsed_statement: Option<(Command, LentAnalysis)>,
    /// For each literal: its text while that has been the same in every run, or `None` once it has varied and become a
    /// parameter. Empty for a statement that is cached by its exact text.
    literals_same_in_every_run: Vec<Option<String>>,
    /// The catalog version at which the statement last failed to compile to a fast-path plan (direct key accesses). The
    /// attempt is not repeated at the same version.
    key_plan_failed_at_version: Option<u64>,
    /// How many times planning with parameters in place of the varying literals has failed.
    parameterize_failures: u8,
}

impl CacheEntry {
    /// Creates the entry of a statement that is cached by its exact text.
    fn for_exact_text(plan: &Arc<StatementPlan>, command: &Command, analysis: &Arc<Analysis>) -> Self {
        let lent = LentAnalysis { analysis: Arc::clone(analysis), charge: memory::kept_charge() };
        CacheEntry {
            plan: Some(Arc::clone(plan)),
            plan_bytes: analysis.bytes,
            parsed_statement: Some((command.clone(), lent)),
            ..CacheEntry::default()
        }
    }

    /// Returns the plan and the parameter values for `sql`, a statement of this entry's shape, if the plan serves it.
    fn plan_and_params_for(
        &self,
        sql: &str,
        literals: &[Literal],
        scope: CacheScope<'_>,
    ) -> Option<(Arc<StatementPlan>, Vec<Datum>)> {
        // The plan has some literals built in as constants. It serves `sql` only if those are the same there.
        let pairs = || literals.iter().zip(&self.literals_same_in_every_run);
        let has_other_constant = pairs().any(|(literal, constant)| {
            constant.as_deref().is_some_and(|constant| *constant != sql[literal.start..literal.end])
        });
        if has_other_constant {
            return None;
        }

        let plan = self.valid_plan(scope.catalog)?;
        let varying = pairs().filter(|(_, constant)| constant.is_none()).map(|(literal, _)| literal);
        scope.parse_literals(sql, varying, &plan.param_types).map(|values| (plan, values))
    }

    fn estimated_bytes(&self, key: &CacheKey) -> usize {
        let texts = key.text.len() + self.literals_same_in_every_run.iter().flatten().map(String::len).sum::<usize>();
        let bytes = ENTRY_OVERHEAD_BYTES + texts;
        if self.plan.is_some() { bytes * ENTRY_WITH_PLAN_SIZE_MULTIPLIER + self.plan_bytes } else { bytes }
    }

    fn valid_plan(&self, catalog: &Arc<CatalogSnapshot>) -> Option<Arc<StatementPlan>> {
        self.plan.as_ref().filter(|plan| plan.is_valid(catalog)).cloned()
    }
}

type EntriesByKey = AgingCache<CacheKey, Arc<CacheEntry>>;

/// An LRU cache of planned statements, and the estimated total bytes of its entries.
pub(super) struct StatementCache(Mutex<(EntriesByKey, usize)>);

impl Default for StatementCache {
    fn default() -> Self {
        StatementCache(Mutex::new((AgingCache::new(usize::MAX), 0)))
    }
}

impl StatementCache {
    fn get(&self, key: &CacheKey) -> Option<Arc<CacheEntry>> {
        self.0.lock().0.get(key).cloned()
    }

    fn evict(&self, remove: impl FnOnce(&mut EntriesByKey) -> Vec<(CacheKey, Arc<CacheEntry>)>) {
        let mut cache = self.0.lock();
        let evicted = remove(&mut cache.0);
        cache.1 -= evicted.iter().map(|(key, entry)| entry.estimated_bytes(key)).sum::<usize>();
        // Release the mutex before the plans are freed.
        drop(cache);
    }

    fn put(&self, key: CacheKey, entry: CacheEntry) {
        // Other sessions will run these queries, so they must not keep plans that depend on one session's state.
        for query in entry.plan.iter().flat_map(|plan| plan.queries()) {
            query.share();
        }

        // Declared before the mutex guard, so that evicted plans are dropped after the mutex is released.
        let mut displaced = Vec::new();
        let (entries, bytes) = &mut *self.0.lock();
        *bytes += entry.estimated_bytes(&key);
        if let Some((key, replaced)) = entries.push(key, Arc::new(entry)) {
            *bytes -= replaced.estimated_bytes(&key);
            displaced.push(replaced);
        }

        while *bytes > MAX_CACHE_BYTES
            && let Some((key, evicted)) = entries.pop_lru()
        {
            *bytes -= evicted.estimated_bytes(&key);
            displaced.push(evicted);
        }
    }
}

impl StatementPlanner {
    /// Returns the estimated size of the cache, in bytes.
    pub fn cache_bytes(&self) -> usize {
        self.cache.0.lock().1
    }

    /// Evicts the statements that were not looked up since the previous call.
    pub fn evict_unused(&self) {
        self.cache.evict(AgingCache::evict_unused);
    }

    /// Evicts the statements of the databases for whose id `is_dropped` holds.
    pub fn evict_databases(&self, is_dropped: &dyn Fn(u32) -> bool) {
        self.cache.evict(|entries| entries.evict_where(|key, _| is_dropped(key.path_and_role.database)));
    }

    /// Looks up a cached statement by its exact text.
    pub fn find_text(
        &self,
        sql: &str,
        declared: &[PgType],
        scope: CacheScope<'_>,
    ) -> Option<(Arc<StatementPlan>, Command, Arc<Analysis>)> {
        let entry = self.cache.get(&scope.cache_key(sql, false, declared.to_vec())?)?;
        let (command, lent) = entry.parsed_statement.as_ref()?;
        Some((entry.valid_plan(scope.catalog)?, command.clone(), Arc::clone(&lent.analysis)))
    }

    /// Offers a statement's plan to the cache after [`Self::find_text`] has missed it. The first miss only records the
    /// text. The second caches the plan, if other sessions can safely use it.
    pub fn offer_text(
        &self,
        sql: &str,
        command: &Command,
        declared: &[PgType],
        plan: &Arc<StatementPlan>,
        analysis: &Arc<Analysis>,
        scope: CacheScope<'_>,
    ) {
        let Some(key) = scope.cache_key(sql, false, declared.to_vec()).filter(|_| is_cacheable(plan, analysis)) else {
            return;
        };
        let is_known = self.cache.get(&key).is_some();
        let entry = if is_known { CacheEntry::for_exact_text(plan, command, analysis) } else { CacheEntry::default() };
        self.cache.put(key, entry);
    }

    /// Looks up a simple-protocol statement by its shape (its text without literals), or else by its text. Returns the
    /// plan, and the values of the literals that are the plan's parameters.
    pub fn find_simple(&self, sql: &str, scope: CacheScope<'_>) -> Option<(Arc<StatementPlan>, Vec<Datum>)> {
        if let Some((key, literals)) = scope.key_without_literals(sql) {
            // The text of an unknown shape is not looked up, because shapes are recorded first.
            let entry = self.cache.get(&key)?;
            if let Some(instance) = entry.plan_and_params_for(sql, &literals, scope) {
                return Some(instance);
            }
        }

        let (plan, ..) = self.find_text(sql, &[], scope)?;
        plan.param_types.is_empty().then_some((plan, Vec::new()))
    }

    /// Offers a simple-protocol statement's plan to the cache after [`Self::find_simple`] has missed it. The first miss
    /// of a shape only records that shape and its literals, which together stand for the text.
    pub fn offer_simple(
        &self,
        sql: &str,
        command: &Command,
        plan: &Arc<StatementPlan>,
        analysis: &Arc<Analysis>,
        scope: CacheScope<'_>,
    ) {
        if !is_cacheable(plan, analysis) {
            return;
        }

        let Some((key, literals)) = scope.key_without_literals(sql) else {
            return self.offer_text(sql, command, &[], plan, analysis, scope);
        };

        let texts = literals.iter().map(|literal| &sql[literal.start..literal.end]);
        let Some(cached) = self.cache.get(&key) else {
            let constants = texts.map(|text| Some(text.to_owned())).collect();
            return self.cache.put(key, CacheEntry { literals_same_in_every_run: constants, ..CacheEntry::default() });
        };

        // Try for a plan that serves the whole shape, and also offer this plan under the statement's exact text.
        let is_same_text = texts.map(Some).eq(cached.literals_same_in_every_run.iter().map(Option::as_deref));
        self.try_cache_parameterized(sql, (key, &literals), &cached, plan, analysis, scope);
        if !is_same_text {
            self.offer_text(sql, command, &[], plan, analysis, scope);
        } else if let Some(key) = scope.cache_key(sql, false, Vec::new()) {
            // The shape's entry has stood for this text, so this is already the text's second use.
            self.cache.put(key, CacheEntry::for_exact_text(plan, command, analysis));
        }
    }

    /// If possible, caches one plan for all statements that differ from `sql` only in their literals. `cached` is the
    /// present entry of their shape.
    fn try_cache_parameterized(
        &self,
        sql: &str,
        (key, literals): (CacheKey, &[Literal]),
        cached: &CacheEntry,
        plan: &StatementPlan,
        analysis: &Analysis,
        scope: CacheScope<'_>,
    ) {
        let valid_plan = cached.valid_plan(scope.catalog);
        let version = Some(scope.catalog.plan_version());
        // A key plan (direct key accesses) already serves every statement of its shape.
        if valid_plan.as_ref().is_some_and(|valid_plan| matches!(valid_plan.kind, PlanKind::Key(_))) {
            return;
        }

        let entry = match &plan.kind {
            PlanKind::Key(_) if cached.key_plan_failed_at_version == version => return,
            PlanKind::Key(_) => {
                // In a key plan all literals become parameters.
                let text = parameterized_sql(sql, literals);
                let plan =
                    self.compile_parameterized_key_plan(&text, &key.parameter_types, scope.catalog).map(Arc::new);
                CacheEntry {
                    plan,
                    literals_same_in_every_run: vec![None; literals.len()],
                    key_plan_failed_at_version: version,
                    ..CacheEntry::default()
                }
            }
            _ => {
                let entry =
                    Self::updated_parameterized_cache_entry(sql, literals, cached, valid_plan, plan, analysis, scope);
                let Some(entry) = entry else { return };
                entry
            }
        };
        self.cache.put(key, CacheEntry { plan_bytes: analysis.bytes, ..entry });
    }

    /// Returns the next cache entry for the shape of a statement that the executor runs; `None` if `cached` is to
    /// stay. `valid_plan` is the plan of `cached`, if that is still valid.
    fn updated_parameterized_cache_entry(
        sql: &str,
        literals: &[Literal],
        cached: &CacheEntry,
        valid_plan: Option<Arc<StatementPlan>>,
        plan: &StatementPlan,
        analysis: &Analysis,
        scope: CacheScope<'_>,
    ) -> Option<CacheEntry> {
        // A literal stays a constant only while its text has been the same in every run.
        let texts = literals.iter().map(|literal| &sql[literal.start..literal.end]);
        let constants: Vec<_> = texts
            .zip(&cached.literals_same_in_every_run)
            .map(|(text, constant)| constant.clone().filter(|constant| constant == text))
            .collect();
        let varying: Vec<_> = literals
            .iter()
            .zip(&constants)
            .filter(|(_, constant)| constant.is_none())
            .map(|(literal, _)| *literal)
            .collect();

        let is_up_to_date = valid_plan.is_some() && constants == cached.literals_same_in_every_run;
        if varying.is_empty() || cached.parameterize_failures == MAX_PARAMETERIZE_ATTEMPTS || is_up_to_date {
            return None;
        }

        // After a failure, keep the old plan and constants, and count the attempt.
        let entry = match Self::plan_parameterized(sql, &varying, plan, analysis, scope) {
            Some(plan) => CacheEntry {
                plan: Some(Arc::new(plan)),
                literals_same_in_every_run: constants,
                ..CacheEntry::default()
            },
            None => CacheEntry {
                plan: valid_plan,
                literals_same_in_every_run: cached.literals_same_in_every_run.clone(),
                parameterize_failures: cached.parameterize_failures + 1,
                ..CacheEntry::default()
            },
        };
        Some(entry)
    }

    /// Plans the statement with parameters in place of the `varying` literals. Returns `None` if that would change its
    /// meaning, as it would for `ORDER BY 1`.
    fn plan_parameterized(
        sql: &str,
        varying: &[Literal],
        instance: &StatementPlan,
        Analysis { catalog, session_snapshot, .. }: &Analysis,
        scope: CacheScope<'_>,
    ) -> Option<StatementPlan> {
        let PlanKind::Query(instance) = &instance.kind else { return None };

        let declared = Vec::from_iter(varying.iter().map(|literal| literal.literal_type(sql)));
        let template =
            QueryStatement::analyze(&parameterized_sql(sql, varying), catalog, &declared, session_snapshot).ok()?;
        let types = &template.parameter_types;
        if template.has_domain_parameters || !types.iter().all(|pg_type| is_parameterizable_type(*pg_type)) {
            return None;
        }

        // The template is safe only if these values turn it back into the original statement.
        let values = template.parameters(&scope.parse_literals(sql, varying.iter(), types)?).ok()?;
        if !template.equals_after_binding_params(&values, instance) {
            return None;
        }
        StatementPlan::query(template, catalog).ok()
    }
}

/// Returns whether a plan may be cached. DO may not: its body is compiled for each run, as in PostgreSQL. Nor may a
/// statement whose analysis raises a warning, which every client must get, reads the clock, or applies rules that add
/// queries.
fn is_cacheable(plan: &StatementPlan, analysis: &Analysis) -> bool {
    if plan.as_of.is_some() || analysis.bytes > MAX_PLAN_BYTES {
        return false;
    }

    match &plan.kind {
        PlanKind::Query(statement) => {
            let is_repeatable = statement.notices.is_empty() && !statement.catalog_lookups.reads_clock;
            is_repeatable && statement.tag != Some("DO") && statement.queries.len() == 1
        }
        PlanKind::Key(_) => true,
        _ => false,
    }
}

/// Returns whether a literal of this type can safely be replaced by a parameter in a cached plan. That excludes types
/// that name catalog objects, like `regclass`, and container types whose text may include `'now'`.
fn is_parameterizable_type(pg_type: PgType) -> bool {
    use pg::oid::{INT4_ARRAY, INT8_ARRAY, TEXT_ARRAY};
    match pg_type.row().category {
        'A' => matches!(pg_type.oid(), INT4_ARRAY | INT8_ARRAY | TEXT_ARRAY),
        // The `typcategory` codes of boolean, date/time, enum, network, numeric, string, timespan and user types.
        category => "BDEINSTU".contains(category) && !pg_type.is_named() && pg_type != PgType::Bpchar,
    }
}

/// Returns `sql` with `$n` in place of these literals.
fn parameterized_sql(sql: &str, literals: &[Literal]) -> String {
    let mut text = String::new();
    let mut copied_until = 0;
    for (number, literal) in (1..).zip(literals) {
        text.extend([&sql[copied_until..literal.start], &format!(" ${number} ")]);
        copied_until = literal.end;
    }
    text + &sql[copied_until..]
}
