//! Rows that have another catalog than their statement, because they are read in the past.
//!
//! A table with AS OF SYSTEM TIME is a [`PastTable`], which the caller has described. If the whole query of an INSERT
//! reads the past, its rows are stored:
//!
//! ```text
//!   source_query, in the past ─► the caller stores its rows ─► over_stored_rows, in the present
//! ```
//!
//! The second analysis reads the rows as a transition table, like COPY FROM.

use std::sync::Arc;

use pg::{
    CallScope, Error, Result, SqlState, TransitionRows,
    ast::{InsertStmt, Node, RangeVar, SelectStmt},
    oid, pg_bail,
    tree::{self, CastForm, Column, CteRef, Expr, ExprKind, FromItem, PastTable, Query, Relation, Target, Var},
};

use crate::{
    Analyzer, Coercion,
    scope::{Item, aliased},
    syntax::{error_at, nodes, position},
};

/// What a statement gets from the past.
#[derive(Clone, Debug)]
pub enum PastInput {
    /// The result of its query.
    Rows(Arc<StoredRows>),
    /// Its tables with AS OF SYSTEM TIME.
    Tables(Arc<[Arc<PastTable>]>),
}

/// The result of a query, for a later statement to read in its place.
#[derive(Clone, Debug)]
pub struct StoredRows {
    /// The columns, with the types that the later statement knows.
    pub columns: Vec<StoredColumn>,
    /// The rows.
    pub rows: TransitionRows,
}

impl StoredRows {
    /// Returns the scope in which a statement over these rows must run.
    pub fn scope(&self) -> CallScope {
        CallScope::of_copy(self.rows.clone())
    }
}

/// A column of [`StoredRows`].
#[derive(Clone, Debug)]
pub struct StoredColumn {
    /// Its name and type.
    pub column: Column,
    /// What the rows have in it.
    pub form: StoredForm,
}

/// What [`StoredRows`] have in a column.
#[derive(Clone, Debug)]
pub enum StoredForm {
    /// Values of its type.
    Values,
    /// The text forms of the values.
    Texts,
    /// Nothing. The column is this literal or parameter, which takes its type from the INSERT's target.
    Untyped(Expr),
}

/// Returns the query of an INSERT, with the INSERT's WITH clause.
fn query_of(insert: &InsertStmt) -> Result<SelectStmt> {
    let Some(Node::SelectStmt(select)) = &insert.selectStmt else {
        return Err(Error::internal("an INSERT without a query reads the past"));
    };
    if select.withClause.is_some() && insert.withClause.is_some() {
        let message = "AS OF SYSTEM TIME with a WITH clause on both an INSERT and its query is not supported";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }

    let mut select = SelectStmt::clone(select);
    select.withClause = select.withClause.or_else(|| insert.withClause.clone());
    Ok(select)
}

impl<'a> Analyzer<'a> {
    /// Analyses a statement with `input` for what it reads in the past.
    pub fn over_past(&mut self, statement: &Node, input: &'a PastInput) -> Result<Query> {
        match input {
            PastInput::Rows(rows) => self.over_stored_rows(statement, &rows.columns),
            PastInput::Tables(tables) => {
                self.source.past_tables = tables;
                self.statement(statement)
            }
        }
    }

