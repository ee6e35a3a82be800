//! The form of WITH RECURSIVE (manual, 7.8.2), which is checked on the grammar's nodes before any item is analysed.
//!
//! An item may read any other item of its clause, so the items are put in an order in which each follows those that it
//! reads. An item that reads itself must be a UNION whose second branch does so exactly once, and in a place where one
//! more row of the work table cannot take a row away from the result.

use pg::{
    Error, Result, SqlState,
    ast::{CommonTableExpr, JoinType, Node, SelectStmt, SetOperation, WithClause},
};

use super::children::{children, select_children};
use crate::syntax::{error_at, nodes, position, required, start_of};

const SUBQUERY: Option<&str> = Some("a subquery");

/// Returns the items of a WITH clause.
pub(super) fn items_of(clause: &WithClause) -> impl Iterator<Item = &CommonTableExpr> + Clone {
    nodes(&clause.ctes).filter_map(|node| if let Node::CommonTableExpr(item) = node { Some(&**item) } else { None })
}

/// Returns the name of an item of WITH.
pub(super) fn name_of(item: &CommonTableExpr) -> &str {
    item.ctename.as_deref().unwrap_or_default()
}

/// A name in FROM that no inner WITH clause defines.
struct Reference<'n> {
    name: &'n str,
    at: Option<usize>,
    /// The construct around the name in which a query must not read itself.
    barrier: Option<&'static str>,
}

/// Collects the unqualified relation names of a query.
#[derive(Default)]
struct References<'n> {
    tables: Vec<Reference<'n>>,
    /// The names that the WITH clauses around the current node define.
    shadowed: Vec<&'n str>,
}

impl<'n> References<'n> {
    fn node(&mut self, node: &'n Node, barrier: Option<&'static str>) {
        let with = match node {
            Node::RangeVar(table) => {
                let name = table.relname.as_deref().unwrap_or_default();
                if table.schemaname.is_none() && !self.shadowed.contains(&name) {
                    self.tables.push(Reference { name, at: position(table.location), barrier });
                }
                return;
            }
            Node::SelectStmt(select) => return self.select(select, barrier),
            Node::SubLink(link) => {
                link.subselect.iter().for_each(|query| self.node(query, SUBQUERY));
                return link.testexpr.iter().for_each(|test| self.node(test, barrier));
            }
            Node::JoinExpr(join) => {
                let is_full = join.jointype == JoinType::JOIN_FULL;
                for (side, other_kept) in [(&join.larg, JoinType::JOIN_RIGHT), (&join.rarg, JoinType::JOIN_LEFT)] {
                    let outer = (is_full || join.jointype == other_kept).then_some("an outer join");
                    side.iter().for_each(|side| self.node(side, barrier.or(outer)));
                }
                return join.quals.iter().for_each(|condition| self.node(condition, barrier));
            }
            Node::InsertStmt(write) => write.withClause.as_deref(),
            Node::UpdateStmt(write) => write.withClause.as_deref(),
            Node::DeleteStmt(write) => write.withClause.as_deref(),
            Node::MergeStmt(write) => write.withClause.as_deref(),
            _ => None,
        };

        let outer = self.enter(with, barrier);
        children(node).into_iter().for_each(|child| self.node(child, barrier));
        self.shadowed.truncate(outer);
    }

    /// Visits the items of an inner WITH clause, and leaves their names shadowed. Returns how many were before.
    fn enter(&mut self, with: Option<&'n WithClause>, barrier: Option<&'static str>) -> usize {
        let outer = self.shadowed.len();
        let Some(with) = with else { return outer };
        self.shadowed.extend(items_of(with).filter(|_| with.recursive).map(name_of));
        for item in items_of(with) {
            item.ctequery.iter().for_each(|query| self.node(query, barrier));
            self.shadowed.push(name_of(item));
        }
        outer
    }

    fn select(&mut self, select: &'n SelectStmt, barrier: Option<&'static str>) {
        let outer = self.enter(select.withClause.as_deref(), barrier);
        let (left, right) = match select.op {
            SetOperation::SETOP_INTERSECT if select.all => (Some("INTERSECT"), Some("INTERSECT")),
            SetOperation::SETOP_EXCEPT => (select.all.then_some("EXCEPT"), Some("EXCEPT")),
            _ => (None, None),
        };

        select.larg.iter().for_each(|branch| self.select(branch, left.or(barrier)));
        select.rarg.iter().for_each(|branch| self.select(branch, right.or(barrier)));
        select_children(select).for_each(|child| self.node(child, barrier));
        self.shadowed.truncate(outer);
    }

    /// Fails with 42P19 if the names found so far have `name` behind a barrier, or twice.
    fn check(&self, name: &str) -> Result<()> {
        for (earlier, reference) in self.tables.iter().filter(|reference| reference.name == name).enumerate() {
            let fault = match reference.barrier {
                Some(barrier) => format!("within {barrier}"),
                None if earlier > 0 => "more than once".to_owned(),
                None => continue,
            };
            let message = format!("recursive reference to query \"{name}\" must not appear {fault}");
            return Err(error_at(SqlState::INVALID_RECURSION, message, reference.at));
        }
        Ok(())
    }
}

/// Checks the items of WITH RECURSIVE, and returns them in the order of their analysis, each with whether it reads
/// itself.
pub(super) fn ordered_items(clause: &WithClause) -> Result<Vec<(&CommonTableExpr, bool)>> {
    let mut items = Vec::new();
    for item in items_of(clause) {
        let mut references = References::default();
        references.node(required(item.ctequery.as_ref())?, None);
        items.push((item, Vec::from_iter(references.tables.iter().map(|reference| reference.name))));
    }

    for next in 0..items.len() {
        let waits =
            |at: usize| (next..items.len()).any(|other| other != at && items[at].1.contains(&name_of(items[other].0)));
        let Some(ready) = (next..items.len()).find(|at| !waits(*at)) else {
            let message = "mutual recursion between WITH items is not implemented";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, position(items[next].0.location)));
        };
        items.swap(next, ready);
    }

    let items = Vec::from_iter(items.into_iter().map(|(item, reads)| (item, reads.contains(&name_of(item)))));
    items.iter().filter(|(_, is_recursive)| *is_recursive).try_for_each(|(item, _)| check_form(item))?;
    Ok(items)
}

fn check_form(item: &CommonTableExpr) -> Result<()> {
    let name = name_of(item);
    let malformed = |fault: &str| -> Error {
        error_at(SqlState::INVALID_RECURSION, format!("recursive query \"{name}\" {fault}"), position(item.location))
    };
    let Some(Node::SelectStmt(union)) = &item.ctequery else {
        return Err(malformed("must not contain data-modifying statements"));
    };
    if union.op != SetOperation::SETOP_UNION {
        return Err(malformed("does not have the form non-recursive-term UNION [ALL] recursive-term"));
    }

    let mut references = References::default();
    references.enter(union.withClause.as_deref(), SUBQUERY);
    references.check(name)?;

    for (clause, node) in [
        ("ORDER BY", nodes(&union.sortClause).next()),
        ("OFFSET", union.limitOffset.as_ref()),
        ("LIMIT", union.limitCount.as_ref()),
        ("FOR UPDATE/SHARE", nodes(&union.lockingClause).next()),
    ] {
        if let Some(node) = node {
            let message = format!("{clause} in a recursive query is not implemented");
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, start_of(node)));
        }
    }

    references.select(required(union.larg.as_deref())?, Some("its non-recursive term"));
    references.select(required(union.rarg.as_deref())?, None);
    references.check(name)
}
