//! Moves a statement's RETURNING clause to the action of the INSTEAD rule that replaces the statement.
//!
//! The rule's own list computes a row of the statement's target. Each item of the clause becomes a subquery over it:
//!
//! ```text
//!   INSERT INTO v … RETURNING a + 1      INSERT INTO t … RETURNING (SELECT a + 1 FROM (SELECT t.x, t.y) AS v (a, b))
//! ```
//!
//! A column of OLD or NEW is the same list, computed over the old or the new row of the action's target.

use rupg_analyze::{Params, Query, figure_colname};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{
    A_Const, A_Expr, A_Expr_Kind, Alias, ColumnRef, List, Node, RangeSubselect, ResTarget, ReturningClause,
    ReturningOption, ReturningOptionKind, SelectStmt, SubLink, SubLinkType,
};

use super::{rule_actions::ProductQuery, rules::RuleRewriter};
use crate::{
    analyze::returning::{RowReference, row_references},
    compat::{
        rules::rule_returning::{ReturningList, WriteParts},
        source::scope::{is_star, strings},
    },
    parse::{parsed::not_yet, walk::each_node},
};

/// The names of the old and the new row of the action's target. They cannot clash with the rule's own OLD and NEW.
const ACTION_ROWS: [(ReturningOptionKind, &str); 2] =
    [(ReturningOptionKind::RETURNING_OPTION_OLD, "*old*"), (ReturningOptionKind::RETURNING_OPTION_NEW, "*new*")];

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

fn word(name: &str) -> Option<Node> {
    Some(Node::String(name.into()))
}

fn column_ref(fields: List) -> Node {
    Node::ColumnRef(Box::new(ColumnRef { fields, location: -1 }))
}

fn from_subquery(query: Node, name: &str, columns: &[&str]) -> Option<Node> {
    let alias = Alias { aliasname: Some(name.into()), colnames: columns.iter().map(|name| word(name)).collect() };
    let item = RangeSubselect { lateral: false, subquery: Some(query), alias: Some(Box::new(alias)) };
    Some(Node::RangeSubselect(Box::new(item)))
}

/// Builds the select list item `(SELECT value FROM from) AS name`.
fn scalar_subquery(name: &str, value: Node, from: List) -> Option<Node> {
    let subselect = Some(make_select(vec![res_target(name, Some(value))], from));
    let link = SubLink { subLinkType: SubLinkType::EXPR_SUBLINK, subselect, location: -1, ..SubLink::default() };
    res_target(name, Some(Node::SubLink(Box::new(link))))
}

/// Translates the items of a statement's RETURNING clause to items for the rule's action.
struct ItemBuilder<'a> {
    list: &'a ReturningList,
    /// The name by which the statement refers to its target.
    target: &'a str,
    /// The names of that target's columns.
    columns: &'a [&'a str],
    /// The clause's references to OLD and NEW.
    references: &'a [RowReference],
}

