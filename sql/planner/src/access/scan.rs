//! Chooses the cheapest way to scan one stored table: by primary key, by a secondary index or by several indexes.

use std::{rc::Rc, sync::Arc};

use catalog::Table;
use pg::eval::implication::implies;
use pg::{
    Value,
    eval::{SortOrder, as_column},
    operators::first_characters,
    tree::{BoolOp, Expr},
};
use table::statistics::{LEAST_ROWS, TableStatistics};

use super::{
    AccessCatalog, Condition, Path, PathRequest, TableRelation,
    bounds::{IndexClause, IndexMatch, contains_by_address},
    index::{self, Index, IndexOrder, InvertedIndex},
    key_set::KeySetPath,
    nearest,
};
use crate::{
    cost::{self, BYTE, ExtendedEstimate, GET, ROUND_TRIP, SCAN_ROW, SEEK, TableEstimate},
    plan::{
        Access, ColumnId, Estimate, IndexBounds, IndexScan, KeySet, NearestScan, Node, NodeKind, Project, Scalar, Scan,
        ScanColumn, Sort, SortKey,
    },
    predicate::{Predicate, has_parameter, operands},
};

/// A cost added to unbounded scans, so that a usable index wins even on a table that is small now but may grow.
const FULL_SCAN_PENALTY: f64 = 2.5 * ROUND_TRIP;
/// Matching rows tend to cluster, so a filtered scan usually finds its first match later than an even spread suggests.
/// To model that, this fraction of the cost of reading the non-matching rows counts as startup cost.
const CLUSTERING: f64 = 0.002;
/// The assumed size of a secondary index entry, in bytes.
const ENTRY_BYTES: f64 = 40.0;
/// A leakproof condition may be tested before the row-level security conditions if it costs less than this many
/// operator calls, as in PostgreSQL.
const CHEAP_CALLS: u64 = 10;
/// Up to this many rows, sorting the keys that an index has found costs next to nothing beside fetching the rows.
const FEW_ROWS: f64 = 1000.0;
/// From this many rows on, it pays to fetch the rows that an index has found in key order.
const MANY_ROWS: f64 = 10_000.0;
/// The cost of such a fetch, relative to one in random order. Neighbouring rows share blocks and requests.
const SORTED_FETCH_SHARE: f64 = 0.8;

/// The planner's view of one scanned table or leaf partition: its columns, indexes and estimates.
pub(super) struct StoredTable {
    pub table: Table,
    pub columns: Vec<(ColumnId, ScanColumn)>,
    pub estimate: TableEstimate,
    pub indexes: Vec<Index>,
    pub inverted: Vec<InvertedIndex>,
}

/// Chooses the cheapest way to scan one table, for one set of conditions and one wanted sort order.
#[derive(Clone)]
pub(super) struct ScanPlanner<'a> {
    pub table: &'a StoredTable,
    pub catalog: &'a dyn AccessCatalog,
    pub request: PathRequest<'a>,
    /// All conditions, in the order in which they are tested.
    pub conditions: Vec<&'a Condition>,
    /// The conditions that an index may enforce.
    pub clauses: Vec<IndexClause<'a>>,
    /// The estimated number of rows that satisfy all conditions.
    pub rows: f64,
    /// The result of [`ScanPlanner::rows_for`] for all conditions, if it was computed.
    pub rows_for_all: Option<f64>,
    /// Whether estimates may use the table's sample. Not under row security, where they could reveal hidden rows.
    pub may_sample: bool,
    /// Whether a scan skips fetching the rows if its index has all needed columns.
    pub allows_index_only: bool,
}

pub(super) struct ScanCandidate<'a> {
    pub access: Access,
    filter: Vec<&'a Condition>,
    pub estimate: Estimate,
    pub order: IndexOrder,
}

impl ScanCandidate<'_> {
    pub fn is_single_row(&self) -> bool {
        matches!(&self.access, Access::Index(scan) if scan.bounds.is_single_row())
    }
}

