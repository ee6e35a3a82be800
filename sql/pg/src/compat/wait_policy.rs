//! Supports NOWAIT and SKIP LOCKED (the "wait policy" of a locking clause), which the rupg library's analyser drops.
//! Its `RowMark` records only the lock strength.
//!
//! After analysis, the policy of each row mark is looked up in the parse tree of the statement or of the enclosing
//! view. It is stored in the upper bits of the mark's strength, so that it survives all later rewrites.

use rupg_analyze::{ExprKind, Query};
use rupg_catalog::Catalog;
use rupg_common::Result;
use rupg_sql::nodes::{LockClauseStrength, LockWaitPolicy, Node, SelectStmt};

use crate::parse::{
    parsed::{not_yet, parse},
    walk::{each_node, each_query, visit},
};

/// The number of low bits of a `LockClauseStrength` that hold the lock strength. The wait policy is stored above them.
const STRENGTH_BITS: i32 = 4;

/// What a locking clause does when another transaction holds the row lock. If several clauses cover a table, NOWAIT
/// takes precedence over SKIP LOCKED, and both over waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitPolicy {
    /// Wait for the lock.
    Block,
    /// SKIP LOCKED: skip the row.
    Skip,
    /// NOWAIT: fail at once.
    Error,
}

/// Returns the lock strength and the wait policy (such as NOWAIT) that are packed into a row mark's `strength` field.
pub(crate) fn unpack_row_mark(mark: LockClauseStrength) -> (LockClauseStrength, WaitPolicy) {
    (LockClauseStrength(mark.0 & ((1 << STRENGTH_BITS) - 1)), policy_of(LockWaitPolicy(mark.0 >> STRENGTH_BITS)))
}

fn policy_of(parsed: LockWaitPolicy) -> WaitPolicy {
    match parsed {
        LockWaitPolicy::LockWaitSkip => WaitPolicy::Skip,
        LockWaitPolicy::LockWaitError => WaitPolicy::Error,
        _ => WaitPolicy::Block,
    }
}

/// Copies NOWAIT and SKIP LOCKED from the parse tree `source` to the row marks of its analysed `query`.
///
/// Row marks are matched by table name. Fails with 0A000 if two subqueries lock the same table name with different wait
/// policies and cannot be told apart.
pub(crate) fn restore(mut query: Query, source: &Node, catalog: &Catalog) -> Result<Query> {
    if has_row_marks(&query) {
        set_wait_policies(&mut query, &from_items(source.clone()), None, catalog)?;
    }
    Ok(query)
}

fn has_row_marks(query: &Query) -> bool {
    let mut found = false;
    visit(query, &mut |query| found |= !query.row_marks.is_empty());
    found
}

/// A table or subquery in the FROM clause of a parsed SELECT, with the wait policy of its locking clause.
struct FromItem {
    /// The item's alias, or else the table's name.
    name: String,
    /// The wait policy (such as NOWAIT) of the FOR UPDATE or FOR SHARE that covers this item. `None` if the item's own
    /// SELECT has no such clause.
    policy: Option<WaitPolicy>,
    clauses: SelectClauses,
}

/// Four flags that tell whether a SELECT has LIMIT, ORDER BY, OFFSET and WHERE. They help to tell apart two subqueries
/// that lock the same table name.
type SelectClauses = [bool; 4];

fn from_items(source: Node) -> Vec<FromItem> {
    let root = match source {
        Node::ViewStmt(view) => view.query,
        Node::CreateTableAsStmt(create) => create.query,
        other => Some(other),
    };
    let mut items = Vec::new();
    if let Some(mut root) = root {
        each_node(&mut root, &mut |node| {
            if let Node::SelectStmt(select) = node {
                select.fromClause.iter().flatten().for_each(|item| add_items(item, select, &mut items));
            }
        });
    }
    items
}

fn add_items(item: &Node, select: &SelectStmt, items: &mut Vec<FromItem>) {
    let (alias, name) = match item {
        Node::JoinExpr(join) => {
            return join.larg.iter().chain(&join.rarg).for_each(|side| add_items(side, select, items));
        }
        Node::RangeTableSample(sample) => {
            return sample.relation.iter().for_each(|table| add_items(table, select, items));
        }
        Node::RangeVar(table) => (&table.alias, table.relname.as_deref()),
        Node::RangeSubselect(subquery) => (&subquery.alias, None),
        _ => return,
    };
    let name = alias.as_ref().and_then(|alias| alias.aliasname.as_deref()).or(name).unwrap_or("unnamed_subquery");
    let is_item = |node: &Node| matches!(node, Node::RangeVar(locked) if locked.relname.as_deref() == Some(name));
    let policies = select.lockingClause.iter().filter_map(|clause| {
        let Some(Node::LockingClause(clause)) = clause else { return None };
        (clause.lockedRels.is_empty() || clause.lockedRels.iter().flatten().any(is_item))
            .then(|| policy_of(clause.waitPolicy))
    });
    let shape = [
        select.limitCount.is_some(),
        !select.sortClause.is_empty(),
        select.limitOffset.is_some(),
        select.whereClause.is_some(),
    ];
    items.push(FromItem { name: name.to_owned(), policy: policies.max(), clauses: shape });
}

