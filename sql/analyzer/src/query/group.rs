//! GROUP BY and grouping sets (manual, 7.2.3 and 7.2.4), and the rule that a grouped query reads only what has one
//! value in each group.

use pg::{
    Error, Result, SqlState,
    ast::{self, CoercionForm, GroupingSetKind, List, Node},
    pg_error,
    tree::{self, Expr, ExprKind, GroupingSet, Query, SortGroup, Target, Var},
};

use super::sort::Matching;
use crate::{
    Analyzer, Place,
    syntax::{error_at, nodes, position, start_of},
};

/// The most items that CUBE can have.
const MAX_CUBE_ITEMS: usize = 12;

/// The keys of GROUP BY or PARTITION BY, while they are collected.
struct Keys<'k> {
    groups: Vec<SortGroup>,
    targets: &'k mut Vec<Target>,
    /// The keys of ORDER BY. A key that is among them groups by the same operator, so that one sort serves both.
    sort: &'k [SortGroup],
    matching: Matching,
}

/// Returns the items of a list, with those of a list in parentheses in its place.
fn flatten(items: &[Option<Node>]) -> Vec<&Node> {
    items.iter().flatten().flat_map(flatten_item).collect()
}

fn flatten_item(node: &Node) -> Vec<&Node> {
    match node {
        Node::RowExpr(row) if row.row_format == CoercionForm::COERCE_IMPLICIT_CAST => flatten(&row.args),
        other => vec![other],
    }
}

/// Returns the first aggregate or GROUPING of an expression's own query, also within subqueries.
pub(super) fn first_aggregate(expr: &Expr) -> Option<&Expr> {
    expr.find(0, &mut |part, depth| (aggregate_level(part) == Some(depth)).then_some(part))
}

/// If an expression is an aggregate or GROUPING, returns how many queries out it belongs.
pub(super) fn aggregate_level(expr: &Expr) -> Option<usize> {
    match &expr.kind {
        ExprKind::Agg(call) => Some(call.levels_up),
        ExprKind::Grouping(call) => Some(call.levels_up),
        _ => None,
    }
}

/// The keys of a grouped query, against which its expressions are checked.
struct Groups<'q> {
    /// Each key with its position in the target list.
    keys: Vec<(usize, &'q Expr)>,
    /// The relations whose primary key is in every grouping set, each with the oid of that constraint.
    determined: Vec<(usize, u32)>,
    /// The constraints of `determined` on which the query relies.
    used: Vec<u32>,
    query: &'q Query,
}

/// Returns the key that an expression, which stands `depth` queries further in, repeats.
fn key_of(keys: &[(usize, &Expr)], expr: &Expr, depth: usize) -> Option<usize> {
    let repeats = |key: &Expr| match expr.as_var() {
        Some(var) => var.levels_up == depth && key.as_var() == Some(Var { levels_up: 0, ..var }),
        None => depth == 0 && key == expr,
    };
    keys.iter().find(|(_, key)| repeats(key)).map(|(target, _)| *target)
}

impl Groups<'_> {
    /// Fails with 42803 if an expression reads a column that can vary within a group.
    fn check(&mut self, expr: &Expr, depth: usize, is_direct_argument: bool) -> Result<()> {
        match &expr.kind {
            ExprKind::Agg(call) if call.levels_up == depth => {
                return call.direct.iter().try_for_each(|argument| self.check(argument, depth, true));
            }
            _ if aggregate_level(expr).is_some_and(|level| level >= depth) => return Ok(()),
            _ if key_of(&self.keys, expr, depth).is_some() => return Ok(()),
            ExprKind::Var(var) if var.levels_up == depth => {
                let Some((_, constraint)) = self.determined.iter().find(|(relation, _)| *relation == var.relation)
                else {
                    return Err(self.ungrouped(*var, is_direct_argument).with_position(expr.location));
                };
                if !self.used.contains(constraint) {
                    self.used.push(*constraint);
                }
            }
            _ => {}
        }

        expr.children().into_iter().try_for_each(|operand| self.check(operand, depth, is_direct_argument))?;
        let ExprKind::SubLink(link) = &expr.kind else { return Ok(()) };
        let inner = link.query.all_exprs(depth + 1);
        inner.into_iter().try_for_each(|(expr, depth)| self.check(expr, depth, is_direct_argument))
    }

    fn ungrouped(&self, var: Var, is_direct_argument: bool) -> Error {
        let relation = &self.query.relations[var.relation];
        let name = format!("\"{}.{}\"", relation.name, Analyzer::attribute_name(relation, var.attnum));
        if var.levels_up > 0 {
            return pg_error!(GROUPING_ERROR, "subquery uses ungrouped column {name} from outer query");
        }

        let message = format!("column {name} must appear in the GROUP BY clause or be used in an aggregate function");
        let error = Error::new(SqlState::GROUPING_ERROR, message);
        if is_direct_argument {
            return error.with_detail("Direct arguments of an ordered-set aggregate must use only grouped columns.");
        }
        error
    }
}

