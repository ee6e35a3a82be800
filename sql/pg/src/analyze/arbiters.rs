//! The collations in the keys of ON CONFLICT, which choose among the unique indexes on the same columns (manual,
//! INSERT). The rupg library can match only "default", "C" and "POSIX". Other collations are removed before analysis,
//! and compared with those of the inferred indexes afterwards.

use rupg_analyze::{Query, node};
use rupg_common::{Error, Result, SqlState};

use crate::{
    AnalyzerCatalog,
    functions::collations,
    parse::{collate::KeyCollation, walk::try_visit_mut},
};

impl AnalyzerCatalog {
    /// Gives the keys of the unique index with this oid their true collations. `clauses` are those of its definition.
    pub(super) fn set_index_collations(&mut self, index: u32, clauses: &[KeyCollation]) -> Result<()> {
        let is_needed = self.has_declared_collations() || !clauses.is_empty();
        let Some(relation) = self.catalog().relation(index).filter(|_| is_needed).cloned() else { return Ok(()) };
        let Some(info) = &relation.index else { return Ok(()) };
        let mut exprs = info.exprs.as_deref().map(node::read_list).transpose()?.unwrap_or_default().into_iter();
        for (at, ((number, class), column)) in info.keys.iter().zip(&info.classes).zip(&relation.columns).enumerate() {
            let derived = match usize::try_from(*number - 1) {
                Ok(position) => self.column_collation((info.table, position), column.ty),
                Err(_) => match exprs.next() {
                    Some(mut expr) => collations::apply_to_expression(&mut expr, info.table, self)?.collation(),
                    None => None,
                },
            };
            let clause = clauses.iter().find(|clause| clause.position == at);
            let explicit_collation = clause.map(|clause| self.find_collation(&clause.name, &[])).transpose()?;
            if let Some(collation) =
                explicit_collation.or(derived).filter(|collation| collation.oid != column.collation)
            {
                self.catalog_mut().set_index_column(index, at, *class, collation.oid, column)?;
            }
        }
        Ok(())
    }

    /// Keeps only those arbiter indexes of a statement that have the collations of `clauses`, whose names are resolved
    /// under the search path `schemas`. Fails with 42P10 if none is left.
    pub(super) fn match_arbiters(&self, query: &mut Query, clauses: &[KeyCollation], schemas: &[String]) -> Result<()> {
        try_visit_mut(query, |query| {
            let Some(write) = query.write.as_mut() else { return Ok(()) };
            let Some(conflict) = write.on_conflict.as_mut().filter(|on_conflict| !on_conflict.all) else {
                return Ok(());
            };
            for clause in clauses.iter().filter(|clause| clause.table == write.name) {
                let collation = self.find_collation(&clause.name, schemas)?.oid;
                conflict
                    .arbiters
                    .retain(|at| self.has_collated_key(write.unique[*at].oid, clause.column.as_deref(), collation));
            }
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            match conflict.arbiters.is_empty() {
                true => Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)),
                false => Ok(()),
            }
        })
    }

    /// Returns true if an index has a key with this collation on the named column, or else on an expression.
    fn has_collated_key(&self, index: u32, column: Option<&str>, collation: u32) -> bool {
        let Some(info) = self.catalog().relation(index).and_then(|relation| relation.index.as_ref()) else {
            return false;
        };
        let number = column.and_then(|name| self.catalog().relation(info.table)?.column_number(name)).unwrap_or(0);
        info.keys.iter().zip(&info.collations).any(|key| key == (&number, &collation))
    }
}
