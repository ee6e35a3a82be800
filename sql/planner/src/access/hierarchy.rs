//! Plans the scan of a table in FROM, including its partitions or inheritance children (PostgreSQL manual, 5.10 and
//! 5.11).

use std::{
    collections::{BTreeMap, btree_map::Entry},
    rc::Rc,
    sync::Arc,
};

use catalog::{
    Table,
    error::{SqlError, SqlResult},
};
use pg::{
    collation::Collator,
    eval,
    operators::{Strategy, is_same, order_class},
    partition::PartitionBounds,
    tree::{BoolOp, Expr, ExprKind},
};
use table::statistics::{LEAST_ROWS, object::objects_of};

use super::{
    AccessCatalog, Condition, Path, PathRequest, TableRelation,
    ctid_bounds::simplify_ctid_bounds,
    empty_path,
    index::register,
    scan::{StoredTable, extended_estimate},
};
use crate::{
    advice::{PlanMethod, Target},
    cost,
    plan::{
        Append, Branch, Estimate, Node, NodeKind, Project, Pruning, PruningStep, Scalar, ScanColumn, Sort, SortKey,
    },
    predicate::{Predicate, Test, datetime_bounds, operands},
};

/// Plans one table of FROM. The join search may call it repeatedly, with different conditions.
pub(crate) struct TablePlanner {
    shared_properties: SharedScanProperties,
    root: InheritanceNode,
}

/// The properties shared by all partitions or inheritance children of the table.
struct SharedScanProperties {
    relation: TableRelation,
    /// The conditions from row-level security and security barrier views: one non-empty list per security level, in the
    /// order in which they must be tested.
    security_conditions: Vec<Vec<Rc<Condition>>>,
    /// Whether this table is part of a join with a table of at least [`LEAST_ROWS`] rows. If not, the automatically
    /// collected statistics of a small table are ignored.
    is_beside_large_table: bool,
}

enum InheritanceNode {
    Stored(StoredTable),
    /// A table and all tables that inherit from it.
    Inherited(Vec<InheritanceNode>),
    Partitioned(Partitions),
}

struct Partitions {
    bounds: Arc<PartitionBounds>,
    /// The partition key expressions, rewritten to read the scan's registers (value slots).
    keys: Vec<Expr>,
    /// The partitions that some plan has needed so far, by their positions in `bounds`.
    members: BTreeMap<usize, InheritanceNode>,
}

impl TablePlanner {
    /// Prepares a table for planning. Automatically collected statistics of a small table are ignored, unless
    /// `is_beside_large_table` says that the join also includes a large table.
    pub fn new(
        catalog: &mut dyn AccessCatalog,
        relation: TableRelation,
        is_beside_large_table: bool,
    ) -> SqlResult<Self> {
        for (id, _) in &relation.columns {
            catalog.estimator().forget_column(*id);
        }

        let levels = relation.security.iter().map(|level| Condition::split(vec![level.clone()], catalog.estimator()));
        let security = levels.filter(|level| !level.is_empty()).collect();
        let hierarchy = SharedScanProperties { relation, security_conditions: security, is_beside_large_table };

        let TableRelation { table, only, .. } = &hierarchy.relation;
        let root = match table.family.partitioned_by {
            Some(_) if *only => InheritanceNode::Inherited(Vec::new()),
            None if !only && !table.family.children.is_empty() => {
                let mut members = Vec::new();
                for oid in catalog.names().family(table.id) {
                    let table = catalog.table(oid)?;
                    members.push(hierarchy.prepare_member(catalog, table)?);
                }
                InheritanceNode::Inherited(members)
            }
            _ => hierarchy.prepare_member(catalog, Arc::clone(table))?,
        };

        let columns = &hierarchy.relation.columns;
        // Group counts come from the statistics objects of the table that the statement names.
        let extended = match &root {
            InheritanceNode::Stored(stored) => stored.estimate.extended.clone(),
            _ if objects_of(catalog.snapshot(), table.id).next().is_none() => None,
            _ => catalog
                .statistics(table)
                .and_then(|statistics| extended_estimate(catalog, table, &statistics, columns, true)),
        };
        if let (Some((first, _)), Some(extended)) = (columns.first(), extended) {
            catalog.estimator().add_extended(*first, extended);
        }
        Ok(TablePlanner { shared_properties: hierarchy, root })
    }

