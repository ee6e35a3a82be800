//! Applies rules to INSERT, UPDATE and DELETE (manual, 41.4). Each action gets the firing statement as its first FROM
//! item, which the rupg library analyses as the rows OLD and NEW:
//!
//! ```text
//!   UPDATE t SET a = 1    DO INSERT INTO log VALUES (old.a)
//!   INSERT INTO log SELECT old.a FROM (UPDATE t SET a = 1) AS "*rule*"
//! ```

use std::collections::BTreeSet;

use rupg_analyze::{Env, Params, Query};
use rupg_catalog::{RelKind, Rule, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD, TRIGGER_UPDATE};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{
    Alias, BoolExpr, BoolExprType, ColumnRef, InsertStmt, List, Node, RangeSubselect, ResTarget, SelectStmt,
    SetOperation,
};

use super::{rewrite::relation_oid, rules::RuleRewriter};
use crate::{
    compat::{
        rules::{rule_notify, rule_returning::WriteParts, rule_rows},
        source::scope::strings,
    },
    parse::{parsed::not_yet, walk::each_node},
    runtime::Runtime,
};

/// Where a statement of a rewriting comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum QuerySource {
    Client,
    InsteadRule,
    ConditionalInsteadRule,
    AlsoRule,
}

/// One of the statements that run in place of a statement that fires rules.
pub(crate) struct ProductQuery {
    /// The statement.
    pub stmt: Node,
    /// Whether the client gets this statement's row count.
    pub sets_tag: bool,
    /// The oid of the relation whose rule has the statement as an action; 0 for the client's statement.
    pub(super) rule_relation: u32,
    pub(super) origin: QuerySource,
    /// Set if the statement has fired rules itself. It holds the conditions of INSTEAD rules, whose rows it skips.
    pub(super) remainder: Option<rupg_analyze::Product>,
}

impl ProductQuery {
    /// Analyses the statement. An error in a rule's action has no position.
    pub(crate) fn analyse(&self, runtime: &Runtime<'_>, parameters: &Params) -> Result<Query> {
        let query = match self.remainder.clone() {
            Some(mut remainder) => {
                remainder.stmt.clone_from(&self.stmt);
                rupg_analyze::analyze_product(&remainder, runtime, parameters)
            }
            None => rupg_analyze::analyze(&self.stmt, runtime, parameters),
        };
        let mut query = query
            .map_err(|error| if self.origin == QuerySource::Client { error } else { error.with_position(None) })?;
        if let Some(catalog) = Env::catalog(runtime) {
            rule_rows::compute_generated_columns(&mut query, &self.inserted_relations(runtime), catalog)?;
        }
        Ok(query)
    }

    /// Returns the oid of each relation whose INSERT supplies NEW to the statement.
    fn inserted_relations(&self, runtime: &Runtime<'_>) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        each_node(&mut self.stmt.clone(), &mut |node| {
            if let Node::RangeSubselect(item) = &*node
                && let Some(Node::InsertStmt(insert)) = &item.subquery
            {
                found.extend(insert.relation.as_deref().and_then(|name| relation_oid(runtime, name)));
            }
        });
        found
    }

    /// Names the kind of rules that have made `products` of a statement, for error messages.
    pub(super) fn kind_of_rules(products: &[ProductQuery]) -> &'static str {
        let of_rule = |product: &ProductQuery| match product.origin {
            QuerySource::ConditionalInsteadRule => Some("conditional DO INSTEAD"),
            QuerySource::AlsoRule => Some("DO ALSO"),
            QuerySource::Client | QuerySource::InsteadRule => None,
        };
        match products {
            [] => "DO INSTEAD NOTHING",
            [_] => "DO INSTEAD",
            _ => products.iter().find_map(of_rule).unwrap_or("multi-statement DO INSTEAD"),
        }
    }

    /// Returns the error of `COPY (statement) TO` for a statement that was rewritten to `products`.
    pub(crate) fn copy_error(products: &[ProductQuery]) -> Option<Error> {
        let message = format!("{} rules are not supported for COPY", ProductQuery::kind_of_rules(products));
        (!matches!(products, [only] if only.sets_tag)).then(|| Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
    }
}

fn string_node(name: &str) -> Option<Node> {
    Some(Node::String(name.into()))
}