impl StoredTable {
    pub fn new(
        catalog: &dyn AccessCatalog,
        table: Table,
        columns: Vec<(ColumnId, ScanColumn)>,
        statistics: Option<Arc<TableStatistics>>,
    ) -> Self {
        let (mut indexes, inverted) = index::usable_indexes(&table, &columns, catalog.runtime());
        for index in &mut indexes {
            index.has_dead_rows = catalog.has_dead_rows();
        }

        let extended =
            statistics.as_ref().and_then(|statistics| extended_estimate(catalog, &table, statistics, &columns, false));
        let mut estimate = TableEstimate::new(&table, statistics, &columns, catalog.estimator());
        estimate.extended = extended;
        StoredTable { table, columns, estimate, indexes, inverted }
    }

    /// Returns whether at most one row satisfies `predicates`.
    pub fn is_unique_for(&self, predicates: &[&Predicate]) -> bool {
        self.indexes.iter().any(|index| index.predicate.is_none() && index.is_unique_for(predicates))
    }

    /// Returns the cheapest scan for `request`. `security` has the row-level security conditions, one list per level.
    pub fn plan(
        &self,
        catalog: &mut dyn AccessCatalog,
        relation: &TableRelation,
        security: &[Vec<Rc<Condition>>],
        request: PathRequest,
    ) -> Path {
        let mut planner = ScanPlanner::new(self, catalog, security, request);
        let mut indexes = &self.indexes[..];
        if let Some(sample) = &relation.sample {
            let percentage = if let Some(Value::Float4(percentage)) = sample.percentage.expr().as_const() {
                *percentage
            } else {
                10.0
            };
            planner.rows = cost::clamp_rows(planner.rows * f64::from(percentage) / 100.0);
            planner.clauses.clear();
            indexes = &indexes[..1];
        }

        let mut best = planner.cheapest_scan(indexes);
        if relation.sample.is_none() {
            best = planner.restore_table_order(planner.try_vector_scan(best));
            best = planner.avoid_disabled_scan(best, &relation.target);
        }

        let ScanCandidate { mut access, filter, mut estimate, order } = best;
        estimate.width = catalog.estimator().width(planner.needed_columns(&[]).map(|(id, _)| id));
        let scan = Scan {
            table: Arc::clone(&self.table),
            alias: relation.alias.clone(),
            target: relation.target.clone(),
            columns: planner.needed_columns(&filter).collect(),
            depends_on_values: planner.needs_parameter_values(&access),
            filter: planner.filter_of(&mut access, &filter),
            access,
            sample: relation.sample.clone(),
            deferred_columns: None,
        };

        let mut node = Node::new(NodeKind::Scan(scan), estimate);
        if let Some(characters) = order.kept_characters {
            node = add_text_prefix_sort(catalog, node, &request.goal.order[..order.keys], characters);
        }
        Path { node, presorted: order.keys }
    }
}

/// Returns the statistics objects of a table: their data about its own rows, or with `inherited` about those of its
/// descendants too.
pub(super) fn extended_estimate(
    catalog: &dyn AccessCatalog,
    table: &Table,
    statistics: &TableStatistics,
    columns: &[(ColumnId, ScanColumn)],
    inherited: bool,
) -> Option<Rc<ExtendedEstimate>> {
    if statistics.summary.objects.is_empty() {
        return None;
    }

    let objects = statistics.objects(table, catalog.snapshot(), inherited);
    // Decoding the objects may have switched the thread-local catalog of types.
    catalog.runtime().activate();
    ExtendedEstimate::new(objects, &|key| index::bind_to_registers(key, columns)).map(Rc::new)
}

/// Adds an incremental sort above an index scan whose last sort key is a text. It is needed because the index orders
/// that text only by its first `kept_characters` characters.
fn add_text_prefix_sort(
    catalog: &mut dyn AccessCatalog,
    input: Node,
    order: &[(Expr, SortOrder)],
    kept_characters: usize,
) -> Node {
    let Some(((text, text_order), first)) = order.split_last() else { return input };
    let texts = [first_characters(text.clone(), kept_characters), text.clone()].map(|expr| (expr, text_order.clone()));

    let mut columns = Vec::with_capacity(order.len() + 1);
    let mut keys = Vec::with_capacity(order.len() + 1);
    for (expr, order) in first.iter().cloned().chain(texts) {
        let column = catalog.new_column(expr.ty);
        columns.push((column, Scalar::new(expr)));
        keys.push(SortKey { column, order });
    }

    let estimate = input.estimate;
    let input = Node::new(NodeKind::Project(Project { input, columns }), estimate);
    Node::new(NodeKind::Sort(Sort { input, keys, presorted: order.len() }), cost::incremental_sort(estimate))
}