/// Gives each GROUPING of the query the keys that its arguments repeat.
fn link_grouping_calls(query: &mut Query) -> Result<()> {
    let values =
        Vec::from_iter(query.grouping.keys.iter().map(|key| (key.target, query.targets[key.target].expr.clone())));
    let keys = Vec::from_iter(values.iter().map(|(target, value)| (*target, value)));

    let mut stray = None;
    for expr in query.targets.iter_mut().map(|target| &mut target.expr).chain(&mut query.grouping.having) {
        expr.each_mut(0, &mut |part, depth| {
            if let ExprKind::Grouping(call) = &mut part.kind
                && call.levels_up == depth
            {
                call.refs = call.args.iter().map_while(|argument| key_of(&keys, argument, depth)).collect();
                stray = stray.or(call.args.get(call.refs.len()).map(Expr::place));
            }
            false
        });
    }

    let message = "arguments to GROUPING must be grouping expressions of the associated query level";
    stray.map_or(Ok(()), |at| Err(error_at(SqlState::GROUPING_ERROR, message, at)))
}

impl Analyzer<'_> {
    /// Analyses GROUP BY. Returns all its keys, and its items if one of them is a grouping set.
    pub(super) fn group_clause(
        &mut self,
        list: &List,
        targets: &mut Vec<Target>,
        sort: &[SortGroup],
    ) -> Result<(Vec<SortGroup>, Vec<GroupingSet>)> {
        let mut keys = Keys { groups: Vec::new(), targets, sort, matching: Matching::Outputs(Place::GroupBy) };
        let mut sets = Vec::new();
        let mut has_sets = false;
        for node in flatten(list) {
            has_sets |= matches!(node, Node::GroupingSet(_));
            let set = match node {
                Node::GroupingSet(set) => self.grouping_set(set, &mut keys)?,
                _ => GroupingSet::Simple(vec![self.group_key(node, &mut keys, false)?]),
            };
            let repeats = matches!(set, GroupingSet::Simple(_)) && sets.contains(&set);
            if set != GroupingSet::Empty && !repeats {
                sets.push(set);
            }
        }

        if sets.is_empty() {
            sets.push(GroupingSet::Empty);
        }
        Ok((keys.groups, if has_sets { sets } else { Vec::new() }))
    }

    /// Analyses PARTITION BY of a window that is ordered by `sort`.
    pub(super) fn partition_clause(
        &mut self,
        list: &List,
        targets: &mut Vec<Target>,
        sort: &[SortGroup],
    ) -> Result<Vec<SortGroup>> {
        let mut keys =
            Keys { groups: Vec::new(), targets, sort, matching: Matching::Expressions(Place::WindowPartition) };
        flatten(list).into_iter().try_for_each(|node| self.group_key(node, &mut keys, false).map(drop))?;
        Ok(keys.groups)
    }

    fn group_key(&mut self, node: &Node, keys: &mut Keys<'_>, is_in_set: bool) -> Result<usize> {
        let target = self.key_target(node, keys.targets, keys.matching)?;
        if keys.groups.iter().all(|key| key.target != target) {
            match keys.sort.iter().find(|key| key.target == target) {
                Some(key) => keys.groups.push(SortGroup { nulls_first: key.nulls_first && !is_in_set, ..*key }),
                None => self.add_equality_key(&mut keys.groups, keys.targets, target, start_of(node))?,
            }
        }
        Ok(target)
    }

    fn grouping_set(&mut self, set: &ast::GroupingSet, keys: &mut Keys<'_>) -> Result<GroupingSet> {
        let mut items = Vec::new();
        for node in nodes(&set.content) {
            if let Node::GroupingSet(inner) = node {
                match self.nested(|this| this.grouping_set(inner, keys))? {
                    GroupingSet::Sets(inner) => items.extend(inner),
                    other => items.push(other),
                }
                continue;
            }

            let mut targets = Vec::new();
            for node in flatten_item(node) {
                let target = self.group_key(node, keys, true)?;
                if !targets.contains(&target) {
                    targets.push(target);
                }
            }
            items.push(GroupingSet::Simple(targets));
        }

        Ok(match set.kind {
            GroupingSetKind::GROUPING_SET_EMPTY => GroupingSet::Empty,
            GroupingSetKind::GROUPING_SET_ROLLUP => GroupingSet::Rollup(items),
            GroupingSetKind::GROUPING_SET_CUBE if items.len() > MAX_CUBE_ITEMS => {
                let message = format!("CUBE is limited to {MAX_CUBE_ITEMS} elements");
                return Err(error_at(SqlState::TOO_MANY_COLUMNS, message, position(set.location)));
            }
            GroupingSetKind::GROUPING_SET_CUBE => GroupingSet::Cube(items),
            _ => GroupingSet::Sets(items),
        })
    }

    /// Checks an output column that GROUP BY names or numbers.
    pub(super) fn check_group_key(&self, key: &Expr) -> Result<()> {
        if let Some(call) = first_aggregate(key) {
            let message = "aggregate functions are not allowed in GROUP BY";
            return Err(error_at(SqlState::GROUPING_ERROR, message, call.location));
        }
        let message = "window functions are not allowed in GROUP BY";
        key.first_window().map_or(Ok(()), |call| Err(error_at(SqlState::WINDOWING_ERROR, message, call.location)))
    }

    /// Checks the select list and HAVING of a grouped query, and links its calls of GROUPING to their keys.
    pub(super) fn check_grouping(&self, query: &mut Query) -> Result<()> {
        let sets = tree::expand_grouping_sets(&query.grouping.sets, query.grouping.is_distinct)
            .ok_or_else(|| pg_error!(STATEMENT_TOO_COMPLEX, "too many grouping sets present (maximum 4096)"))?;
        if sets.len() == 1 && !query.grouping.keys.is_empty() {
            query.grouping.sets.clear();
        }
        link_grouping_calls(query)?;

        let keys = Vec::from_iter(query.grouping.keys.iter().map(|key| (key.target, &query.targets[key.target].expr)));
        let common = keys.iter().filter(|(target, _)| sets.iter().all(|set| set.contains(target)));
        let determined = self.determined_relations(query, &Vec::from_iter(common.filter_map(|(_, key)| key.as_var())));
        let mut groups = Groups { keys, determined, used: Vec::new(), query };
        let checked = || query.targets.iter().map(|target| &target.expr).chain(&query.grouping.having);
        checked().try_for_each(|expr| groups.check(expr, 0, false))?;

        if query.relations.iter().any(|relation| relation.cte.as_ref().is_some_and(|cte| cte.work.is_some()))
            && let Some(call) = checked().find_map(first_aggregate)
        {
            let message = "aggregate functions are not allowed in a recursive query's recursive term";
            return Err(error_at(SqlState::INVALID_RECURSION, message, call.location));
        }

        query.grouping.constraint_deps = groups.used;
        Ok(())
    }

    /// Returns the tables whose whole primary key is among `columns`, each with the oid of that constraint. It is 0 for
    /// a table of the past, which no definition can read.
    fn determined_relations(&self, query: &Query, columns: &[Var]) -> Vec<(usize, u32)> {
        let is_table = |relation: &tree::Relation| relation.oid != 0 || relation.past().is_some();
        let tables = query.relations.iter().enumerate().filter(|(_, relation)| is_table(relation));
        let determined = tables.filter_map(|(index, relation)| {
            let is_grouped = |attnum: i16| columns.contains(&Var { relation: index, attnum, levels_up: 0 });
            if let Some(past) = relation.past() {
                // Keys whose type has changed may have become equal.
                let key = Vec::from_iter((1_i16..).zip(&past.columns).filter(|(_, part)| part.is_in_primary_key));
                let is_whole = key.iter().all(|(attnum, part)| is_grouped(*attnum) && !part.is_text);
                return (!key.is_empty() && is_whole).then_some((index, 0));
            }

            let table = self.catalog.relation(relation.oid)?;
            let key = table.primary_key().filter(|key| !key.is_deferrable)?;
            key.keys.iter().all(|part| is_grouped(part.column)).then_some((index, key.constraint))
        });
        determined.collect()
    }
}
