//! RETURNING, with its names for the old and the new row, and `merge_action()`.

use pg::{
    Result, SqlState,
    ast::{self, Node, ReturningOptionKind},
    oid,
    tree::{Expr, ExprKind, Modify, Relation, WriteKind},
};

use super::WriteTarget;
use crate::{
    Analyzer, Place,
    scope::{Visibility, table_relation},
    syntax::{error_at, nodes, position, start_of},
};

impl Analyzer<'_> {
    /// Analyses the clause into the targets of the level.
    pub(super) fn returning(
        &mut self,
        clause: Option<&ast::ReturningClause>,
        target: &WriteTarget,
        modify: &mut Modify,
    ) -> Result<()> {
        let Some(clause) = clause else { return Ok(()) };
        let visible = self.level().names.len();
        for node in nodes(&clause.options) {
            let Node::ReturningOption(option) = node else { continue };
            let name = option.value.as_deref().unwrap_or_default();
            let at = position(option.location);
            let is_old = option.option == ReturningOptionKind::RETURNING_OPTION_OLD;
            let (row, word) = if is_old { (&mut modify.old_row, "OLD") } else { (&mut modify.new_row, "NEW") };
            if row.is_some() {
                return Err(error_at(SqlState::SYNTAX_ERROR, format!("{word} cannot be specified multiple times"), at));
            }
            if self.is_relation_name(name) {
                let message = format!("table name \"{name}\" specified more than once");
                return Err(error_at(SqlState::DUPLICATE_ALIAS, message, at));
            }
            *row = self.add_returned_row(name, target);
        }

        for (row, name) in [(&mut modify.old_row, "old"), (&mut modify.new_row, "new")] {
            if row.is_none() && !self.is_relation_name(name) {
                *row = self.add_returned_row(name, target);
            }
        }

        let place = if modify.kind == WriteKind::Merge { Place::MergeReturning } else { Place::Returning };
        let mut targets = self.target_list(&clause.exprs, place)?;
        if targets.is_empty() {
            let at = nodes(&clause.exprs).find_map(start_of);
            return Err(error_at(SqlState::SYNTAX_ERROR, "RETURNING must have at least one column", at));
        }
        self.resolve_unknown_targets(&mut targets)?;

        self.level_mut().query.targets = targets;
        self.level_mut().names.truncate(visible);
        Ok(())
    }

    /// Returns whether the statement knows a relation by this name. A rule's action knows OLD and NEW.
    fn is_relation_name(&self, name: &str) -> bool {
        let levels = self.levels().take(if self.depth() == 1 { 2 } else { 1 });
        levels
            .flat_map(|(_, level)| &level.names)
            .any(|item| item.name == name && matches!(item.visibility, Visibility::All | Visibility::Qualified))
    }

    fn add_returned_row(&mut self, name: &str, target: &WriteTarget) -> Option<usize> {
        let relation = Relation { name: name.to_owned(), alias: Some(Vec::new()), ..table_relation(&target.table) };
        let item = self.add_relation(relation).with(Visibility::Qualified);
        let position = item.relation;
        self.expose(item);
        position
    }

    /// Analyses `merge_action()`, which may stand in RETURNING of MERGE and in its subqueries.
    pub(crate) fn merge_action_call(&mut self, call: &ast::MergeSupportFunc) -> Result<Expr> {
        let at = position(call.location);
        if self.levels().all(|(_, level)| level.place != Place::MergeReturning) {
            let message = "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command";
            return Err(error_at(SqlState::SYNTAX_ERROR, message, at));
        }
        Ok(Expr::new(ExprKind::MergeAction, oid::TEXT).at(at))
    }
}
