//! Decides which role needs the privileges for each part of a rule-rewritten statement (manual, 41.5).
//!
//! ```text
//!   INSERT INTO log SELECT new.a FROM (INSERT INTO t …) AS "*rule*"
//!   └─ the owner of t ──────────────┘ └─ the user ────┘
//! ```
//!
//! The rupg library requires all these privileges of the user. To correct that, the statement that fired the rule is
//! analysed on its own. Its privileges stay with the user, and all others are required of the table's owner.

use std::collections::BTreeSet;

use rupg_analyze::{Params, PermInfo, Query};
use rupg_common::Result;
use rupg_sql::nodes::{Node, RangeSubselect, RangeVar, SelectStmt};

use super::{rewrite::relation_oid, rule_actions::ProductQuery, rules::RuleRewriter};
use crate::{analyze::privileges::StatementOrigin, compat::rules::rule_rows, parse::parsed::not_yet, runtime::Runtime};

/// The parts of INSERT, UPDATE or DELETE.
struct WriteParts<'a> {
    table: &'a RangeVar,
    /// The kind of write, encoded as in `pg_rewrite.ev_type`.
    event: u8,
    /// The privilege that the statement needs, as a bit: 1 for INSERT, 4 for UPDATE, 8 for DELETE.
    privilege: u32,
    from: &'a [Option<Node>],
    /// True for an UPDATE or DELETE without WHERE. Such a statement is left out of a rule
    /// action that reads neither OLD nor NEW.
    is_unconditional: bool,
}

impl<'a> WriteParts<'a> {
    fn from_node(statement: &'a Node) -> Option<Self> {
        let (table, event, privilege, from, is_unconditional) = match statement {
            Node::UpdateStmt(update) => {
                (&update.relation, b'2', 4, &update.fromClause[..], update.whereClause.is_none())
            }
            Node::DeleteStmt(delete) => {
                (&delete.relation, b'4', 8, &delete.usingClause[..], delete.whereClause.is_none())
            }
            Node::InsertStmt(insert) => match &insert.selectStmt {
                Some(Node::SelectStmt(select)) => (&insert.relation, b'3', 1, &select.fromClause[..], false),
                _ => (&insert.relation, b'3', 1, &[][..], false),
            },
            _ => return None,
        };
        Some(WriteParts { table: table.as_deref()?, event, privilege, from, is_unconditional })
    }
}

/// Returns the INSERT, UPDATE or DELETE that fired a rule, if the rewriter has embedded that statement as the first
/// FROM item of the rule's `action`.
fn firing_statement(action: &Node) -> Option<&Node> {
    let from = match action {
        Node::SelectStmt(select) => &select.fromClause[..],
        write => WriteParts::from_node(write)?.from,
    };
    let Some(Node::RangeSubselect(rows)) = from.first()? else { return None };
    rows.subquery.as_ref().filter(|inner| WriteParts::from_node(inner).is_some())
}

/// Returns the privilege requirements in `all` that are not in `inner`, and assigns them to the owner of the relation
/// whose oid is `owner`. If `owner` is 0, they stay with the current user.
pub(super) fn remaining_privileges(mut all: Vec<PermInfo>, inner: &[PermInfo], owner: u32) -> Vec<PermInfo> {
    for perm in inner {
        if let Some(at) = all.iter().position(|candidate| candidate == perm) {
            all.remove(at);
        }
    }
    all.iter_mut().filter(|perm| perm.check_as == 0 && !perm.invoker).for_each(|perm| perm.check_as = owner);
    all
}