impl ItemBuilder<'_> {
    /// If `column` reads OLD or NEW, returns the name of that row in the action.
    fn action_row(&self, column: &ColumnRef) -> Option<&'static str> {
        let reference = self.references.iter().find(|reference| reference.location == column.location)?;
        (column.fields.len() == 2).then_some(ACTION_ROWS[usize::from(!reference.is_old)].1)
    }

    /// Builds a FROM item with the rule's list over the action's row called `row`. It is empty if that row is missing.
    fn list_over_row(&self, row: &str) -> Option<Node> {
        let all = column_ref(vec![word(row), Some(Node::A_Star(Default::default()))]);
        let all = Node::ResTarget(Box::new(ResTarget { val: Some(all), location: -1, ..ResTarget::default() }));
        let exists = A_Expr {
            kind: A_Expr_Kind::AEXPR_DISTINCT,
            name: vec![word("=")],
            lexpr: Some(column_ref(vec![word(row)])),
            rexpr: Some(Node::A_Const(Box::new(A_Const { val: None, isnull: true, location: -1 }))),
            location: -1,
            ..A_Expr::default()
        };
        let select = SelectStmt {
            targetList: self.list.items.clone(),
            fromClause: vec![from_subquery(make_select(vec![Some(all)], List::new()), &self.list.target, &[])],
            whereClause: Some(Node::A_Expr(Box::new(exists))),
            ..SelectStmt::default()
        };
        from_subquery(Node::SelectStmt(Box::new(select)), "*row*", self.columns)
    }

    /// Builds the item called `name` that computes `value`, which has no star.
    fn item(&self, name: &str, mut value: Node) -> Option<Node> {
        let list = make_select(self.list.items.clone(), List::new());
        let mut from = vec![from_subquery(list, self.target, self.columns)];
        each_node(&mut value, &mut |part| {
            let Node::ColumnRef(column) = part else { return };
            let Some(row) = self.action_row(column) else { return };
            let (name, field) = (format!("*{}*", from.len()), column_ref(column.fields[1..].to_vec()));
            let select = make_select(vec![scalar_subquery(&name, field, vec![self.list_over_row(row)])], List::new());
            from.push(from_subquery(select, &name, &[]));
            *part = column_ref(vec![word(&name)]);
        });
        scalar_subquery(name, value, from)
    }

    /// Builds the items that stand for one item of the clause.
    fn items(&self, item: ResTarget) -> Result<List> {
        let Some(mut value) = item.val else { return Ok(List::new()) };
        let mut has_subquery = false;
        each_node(&mut value, &mut |part| has_subquery |= matches!(part, Node::SubLink(_)));
        match &value {
            Node::ColumnRef(star) if is_star(&value) => {
                let row = &star.fields[..usize::from(self.action_row(star).is_some())];
                let field = |name: &&str| {
                    let fields = row.iter().cloned().chain([word(name)]).collect();
                    self.item(name, Node::ColumnRef(Box::new(ColumnRef { fields, location: star.location })))
                };
                Ok(self.columns.iter().map(field).collect())
            }
            _ if has_subquery || is_star(&value) => Err(not_yet("this item of RETURNING through a rule")),
            _ => {
                let name = item.name.as_deref().map_or_else(|| figure_colname(Some(&value)), str::to_owned);
                Ok(vec![self.item(&name, value)])
            }
        }
    }

    /// Returns `items` with the target in place of OLD and NEW. Fails with 0A000 if one of these is used as a whole.
    fn over_target(&self, mut items: List) -> Result<List> {
        let mut has_whole_row = false;
        for item in items.iter_mut().flatten() {
            let is_expanded = matches!(&*item, Node::ResTarget(item) if item.val.as_ref().is_some_and(is_star));
            each_node(item, &mut |part| {
                let Node::ColumnRef(column) = part else { return };
                if self.action_row(column).is_some() {
                    has_whole_row |= !is_expanded && strings(&column.fields).count() == 1;
                    column.fields[0] = word(self.target);
                } else if let Some(row) = self.references.iter().find(|row| row.location == column.location) {
                    has_whole_row |= !self.columns.contains(&row.name.as_str());
                }
            });
        }
        if has_whole_row { Err(not_yet("the whole row OLD or NEW in RETURNING through a rule")) } else { Ok(items) }
    }
}

impl RuleRewriter<'_> {
    /// Takes the RETURNING clause from a write for which a rule has a list. Fails with 0A000 for a subquery or a
    /// composite's `.*` in the clause, and with 42P17 if the list does not have an item for each column.
    pub(crate) fn take_returning(&self, statement: &mut Node, parameters: &Params) -> Result<Option<MovedReturning>> {
        let (rules, references) = (self.rules_of(statement), row_references(statement));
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
        let target = write.table.alias.as_ref().map_or(&write.table.relname, |alias| &alias.aliasname);
        let target = target.as_deref().unwrap_or_default();
        let builder = ItemBuilder { list, target, columns: &columns, references: &references };
        // This analysis also ensures that every name in the clause is one of the target's, not of the action's tables.
        let from = vec![Some(Node::RangeVar(Box::new(write.table.clone())))];
        let reading = make_select(builder.over_target(clause.exprs.clone())?, from);
        let reading = self.analyse(|runtime| rupg_analyze::analyze(&reading, runtime, parameters))?;
        let mut exprs = List::new();
        for item in clause.exprs.into_iter().flatten() {
            let Node::ResTarget(item) = item else { continue };
            exprs.extend(builder.items(*item)?);
        }
        let options = ACTION_ROWS.into_iter().filter(|_| !references.is_empty()).map(|(option, name)| {
            Some(Node::ReturningOption(Box::new(ReturningOption { option, value: Some(name.into()), location: -1 })))
        });
        Ok(Some(MovedReturning {
            action_location: list.action,
            clause: ReturningClause { options: options.collect(), exprs },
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
