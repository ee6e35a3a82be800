//! Recognises a query that looks for a table's rows which the same table lacks. Pure logic, without I/O.
//!
//! ```text
//!   SELECT * FROM t EXCEPT SELECT * FROM t        FROM t o LEFT JOIN t n ON n.id = o.id WHERE n.id IS NULL
//!   FROM t WHERE id NOT IN (SELECT id FROM t)     FROM t o WHERE NOT EXISTS (SELECT FROM t n WHERE n.id = o.id)
//! ```
//!
//! At one time, each row is its own partner. So whoever writes such a query means two times. A condition on the partner
//! that the row itself need not meet, as in `n.boss = o.id`, makes it an ordinary query.

use pg::{
    ast::{
        A_Expr_Kind, BoolExprType, Equal, JoinExpr, JoinType, Node, NullTestType, RangeVar, SelectStmt, SetOperation,
        SubLink, SubLinkType,
    },
    parse::{past_clause::each_table, walk::each_node},
    parsed::name_of,
};

/// Returns whether `query`, or a query within it, looks for the rows of a table that have no equal in that table.
pub(crate) fn compares_table_with_itself(query: &SelectStmt) -> bool {
    contains(
        &Node::SelectStmt(Box::new(query.clone())),
        |node| matches!(node, Node::SelectStmt(select) if subtracts_itself(select)),
    )
}

/// Returns whether two names may be those of one table, with the same rows.
pub(crate) fn is_same_table(one: &RangeVar, other: &RangeVar) -> bool {
    let has_both_schemas = one.schemaname.is_some() && other.schemaname.is_some();
    let is_of_other_schema = has_both_schemas && one.schemaname != other.schemaname;
    one.relname == other.relname && one.inh == other.inh && !is_of_other_schema
}

/// Returns whether a query, or an arm of it, subtracts a table from itself.
fn subtracts_itself(query: &SelectStmt) -> bool {
    if let (Some(left), Some(right)) = (&query.larg, &query.rarg) {
        let is_difference = query.op == SetOperation::SETOP_EXCEPT && has_all_rows_of(right, left);
        return is_difference || subtracts_itself(left) || subtracts_itself(right);
    }

    let from = Node::List(query.fromClause.clone());
    let outer = tables_in(&from);
    let mut subqueries = conditions(query).into_iter().filter_map(negated_subquery);
    subqueries.any(|link| outer.iter().any(|table| finds_own_row(link, table, query)))
        || contains(&from, |node| matches!(node, Node::JoinExpr(join) if joins_own_row(join, query)))
}

/// Returns whether `whole` selects the same values as `part`, from the same table, and for each of its rows.
fn has_all_rows_of(whole: &SelectStmt, part: &SelectStmt) -> bool {
    let (Some(one), Some(other)) = (only_table(whole), only_table(part)) else { return false };
    let Some(copies) = Copies::of(one, other) else { return false };
    copies.are_same(&targets(whole), &targets(part)) && copies.hold_for_own_row(&conditions(whole), part)
}

/// Returns the subquery of a NOT EXISTS, a NOT IN or a `<> ALL`.
fn negated_subquery(condition: &Node) -> Option<&SubLink> {
    match condition {
        Node::SubLink(link) if link.subLinkType == SubLinkType::ALL_SUBLINK => {
            Some(&**link).filter(|link| name_of(&link.operName).1 == "<>")
        }
        Node::BoolExpr(not) if not.boolop == BoolExprType::NOT_EXPR => match &not.args[..] {
            [Some(Node::SubLink(link))] if link.operName.is_empty() => Some(&**link),
            _ => None,
        },
        _ => None,
    }
}

/// Returns whether a subquery of `query` reads its table `outer` again, and finds each row's own copy.
fn finds_own_row(link: &SubLink, outer: &RangeVar, query: &SelectStmt) -> bool {
    let Some(Node::SelectStmt(subquery)) = &link.subselect else { return false };
    let Some(copies) = only_table(subquery).and_then(|inner| Copies::of(outer, inner)) else { return false };

    let on_partner = conditions(subquery);
    let is_matched = match &link.testexpr {
        Some(Node::RowExpr(row)) => copies.are_same(&Vec::from_iter(row.args.iter().flatten()), &targets(subquery)),
        Some(tested) => copies.are_same(&[tested], &targets(subquery)),
        None => on_partner.iter().any(|condition| copies.matched_value(condition).is_some()),
    };
    is_matched && copies.hold_for_own_row(&on_partner, query)
}

