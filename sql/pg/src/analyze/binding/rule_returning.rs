//! Moves a statement's RETURNING clause to the action of the INSTEAD rule that replaces the statement.
//!
//! The rule's own list computes a row of the statement's target. Each item of the clause becomes a subquery over it:
//!
//! ```text
//!   INSERT INTO v … RETURNING a + 1      INSERT INTO t … RETURNING (SELECT a + 1 FROM (SELECT t.x, t.y) AS v (a, b))
//! ```

use rupg_analyze::{Params, Query, figure_colname};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{
    Alias, ColumnRef, List, Node, RangeSubselect, ResTarget, ReturningClause, SelectStmt, SubLink, SubLinkType,
};

use super::{rule_actions::ProductQuery, rules::RuleRewriter};
use crate::{
    compat::{rules::rule_returning::WriteParts, source::scope::is_star},
    parse::{parsed::not_yet, walk::each_node},
};

/// A RETURNING clause that was taken from a statement.
pub(crate) struct MovedReturning {
    /// The source location of the target of the action that gets the clause.
    action_location: i32,
    /// The clause for that action.
    clause: ReturningClause,
    /// The clause's items as a query over the statement's target. It has their types and the privileges they need.
    privilege_query: Query,
}

fn make_select(targets: List, from: List) -> Node {
    Node::SelectStmt(Box::new(SelectStmt { targetList: targets, fromClause: from, ..SelectStmt::default() }))
}

fn res_target(name: &str, value: Option<Node>) -> Option<Node> {
    Some(Node::ResTarget(Box::new(ResTarget {
        name: Some(name.into()),
        val: value,
        location: -1,
        ..ResTarget::default()
    })))
}

impl RuleRewriter<'_> {
    /// Takes the RETURNING clause from a write for which a rule has a list. Fails with 0A000 for a subquery or a
    /// composite's `.*` in the clause, and with 42P17 if the list does not have an item for each column.
    pub(crate) fn take_returning(&self, statement: &mut Node, parameters: &Params) -> Result<Option<MovedReturning>> {
        let rules = self.rules_of(statement);
        let found = rules
            .iter()
            .find_map(|rule| Some((self.names.catalog().relation(rule.relation)?, self.returning.get(&rule.oid)?)));
        let (Some((relation, list)), Some(write)) = (found, WriteParts::from_node(statement)) else { return Ok(None) };
        let Some(clause) = write.returning.take() else { return Ok(None) };
        let columns =
            Vec::from_iter(relation.columns.iter().filter(|column| !column.dropped).map(|column| column.name.as_str()));
        let has_star = |item: &Node| matches!(item, Node::ResTarget(item) if item.val.as_ref().is_some_and(is_star));
        if columns.len() != list.items.len() && !list.items.iter().flatten().any(has_star) {
            let amount = if list.items.len() < columns.len() { "few" } else { "many" };
            return Err(Error::new(
                SqlState::INVALID_OBJECT_DEFINITION,
                format!("RETURNING list has too {amount} entries"),
            ));
        }
        // This analysis also ensures that every name in the clause is one of the target's, not of the action's tables.
        let reading = make_select(clause.exprs.clone(), vec![Some(Node::RangeVar(Box::new(write.table.clone())))]);
        let reading = self.analyse(|runtime| rupg_analyze::analyze(&reading, runtime, parameters))?;
        let name = write.table.alias.as_ref().map_or(&write.table.relname, |alias| &alias.aliasname).clone();
        let word = |name: &str| Some(Node::String(name.into()));
        let alias = Alias { aliasname: name, colnames: columns.iter().map(|name| word(name)).collect() };
        let row = RangeSubselect {
            lateral: false,
            subquery: Some(make_select(list.items.clone(), Vec::new())),
            alias: Some(Box::new(alias)),
        };
        let over_row = |name: &str, value: Node| {
            let subselect = make_select(
                vec![res_target(name, Some(value))],
                vec![Some(Node::RangeSubselect(Box::new(row.clone())))],
            );
            let link = SubLink {
                subLinkType: SubLinkType::EXPR_SUBLINK,
                subselect: Some(subselect),
                location: -1,
                ..SubLink::default()
            };
            res_target(name, Some(Node::SubLink(Box::new(link))))
        };
        let mut exprs = List::new();
        for item in clause.exprs.into_iter().flatten() {
            let Node::ResTarget(item) = item else { continue };
            let (name, mut has_subquery) = (item.name.as_deref().map(str::to_owned), false);
            let Some(mut value) = item.val else { continue };
            each_node(&mut value, &mut |part| has_subquery |= matches!(part, Node::SubLink(_)));
            match value {
                Node::ColumnRef(_) if is_star(&value) => exprs.extend(columns.iter().map(|&name| {
                    over_row(name, Node::ColumnRef(Box::new(ColumnRef { fields: vec![word(name)], location: -1 })))
                })),
                _ if has_subquery || is_star(&value) => return Err(not_yet("this item of RETURNING through a rule")),
                _ => exprs.push(over_row(&name.unwrap_or_else(|| figure_colname(Some(&value))), value)),
            }
        }
        Ok(Some(MovedReturning {
            action_location: list.action,
            clause: ReturningClause { options: List::new(), exprs },
            privilege_query: reading,
        }))
    }
}

impl MovedReturning {
    /// Gives the clause to its action. Fails with 0A000 if other rules have replaced that action, or if it is another
    /// kind of write than the statement.
    pub(crate) fn attach(&self, products: &mut [ProductQuery]) -> Result<()> {
        let main = products.iter_mut().find(|product| product.sets_tag);
        let write = main
            .and_then(|product| WriteParts::from_node(&mut product.stmt))
            .filter(|write| write.table.location == self.action_location);
        let write = write.ok_or_else(|| not_yet("RETURNING through several rules, or from another kind of write"))?;
        *write.returning = Some(Box::new(self.clause.clone()));
        Ok(())
    }

    /// Requires the clause's privileges of the user, for the analysed action. Fails with 42P17 if the rule's list gives
    /// other types than its relation has.
    pub(crate) fn add_privileges(&self, action: &mut Query) -> Result<()> {
        action.perms.extend(self.privilege_query.perms.iter().cloned());
        let returned = action.write.as_ref().and_then(|write| write.returning.as_ref());
        let returned = returned.into_iter().flat_map(|list| &list.targets);
        if returned.map(|item| item.expr.ty).eq(self.privilege_query.targets.iter().map(|item| item.expr.ty)) {
            return Ok(());
        }
        let message = "RETURNING list's entries have different types from the columns of the rule's relation";
        Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message))
    }
}
