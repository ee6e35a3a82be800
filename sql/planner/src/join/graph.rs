//! The join graph: where each condition can be tested, and which relations (items) must be joined before which.

use std::rc::Rc;

use pg::{
    eval::SortOrder,
    tree::{BoolOp, Expr, ExprKind},
};

use super::{equivalence::EquivalenceClass, item_set::ItemSet, relation::JoinList};
use crate::{
    access::{Condition, PathGoal, PathRequest},
    columns::Columns,
    cost::Estimator,
    plan::{ColumnId, JoinType},
    predicate::{combine, operands},
};

/// The relations (items) of one join, and the conditions that connect them.
#[derive(Default)]
pub(super) struct JoinGraph {
    /// One vertex for each relation that is being joined.
    pub vertices: Vec<JoinVertex>,
    pub clauses: Vec<JoinClause>,
    /// The conditions that read none of the joined relations, and so are tested only once.
    pub one_time: Vec<Rc<Condition>>,
    /// The columns that the scans of the joined relations must output, because a join or a node above reads them.
    pub needed: Columns,
    equivalences: Vec<EquivalenceClass>,
    /// For each register (value slot), the index of the joined relation that outputs it. Sorted by register.
    column_owners: Vec<(ColumnId, usize)>,
}

pub(super) struct JoinVertex {
    pub join_type: JoinType,
    /// The conditions on this relation alone, which its own plan tests before any join.
    pub restrictions: Vec<Rc<Condition>>,
    /// The other joined relations that this one references through LATERAL.
    pub lateral: ItemSet,
    /// The indexes in `JoinGraph::clauses` of the join conditions that involve this relation.
    pub clauses: Vec<usize>,
}

/// A condition that cannot be tested on a single relation's scan, and so is tested by a join or on its result.
pub(super) struct JoinClause {
    pub condition: Rc<Condition>,
    /// The relations that must be joined before the condition can be tested.
    pub items: ItemSet,
    /// If the condition is in the ON clause of an outer, semi or anti join: the index of that join's right side.
    pub on_of: Option<usize>,
    /// The equivalence class whose members the clause compares. A join needs only one clause per class.
    pub equivalence: Option<usize>,
    /// For a hashable equality: the relations that each of its two operands reads.
    pub sides: Option<[ItemSet; 2]>,
}

/// If `condition` is a hashable equality, returns its two operands and their common hash key encoding.
pub(super) fn hash_equality(condition: &Condition) -> Option<([&Expr; 2], SortOrder)> {
    let ExprKind::Func(call) = &condition.expr().kind else { return None };
    let ([left, right], false) = (&call.args[..], condition.is_volatile) else { return None };
    Some(([left, right], SortOrder::for_equality(call.oid, left.ty, right.ty)?))
}

impl JoinClause {
    /// Returns which operand (0 or 1) of a hashable equality reads only the relation `item`. The other operand must
    /// read only other relations.
    pub fn side_of(&self, item: usize) -> Option<usize> {
        let sides = self.sides.as_ref()?;
        (0..2).find(|&at| sides[at].only() == Some(item) && !sides[1 - at].is_empty() && !sides[1 - at].contains(item))
    }
}

impl JoinGraph {
    pub fn new(list: &JoinList, request: PathRequest, estimator: &Estimator) -> Self {
        let items = || list.items.iter().enumerate();
        let mut owners =
            Vec::from_iter(items().flat_map(|(at, item)| item.relation.columns.iter().map(move |id| (*id, at))));
        owners.sort_unstable();

        let mut graph = JoinGraph { needed: request.needed.clone(), column_owners: owners, ..JoinGraph::default() };
        for item in &list.items {
            let lateral = graph.items_of(&item.relation.outer_columns);
            graph.needed.extend(&item.relation.outer_columns);
            graph.vertices.push(JoinVertex {
                join_type: item.join_type,
                restrictions: Vec::new(),
                lateral,
                clauses: Vec::new(),
            });
        }

        let mut conditions = [&list.conditions[..], request.conditions].concat();
        let is_inner = |id: ColumnId| Some(list.items[graph.owner_of(id)?].join_type == JoinType::Inner);
        // A lone condition on a lone relation implies no other, and matters only for the sort order.
        if list.items.len() > 1 || conditions.len() > 1 || !request.goal.order.is_empty() {
            graph.equivalences = EquivalenceClass::all(&conditions, &is_inner, estimator);
        }

        let mut implied = Vec::new();
        for (at, class) in graph.equivalences.iter().enumerate() {
            implied.extend(class.expand(&mut conditions, estimator).into_iter().map(|condition| (condition, Some(at))));
        }

        for (condition, equivalence) in conditions.into_iter().map(|condition| (condition, None)).chain(implied) {
            graph.assign_condition(condition, None, equivalence, estimator);
        }
        for (at, item) in items() {
            for condition in &item.on {
                graph.assign_condition(Rc::clone(condition), Some(at), None, estimator);
            }
        }
        graph
    }

