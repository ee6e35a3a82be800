//! Flattens a join tree into lists of relations that may be joined in any order. A list can be nested in another.

use std::rc::Rc;

use catalog::error::SqlResult;
use pg::{
    eval::as_column,
    operators::order_class,
    stack::{MAX_DEPTH, RELATION_LEVELS, too_deep},
    tree::Expr,
};
use table::statistics::LEAST_ROWS;

use super::{DerivedRelation, DerivedSource, JoinHost, JoinTree, build, search};
use crate::{
    access::{self, Condition, Path, PathGoal, PathRequest, TablePlanner},
    advice::Target,
    columns::Columns,
    cost::{self, Estimator},
    expression::has_subplan,
    plan::{ColumnId, Estimate, JoinType, Node, NodeKind, Project, Scalar, SystemScan, Values},
    predicate::{Predicate, Test},
};

/// A unit of join ordering: a table, a subquery, or a nested join that is planned as a whole.
pub(super) struct Relation {
    source: RelationSource,
    /// The columns that the relation produces.
    pub columns: Columns,
    /// The columns from outside that the relation reads, such as LATERAL references.
    pub outer_columns: Columns,
    pub is_volatile: bool,
}

enum RelationSource {
    Table(Box<TablePlanner>),
    System(SystemScan),
    Derived(DerivedRelation),
    List(JoinList),
    Full(Box<[Relation; 2]>, Vec<Rc<Condition>>),
    Project(Box<Relation>, Vec<(ColumnId, Expr)>),
}

/// Relations that may be joined in any valid order. The first one is never the right side of an outer join.
#[derive(Default)]
pub(super) struct JoinList {
    pub items: Vec<JoinItem>,
    /// The conditions of WHERE and of the inner joins' ON clauses.
    pub conditions: Vec<Rc<Condition>>,
}

pub(super) struct JoinItem {
    pub relation: Relation,
    /// How the relation is joined to the others: by an inner, left, semi or anti join.
    pub join_type: JoinType,
    /// The ON conditions of an outer, semi or anti join; empty for an inner-joined item.
    pub on: Vec<Rc<Condition>>,
}

struct JoinTreeFlattener<'a> {
    host: &'a mut dyn JoinHost,
    has_large_table: bool,
}

pub(super) fn flatten_join_tree(host: &mut dyn JoinHost, tree: JoinTree) -> SqlResult<Relation> {
    let has_large_table = has_large_table(host, &tree);
    JoinTreeFlattener { host, has_large_table }.relation(tree)
}

fn has_large_table(host: &mut dyn JoinHost, tree: &JoinTree) -> bool {
    match tree {
        JoinTree::Table(relation) => {
            host.statistics(&relation.table).is_some_and(|statistics| statistics.summary.rows >= LEAST_ROWS)
        }
        JoinTree::System(_) | JoinTree::Derived(_) => false,
        JoinTree::Inner { items, .. } => items.iter().any(|item| has_large_table(host, item)),
        JoinTree::Outer { left, right, .. } => has_large_table(host, left) || has_large_table(host, right),
        JoinTree::Project { input, .. } => has_large_table(host, input),
    }
}