fn subquery_item(query: Node, name: &str, lateral: bool) -> Option<Node> {
    let alias = Some(Box::new(Alias { aliasname: Some(name.into()), colnames: List::new() }));
    Some(Node::RangeSubselect(Box::new(RangeSubselect { lateral, subquery: Some(query), alias })))
}

fn res_target(val: Option<Node>) -> Option<Node> {
    Some(Node::ResTarget(Box::new(ResTarget { val, location: -1, ..ResTarget::default() })))
}

/// Returns whether a part of a rule reads OLD or NEW, as a column's qualifier or as a whole row.
fn reads_old_or_new(node: &Node) -> bool {
    let mut found = false;
    each_node(&mut node.clone(), &mut |part| {
        if let Node::ColumnRef(name) = part
            && let Some(Some(Node::String(first))) = name.fields.first()
        {
            found |= matches!(&**first, "old" | "new");
        }
    });
    found
}

/// Marks the subqueries of a FROM item that read OLD or NEW as LATERAL, because those rows become a FROM item too.
fn make_lateral(item: &mut Node) {
    match item {
        Node::RangeSubselect(inner) => inner.lateral |= inner.subquery.as_ref().is_some_and(reads_old_or_new),
        Node::JoinExpr(join) => join.larg.iter_mut().chain(&mut join.rarg).for_each(make_lateral),
        _ => {}
    }
}

/// Turns VALUES into a SELECT of the same rows, which can have a FROM clause.
fn values_to_select(select: &mut SelectStmt) {
    const NAME: &str = "*VALUES*";
    let mut rows = std::mem::take(&mut select.valuesLists);
    if let [Some(Node::List(items))] = &mut rows[..] {
        select.targetList = std::mem::take(items).into_iter().map(res_target).collect();
    } else if !rows.is_empty() {
        let values = Node::SelectStmt(Box::new(SelectStmt { valuesLists: rows, ..SelectStmt::default() }));
        let all = ColumnRef { fields: vec![string_node(NAME), Some(Node::A_Star(Default::default()))], location: -1 };
        select.fromClause.push(subquery_item(values, NAME, true));
        select.targetList = vec![res_target(Some(Node::ColumnRef(Box::new(all))))];
    }
}