impl<'a> ScanPlanner<'a> {
    fn new(
        table: &'a StoredTable,
        catalog: &'a dyn AccessCatalog,
        security: &'a [Vec<Rc<Condition>>],
        request: PathRequest<'a>,
    ) -> Self {
        let reads_row = |expr: &Expr| table.estimate.is_read_by(expr, catalog.estimator());
        let mut ranked = Vec::new();
        let mut clauses = Vec::new();
        for (level, conditions) in security.iter().map(Vec::as_slice).chain([request.conditions]).enumerate() {
            for condition in conditions {
                let is_safe = level == 0 || (!condition.is_volatile && condition.is_leakproof(&reads_row));
                if is_safe && !condition.is_volatile {
                    clauses.push(IndexClause::new(condition.expr(), &reads_row));
                }
                ranked.push((if is_safe && condition.calls() < CHEAP_CALLS { 0 } else { level }, &**condition));
            }
        }

        ranked.sort_by_key(|(level, condition)| (*level, condition.calls()));
        let conditions = Vec::from_iter(ranked.into_iter().map(|(_, condition)| condition));

        let mut this = ScanPlanner {
            table,
            catalog,
            request,
            conditions,
            clauses,
            rows: 1.0,
            rows_for_all: None,
            may_sample: false,
            allows_index_only: true,
        };
        if !table.is_unique_for(&this.predicates()) {
            this.may_sample = security.is_empty();
            this.rows = this.rows_for(&Vec::from_iter(this.conditions.iter().map(|condition| condition.expr())));
            this.rows_for_all = Some(this.rows);
        }
        this
    }

