//! ON CONFLICT. Its arbiter indexes are chosen later, because a stored statement may be older than they are.

use pg::{
    Error, Result, SqlState,
    ast::{self, Node, OnConflictAction, SortByDir, SortByNulls},
    pg_bail,
    tree::{ConflictClause, ConflictKey, Relation},
};

use super::WriteTarget;
use crate::{
    Analyzer, Place,
    scope::table_relation,
    syntax::{error_at, names, nodes, position},
};

/// `pg_am.oid` of B-tree indexes.
const BTREE: u32 = 403;

impl Analyzer<'_> {
    pub(super) fn on_conflict(
        &mut self,
        clause: &ast::OnConflictClause,
        target: &WriteTarget,
    ) -> Result<ConflictClause> {
        let at = position(clause.location);
        let excluded = match clause.action {
            OnConflictAction::ONCONFLICT_NOTHING => None,
            OnConflictAction::ONCONFLICT_UPDATE => {
                let relation =
                    Relation { name: "excluded".into(), alias: Some(Vec::new()), ..table_relation(&target.table) };
                Some(self.add_relation(relation).without_system_columns())
            }
            _ => return Err(error_at(SqlState::SYNTAX_ERROR, "syntax error at or near \"SELECT\"", at)),
        };

        if excluded.is_some() && clause.infer.is_none() {
            let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
            return Err(
                error_at(SqlState::SYNTAX_ERROR, message, at).with_hint("For example, ON CONFLICT (column_name).")
            );
        }
        if pg::oids::is_system(target.table.oid) {
            let message = "ON CONFLICT is not supported with system catalog tables";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
        }

        let mut conflict = ConflictClause::default();
        if let Some(infer) = clause.infer.as_deref() {
            self.conflict_target(infer, target, &mut conflict)?;
        }
        if let Some(excluded) = excluded {
            conflict.excluded = excluded.relation;
            self.expose(excluded);
            conflict.assignments = self.set_list(&clause.targetList, target)?;
            conflict.filter = self.where_clause(clause.whereClause.as_ref(), Place::Where, "WHERE")?;
            self.level_mut().names.pop();
        }
        Ok(conflict)
    }

    fn conflict_target(
        &mut self,
        infer: &ast::InferClause,
        target: &WriteTarget,
        conflict: &mut ConflictClause,
    ) -> Result<()> {
        for node in nodes(&infer.indexElems) {
            if let Node::IndexElem(element) = node {
                conflict.keys.push(self.conflict_key(element, infer.location)?);
            }
        }
        conflict.predicate = self.where_clause(infer.whereClause.as_ref(), Place::IndexPredicate, "WHERE")?;

        let Some(name) = infer.conname.as_deref() else { return Ok(()) };
        let table = &target.table;
        let is_key = table.indexes.iter().any(|index| index.constraint != 0 && index.name == name);
        if !is_key && table.checks.iter().all(|(check, _)| check != name) {
            pg_bail!(UNDEFINED_OBJECT, "constraint \"{name}\" for table \"{}\" does not exist", table.name);
        }
        conflict.constraint = Some((name.to_owned(), table.oid));
        Ok(())
    }

    fn btree_class(&self, names: &[&str]) -> Result<u32> {
        let (schemas, name) = self.search_schemas(names)?;
        let class = schemas.into_iter().find_map(|schema| self.catalog.operator_class_named(BTREE, schema, name));
        class.map(|class| class.oid).ok_or_else(|| {
            let message = format!("operator class \"{}\" does not exist for access method \"btree\"", names.join("."));
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    fn conflict_key(&mut self, element: &ast::IndexElem, location: i32) -> Result<ConflictKey> {
        let at = position(location);
        let refusal = [
            (element.ordering != SortByDir::SORTBY_DEFAULT, "ASC/DESC is"),
            (element.nulls_ordering != SortByNulls::SORTBY_NULLS_DEFAULT, "NULLS FIRST/LAST is"),
            (!element.opclassopts.is_empty(), "operator class options are"),
        ];
        if let Some((_, subject)) = refusal.iter().find(|(applies, _)| *applies) {
            let message = format!("{subject} not allowed in ON CONFLICT clause");
            return Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, at));
        }

        let fields = vec![element.name.clone().map(Node::String)];
        let column = Node::ColumnRef(Box::new(ast::ColumnRef { fields, location }));
        let expr = self.expr(element.expr.as_ref().unwrap_or(&column), Place::IndexExpression)?;
        let collation = match &names(&element.collation)[..] {
            [] => 0,
            name => self.collation_name(name, expr.place())?,
        };
        let class = match &names(&element.opclass)[..] {
            [] => 0,
            name => self.btree_class(name)?,
        };
        Ok(ConflictKey { expr, collation, class })
    }
}