    /// Adds a table with AS OF SYSTEM TIME to the current query. Fails with 0A000 if the caller has not supplied it.
    pub(crate) fn past_item(&mut self, name: &RangeVar) -> Result<Item> {
        let at = position(name.location);
        let bare_name = name.relname.as_deref().filter(|_| name.schemaname.is_none());
        if let Some(bare_name) = bare_name
            && self.with_reference(bare_name, at)?.is_some()
        {
            let message = "AS OF SYSTEM TIME at a WITH query is not supported";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at)
                .with_hint("Put the clause at the tables within that query."));
        }

        let Some(table) = self.source.past_tables.iter().find(|table| table.location == name.location) else {
            let message = "AS OF SYSTEM TIME in a query of a function is not supported";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at)
                .with_hint("Call the function after BEGIN AS OF SYSTEM TIME."));
        };

        let columns = table.columns.iter().map(|past| past.column.clone()).collect();
        let cte = Some(CteRef { transition: true, past: Some(Arc::clone(table)), ..CteRef::default() });
        let relation = Relation { columns, cte, name: table.name.clone(), ..Relation::default() };
        Ok(self.add_relation(aliased(relation, name.alias.as_deref())?))
    }

    /// Analyses a query, or only the query of an INSERT. Also returns its columns.
    pub fn source_query(&mut self, statement: &Node) -> Result<(Query, Vec<StoredColumn>)> {
        let mut query = match statement {
            Node::InsertStmt(insert) => self.select_untyped(&query_of(insert)?)?,
            _ => self.statement(statement)?,
        };

        let mut columns = Vec::new();
        for Target { name, expr, .. } in query.targets.iter_mut().filter(|target| !target.junk) {
            let form = match expr.ty {
                oid::UNKNOWN => StoredForm::Untyped(std::mem::replace(expr, Expr::null(oid::TEXT))),
                _ => StoredForm::Values,
            };
            columns.push(StoredColumn { column: Column::of(name, expr), form });
        }
        Ok((query, columns))
    }

    /// Analyses a statement of [`Self::source_query`] with stored rows in place of its query.
    fn over_stored_rows(&mut self, statement: &Node, columns: &[StoredColumn]) -> Result<Query> {
        let query = self.scan_of_stored_rows(columns)?;
        let Node::InsertStmt(insert) = statement else { return Ok(query) };

        self.source.insert_query = Some(query);
        let without_with = InsertStmt { withClause: None, ..InsertStmt::clone(insert) };
        let query = self.statement(&Node::InsertStmt(Box::new(without_with)))?;
        self.check_no_namesake_of_cte(insert, &query).map(|()| query)
    }

    /// Fails with 0A000 if a subquery in ON CONFLICT or RETURNING has found a table by the name of a WITH query.
    fn check_no_namesake_of_cte(&self, insert: &InsertStmt, query: &Query) -> Result<()> {
        let ctes = insert.withClause.iter().flat_map(|with| nodes(&with.ctes));
        let names = Vec::from_iter(ctes.filter_map(|cte| match cte {
            Node::CommonTableExpr(cte) => cte.ctename.as_deref(),
            _ => None,
        }));

        let mut oids = Vec::new();
        tree::visit_queries(query, &mut |part| {
            oids.extend(part.relations.iter().filter(|_| part.modify.is_none()).map(|relation| relation.oid));
        });
        if oids.into_iter().filter_map(|oid| self.catalog.relation(oid)).any(|table| names.contains(&&*table.name)) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "a WITH query of the past in ON CONFLICT or RETURNING is not supported");
        }
        Ok(())
    }

    fn scan_of_stored_rows(&mut self, columns: &[StoredColumn]) -> Result<Query> {
        let cte = Some(CteRef { name: pg::COPY_ROWS.to_owned(), transition: true, ..CteRef::default() });
        let mut rows = Relation { name: "past".to_owned(), cte, ..Relation::default() };

        let mut targets = Vec::new();
        for (attnum, StoredColumn { column, form }) in (1..).zip(columns) {
            let stored = match form {
                StoredForm::Texts => tree::column(&column.name, oid::TEXT, -1),
                StoredForm::Values | StoredForm::Untyped(_) => column.clone(),
            };
            let reference = stored.reference(Var { relation: 0, attnum, levels_up: 0 });
            rows.columns.push(stored);

            let value = match form {
                StoredForm::Values => reference,
                StoredForm::Texts => self.input_of(reference, column)?,
                StoredForm::Untyped(literal) => literal.clone(),
            };
            targets.push(Target { name: column.name.clone(), ..tree::target(value) });
        }
        Ok(Query { relations: vec![rows], from: vec![FromItem::Relation(0)], targets, ..Query::default() })
    }

    /// Builds the conversion of a text form to the type of `column`, with the checks of a domain.
    fn input_of(&mut self, text: Expr, column: &Column) -> Result<Expr> {
        let (base_type, _) = self.base_type_and_typmod(column.ty, -1);
        let value = Expr::new(ExprKind::CoerceViaIo(Box::new(text), CastForm::Implicit), base_type);

        let value = self.coerce(value, column.ty, -1, Coercion::Assignment, None)?;
        let value = value.ok_or_else(|| Error::internal("a type has no cast from its base type"))?;
        Ok(value.with_collation(column.collation))
    }
}