    /// Returns the table's name in plan advice.
    pub fn target(&self) -> &Target {
        &self.shared_properties.relation.target
    }

    /// Returns whether at most one row satisfies `predicates`.
    pub fn is_unique_for(&self, predicates: &[&Predicate]) -> bool {
        matches!(&self.root, InheritanceNode::Stored(table) if table.is_unique_for(predicates))
    }

    pub fn plan(&mut self, catalog: &mut dyn AccessCatalog, request: PathRequest) -> SqlResult<Path> {
        let SharedScanProperties { relation, .. } = &self.shared_properties;
        let Some(conditions) = simplify_ctid_bounds(relation, request.conditions) else {
            let columns = relation.columns.iter().map(|(id, _)| *id).filter(|id| request.needed.contains(id));
            return Ok(empty_path(columns, request.goal));
        };
        self.shared_properties.plan(catalog, &mut self.root, PathRequest { conditions: &conditions, ..request })
    }
}

impl SharedScanProperties {
    /// Prepares a partition or inheritance child for planning. Its columns are matched to the parent's by name, because
    /// their positions may differ.
    fn prepare_member(&self, catalog: &mut dyn AccessCatalog, table: Table) -> SqlResult<InheritanceNode> {
        let named_table = &self.relation.table;
        let mut columns = self.relation.columns.clone();
        for (_, source) in columns.iter_mut().filter(|_| table.id != named_table.id) {
            if let ScanColumn::Column(at) = source {
                let missing_column = || SqlError::internal("a table lacks a column of its parent");
                *at = table.position(&named_table.columns[*at].name).ok_or_else(missing_column)?;
            }
        }

        if table.family.partitioned_by.is_none() {
            let statistics = catalog.statistics(&table).filter(|candidate| {
                self.is_beside_large_table || !candidate.summary.automatic || candidate.summary.rows >= LEAST_ROWS
            });
            return Ok(InheritanceNode::Stored(StoredTable::new(catalog, table, columns, statistics)));
        }

        let bounds = catalog.names().partition_bounds(table.id)?;
        let bounds = bounds.ok_or_else(|| SqlError::internal("a partitioned table has no partition key"))?;
        let mut keys = bounds.keys.clone();
        for key in &mut keys {
            key.each_mut(0, &mut |expr, _| {
                if let ExprKind::Var(var) = expr.kind {
                    let column = usize::try_from(var.attnum - 1).ok().and_then(|at| table.visible().nth(at));
                    let at = column.map_or(table.columns.len(), |(at, _)| at);
                    *expr = eval::column(register(&columns, at), expr.ty, expr.typmod);
                }
                false
            });
        }
        Ok(InheritanceNode::Partitioned(Partitions { bounds, keys, members: BTreeMap::new() }))
    }

    fn plan(
        &self,
        catalog: &mut dyn AccessCatalog,
        member: &mut InheritanceNode,
        request: PathRequest,
    ) -> SqlResult<Path> {
        catalog.check_interrupts()?;
        match member {
            InheritanceNode::Stored(table) => {
                Ok(table.plan(catalog, &self.relation, &self.security_conditions, request))
            }
            InheritanceNode::Inherited(members) => {
                let paths = members.iter_mut().map(|member| self.plan(catalog, member, request));
                Ok(self.append(paths.collect::<SqlResult<_>>()?, None, false, request))
            }
            InheritanceNode::Partitioned(partitions) => self.plan_partitions(catalog, partitions, request),
        }
    }