/// Returns whether an outer join of `query` finds each row's own copy, and the query asks where that is missing or
/// differs.
fn joins_own_row(join: &JoinExpr, query: &SelectStmt) -> bool {
    let (Some(left), Some(Node::RangeVar(right))) = (&join.larg, &join.rarg) else { return false };
    let Some(filter) = query.whereClause.as_ref().filter(|_| join.jointype != JoinType::JOIN_INNER) else {
        return false;
    };

    let on_partner = Vec::from_iter(join.quals.iter().flat_map(conjuncts));
    let is_join_column = |copies: &Copies<'_>, value: &Node| {
        let Node::ColumnRef(column) = value else { return false };
        let is_matched = |condition: &&Node| {
            copies.matched_value(condition).is_some_and(|matched| copies.are_same(&[matched], &[value]))
        };
        join.isNatural
            || join.usingClause.iter().any(|name| column.fields.last().is_some_and(|last| last.equal(name)))
            || on_partner.iter().any(is_matched)
    };
    let asks_for_changes = |copies: &Copies<'_>| {
        contains(filter, |node| match node {
            Node::NullTest(test) if test.nulltesttype == NullTestType::IS_NULL => {
                test.arg.as_ref().is_some_and(|value| is_join_column(copies, value))
            }
            Node::A_Expr(test) => test.kind == A_Expr_Kind::AEXPR_DISTINCT,
            _ => false,
        })
    };

    let tables = tables_in(left);
    let mut pairs = tables.iter().filter_map(|table| Copies::of(table, right));
    pairs.any(|copies| copies.hold_for_own_row(&on_partner, query) && asks_for_changes(&copies))
}

/// The names under which a query has one table twice.
struct Copies<'a>([Option<&'a str>; 2]);

impl<'a> Copies<'a> {
    fn of(one: &'a RangeVar, other: &'a RangeVar) -> Option<Self> {
        let name =
            |table: &'a RangeVar| table.alias.as_ref().map_or(&table.relname, |alias| &alias.aliasname).as_deref();
        is_same_table(one, other).then(|| Copies([name(one), name(other)]))
    }

    /// Returns an expression without the names of the copies before its columns.
    fn unqualified(&self, value: &Node) -> Node {
        let mut value = value.clone();
        each_node(&mut value, &mut |node| {
            if let Node::ColumnRef(column) = node
                && let [.., Some(Node::String(table)), _] = &column.fields[..]
                && self.0.contains(&Some(&**table))
            {
                column.fields = Vec::from_iter(column.fields.pop());
            }
        });
        value
    }

    /// Returns whether two lists have the same values for a row and for its copy.
    fn are_same(&self, one: &[&Node], other: &[&Node]) -> bool {
        one.len() == other.len() && one.iter().zip(other).all(|(a, b)| self.unqualified(a).equal(&self.unqualified(b)))
    }

    /// If `condition` says that a value is equal in both copies, returns one of its operands.
    fn matched_value<'n>(&self, condition: &'n Node) -> Option<&'n Node> {
        let Node::A_Expr(test) = condition else { return None };
        let (Some(one), Some(other)) = (&test.lexpr, &test.rexpr) else { return None };
        let is_equality = [A_Expr_Kind::AEXPR_OP, A_Expr_Kind::AEXPR_NOT_DISTINCT].contains(&test.kind)
            && name_of(&test.name).1 == "=";
        (is_equality && self.are_same(&[one], &[other])).then_some(one)
    }

    /// Returns whether the copy of each row that passes the WHERE of `query` meets the conditions `on_partner`.
    fn hold_for_own_row(&self, on_partner: &[&Node], query: &SelectStmt) -> bool {
        let on_row = conditions(query);
        let is_implied = |condition: &Node| on_row.iter().any(|known| self.are_same(&[known], &[condition]));
        on_partner.iter().all(|condition| self.matched_value(condition).is_some() || is_implied(condition))
    }
}

fn contains(node: &Node, is_wanted: impl Fn(&Node) -> bool) -> bool {
    let mut is_found = false;
    each_node(&mut node.clone(), &mut |node| is_found |= is_wanted(node));
    is_found
}

fn targets(query: &SelectStmt) -> Vec<&Node> {
    let values = query.targetList.iter().filter_map(|target| match target {
        Some(Node::ResTarget(target)) => target.val.as_ref(),
        _ => None,
    });
    values.collect()
}

/// Returns the table of a query that has no other, and drops none of its rows by groups or limits.
fn only_table(query: &SelectStmt) -> Option<&RangeVar> {
    let drops_rows = query.havingClause.is_some()
        || query.limitCount.is_some()
        || query.limitOffset.is_some()
        || query.distinctClause.iter().any(Option::is_some);
    match &query.fromClause[..] {
        [Some(Node::RangeVar(table))] if !drops_rows => Some(&**table),
        _ => None,
    }
}

fn tables_in(node: &Node) -> Vec<RangeVar> {
    let mut tables = Vec::new();
    each_table(&mut node.clone(), &mut |table| tables.push(table.clone()));
    tables
}

fn conditions(query: &SelectStmt) -> Vec<&Node> {
    query.whereClause.iter().flat_map(conjuncts).collect()
}

fn conjuncts(condition: &Node) -> Vec<&Node> {
    match condition {
        Node::BoolExpr(and) if and.boolop == BoolExprType::AND_EXPR => {
            and.args.iter().flatten().flat_map(conjuncts).collect()
        }
        _ => vec![condition],
    }
}
