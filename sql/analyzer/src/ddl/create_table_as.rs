//! CREATE TABLE AS, SELECT INTO and CREATE MATERIALIZED VIEW.

use pg::{
    ParsedStatement, Result,
    ast::{CreateTableAsStmt, InsertStmt, IntoClause, Node, ObjectType, RangeVar},
    parse, pg_bail, token,
};

use super::{
    RelationName,
    create_table::CreateTable,
    source::{StatementTokens, require_node},
    storage,
};
use crate::ddl::policy::name_parts;

/// A statement that creates a relation with the columns of a query.
#[derive(Clone, Debug)]
pub struct CreateTableAs {
    /// The definition of the new relation. It lists no columns, because those come from the query.
    pub table: CreateTable,
    /// The explicit column names, which may cover only the first columns.
    pub columns: Vec<String>,
    /// The source text of the query or the EXECUTE, with any INTO clause blanked out.
    pub query: String,
    /// The number of characters before the query in the statement, for adjusting error positions.
    pub query_at: usize,
    /// `false` for WITH NO DATA.
    pub with_data: bool,
}

impl CreateTableAs {
    fn new(into: &IntoClause, query: String, query_at: usize, source: &StatementTokens<'_>) -> Result<Self> {
        storage::check_tablespace(into.tableSpaceName.as_deref())?;
        storage::check_access_method(into.accessMethod.as_deref())?;
        let table = CreateTable::empty(into.rel.as_deref(), &into.options, into.onCommit, source)?;
        Ok(CreateTableAs { table, columns: name_parts(&into.colNames), query, query_at, with_data: !into.skipData })
    }

    /// Returns the INSERT that fills `table`. Its source text is that of the query. Fails with 42809 if the query is a
    /// prepared statement other than SELECT.
    pub fn insert_statement(&self, table: &RelationName) -> Result<ParsedStatement> {
        let parsed = require_node(parse(&self.query)?.pop())?;
        let Node::SelectStmt(mut select) = parsed.node().clone() else {
            pg_bail!(WRONG_OBJECT_TYPE, "prepared statement is not a SELECT");
        };

        let schemaname = table.schema.as_deref().map(Into::into);
        let relname = Some(table.name.as_str().into());
        let target = RangeVar { schemaname, relname, inh: true, location: -1, ..RangeVar::default() };
        let mut insert = InsertStmt { relation: Some(Box::new(target)), ..InsertStmt::default() };
        // A WITH clause that changes rows is only allowed at the top level.
        let writes = |cte: &Node| {
            let Node::CommonTableExpr(cte) = cte else { return false };
            !matches!(cte.ctequery, Some(Node::SelectStmt(_)))
        };
        insert.withClause = select.withClause.take_if(|with| with.ctes.iter().flatten().any(writes));
        insert.selectStmt = Some(Node::SelectStmt(select));
        Ok(parsed.with_node(Node::InsertStmt(Box::new(insert))))
    }

    pub(super) fn read(node: &CreateTableAsStmt, source: &StatementTokens<'_>) -> Result<Self> {
        let into = require_node(node.into.as_deref())?;
        let start = source.behind(0, token::AS);
        let tail: &[u16] =
            if into.skipData { &[token::WITH, token::NO, token::DATA_P] } else { &[token::WITH, token::DATA_P] };
        let tail_at = source.end().saturating_sub(tail.len());
        let has_tail = tail.iter().zip(tail_at..).all(|(keyword, at)| source.is_keyword(at, *keyword));
        let query = source.text(start..if has_tail { tail_at } else { source.end() });

        let mut create = Self::new(into, query.to_owned(), source.characters_before(start), source)?;
        create.table.if_not_exists = node.if_not_exists;
        if node.objtype == ObjectType::OBJECT_MATVIEW && create.table.unlogged {
            pg_bail!(FEATURE_NOT_SUPPORTED, "materialized views cannot be unlogged");
        }
        Ok(create)
    }

    pub(super) fn read_select(into: &IntoClause, source: &StatementTokens<'_>) -> Result<Self> {
        let mut last = source.at(require_node(into.rel.as_ref())?.location);
        let first = require_node((0..last).rfind(|at| source.is_keyword(*at, token::INTO)))?;
        while source.is_sign(last + 1, b'.') {
            last += 2;
        }
        let query_at = source.characters_before(0);
        let head = source.text(0..first);
        let blanks = " ".repeat(source.characters_before(last + 1) - query_at - head.chars().count());
        Self::new(into, format!("{head}{blanks}{}", source.text(last + 1..source.end())), query_at, source)
    }
}
