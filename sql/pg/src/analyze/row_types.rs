//! Keeps the row types of tables away from the rupg library unless a statement uses one.
//!
//! rupg never frees a type that was registered with it, and searches all of them under one lock at each registration.
//! Every table has a row type, so an application that makes a temporary table for each request would fill and slow down
//! its node. Hardly any statement has a value of such a type. So a statement is first analysed without the row types,
//! and that result counts only if its tree needs none.

use std::sync::Arc;

use rupg_analyze::Expr;
use rupg_common::Result;
use rupg_types::oid;

use crate::{AnalyzerCatalog, ParsedStatement, SessionSnapshot, Statement, oids::table_of_type, parse::walk::visit};

/// Returns whether a value of this type may be a table's row, or may name any type at run time.
fn is_row_or_type_name(type_oid: u32) -> bool {
    table_of_type(type_oid).is_some()
        || matches!(type_oid, oid::OID | oid::OIDVECTOR | oid::REGTYPE | oid::REGTYPE_ARRAY)
}

/// Returns whether evaluating or showing `expr` may need the row type of a table.
pub(crate) fn needs_row_type(expr: &Expr) -> bool {
    expr.find(0, &mut |part, _| is_row_or_type_name(part.ty).then_some(())).is_some()
}

impl Statement {
    /// Like [`Statement::new`], but registers the row types of tables only if the statement needs one. The statement
    /// must run with its own [`Statement::names`].
    pub fn with_needed_types(
        parsed: &ParsedStatement,
        names: Arc<AnalyzerCatalog>,
        declared: &[u32],
        extended: bool,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Self> {
        let analyse = |names| Statement::new(parsed, names, declared, extended, session_snapshot);
        match names.without_row_types().map(Arc::new).map(analyse) {
            Some(Ok(statement)) if !statement.needs_row_types() => Ok(statement),
            _ => analyse(names),
        }
    }

    fn needs_row_types(&self) -> bool {
        /// `pg_input_is_valid` and `pg_input_error_info`, which take a type's name as text.
        const INPUT_TESTS: [u32; 2] = [6210, 6211];
        let mut is_needed = self.query.funcs.iter().any(|function| INPUT_TESTS.contains(function))
            || self.parameters().iter().any(|parameter| is_row_or_type_name(*parameter))
            || self.arbiter_condition.as_deref().is_some_and(needs_row_type);
        visit(&self.query, &mut |query| {
            let mut columns = query.relations.iter().flat_map(|relation| &relation.columns);
            is_needed |=
                columns.any(|column| is_row_or_type_name(column.ty)) || query.exprs().into_iter().any(needs_row_type);
        });
        is_needed
    }
}

#[cfg(test)]
mod tests {
    use rupg_pgcatalog::builtin;

    use super::*;
    use crate::{NewColumn, oids};

    #[test]
    fn only_a_statement_that_needs_a_row_type_registers_it() {
        let (name, default, identity, generated) = ("a".to_owned(), None, None, None);
        let column = NewColumn { name, oid: oid::INT4, type_mod: -1, default, identity, generated, is_virtual: false };
        let mut names = AnalyzerCatalog::new();
        names.add_table(100, ("public", "t"), &[column], &[]).unwrap();
        let names = Arc::new(names);
        let registers = |sql: &str| {
            let parsed = crate::parse(sql).unwrap().pop().unwrap();
            Statement::with_needed_types(&parsed, Arc::clone(&names), &[], true, &SessionSnapshot::default()).unwrap();
            builtin::type_by_oid(oids::row_type(oids::oid_of(100))).is_some()
        };
        for sql in ["SELECT t.*, count(t.a) FROM t GROUP BY a", "UPDATE t SET a = $1 RETURNING *"] {
            assert!(!registers(sql), "{sql}");
        }
        for sql in [
            "SELECT t FROM t",
            "SELECT 1 WHERE EXISTS (SELECT FROM t x WHERE x IS NULL)",
            "WITH gone AS (DELETE FROM t RETURNING to_json(t.*)) SELECT 1",
            "SELECT a FROM json_populate_record(NULL::t, '{}')",
            "SELECT $1::t[]",
            "SELECT to_regtype('t')::text",
        ] {
            assert!(registers(sql), "{sql}");
        }
    }
}
