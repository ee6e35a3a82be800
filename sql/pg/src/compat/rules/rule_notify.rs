//! NOTIFY as the action of a rule, which the rupg library lacks. It is stored as a marked SELECT:
//!
//! ```text
//!   NOTIFY changes, 'a'      SELECT pg_catalog.pg_notify('changes', 'a') AS "*notify*"
//! ```

use rupg_sql::{
    nodes::{Node, RuleStmt},
    token,
};

use super::rule_returning::action_ranges;
use crate::parse::{
    parsed::quoted,
    tokens::{Edits, Tokens},
};

/// The name of the marked SELECT's only column.
pub(crate) const MARKER: &str = "*notify*";

fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Adds the edits that turn each NOTIFY of a CREATE RULE into a marked SELECT. A rule with a condition may have no
/// NOTIFY, and is left to the analyser's error.
pub(crate) fn rewrite_notify_actions(rule: &RuleStmt, tokens: &Tokens<'_>, edits: &mut Edits) -> Option<()> {
    let ranges = action_ranges(tokens, tokens.token_index(rule.relation.as_ref()?.location)?);
    for (action, range) in rule.actions.iter().flatten().zip(ranges).filter(|_| rule.whereClause.is_none()) {
        if let Node::NotifyStmt(notify) = action {
            let channel = quote_literal(notify.conditionname.as_deref()?);
            let payload = quote_literal(notify.payload.as_deref().unwrap_or_default());
            let call = format!("SELECT pg_catalog.pg_notify({channel}, {payload}) AS {}", quoted(MARKER));
            edits.replace(tokens.span(range), call);
        }
    }
    Some(())
}

/// Returns whether an action is the marked SELECT.
pub(crate) fn is_notify_marker(action: &Node) -> bool {
    let Node::SelectStmt(select) = action else { return false };
    matches!(&select.targetList[..], [Some(Node::ResTarget(only))] if only.name.as_deref() == Some(MARKER))
}

/// If the tokens of an action are the marked SELECT, returns the NOTIFY statement.
pub(crate) fn notify_statement(tokens: &Tokens<'_>) -> Option<String> {
    if tokens.identifier(tokens.all.len().checked_sub(1)?) != MARKER {
        return None;
    }
    let mut texts = tokens.all.iter().filter(|token| token.kind == token::SCONST).filter_map(|token| token.text());
    let (channel, payload) = (quoted(texts.next()?), texts.next()?);
    Some(if payload.is_empty() {
        format!("NOTIFY {channel}")
    } else {
        format!("NOTIFY {channel}, {}", quote_literal(payload))
    })
}