impl JoinTreeFlattener<'_> {
    fn relation(&mut self, tree: JoinTree) -> SqlResult<Relation> {
        let mut list = JoinList::default();
        self.add(tree, &mut list)?;
        Ok(Relation::from_list(list))
    }

    fn add(&mut self, tree: JoinTree, list: &mut JoinList) -> SqlResult<()> {
        self.host.check_interrupts()?;

        // Each item is a level of the plan. Pulled-up subqueries make the list longer than any that the analyser saw.
        if list.items.len() * RELATION_LEVELS > MAX_DEPTH {
            return Err(too_deep().into());
        }

        let relation = match tree {
            JoinTree::Inner { items, conditions } => {
                if items.is_empty() {
                    self.add(one_row(), list)?;
                }
                for item in items {
                    self.add(item, list)?;
                }
                list.conditions.extend(self.split_conditions(conditions));
                return Ok(());
            }
            JoinTree::Outer { join_type: JoinType::Full, left, right, conditions } => {
                let sides = [self.relation(*left)?, self.relation(*right)?];
                let on = self.split_conditions(conditions);
                ColumnFootprint::from_parts(&sides, &on).into_relation(RelationSource::Full(Box::new(sides), on))
            }
            JoinTree::Outer { join_type, left, right, conditions } => {
                self.add(*left, list)?;
                list.items.push(self.right_side(join_type, *right, conditions)?);
                return Ok(());
            }
            JoinTree::Project { input, columns } => {
                let input = self.relation(*input)?;
                let exprs =
                    Vec::from_iter(columns.iter().map(|(_, expr)| Condition::new(expr.clone(), self.host.estimator())));
                let mut footprint = ColumnFootprint::from_parts([&input], &exprs);
                footprint.columns.extend(columns.iter().map(|(id, _)| *id));
                footprint.into_relation(RelationSource::Project(Box::new(input), columns))
            }
            JoinTree::Table(table) => {
                let sample =
                    table.sample.iter().flat_map(|sample| [&sample.percentage].into_iter().chain(&sample.seed));
                let exprs = Vec::from_iter(sample.map(Scalar::expr).chain(&table.security).cloned());
                let mut footprint = ColumnFootprint::from_parts([], &self.split_conditions(exprs));
                footprint.columns.extend(table.columns.iter().map(|(id, _)| *id));
                footprint.is_volatile |= table.sample.is_some();
                footprint.into_relation(RelationSource::Table(Box::new(TablePlanner::new(
                    self.host,
                    table,
                    self.has_large_table,
                )?)))
            }
            JoinTree::System(scan) => {
                access::system::register_estimates(&scan, self.host.estimator());
                let columns = scan.columns.iter().map(|(id, _)| *id).collect();
                ColumnFootprint { columns, ..ColumnFootprint::default() }.into_relation(RelationSource::System(scan))
            }
            JoinTree::Derived(derived) => {
                let [columns, read] =
                    [&derived.columns, &derived.outer_columns].map(|all| all.iter().copied().collect());
                ColumnFootprint { columns, read_columns: read, is_volatile: derived.is_volatile }
                    .into_relation(RelationSource::Derived(derived))
            }
        };

        list.items.push(JoinItem { relation, join_type: JoinType::Inner, on: Vec::new() });
        Ok(())
    }

    fn split_conditions(&self, conditions: Vec<Expr>) -> Vec<Rc<Condition>> {
        Condition::split(conditions, self.host.estimator())
    }

    /// Builds the item for the right side of an outer, semi or anti join. That side's own non-volatile filter
    /// conditions are moved into the ON clause. The result is the same, and a correlated equality can then serve as a
    /// hash key.
    fn right_side(&mut self, join_type: JoinType, tree: JoinTree, on: Vec<Expr>) -> SqlResult<JoinItem> {
        let mut list = JoinList::default();
        self.add(tree, &mut list)?;
        let on = list
            .conditions
            .extract_if(.., |condition| !condition.is_volatile)
            .chain(self.split_conditions(on))
            .collect();

        let is_plain = list.items.len() == 1 && list.conditions.is_empty();
        let relation = if is_plain { list.items.remove(0).relation } else { Relation::from_list(list) };
        Ok(JoinItem { relation, join_type, on })
    }
}

fn one_row() -> JoinTree {
    let values = NodeKind::Values(Values { columns: Vec::new(), rows: vec![Vec::new()] });
    JoinTree::Derived(DerivedRelation {
        source: DerivedSource::Node(Node::new(values, Estimate { rows: 1.0, total: cost::ROW, ..Estimate::default() })),
        target: None,
        columns: Vec::new(),
        outer_columns: Vec::new(),
        is_volatile: false,
        unique_keys: vec![Vec::new()],
    })
}

/// The columns that a relation or nested join produces, and the columns that its expressions read.
#[derive(Default)]
struct ColumnFootprint {
    columns: Columns,
    read_columns: Columns,
    is_volatile: bool,
}