    /// Returns the index of the joined relation that outputs `column`; the last one if there are several.
    fn owner_of(&self, column: ColumnId) -> Option<usize> {
        let end = self.column_owners.partition_point(|(other, _)| *other <= column);
        self.column_owners[..end].last().filter(|(other, _)| *other == column).map(|(_, item)| *item)
    }

    fn items_of(&self, columns: &Columns) -> ItemSet {
        columns.iter().filter_map(|id| self.owner_of(*id)).collect()
    }

    fn assign_condition(
        &mut self,
        condition: Rc<Condition>,
        on_of: Option<usize>,
        equivalence: Option<usize>,
        estimator: &Estimator,
    ) {
        let read = self.items_of(&condition.columns);
        // A volatile condition that reads no column, such as `random() < 0.5`, must still be tested for each joined
        // row.
        let stays = read.is_empty() && condition.is_volatile;
        let items = match on_of {
            Some(item) => read.with(item),
            None if stays => (0..self.vertices.len()).collect(),
            None if read.is_empty() => return self.one_time.push(condition),
            None => read,
        };

        let restricts = |item: &usize| {
            on_of.map_or(self.vertices[*item].join_type == JoinType::Inner, |on_item| on_item == *item && !stays)
        };
        if let Some(item) = items.only().filter(restricts) {
            return self.vertices[item].restrictions.push(condition);
        }

        for item in Vec::from_iter(items.iter().filter(restricts)) {
            let restriction = self.extract_or_restriction(&condition, item, estimator);
            self.vertices[item].restrictions.extend(restriction);
        }

        for item in items.iter() {
            self.vertices[item].clauses.push(self.clauses.len());
        }
        self.needed.extend(&condition.columns);
        let sides =
            hash_equality(&condition).map(|(sides, _)| sides.map(|side| self.items_of(&estimator.columns(side))));
        self.clauses.push(JoinClause { condition, items, on_of, equivalence, sides });
    }

    /// Derives a condition on the single relation `item` from an OR over several relations. For example,
    /// `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` implies `a.x = 1 OR a.x = 3`.
    fn extract_or_restriction(
        &self,
        condition: &Condition,
        item: usize,
        estimator: &Estimator,
    ) -> Option<Rc<Condition>> {
        let ExprKind::Bool(BoolOp::Or, arms) = &condition.expr().kind else { return None };
        if condition.is_volatile {
            return None;
        }

        let is_own = |part: &&Expr| self.items_of(&estimator.columns(part)).only() == Some(item);
        let own_part = |arm: &Expr| {
            let parts = Vec::from_iter(operands(BoolOp::And, arm).into_iter().filter(is_own).cloned());
            (!parts.is_empty()).then(|| combine(BoolOp::And, parts))
        };
        Some(Condition::new(combine(BoolOp::Or, arms.iter().map(own_part).collect::<Option<_>>()?), estimator))
    }

    /// Reduces the wanted sort order `goal` to what a scan of the relation `item` can provide: the leading sort keys
    /// that read only that relation. Keys that are known to be constant are dropped.
    ///
    /// The returned vector maps back to `goal`: rows sorted by the first `n` reduced keys are sorted by `vector[n]`
    /// keys of `goal`.
    pub fn goal_for(&self, item: usize, goal: &PathGoal, estimator: &Estimator) -> (PathGoal, Vec<usize>) {
        let mut order = Vec::new();
        let mut reach = Vec::new();
        let mut end = 0;
        for (expr, ordering) in goal.order.iter().take_while(|(expr, _)| !estimator.is_volatile(expr)) {
            let class = self.equivalences.iter().find(|class| class.contains(expr) && ordering.is_encodable());
            let items = |expr: &Expr| self.items_of(&estimator.columns(expr));
            if !items(expr).is_empty() && class.is_none_or(|class| class.constant.is_none()) {
                let mut equal = [expr].into_iter().chain(class.into_iter().flat_map(|class| &class.members));
                let Some(equal_expr) = equal.find(|other| items(other).only() == Some(item)) else { break };
                order.push((equal_expr.clone(), ordering.clone()));
                reach.push(end);
            }
            end += 1;
        }
        reach.push(end);

        let rows = goal.rows.filter(|_| end == goal.order.len() || !order.is_empty());
        // An unsorted scan satisfies no sort key of `goal`, unless all the keys are constant.
        reach[0] = if reach[0] == goal.order.len() { end } else { 0 };
        (
            PathGoal {
                order,
                can_hash: goal.can_hash,
                rows,
                distance: goal.distance.clone(),
                observes_ties: goal.observes_ties,
            },
            reach,
        )
    }
}