/// Returns the FROM and WHERE clauses of an action, which get the rows of the firing statement and the rule's condition.
fn from_and_where_mut(action: &mut Node) -> Result<(&mut List, &mut Option<Node>)> {
    match action {
        Node::UpdateStmt(update) => {
            let update = &mut **update;
            Ok((&mut update.fromClause, &mut update.whereClause))
        }
        Node::DeleteStmt(delete) => {
            let delete = &mut **delete;
            Ok((&mut delete.usingClause, &mut delete.whereClause))
        }
        Node::InsertStmt(insert) => {
            from_and_where_mut(insert.selectStmt.get_or_insert_with(|| Node::SelectStmt(Box::default())))
        }
        Node::SelectStmt(select) => {
            let select = &mut **select;
            if select.op != SetOperation::SETOP_NONE {
                let message = "conditional UNION/INTERSECT/EXCEPT statements are not implemented";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            values_to_select(select);
            Ok((&mut select.fromClause, &mut select.whereClause))
        }
        _ => Err(Error::internal("a rule has an action of an unknown kind")),
    }
}

impl RuleRewriter<'_> {
    /// Applies the rules to `statement`. Returns the statements that run in its place, or `None` if no rule applies.
    pub(crate) fn rewrite(&self, statement: &Node) -> Result<Option<Vec<ProductQuery>>> {
        let mut products = self.expand(statement.clone(), QuerySource::Client, 0, &mut Vec::new())?;
        if matches!(&products[..], [ProductQuery { origin: QuerySource::Client, remainder: None, .. }]) {
            return Ok(None);
        }
        let with = match statement {
            Node::InsertStmt(insert) => insert.withClause.as_ref(),
            Node::UpdateStmt(update) => update.withClause.as_ref(),
            Node::DeleteStmt(delete) => delete.withClause.as_ref(),
            _ => None,
        };
        if with.is_some() && products.iter().filter(|product| !rule_notify::is_notify_marker(&product.stmt)).count() > 1
        {
            let message = "WITH cannot be used in a query that is rewritten by rules into multiple queries";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let kind = std::mem::discriminant(statement);
        let replaces = |product: &ProductQuery| {
            product.origin != QuerySource::AlsoRule && std::mem::discriminant(&product.stmt) == kind
        };
        let client_position = products.iter().position(|product| product.origin == QuerySource::Client);
        if let Some(main) = client_position.or_else(|| products.iter().rposition(replaces)) {
            products[main].sets_tag = true;
        }
        Ok(Some(products))
    }

    /// Returns the statements that run for `stmt`, in order. `active` has the relation and the event of the rules that
    /// are being applied.
    fn expand(
        &self,
        stmt: Node,
        origin: QuerySource,
        rule_relation: u32,
        active: &mut Vec<(u32, u8)>,
    ) -> Result<Vec<ProductQuery>> {
        // The catalog's rules have no actions, so this gives at most the statement itself.
        let Some(mut remainder) =
            rupg_analyze::query_rewrite(&stmt, &Runtime::for_analysis(&self.session_snapshot, &self.names))?
        else {
            return Ok(vec![ProductQuery { stmt, sets_tag: false, rule_relation, origin, remainder: None }]);
        };
        let (mut rules, mut products) = (self.rules_of(&stmt), Vec::new());
        rules.sort_by(|one, other| one.name.cmp(&other.name));
        if !remainder.is_empty() {
            rules.iter().try_for_each(|rule| self.check_conditional_rule(rule))?;
            rules.iter().try_for_each(|rule| self.check_generated_condition(rule))?;
        }
        for rule in rules {
            let Some(definition) = self.definitions.get(&rule.oid) else { continue };
            let origin = match (rule.instead, rule.qualified) {
                (true, false) => QuerySource::InsteadRule,
                (true, true) => QuerySource::ConditionalInsteadRule,
                (false, _) => QuerySource::AlsoRule,
            };
            for action in definition.actions.iter().flatten() {
                if active.contains(&(rule.relation, rule.event)) {
                    let name =
                        self.names.catalog().relation(rule.relation).map_or("", |relation| relation.name.as_str());
                    let message = format!("infinite recursion detected in rules for relation \"{name}\"");
                    return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
                }
                let action = self.action_for_statement(&stmt, action.clone(), definition.whereClause.as_ref())?;
                active.push((rule.relation, rule.event));
                products.extend(self.expand(action, origin, rule.relation, active)?);
                active.pop();
            }
        }
        if let remainder @ Some(_) = remainder.pop() {
            // The actions must see the rows that INSERT adds, and those that UPDATE or DELETE is about to change.
            let at = if matches!(stmt, Node::InsertStmt(_)) { 0 } else { products.len() };
            products.insert(at, ProductQuery { stmt, sets_tag: false, rule_relation, origin, remainder });
        }
        Ok(products)
    }

    /// Fails with 55000 for a conditional INSTEAD rule of a view that no trigger writes the other rows for.
    fn check_conditional_rule(&self, rule: &Rule) -> Result<()> {
        let catalog = self.names.catalog();
        let Some(view) = catalog.relation(rule.relation).filter(|relation| relation.view.is_some()) else {
            return Ok(());
        };
        let (bit, event, verb, gerund) = match rule.event {
            b'2' => (TRIGGER_UPDATE, "UPDATE", "update", "updating"),
            b'3' => (TRIGGER_INSERT, "INSERT", "insert into", "inserting into"),
            _ => (TRIGGER_DELETE, "DELETE", "delete from", "deleting from"),
        };
        let trigger_bits = TRIGGER_INSTEAD | bit;
        if !rule.instead
            || catalog
                .triggers()
                .any(|trigger| trigger.relation == view.oid && trigger.kind & trigger_bits == trigger_bits)
        {
            return Ok(());
        }
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot {verb} view \"{}\"", view.name))
            .with_detail("Views with conditional DO INSTEAD rules are not automatically updatable.")
            .with_hint(format!(
                "To enable {gerund} the view, provide an INSTEAD OF {event} trigger or an unconditional ON {event} DO \
                 INSTEAD rule."
            )))
    }

    /// Fails with 0A000 if the condition of an INSTEAD rule reads a generated column of NEW that the rupg library does
    /// not compute for it: in a partitioned table, or in an UPDATE of a table with children.
    fn check_generated_condition(&self, rule: &Rule) -> Result<()> {
        let catalog = self.names.catalog();
        let condition = self.definitions.get(&rule.oid).and_then(|definition| definition.whereClause.as_ref());
        let (Some(table), Some(condition)) = (catalog.relation(rule.relation), condition) else { return Ok(()) };
        let is_parent =
            table.kind == RelKind::Partitioned || (rule.event == b'2' && !catalog.children(table.oid).is_empty());
        if !rule.instead || !is_parent {
            return Ok(());
        }
        let mut is_read = false;
        each_node(&mut condition.clone(), &mut |node| {
            let Node::ColumnRef(reference) = &*node else { return };
            let names = Vec::from_iter(strings(&reference.fields));
            let mut generated = table.columns.iter().filter(|column| column.generated != 0);
            is_read |= generated.any(|column| names == ["new"] || names == ["new", column.name.as_str()]);
        });
        if is_read { Err(not_yet("a generated column in the condition of a parent table's rule")) } else { Ok(()) }
    }

    /// Returns an action as it runs for the `firing` statement, under its rule's `condition`.
    fn action_for_statement(&self, firing: &Node, mut action: Node, condition: Option<&Node>) -> Result<Node> {
        let (has_condition, has_from) = match firing {
            Node::UpdateStmt(update) => (update.whereClause.is_some(), !update.fromClause.is_empty()),
            Node::DeleteStmt(delete) => (delete.whereClause.is_some(), !delete.usingClause.is_empty()),
            _ => (true, false),
        };
        let needs_rows = has_condition || reads_old_or_new(&action) || condition.is_some_and(reads_old_or_new);
        if rule_notify::is_notify_marker(&action) || (!needs_rows && !has_from && condition.is_none()) {
            return Ok(action);
        }
        if !needs_rows && has_from {
            return Err(not_yet("a rule action that does not read OLD or NEW for a statement with FROM or USING"));
        }
        if let Node::InsertStmt(insert) = &mut action {
            self.omit_defaults(insert)?;
        }
        let (from, filter) = from_and_where_mut(&mut action)?;
        if needs_rows {
            let mut rows = firing.clone();
            if let Some(write) = WriteParts::from_node(&mut rows) {
                *write.returning = None;
            }
            from.iter_mut().flatten().for_each(make_lateral);
            from.insert(0, subquery_item(rows, rule_rows::NAME, false));
        }
        *filter = match (filter.take(), condition.cloned()) {
            (existing @ Some(_), more @ Some(_)) => {
                let both = BoolExpr { boolop: BoolExprType::AND_EXPR, args: vec![existing, more], location: -1 };
                Some(Node::BoolExpr(Box::new(both)))
            }
            (existing, more) => existing.or(more),
        };
        Ok(action)
    }

    /// Removes the columns that are DEFAULT in all rows from INSERT … VALUES, because a SELECT cannot say DEFAULT. Fails
    /// with 0A000 for a column that is DEFAULT in only some rows.
    fn omit_defaults(&self, insert: &mut InsertStmt) -> Result<()> {
        let Some(Node::SelectStmt(select)) = &mut insert.selectStmt else { return Ok(()) };
        let mut rows = Vec::from_iter(select.valuesLists.iter_mut().filter_map(|row| match row {
            Some(Node::List(items)) => Some(items),
            _ => None,
        }));
        let width = rows.first().map_or(0, |row| row.len());
        for at in (0..width).rev() {
            let defaults = rows.iter().filter(|row| matches!(row.get(at), Some(Some(Node::SetToDefault(_))))).count();
            if defaults == 0 {
                continue;
            } else if defaults < rows.len() {
                return Err(not_yet("DEFAULT in only some rows of a rule's VALUES"));
            }
            if insert.cols.is_empty() {
                let runtime = Runtime::for_analysis(&self.session_snapshot, &self.names);
                let table = insert.relation.as_deref().and_then(|name| relation_oid(&runtime, name));
                let columns = table
                    .and_then(|oid| self.names.catalog().relation(oid))
                    .into_iter()
                    .flat_map(|relation| &relation.columns);
                for column in columns.filter(|column| !column.dropped).take(width) {
                    let name = Some(column.name.as_str().into());
                    insert.cols.push(Some(Node::ResTarget(Box::new(ResTarget {
                        name,
                        location: -1,
                        ..ResTarget::default()
                    }))));
                }
            }
            if at < insert.cols.len() {
                insert.cols.remove(at);
                rows.iter_mut().for_each(|row| drop(row.remove(at)));
            }
        }
        Ok(())
    }
}