fn items_of_view(relation: &rupg_catalog::Relation) -> Vec<FromItem> {
    let statements = relation.view.iter().flat_map(|view| parse(&view.text).unwrap_or_default());
    statements.flat_map(|statement| from_items(statement.node)).collect()
}

/// Sets the wait policies in a query and all its subqueries. If the query is itself a subquery locked by an enclosing
/// FOR UPDATE or FOR SHARE, `outer` is the policy of that clause.
fn set_wait_policies(
    query: &mut Query,
    items: &[FromItem],
    mut outer: Option<WaitPolicy>,
    catalog: &Catalog,
) -> Result<()> {
    let mut result = Ok(());
    each_query(query, &mut |block| {
        if result.is_ok() {
            result = set_block_policies(block, items, outer.take(), catalog);
        }
    });
    result
}

fn set_block_policies(
    query: &mut Query,
    items: &[FromItem],
    outer: Option<WaitPolicy>,
    catalog: &Catalog,
) -> Result<()> {
    let shape = [query.limit.is_some(), !query.sort.is_empty(), query.offset.is_some(), query.filter.is_some()];
    for (at, relation) in query.relations.iter_mut().enumerate() {
        let mut policy = None;
        if let Some(mark) = query.row_marks.iter_mut().find(|mark| mark.relation == at) {
            policy = find_policy(items, &relation.name, shape, outer)?.or(outer);
            if policy.is_none() {
                // The locking clause may not be in this statement's text. For a write to a view, the analyser copies
                // the subqueries of the view's WHERE condition into the statement. So search the views' definitions
                // too.
                let of_views = Vec::from_iter(catalog.relations().flat_map(items_of_view));
                policy = find_policy(&of_views, &relation.name, shape, None)?;
            }
            mark.strength.0 |= (policy.ok_or_else(|| {
                not_yet("NOWAIT or SKIP LOCKED in a locking clause that cannot be traced to its table")
            })? as i32)
                << STRENGTH_BITS;
        }
        if let Some(subquery) = relation.subquery.as_deref_mut().filter(|subquery| has_row_marks(subquery)) {
            let of_view = catalog.relation(relation.oid).map(items_of_view);
            set_wait_policies(subquery, of_view.as_deref().unwrap_or(items), policy, catalog)?;
        }
    }
    let mut result = Ok(());
    for expr in query.exprs_mut() {
        expr.each_mut(0, &mut |expr, depth| {
            if let (ExprKind::SubLink(link), 0, true) = (&mut expr.kind, depth, result.is_ok()) {
                result = set_wait_policies(&mut link.query, items, None, catalog);
            }
            depth > 0
        });
    }
    result
}

/// Returns the wait policy (such as NOWAIT) of the locked FROM item called `name`, or `None` if there is none.
///
/// If several subqueries lock that name, `shape` selects one: it tells which of LIMIT, ORDER BY, OFFSET and WHERE the
/// wanted subquery has.
fn find_policy(
    items: &[FromItem],
    name: &str,
    shape: SelectClauses,
    outer: Option<WaitPolicy>,
) -> Result<Option<WaitPolicy>> {
    for compared in 0..=shape.len() {
        let candidates = items.iter().filter(|item| item.name == name && item.clauses[..compared] == shape[..compared]);
        let mut policies = candidates.filter_map(|item| item.policy.max(outer));
        match policies.next() {
            None if compared == 0 => return Ok(None),
            Some(first) if policies.all(|other| other == first) => return Ok(Some(first)),
            _ => {}
        }
    }
    Err(not_yet("a table name with different wait policies in two similar subqueries")
        .with_hint("Give the table an alias in one of them."))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tripwire: this stops compiling when the rupg library's `RowMark` gets a wait policy field, which makes this
    /// module obsolete.
    #[test]
    fn a_row_mark_of_rupg_has_no_wait_policy() {
        let mark = rupg_analyze::RowMark { relation: 0, strength: LockClauseStrength::LCS_FORUPDATE };
        assert_eq!(unpack_row_mark(mark.strength), (mark.strength, WaitPolicy::Block));
    }
}