    fn plan_partitions(
        &self,
        catalog: &mut dyn AccessCatalog,
        partitions: &mut Partitions,
        request: PathRequest,
    ) -> SqlResult<Path> {
        let Partitions { bounds, keys, members } = partitions;

        let prunes = !catalog.constraints().steering.disables(PlanMethod::PartitionPruning);
        let conditions = self
            .security_conditions
            .iter()
            .flatten()
            .chain(request.conditions)
            .filter(|condition| prunes && !condition.is_volatile);
        let reads_row = |expr: &Expr| {
            catalog.estimator().reads(expr, |id| self.relation.columns.iter().any(|column| column.0 == id))
        };
        let steps = conditions
            .flat_map(|condition| pruning_steps(condition.expr(), (&keys[..], &bounds.collators[..]), &reads_row))
            .collect();
        let mut pruning = Pruning { bounds: Arc::clone(bounds), steps, branches: Vec::new() };
        pruning.branches = pruning.prune_by_constants()?;

        let key_order = request.goal.order.first().filter(|(expr, order)| {
            let is_key = is_same(expr, &keys[0]) && order_class(expr.ty) == order_class(keys[0].ty);
            is_key
                && order.collator == bounds.collators[0]
                && order.is_encodable()
                && pruning.branches.iter().all(|at| bounds.is_key_range(*at))
        });
        if key_order.is_some_and(|(_, order)| order.descending) {
            pruning.branches.reverse();
        }

        let mut paths = Vec::new();
        for at in pruning.branches.iter().copied() {
            let member = match members.entry(at) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(place) => {
                    let table = catalog.table(bounds.partitions[at])?;
                    place.insert(self.prepare_member(catalog, table)?)
                }
            };
            paths.push(self.plan(catalog, member, request)?);
        }

        let pruning =
            Some(pruning).filter(|pruning| pruning.scalars().iter().any(|value| value.expr().as_const().is_none()));
        Ok(self.append(paths, pruning, key_order.is_some(), request))
    }

    /// Combines the paths of the partitions or children in an Append node. `is_in_order` means that the partitions are
    /// listed in the wanted sort order, so their rows can be concatenated instead of merged.
    fn append(&self, mut paths: Vec<Path>, pruning: Option<Pruning>, is_in_order: bool, request: PathRequest) -> Path {
        let mut columns =
            Vec::from_iter(self.relation.columns.iter().map(|(id, _)| *id).filter(|id| request.needed.contains(id)));
        if paths.len() <= 1 {
            return paths.pop().unwrap_or_else(|| empty_path(columns, request.goal));
        }

        let mut merge_keys = request.goal.sort_keys(request.needed);
        if let Some(key) = add_distance_key(&mut paths) {
            columns.push(key.column);
            merge_keys = vec![key];
        }
        merge_keys.truncate(paths.iter().map(|path| path.presorted).max().unwrap_or(0));
        let presorted = merge_keys.len();

        let branches = Vec::from_iter(paths.into_iter().map(|Path { mut node, presorted }| {
            if presorted < merge_keys.len() {
                let estimate = cost::sort(node.estimate, request.goal.rows);
                node = Node::new(NodeKind::Sort(Sort { input: node, keys: merge_keys.clone(), presorted }), estimate);
            }
            Branch { node, columns: columns.clone() }
        }));
        if is_in_order {
            merge_keys.clear();
        }

        let share = pruning.as_ref().map_or(1.0, unpruned_fraction);
        let sum =
            |part: fn(&Estimate) -> f64| share * branches.iter().map(|branch| part(&branch.node.estimate)).sum::<f64>();
        let first = branches[0].node.estimate;
        let total = sum(|estimate| estimate.total);
        let startup = if merge_keys.is_empty() { first.startup.min(total) } else { sum(|estimate| estimate.startup) };
        let estimate =
            Estimate { rows: cost::clamp_rows(sum(|estimate| estimate.rows)), width: first.width, startup, total };
        Path {
            node: Node::new(NodeKind::Append(Append { branches, columns, merge_keys, pruning }), estimate),
            presorted,
        }
    }
}