impl ColumnFootprint {
    fn from_parts<'a>(
        parts: impl IntoIterator<Item = &'a Relation>,
        exprs: impl IntoIterator<Item = &'a Rc<Condition>>,
    ) -> Self {
        let mut this = ColumnFootprint::default();
        for part in parts {
            this.columns.extend(&part.columns);
            this.read_columns.extend(&part.outer_columns);
            this.is_volatile |= part.is_volatile;
        }
        for expr in exprs {
            this.read_columns.extend(&expr.columns);
            this.is_volatile |= expr.is_volatile;
        }
        this
    }

    fn into_relation(self, source: RelationSource) -> Relation {
        Relation {
            source,
            outer_columns: &self.read_columns - &self.columns,
            columns: self.columns,
            is_volatile: self.is_volatile,
        }
    }
}

impl Relation {
    fn from_list(list: JoinList) -> Self {
        let conditions = list.items.iter().flat_map(|item| &item.on).chain(&list.conditions);
        ColumnFootprint::from_parts(list.items.iter().map(|item| &item.relation), conditions)
            .into_relation(RelationSource::List(list))
    }

    /// Returns whether this is a stored or system table. Unlike a subquery or nested join, a table is cheap to replan.
    pub fn is_table(&self) -> bool {
        matches!(self.source, RelationSource::Table(_) | RelationSource::System(_))
    }

    /// Returns the relation's name in plan advice, if it is one FROM item.
    fn target(&self) -> Option<&Target> {
        match &self.source {
            RelationSource::Table(table) => Some(table.target()),
            RelationSource::System(scan) => Some(&scan.target),
            RelationSource::Derived(derived) => derived.target.as_ref(),
            RelationSource::List(_) | RelationSource::Full(..) | RelationSource::Project(..) => None,
        }
    }

    /// Returns the names in plan advice of the FROM items that the relation joins.
    pub fn targets(&self) -> Vec<Target> {
        match &self.source {
            RelationSource::List(list) => list.items.iter().flat_map(|item| item.relation.targets()).collect(),
            RelationSource::Full(sides, _) => sides.iter().flat_map(Relation::targets).collect(),
            RelationSource::Project(input, _) => input.targets(),
            _ => Vec::from_iter(self.target().cloned()),
        }
    }

    /// Returns whether asking for a sort order or a row limit (a `PathGoal`) can change the relation's plan.
    pub fn follows_goals(&self) -> bool {
        match &self.source {
            RelationSource::Derived(derived) => matches!(derived.source, DerivedSource::Subquery { .. }),
            other => !matches!(other, RelationSource::System(_) | RelationSource::Full(..)),
        }
    }

    /// Returns whether pushing `condition` down may let a plan read less than the whole relation.
    pub fn can_use(&self, condition: &Condition) -> bool {
        let is_repeatable = !condition.is_volatile && !self.is_volatile;
        is_repeatable
            && !condition.columns.is_disjoint(&self.columns)
            && self.can_evaluate(condition)
            && self.accepts_pushdown(condition)
    }

    /// Returns whether a join condition may be pushed down into the subqueries of this relation. That is allowed only
    /// for a plain comparison on one of a subquery's `pushable` columns. Other conditions might distinguish values that
    /// GROUP BY treats as equal, or fail on a row that the subquery filters out.
    fn accepts_pushdown(&self, condition: &Condition) -> bool {
        match &self.source {
            _ if condition.columns.is_disjoint(&self.columns) => true,
            RelationSource::Derived(DerivedRelation { source: DerivedSource::Subquery { pushable, .. }, .. }) => {
                let reads_row = |expr: &Expr| {
                    has_subplan(expr)
                        || expr.find(0, &mut |part, _| as_column(part).filter(|id| self.columns.contains(id))).is_some()
                };
                Predicate::of(condition.expr(), &reads_row).is_some_and(|predicate| {
                    as_column(predicate.subject).is_some_and(|id| pushable.contains(&id))
                        && predicate.class == order_class(predicate.subject.ty)
                        && !matches!(predicate.test, Test::Operator(..))
                })
            }
            RelationSource::List(list) => list.items.iter().all(|item| item.relation.accepts_pushdown(condition)),
            RelationSource::Project(input, _) => input.accepts_pushdown(condition),
            _ => true,
        }
    }

    /// Returns whether the relation's own plan can test `condition`, so that no Filter node is needed above it.
    fn can_evaluate(&self, condition: &Condition) -> bool {
        match &self.source {
            RelationSource::Table(_) | RelationSource::System(_) | RelationSource::List(_) => true,
            RelationSource::Derived(derived) => !matches!(derived.source, DerivedSource::Node(_)),
            RelationSource::Full(..) => false,
            RelationSource::Project(_, columns) => columns.iter().all(|(id, _)| !condition.columns.contains(id)),
        }
    }