impl RuleRewriter<'_> {
    /// Decides for each privilege that `query` requires whether the user or the owner of a rule's table must have it.
    ///
    /// `query` is the analysed form of `product`, one of the statements that rules produced from the user's statement
    /// `original`.
    pub(crate) fn assign_privileges(
        &self,
        original: &Node,
        product: &ProductQuery,
        query: &mut Query,
    ) -> Result<StatementOrigin> {
        let catalog = self.names.catalog();
        if catalog.relations().any(|relation| relation.name == rule_rows::NAME) {
            return Err(not_yet("a relation with the name *rule* beside rules"));
        }
        let parameters = Params { types: query.params.clone(), variable: true };
        let chain = Vec::from_iter(std::iter::successors(Some(&product.stmt), |outer| firing_statement(outer)));
        let mut rule_relations = Vec::from_iter(chain.iter().map(|statement| self.rule_relation(statement)));
        rule_relations[0] = product.rule_relation;
        let (mut outer, mut perms) = (std::mem::take(&mut query.perms), Vec::new());
        // The statement also evaluates the WHERE conditions of its table's INSTEAD rules. The privileges for those
        // conditions are required of the table's owner, not of the user.
        if let Some(rule) = self.rules_of(&product.stmt).into_iter().find(|rule| rule.instead && rule.qualified) {
            let inner = self.privileges_of(&product.stmt, &parameters)?;
            perms = remaining_privileges(outer, &inner, rule.relation);
            outer = inner;
        }
        for (at, owner) in rule_relations.iter().enumerate() {
            let inner =
                chain.get(at + 1).map(|inner| self.privileges_of(inner, &parameters)).transpose()?.unwrap_or_default();
            let (count, own_perms) = (outer.len(), remaining_privileges(outer, &inner, *owner));
            if own_perms.len() + inner.len() != count {
                return Err(not_yet("a statement that reads a table with the name of a WITH query of its rule"));
            }
            perms = [own_perms, perms].concat();
            outer = inner;
        }
        if rule_relations.last() != Some(&0) {
            perms =
                [self.privileges_of(original, &parameters)?, self.omitted_action_privileges(original), perms].concat();
        }
        query.perms = perms;
        rule_relations.retain(|relation| *relation != 0);
        let written = self.rules_of(&product.stmt).first().map(|rule| rule.relation);
        let ends = self.relations.keys().copied().skip(1).chain([usize::MAX]);
        let texts = self.relations.iter().zip(ends).map(|((start, relation), end)| (*relation, *start..end));
        let conditions = texts.filter(|(relation, _)| Some(*relation) == written).collect();
        Ok(StatementOrigin::Rules { rule_relations, offset: self.offset, conditions })
    }

    /// If `statement` is a rule's action, returns the oid of that rule's table or view. Returns 0 for the user's own
    /// statement.
    fn rule_relation(&self, statement: &Node) -> u32 {
        let location = WriteParts::from_node(statement).and_then(|write| usize::try_from(write.table.location).ok());
        self.relations.range(..=location.unwrap_or(0)).next_back().map_or(0, |(_, relation)| *relation)
    }

    /// The rules that a statement fires.
    pub(super) fn rules_of(&self, statement: &Node) -> Vec<&rupg_catalog::Rule> {
        let runtime = Runtime::for_analysis(&self.session_snapshot, &self.names);
        let fired = WriteParts::from_node(statement)
            .and_then(|write| Some((relation_oid(&runtime, write.table)?, write.event)));
        self.names.catalog().rules().filter(|rule| Some((rule.relation, rule.event)) == fired).collect()
    }

    /// Returns the privileges needed by `statement`, an INSERT, UPDATE or DELETE that has fired a rule.
    ///
    /// The statement is analysed as a subquery in FROM, because that is the form it has inside the rewritten rule
    /// action.
    fn privileges_of(&self, statement: &Node, parameters: &Params) -> Result<Vec<PermInfo>> {
        let rows = RangeSubselect { lateral: false, subquery: Some(statement.clone()), alias: None };
        let select = SelectStmt { fromClause: vec![Some(Node::RangeSubselect(Box::new(rows)))], ..Default::default() };
        let select = Node::SelectStmt(Box::new(select));
        Ok(self.analyse(|runtime| rupg_analyze::analyze(&select, runtime, parameters))?.perms)
    }

    /// Returns the privileges needed by rule actions that are an UPDATE or DELETE without WHERE and that fire further
    /// rules. Such an action may be missing from the rewritten statements, but its privileges must still be
    /// checked.
    fn omitted_action_privileges(&self, original: &Node) -> Vec<PermInfo> {
        let (mut next, mut seen, mut perms) = (self.rules_of(original), BTreeSet::new(), Vec::new());
        while let Some(rule) = next.pop() {
            let (true, Some(create)) = (seen.insert(rule.oid), self.definitions.get(&rule.oid)) else { continue };
            for action in create.actions.iter().flatten() {
                let Some(write) = WriteParts::from_node(action).filter(|write| write.is_unconditional) else {
                    continue;
                };
                let fired = self.rules_of(action);
                perms.extend(fired.first().map(|inner| PermInfo {
                    relid: inner.relation,
                    check_as: rule.relation,
                    required: write.privilege,
                    updated: BTreeSet::from([0]),
                    ..PermInfo::default()
                }));
                next.extend(fired);
            }
        }
        perms
    }
}
