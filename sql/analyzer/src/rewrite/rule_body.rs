//! Analyses the condition and the actions of a rule, with the checks of CREATE RULE.
//!
//! A stored rule may spell two things as a SELECT:
//!
//! ```text
//!   NOTIFY c, 'p'                  SELECT pg_catalog.pg_notify('c', 'p') AS "*notify*"
//!   DELETE FROM t RETURNING a      DELETE FROM t; SELECT a FROM t WHERE '*returning*' IS NULL
//! ```

use std::borrow::Cow;

use pg::{
    Error, Result, SqlState,
    ast::{self, CmdType, Node},
    catalog::{Relation as Table, RuleEvent},
    pg_bail, pg_error,
    tree::{Expr, NOTIFY_COLUMN, Query, Relation, Target, WriteKind},
};

use super::columns::query_reads;
use crate::{
    Analyzer, Place,
    scope::{Visibility, table_relation},
    syntax::nodes,
};

/// The position of OLD among the relations of a rule.
pub(super) const OLD: usize = 0;
/// The position of NEW.
pub(super) const NEW: usize = 1;

/// The analysed parts of a rule.
#[derive(Clone, Debug, Default)]
pub struct RuleBody {
    /// WHERE, in which OLD and NEW are the relations 0 and 1.
    pub condition: Option<Expr>,
    /// The actions, with `None` for NOTIFY. OLD and NEW are the relations of the level outside an action.
    pub actions: Vec<Option<Query>>,
    /// The channel and the payload of each NOTIFY.
    pub notifications: Vec<(String, String)>,
}

fn invalid_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

pub(super) fn set_operation_error() -> Error {
    pg_error!(FEATURE_NOT_SUPPORTED, "conditional UNION/INTERSECT/EXCEPT statements are not implemented")
}

/// Returns the query of an action that is `INSERT … SELECT`.
pub(super) fn inserted_query(action: &mut Query) -> Option<&mut Query> {
    action.modify.as_ref().filter(|modify| modify.kind == WriteKind::Insert)?;
    action.relations.get_mut(1)?.subquery.as_deref_mut()
}

fn literal(node: &Node) -> Option<&str> {
    match node {
        Node::TypeCast(cast) => literal(cast.arg.as_ref()?),
        Node::A_Const(constant) => {
            if let Some(Node::String(text)) = &constant.val {
                Some(text)
            } else {
                None
            }
        }
        _ => None,
    }
}

/// Returns the channel and the payload of an action that notifies.
fn notification(action: &Node) -> Option<(String, String)> {
    let (channel, payload) = match action {
        Node::NotifyStmt(notify) => (notify.conditionname.as_deref()?, notify.payload.as_deref().unwrap_or_default()),
        Node::SelectStmt(select) => {
            let [Some(Node::ResTarget(only))] = &select.targetList[..] else { return None };
            let (Some(NOTIFY_COLUMN), Some(Node::FuncCall(call))) = (only.name.as_deref(), &only.val) else {
                return None;
            };
            let [Some(channel), Some(payload)] = &call.args[..] else { return None };
            (literal(channel)?, literal(payload)?)
        }
        _ => return None,
    };
    Some((channel.to_owned(), payload.to_owned()))
}

/// Returns the list of a SELECT that stands for RETURNING.
fn returning_list(action: &Node) -> Option<&ast::List> {
    let Node::SelectStmt(select) = action else { return None };
    let Some(Node::NullTest(test)) = &select.whereClause else { return None };
    (literal(test.arg.as_ref()?)? == "*returning*").then_some(&select.targetList)
}

/// Gives each list of RETURNING that is stored as a SELECT back to the action before it.
fn attach_returning_lists<'n>(actions: &[&'n Node]) -> Vec<Cow<'n, Node>> {
    let mut attached: Vec<Cow<'n, Node>> = Vec::new();
    for action in actions {
        let clause = returning_list(action).and_then(|list| match attached.last_mut()?.to_mut() {
            Node::InsertStmt(insert) => Some((&mut insert.returningClause, list)),
            Node::UpdateStmt(update) => Some((&mut update.returningClause, list)),
            Node::DeleteStmt(delete) => Some((&mut delete.returningClause, list)),
            _ => None,
        });
        match clause {
            Some((clause, list)) => {
                *clause = Some(Box::new(ast::ReturningClause { options: Vec::new(), exprs: list.clone() }));
            }
            None => attached.push(Cow::Borrowed(action)),
        }
    }
    attached
}