    /// Returns whether at most one row of the relation satisfies `conditions`, for fixed values of the other relations'
    /// columns.
    pub fn is_unique_for(&self, conditions: &[Rc<Condition>], estimator: &Estimator) -> bool {
        let reads_row = |expr: &Expr| estimator.reads(expr, |id| self.columns.contains(&id));
        let predicates = conditions
            .iter()
            .filter(|condition| !condition.is_volatile)
            .filter_map(|condition| Predicate::of(condition.expr(), &reads_row));
        let equalities = Vec::from_iter(predicates.filter(Predicate::is_equality));
        let is_fixed = |id: &ColumnId| {
            equalities.iter().any(|equality| {
                as_column(equality.subject) == Some(*id) && equality.class == order_class(equality.subject.ty)
            })
        };

        match &self.source {
            RelationSource::Table(table) => table.is_unique_for(&Vec::from_iter(&equalities)),
            RelationSource::Derived(derived) => derived.unique_keys.iter().any(|key| key.iter().all(is_fixed)),
            _ => false,
        }
    }

    pub fn plan(&mut self, host: &mut dyn JoinHost, request: PathRequest) -> SqlResult<Path> {
        host.check_interrupts()?;
        let list_conditions = if let RelationSource::List(list) = &self.source { &list.conditions[..] } else { &[] };
        let mut needed = &self.columns & request.needed;
        if request.conditions.iter().chain(list_conditions).any(|condition| condition.is_false()) {
            let mut path = access::empty_path(needed, request.goal);
            path.node.target = self.target().cloned();
            return Ok(path);
        }

        let (inside, above): (Vec<_>, Vec<_>) =
            request.conditions.iter().cloned().partition(|condition| self.can_evaluate(condition));
        needed.extend(above.iter().flat_map(|condition| &condition.columns));
        let request = PathRequest { conditions: &inside, needed: &needed, goal: request.goal };

        let Path { mut node, presorted } = match &mut self.source {
            RelationSource::Table(table) => table.plan(host, request)?,
            RelationSource::System(scan) => access::system::plan(scan, request, host.estimator()),
            RelationSource::Derived(derived) => match &derived.source {
                DerivedSource::Node(node) => Path { node: node.clone(), presorted: 0 },
                DerivedSource::Past(scan) => access::past::plan(scan, request, host.estimator()),
                DerivedSource::Subquery { id, .. } => host.plan_subquery(
                    *id,
                    inside.iter().map(|condition| condition.expr().clone()).collect(),
                    &needed,
                    request.goal,
                )?,
            },
            RelationSource::List(list) => search::plan(host, list, request)?,
            RelationSource::Full(sides, on) => {
                Path { node: build::plan_full_join(host, sides, on, &needed)?, presorted: 0 }
            }
            RelationSource::Project(input, columns) => plan_projection(host, input, columns, request)?,
        };
        if let Some(target) = self.target() {
            node.target = Some(target.clone());
        }
        Ok(Path { node: access::add_filter(node, &above, &self.columns, host.estimator()), presorted })
    }
}

fn plan_projection(
    host: &mut dyn JoinHost,
    input: &mut Relation,
    columns: &[(ColumnId, Expr)],
    request: PathRequest,
) -> SqlResult<Path> {
    let mut needed = request.needed.clone();
    needed.extend(columns.iter().flat_map(|(_, expr)| host.estimator().columns(expr)));
    let goal = PathGoal { rows: request.goal.rows.filter(|_| request.goal.order.is_empty()), ..PathGoal::default() };
    let input = input.plan(host, PathRequest { needed: &needed, goal: &goal, ..request })?.node;

    let row_cost = columns.iter().map(|(_, expr)| host.estimator().cost(expr)).sum();
    let estimate = cost::per_row(input.estimate, row_cost, input.estimate.rows);
    let columns = columns.iter().map(|(id, expr)| (*id, Scalar::new(expr.clone()))).collect();
    Ok(Path { node: Node::new(NodeKind::Project(Project { input, columns }), estimate), presorted: 0 })
}
