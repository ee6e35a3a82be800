//! Applies rules to a statement with writes in WITH (manual, 7.8.4). Each write must be replaced by exactly one
//! action, so that the result is still one statement.
//!
//! ```text
//!   WITH w AS (DELETE FROM v) SELECT 1      WITH w AS (DELETE FROM t USING (DELETE FROM v) AS "*rule*") SELECT 1
//! ```

use std::collections::BTreeSet;

use rupg_analyze::{Params, Query};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{CommonTableExpr, Node, WithClause};

use super::{
    rule_actions::{ProductQuery, QuerySource},
    rule_privileges::remaining_privileges,
    rules::RuleRewriter,
};
use crate::{
    analyze::privileges::StatementOrigin,
    compat::{
        rules::{rule_notify, rule_rows},
        views::view_writes::without_rules,
    },
    parse::{parsed::not_yet, tokens::Tokens},
    runtime::Runtime,
};

/// A statement with writes in WITH, after rules were applied.
pub(crate) struct RewrittenWith {
    /// The statement that runs.
    pub product: ProductQuery,
    /// Its analysed form.
    pub query: Query,
    /// Where its parts come from.
    pub authorship: StatementOrigin,
    /// The types of the original statement's parameters.
    pub parameter_types: Vec<u32>,
}

fn with_clause(statement: &mut Node) -> Option<&mut Option<Box<WithClause>>> {
    match statement {
        Node::SelectStmt(select) => Some(&mut select.withClause),
        Node::InsertStmt(insert) => Some(&mut insert.withClause),
        Node::UpdateStmt(update) => Some(&mut update.withClause),
        Node::DeleteStmt(delete) => Some(&mut delete.withClause),
        Node::MergeStmt(merge) => Some(&mut merge.withClause),
        _ => None,
    }
}

fn ctes_mut(with: &mut WithClause) -> impl Iterator<Item = &mut CommonTableExpr> {
    with.ctes.iter_mut().flatten().filter_map(|item| match item {
        Node::CommonTableExpr(cte) => Some(&mut **cte),
        _ => None,
    })
}

fn unsupported_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message.into())
}

fn is_insert_select(action: &Node) -> bool {
    let Node::InsertStmt(insert) = action else { return false };
    matches!(&insert.selectStmt, Some(Node::SelectStmt(select)) if select.valuesLists.is_empty())
}