/// If some of `paths` search an index by distance, returns that distance as the key by which to merge them. Each path
/// whose scan does not assign the distance is made to compute it.
fn add_distance_key(paths: &mut [Path]) -> Option<SortKey> {
    let distance = paths.iter().find_map(|path| path.node.distance_key())?.clone();
    for path in paths.iter_mut().filter(|path| path.node.distance_key().is_none_or(|key| !key.is_assigned)) {
        let input = path.node.clone();
        let columns = vec![(distance.column, Scalar::new(distance.expr.clone()))];
        path.node = Node::new(NodeKind::Project(Project { input, columns }), path.node.estimate);
    }
    Some(SortKey { column: distance.column, order: eval::SortOrder::ascending(pg::oid::FLOAT8) })
}

/// Returns the expected fraction of branches that survive run-time pruning.
fn unpruned_fraction(pruning: &Pruning) -> f64 {
    let has = |test: fn(Strategy) -> bool| {
        pruning.steps.iter().any(|step| match step {
            PruningStep::Compare(0, strategy, _) | PruningStep::Datetime(0, strategy, _) => test(*strategy),
            _ => false,
        })
    };

    if has(Strategy::is_lower_bound) && has(Strategy::is_upper_bound) {
        1.0 / pruning.branches.len() as f64
    } else {
        1.0
    }
}

/// The expressions of a partition key, and their collators.
type PartitionKeys<'a> = (&'a [Expr], &'a [Option<Collator>]);

/// Returns whether `predicate` tests the partition key `key` in the order of the partitions, which is that of
/// `collator`. Texts with equal bytes are equal in any order.
fn tests_partition_key(predicate: &Predicate, key: &Expr, collator: Option<Collator>) -> bool {
    match Collator::of_key(predicate.subject) {
        Some((texts, key_collator)) => {
            Some(key_collator) == collator && is_same(texts, key) && order_class(texts.ty) == order_class(key.ty)
        }
        None => {
            predicate.is_about(key)
                && (collator.is_none() || predicate.is_list() || matches!(predicate.test, Test::IsNull(_)))
        }
    }
}

/// Returns the pruning steps that a condition implies for the partition `keys`.
fn pruning_steps(condition: &Expr, keys: PartitionKeys, reads_row: &dyn Fn(&Expr) -> bool) -> Vec<PruningStep> {
    if let ExprKind::Bool(BoolOp::Or, arms) = &condition.kind {
        let steps = |arm| {
            Vec::from_iter(
                operands(BoolOp::And, arm).into_iter().flat_map(|operand| pruning_steps(operand, keys, reads_row)),
            )
        };
        let arms = Vec::from_iter(arms.iter().map(steps));
        if arms.iter().any(Vec::is_empty) {
            return Vec::new();
        }
        return vec![PruningStep::Or(arms)];
    }

    let Some(predicate) = Predicate::of(condition, reads_row) else { return Vec::new() };
    let is_tested = |(key, collator): (&Expr, &Option<Collator>)| tests_partition_key(&predicate, key, *collator);
    let Some(key) = keys.0.iter().zip(keys.1).position(is_tested) else { return Vec::new() };

    let compare = |strategy, value: &Expr| vec![PruningStep::Compare(key, strategy, Scalar::new(value.clone()))];
    match predicate.test {
        Test::Compare(strategy, value) => compare(strategy, value),
        Test::CompareAcross(strategy, value) => datetime_bounds(strategy, value, predicate.class)
            .map(|(side, value)| PruningStep::Datetime(key, side, Scalar::new(value)))
            .collect(),
        Test::OneOf(values) => {
            vec![PruningStep::Or(values.into_iter().map(|value| compare(Strategy::Equal, value)).collect())]
        }
        Test::ElementOf(array) => vec![PruningStep::Elements(key, Scalar::new(array.clone()))],
        Test::IsNull(is_null) => vec![PruningStep::IsNull(key, is_null)],
        Test::Operator(..) => Vec::new(),
    }
}