/// Checks where an action uses OLD and NEW.
fn check_rows(action: &mut Query, event: RuleEvent, condition: Option<&Expr>) -> Result<()> {
    let is_set_operation = action.set_op.is_some() || inserted_query(action).is_some_and(|rows| rows.set_op.is_some());
    let [has_old, has_new] = [OLD, NEW].map(|row| query_reads(action, 1, row));
    match event {
        _ if is_set_operation && condition.is_some() => return Err(set_operation_error()),
        RuleEvent::Insert if has_old => return Err(invalid_error("ON INSERT rule cannot use OLD")),
        RuleEvent::Delete if has_new => return Err(invalid_error("ON DELETE rule cannot use NEW")),
        _ => {}
    }

    for (row, name) in [(OLD, "OLD"), (NEW, "NEW")] {
        if action.ctes.iter().any(|cte| query_reads(&cte.query, 2, row)) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "cannot refer to {name} within WITH query");
        }
    }

    if is_set_operation && (has_old || has_new) {
        let message = "UNION/INTERSECT/EXCEPT member statement cannot refer to other relations of same query level";
        return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    Ok(())
}

impl Analyzer<'_> {
    /// Analyses and checks the condition and the actions of CREATE RULE on INSERT, UPDATE or DELETE.
    pub fn rule_body(&mut self, table: &Table, rule: &ast::RuleStmt) -> Result<RuleBody> {
        let event = match rule.event {
            CmdType::CMD_INSERT => RuleEvent::Insert,
            CmdType::CMD_DELETE => RuleEvent::Delete,
            _ => RuleEvent::Update,
        };

        let scopes = std::mem::take(&mut self.scopes);
        let body = self.rule_parts(table, event, rule.whereClause.as_ref(), &Vec::from_iter(nodes(&rule.actions)));
        self.scopes = scopes;
        let body = body?;

        let lists =
            body.actions.iter().flatten().filter(|action| action.modify.is_some() && !action.targets.is_empty());
        for (count, action) in lists.enumerate() {
            let refusal = [
                (count > 0, "cannot have multiple RETURNING lists in a rule"),
                (body.condition.is_some(), "RETURNING lists are not supported in conditional rules"),
                (!rule.instead, "RETURNING lists are not supported in non-INSTEAD rules"),
            ];
            if let Some((_, message)) = refusal.into_iter().find(|(applies, _)| *applies) {
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            self.check_returning_list(&action.targets, table)?;
        }
        Ok(body)
    }

    /// Analyses the parts of a rule, in scopes that are empty.
    pub(super) fn rule_parts(
        &mut self,
        table: &Table,
        event: RuleEvent,
        condition: Option<&Node>,
        actions: &[&Node],
    ) -> Result<RuleBody> {
        let rows = ["old", "new"].map(|name| {
            self.add_relation(Relation { name: name.to_owned(), alias: Some(Vec::new()), ..table_relation(table) })
        });

        let exists = [event != RuleEvent::Insert, event != RuleEvent::Delete];
        self.level_mut().names =
            rows.iter().zip(exists).filter(|(_, exists)| *exists).map(|(row, _)| row.clone()).collect();
        let mut body =
            RuleBody { condition: self.where_clause(condition, Place::Where, "WHERE")?, ..RuleBody::default() };
        if let Some(condition) = &mut body.condition {
            self.assign_collations(condition)?;
        }

        self.level_mut().names = rows.map(|row| row.with(Visibility::Qualified)).into();
        for action in attach_returning_lists(actions) {
            if let Some(notification) = notification(&action) {
                if body.condition.is_some() {
                    let message = "rules with WHERE conditions can only have SELECT, INSERT, UPDATE, or DELETE actions";
                    return Err(invalid_error(message));
                }
                body.notifications.push(notification);
                body.actions.push(None);
            } else {
                let mut action = self.statement(&action)?;
                check_rows(&mut action, event, body.condition.as_ref())?;
                body.actions.push(Some(action));
            }
        }
        Ok(body)
    }

    /// Checks that the RETURNING list of an action fits the columns of the rule's relation.
    fn check_returning_list(&self, list: &[Target], table: &Table) -> Result<()> {
        for ((number, entry), column) in (1..).zip(list).zip(&table.columns) {
            let Expr { ty, typmod, .. } = entry.expr;
            let (property, actual, expected) = if ty != column.ty {
                ("type", self.type_text(ty), self.type_text(column.ty))
            } else if typmod != column.typmod && typmod != -1 && column.typmod != -1 {
                ("size", self.typmod_text(ty, typmod), self.typmod_text(ty, column.typmod))
            } else {
                continue;
            };
            let message =
                format!("RETURNING list's entry {number} has different {property} from column \"{}\"", column.name);
            let detail = format!("RETURNING list entry has type {actual}, but column has type {expected}.");
            return Err(invalid_error(message).with_detail(detail));
        }

        match list.len().cmp(&table.columns.len()) {
            std::cmp::Ordering::Less => Err(invalid_error("RETURNING list has too few entries")),
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Greater => Err(invalid_error("RETURNING list has too many entries")),
        }
    }
}