    fn predicates(&self) -> Vec<&Predicate<'a>> {
        self.clauses.iter().filter_map(|clause| clause.predicate.as_ref()).collect()
    }

    pub fn reads_row(&self, expr: &Expr) -> bool {
        self.table.estimate.is_read_by(expr, self.catalog.estimator())
    }

    /// Returns the estimated number of rows that satisfy `conditions`.
    pub fn rows_for(&self, conditions: &[&Expr]) -> f64 {
        let is_all = conditions.len() == self.conditions.len()
            && conditions.iter().zip(&self.conditions).all(|(expr, condition)| std::ptr::eq(*expr, condition.expr()));
        if let Some(rows) = self.rows_for_all.filter(|_| is_all) {
            return rows;
        }

        let estimate = &self.table.estimate;
        let runtime = self.may_sample.then(|| self.catalog.runtime());
        cost::clamp_rows(estimate.rows * estimate.selectivity(conditions, self.catalog.estimator(), runtime))
    }

    /// Returns whether the partial index `predicate` follows from the scan's conditions and `clauses`, so that the
    /// index contains every wanted row. Always true for an index without a predicate.
    pub fn has_all_rows(&self, predicate: Option<&Expr>, clauses: &[IndexClause]) -> bool {
        predicate.is_none_or(|predicate| {
            let stable_conditions =
                self.conditions.iter().filter(|condition| !condition.is_volatile).map(|condition| condition.expr());
            let premises = Vec::from_iter(stable_conditions.chain(clauses.iter().map(|clause| clause.expr)));
            implies(&premises, predicate, &|expr| self.reads_row(expr))
        })
    }

    /// Returns the estimated number of index entries within the bounds `index_match`, and the cost of reading them.
    /// The cost excludes network round trips.
    pub fn entries(&self, index: &Index, index_match: &IndexMatch) -> (f64, f64) {
        let bytes = if index.codec.is_some() { ENTRY_BYTES } else { self.table.estimate.row_bytes };
        if index_match.is_whole_key {
            return (index_match.spans, index_match.spans * (GET + bytes * BYTE));
        }
        let partial = index.predicate.iter().flat_map(|predicate| operands(BoolOp::And, predicate));
        let entries = self.rows_for(&Vec::from_iter(index_match.used.iter().copied().chain(partial)));
        let seeks = if index_match.has_equality() {
            index_match.spans
        } else {
            index_match.spans * f64::from(index.shards.count().max(1))
        };
        (entries, seeks * SEEK + entries * (SCAN_ROW + bytes * BYTE))
    }

    /// Returns the cost of reading one row by its key.
    pub fn fetch_cost(&self) -> f64 {
        GET + self.table.estimate.row_bytes * BYTE
    }

    /// Returns the cost of reading one row of `set`. Many rows are cheaper in key order, and more so as a range.
    fn sorted_fetch_cost(&self, set: &KeySetPath) -> f64 {
        if set.rows < MANY_ROWS {
            return self.fetch_cost();
        }

        let estimate = &self.table.estimate;
        let cost = self.fetch_cost() * SORTED_FETCH_SHARE;
        if !self.may_sample || !KeySet::may_read_ranges(&self.table.table) {
            return cost;
        }

        let density = estimate.density(&set.used_conditions, self.catalog.estimator(), self.catalog.runtime());
        match density.filter(|density| density * KeySet::MAX_ROWS_PER_KEY as f64 >= 1.0) {
            Some(density) => cost.min((SCAN_ROW + estimate.row_bytes * BYTE) / density),
            None => cost,
        }
    }

    /// Returns the columns that a scan with this filter must decode.
    fn needed_columns(&self, filter: &[&Condition]) -> impl Iterator<Item = (ColumnId, ScanColumn)> {
        let is_read = move |id: &ColumnId| {
            self.request.needed.contains(id) || filter.iter().any(|condition| condition.columns.contains(id))
        };
        self.table.columns.iter().copied().filter(move |(id, _)| is_read(id))
    }

    /// Returns whether `access` scans a large table without an index equality, although knowing the parameter values
    /// might allow one. A generic plan is then risky; see [`Scan::depends_on_values`].
    fn needs_parameter_values(&self, access: &Access) -> bool {
        let has_index = |clause: &IndexClause| {
            let Some(list_predicate) =
                clause.predicate.as_ref().filter(|candidate| candidate.is_list() && has_parameter(clause.expr))
            else {
                return false;
            };
            let reads_subject = |predicate: &Expr| {
                self.catalog.estimator().reads(predicate, |id| as_column(list_predicate.subject) == Some(id))
            };
            self.table
                .indexes
                .iter()
                .any(|index| index.keys[0].is_tested_by(list_predicate) || index.predicate.iter().any(reads_subject))
        };

        self.table.estimate.rows > LEAST_ROWS as f64
            && matches!(access, Access::Index(scan) if scan.bounds.equal.is_empty())
            && self.clauses.iter().any(has_index)
    }

    /// Returns the cheapest scan over `indexes`, whose first element must be the primary key.
    fn cheapest_scan(&self, indexes: &[Index]) -> ScanCandidate<'a> {
        let primary = self.index_scan(&indexes[0], IndexMatch::new(&indexes[0], &self.clauses));
        if primary.is_single_row() {
            return primary;
        }

        // A lookup by a unique key wins, whatever the statistics say about other conditions.
        let rank = |candidate: &ScanCandidate| {
            let cost = self.request.goal.cost(candidate.estimate, candidate.order.keys, self.catalog.estimator());
            let cost = if self.is_preferred_to_primary(candidate, &primary) { cost - FULL_SCAN_PENALTY } else { cost };
            (!candidate.is_single_row(), cost)
        };
        let better =
            |best: ScanCandidate<'a>, other: ScanCandidate<'a>| if rank(&other) < rank(&best) { other } else { best };

        let best = indexes[1..].iter().filter_map(|index| self.secondary_scan(index)).reduce(&better);
        if best.as_ref().is_some_and(ScanCandidate::is_single_row) {
            return best.unwrap_or(primary);
        }

        let best = best.into_iter().chain(self.key_set_scan()).reduce(&better);
        best.filter(|best| rank(best) < rank(&primary)).unwrap_or(primary)
    }

    /// Returns the search of a vector index if that is cheaper than `exact` with a sort, and otherwise `exact`.
    fn try_vector_scan(&self, exact: ScanCandidate<'a>) -> ScanCandidate<'a> {
        let goal = self.request.goal;
        let estimator = self.catalog.estimator();
        let test_cost = self.conditions.iter().map(|condition| condition.cost).sum();
        let Some((scan, estimate)) = self.nearest_scan(goal, self.rows, test_cost) else { return exact };

        let exact_cost = goal.cost(exact.estimate, exact.order.keys, estimator) + nearest::saved_cost(&scan, self.rows);
        // Distances rarely tie, so further sort keys cost next to nothing.
        if exact_cost <= cost::for_rows(estimate, goal.rows) {
            return exact;
        }
        self.nearest_candidate(scan, estimate)
    }

    pub fn nearest_candidate(&self, scan: NearestScan, estimate: Estimate) -> ScanCandidate<'a> {
        let order = IndexOrder { keys: 1, kept_characters: None };
        ScanCandidate { access: Access::Nearest(scan), filter: self.conditions.clone(), estimate, order }
    }

    /// For a consumer that observes ties, makes a small range of a secondary index return its rows in the order of the
    /// table. PostgreSQL's bitmap scan does so too, and the results then do not depend on which indexes exist.
    fn restore_table_order(&self, candidate: ScanCandidate<'a>) -> ScanCandidate<'a> {
        let is_wanted = self.request.goal.observes_ties && self.request.goal.rows.is_none() && self.rows <= FEW_ROWS;
        let Access::Index(scan) = &candidate.access else { return candidate };
        let is_range = scan.bounds.index.is_some() && scan.bounds.equal.is_empty() && !scan.bounds.is_unbounded();
        if !is_wanted || !is_range || scan.is_ordered || scan.is_index_only || !scan.later_bounds.is_empty() {
            return candidate;
        }

        let access = Access::KeySet(KeySet::Index(scan.bounds.clone()));
        ScanCandidate {
            access,
            filter: self.conditions.clone(),
            estimate: candidate.estimate,
            order: IndexOrder::default(),
        }
    }

    /// Returns whether the scan `other` should be favoured over a scan of a primary key prefix, such as a tenant id.
    /// `other` must use the same conditions, and also have more bounds or deliver the order for a LIMIT. One tenant may
    /// have far more rows than the average, and a generic plan must serve that tenant too.
    fn is_preferred_to_primary(&self, other: &ScanCandidate, primary: &ScanCandidate) -> bool {
        let Access::Index(IndexScan { bounds: prefix, .. }) = &primary.access else { return false };
        if prefix.equal.is_empty() || prefix.is_whole_key || self.table.estimate.rows <= LEAST_ROWS as f64 {
            return false;
        }

        let stops_early = self.request.goal.rows.is_some() && other.order.keys > primary.order.keys;
        let is_narrower = |bounds: &IndexBounds| {
            prefix.conditions.iter().all(|condition| bounds.conditions.contains(condition))
                && (stops_early || bounds.conditions.len() > prefix.conditions.len())
        };
        match &other.access {
            Access::Index(scan) => is_narrower(&scan.bounds),
            Access::KeySet(set) => {
                set.leaves().iter().all(|leaf| matches!(leaf, KeySet::Index(index) if is_narrower(index)))
            }
            Access::Nearest(_) => false,
        }
    }

    pub fn secondary_scan(&self, index: &Index) -> Option<ScanCandidate<'a>> {
        if !self.has_all_rows(index.predicate.as_ref(), &[]) {
            return None;
        }

        let index_match = IndexMatch::new(index, &self.clauses);
        let is_narrow = index.predicate.is_some() || !(index_match.used.is_empty() || index_match.may_be_unbounded());
        let is_large = self.table.estimate.rows > LEAST_ROWS as f64;

        // Most indexes are of no use to a statement, which is quicker to see than to cost their scans.
        let may_be_useful = is_narrow
            || !self.request.goal.order.is_empty()
            || (is_large && self.needed_columns(&[]).all(|(_, column)| index.covers(column)))
            || !index_match.of_later_keys(index, &self.clauses).is_empty();
        if !may_be_useful {
            return None;
        }

        let candidate = self.index_scan(index, index_match);
        let is_compact = is_large && matches!(candidate.access, Access::Index(IndexScan { is_index_only: true, .. }));
        let skips = matches!(&candidate.access, Access::Index(scan) if !scan.skip_prefixes.is_empty());
        (is_narrow || is_compact || skips || candidate.order.keys > 0).then_some(candidate)
    }

    pub fn index_scan(&self, index: &Index, mut index_match: IndexMatch) -> ScanCandidate<'a> {
        let is_enforced = |condition: &Condition| {
            let follows = |predicate: &Expr| implies(&[predicate], condition.expr(), &|expr| self.reads_row(expr));
            contains_by_address(&index_match.enforced, condition.expr())
                || (!condition.is_volatile && index.predicate.iter().any(follows))
        };
        let filter = Vec::from_iter(
            self.conditions.iter().copied().filter(|condition| index.needs_recheck() || !is_enforced(condition)),
        );
        let is_index_only = self.allows_index_only
            && index.codec.is_some()
            && !index.needs_recheck()
            && self.needed_columns(&filter).all(|(_, column)| index.covers(column));

        let order = &self.request.goal.order;
        let [forward, backward] = if order.is_empty() {
            [IndexOrder::default(); 2]
        } else {
            let predicates = self.predicates();
            let listed_keys = index_match.listed_keys(index);
            [false, true].map(|is_backward| index.presorted(order, &predicates, listed_keys, is_backward))
        };
        let is_backward = backward.keys > forward.keys;
        index_match.follow_order(index, &order[..forward.keys.max(backward.keys)]);

        let (bounded_entries, bounded_cost) = self.entries(index, &index_match);
        let mut later =
            if index.shards.is_sharded() { Vec::new() } else { index_match.of_later_keys(index, &self.clauses) };
        let skip = later.first().and_then(|first| self.skip_scan(index, &index_match, first));
        if index.codec.is_none() && index_match.used.is_empty() && skip.is_none() {
            later.clear();
        }

        let (entries, mut run) =
            skip.as_ref().map_or((bounded_entries, bounded_cost), |skip| (skip.entries, skip.cost));
        let tested = Vec::from_iter(later.iter().flat_map(|(_, bounds)| bounds.used.iter().copied()));
        let passing_entries = if tested.is_empty() {
            entries
        } else {
            bounded_entries * self.rows_for(&tested) / self.table.estimate.rows
        };

        let mut startup = ROUND_TRIP;
        if index.codec.is_some() && !is_index_only {
            startup = 2.0 * ROUND_TRIP;
            run += passing_entries.max(self.rows) * self.fetch_cost();
        }
        run += entries * filter.iter().map(|condition| condition.cost).sum::<f64>();
        if index_match.is_unbounded() && index.predicate.is_none() && skip.is_none() {
            if filter.is_empty() {
                run += FULL_SCAN_PENALTY;
            } else {
                startup += FULL_SCAN_PENALTY;
            }
        }

        let before_first = run * CLUSTERING * (1.0 - self.rows / entries.max(self.rows));
        let estimate = Estimate { rows: self.rows, width: 0.0, startup: startup + before_first, total: startup + run };

        let later_bounds = later.into_iter().map(|(at, bounds)| (at, bounds.into_later_bounds(index, at))).collect();
        let bounds = index_match.into_bounds(index);
        let is_ordered = forward.keys.max(backward.keys) > 0;
        let skip_prefixes = skip.map(|skip| skip.prefixes).unwrap_or_default();
        let scan = IndexScan { bounds, later_bounds, skip_prefixes, is_ordered, is_backward, is_index_only };
        ScanCandidate {
            access: Access::Index(scan),
            filter,
            estimate,
            order: if is_backward { backward } else { forward },
        }
    }

    pub fn key_set_scan(&self) -> Option<ScanCandidate<'a>> {
        let set = self.cheapest_key_set()?;
        let tests = self.conditions.iter().map(|condition| condition.cost).sum::<f64>();
        let startup = 2.0 * ROUND_TRIP + set.cost;
        let total = startup + set.rows.max(self.rows) * (self.sorted_fetch_cost(&set) + tests);
        let estimate = Estimate { rows: self.rows, width: 0.0, startup, total };
        Some(ScanCandidate {
            access: Access::KeySet(set.set),
            filter: self.conditions.clone(),
            estimate,
            order: IndexOrder::default(),
        })
    }
}