impl RuleRewriter<'_> {
    /// Rewrites and analyses a statement. Returns `None` if it has no write in WITH, or if no rule applies.
    pub(crate) fn analyse_with(&self, statement: &Node, parameters: &Params) -> Result<Option<RewrittenWith>> {
        let mut main = statement.clone();
        let Some(mut with) = with_clause(&mut main).and_then(Option::take) else { return Ok(None) };
        if ctes_mut(&mut with).all(|cte| matches!(cte.ctequery, Some(Node::SelectStmt(_)))) {
            return Ok(None);
        }
        let mut relations = BTreeSet::from_iter(self.fired_relation(&main));
        relations.extend(ctes_mut(&mut with).filter_map(|cte| self.fired_relation(cte.ctequery.as_ref()?)));
        let Some(relation) = relations.pop_first() else { return Ok(None) };
        let mut plain = self.names.clone();
        plain.set_catalog(without_rules(self.names.catalog())?);
        let original =
            rupg_analyze::analyze(statement, &Runtime::for_analysis(&self.session_snapshot, &plain), parameters)?;
        for cte in ctes_mut(&mut with) {
            self.check_not_captured(cte.ctename.as_deref().unwrap_or_default())?;
            if let Some(write) = cte.ctequery.take() {
                cte.ctequery = Some(self.rewrite_cte(write, parameters)?);
            }
        }
        let mut product = self.rewrite_main_statement(main, parameters)?;
        match with_clause(&mut product.stmt) {
            _ if !relations.is_empty() => return Err(not_yet("writes in WITH with the rules of several relations")),
            Some(slot @ None) => *slot = Some(with),
            _ => return Err(not_yet("writes in WITH for a rule's action that has WITH too")),
        }
        let mut query = self.analyse(|runtime| product.analyse(runtime, parameters))?;
        // The user needs all privileges for the original statement, and the relation's owner needs the others.
        let of_owner = remaining_privileges(std::mem::take(&mut query.perms), &original.perms, relation);
        query.perms = [original.perms, of_owner].concat();
        rule_rows::inline_new_columns(&mut query);
        let authorship = StatementOrigin::RulesAndWith { offset: self.offset };
        Ok(Some(RewrittenWith { product, query, authorship, parameter_types: original.params }))
    }

    /// Returns the oid of the relation whose rules a statement fires.
    fn fired_relation(&self, statement: &Node) -> Option<u32> {
        self.rules_of(statement).first().map(|rule| rule.relation)
    }

    /// Fails with 0A000 if an action might take the WITH query `name` for one of its tables.
    fn check_not_captured(&self, name: &str) -> Result<()> {
        let tokens = Tokens::new(&self.texts);
        let may_be_table = |at: usize| {
            tokens.is_any_of(at - 1, &["from", "join", "using", "only", "table", ",", "("])
                && tokens.word(at + 1) != "."
        };
        match (1..tokens.all.len()).any(|at| tokens.identifier(at) == name && may_be_table(at)) {
            true => Err(not_yet("a WITH query with the name of a table in a rule")),
            false => Ok(()),
        }
    }

    /// Returns what replaces a query of WITH.
    fn rewrite_cte(&self, mut query: Node, parameters: &Params) -> Result<Node> {
        let relation = self.fired_relation(&query);
        let returning = self.take_returning(&mut query, parameters)?;
        let Some(mut products) = self.rewrite(&query)? else { return Ok(query) };
        let rules = match &mut products[..] {
            [only] if rule_notify::is_notify_marker(&only.stmt) => "DO INSTEAD NOTIFY",
            [only] if only.remainder.is_some() || Some(only.rule_relation) != relation => "nested or conditional",
            [only] if !matches!(only.stmt, Node::SelectStmt(_)) => {
                only.sets_tag = true;
                returning.iter().try_for_each(|clause| clause.attach(std::slice::from_mut(only)))?;
                return Ok(only.stmt.clone());
            }
            all => ProductQuery::kind_of_rules(all),
        };
        Err(unsupported_error(format!("{rules} rules are not supported for data-modifying statements in WITH")))
    }

    /// Returns what replaces the `main` statement, which is given without its WITH clause.
    fn rewrite_main_statement(&self, mut main: Node, parameters: &Params) -> Result<ProductQuery> {
        let rules = self.rules_of(&main);
        let mut actions =
            rules.iter().filter_map(|rule| self.definitions.get(&rule.oid)).flat_map(|definition| &definition.actions);
        if actions.any(|action| action.as_ref().is_some_and(is_insert_select)) {
            return Err(unsupported_error(
                "INSERT ... SELECT rule actions are not supported for queries having data-modifying statements in WITH",
            ));
        }
        let relation = self.fired_relation(&main);
        let returning = self.take_returning(&mut main, parameters)?;
        let Some(mut products) = self.rewrite(&main)? else {
            return Ok(ProductQuery {
                stmt: main,
                sets_tag: true,
                rule_relation: 0,
                origin: QuerySource::Client,
                remainder: None,
            });
        };
        if products.len() > 1 {
            return Err(unsupported_error(
                "WITH cannot be used in a query that is rewritten by rules into multiple queries",
            ));
        }
        returning.iter().try_for_each(|clause| clause.attach(&mut products))?;
        let is_direct = |product: &ProductQuery| product.remainder.is_none() && Some(product.rule_relation) == relation;
        let only = products.pop().filter(|product| product.origin == QuerySource::Client || is_direct(product));
        only.filter(|product| !rule_notify::is_notify_marker(&product.stmt))
            .ok_or_else(|| not_yet("writes in WITH beside this rule"))
    }
}
