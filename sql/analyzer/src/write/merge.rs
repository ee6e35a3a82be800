//! MERGE. A WHEN clause sees only the sides of the join that have a row.

use pg::{
    Result,
    ast::{self, CmdType, MergeMatchKind, Node},
    catalog::RelationKind,
    pg_bail, pg_error,
    tree::{MatchKind, MergeAction, MergeCommand, Modify, WriteKind},
};

use super::{
    WriteTarget,
    insert::{ColumnList, overriding},
};
use crate::{
    Analyzer, Place,
    scope::Visibility,
    syntax::{nodes, required},
};

fn match_kind(clause: &ast::MergeWhenClause) -> MatchKind {
    match clause.matchKind {
        MergeMatchKind::MERGE_WHEN_MATCHED => MatchKind::Matched,
        MergeMatchKind::MERGE_WHEN_NOT_MATCHED_BY_SOURCE => MatchKind::NotMatchedBySource,
        _ => MatchKind::NotMatchedByTarget,
    }
}

impl Analyzer<'_> {
    pub(super) fn merge(&mut self, statement: &ast::MergeStmt) -> Result<Modify> {
        if statement.withClause.as_ref().is_some_and(|with| with.recursive) {
            pg_bail!(SYNTAX_ERROR, "WITH RECURSIVE is not supported for MERGE statement");
        }
        self.with_clause(statement.withClause.as_deref())?;

        let clauses = Vec::from_iter(nodes(&statement.mergeWhenClauses).filter_map(|node| match node {
            Node::MergeWhenClause(clause) => Some(&**clause),
            _ => None,
        }));
        for (at, clause) in clauses.iter().enumerate() {
            if clauses[..at].iter().any(|earlier| earlier.condition.is_none() && earlier.matchKind == clause.matchKind)
            {
                pg_bail!(SYNTAX_ERROR, "unreachable WHEN clause specified after unconditional WHEN clause");
            }
        }

        let target = self.write_target(statement.relation.as_deref())?;
        let unsupported = match target.table.kind {
            RelationKind::MaterializedView => Some("materialized views"),
            RelationKind::Sequence => Some("sequences"),
            _ => None,
        };
        if let Some(kind) = unsupported {
            return Err(pg_error!(FEATURE_NOT_SUPPORTED, "cannot execute MERGE on relation \"{}\"", target.table.name)
                .with_detail(format!("This operation is not supported for {kind}.")));
        }

        self.analyze_from(&vec![statement.sourceRelation.clone()])?;
        if self.level().names.last().is_some_and(|source| source.name == target.item.name) {
            return Err(pg_error!(DUPLICATE_ALIAS, "name \"{}\" specified more than once", target.item.name)
                .with_detail("The name is used both as MERGE target table and data source."));
        }
        self.expose(target.item.clone());

        let mut modify = Modify::new(WriteKind::Merge);
        let condition = required(statement.joinCondition.as_ref())?;
        modify.join_condition = Some(self.condition(condition, Place::JoinOn, "JOIN/ON")?);
        self.returning(statement.returningClause.as_deref(), &target, &mut modify)?;

        let names = self.level().names.clone();
        for clause in clauses {
            let hidden = match match_kind(clause) {
                MatchKind::Matched => 0..0,
                MatchKind::NotMatchedBySource => 0..names.len() - 1,
                MatchKind::NotMatchedByTarget => names.len() - 1..names.len(),
            };
            for item in &mut self.level_mut().names[hidden] {
                item.visibility = Visibility::Hidden;
            }
            modify.actions.push(self.when_clause(clause, &target)?);
            self.level_mut().names.clone_from(&names);
        }
        Ok(modify)
    }

    fn when_clause(&mut self, clause: &ast::MergeWhenClause, target: &WriteTarget) -> Result<MergeAction> {
        let condition = self.where_clause(clause.condition.as_ref(), Place::MergeWhen, "WHEN")?;
        let (command, assignments) = match clause.commandType {
            CmdType::CMD_INSERT => {
                let columns = ColumnList::new(&target.table, &clause.targetList)?;
                let has_values = !clause.values.is_empty();
                (MergeCommand::Insert, if has_values { self.insert_row(&clause.values, &columns)? } else { Vec::new() })
            }
            CmdType::CMD_UPDATE => (MergeCommand::Update, self.set_list(&clause.targetList, target)?),
            CmdType::CMD_DELETE => (MergeCommand::Delete, Vec::new()),
            _ => (MergeCommand::Nothing, Vec::new()),
        };
        let overriding = overriding(clause.r#override);
        Ok(MergeAction { kind: match_kind(clause), condition, command, assignments, overriding })
    }
}
