//! Checks that a stored text analyses to the tree that it was written from.
//!
//! Every new definition passes this check, so a fault of the deparser refuses a definition and never changes its
//! meaning. Tests also apply it to each query and write that they run.
//!
//! The trees are compared without what has no meaning: aliases, positions, and whether a cast was spelled out. The
//! names of output columns count, and so do those of the fields of whole rows and of column definition lists.

use std::sync::Arc;

use pg::{
    Error, Result, SqlState, Value,
    ast::Node,
    catalog::{Catalog, StoredSql},
    oid, pg_error,
    tree::{self, Expr, ExprKind, FromItem, Func, Join, Query, Relation, visit_queries_mut},
};

use super::{Deparser, Rows, STORED_SETTINGS};
use crate::{Analyzer, Parameters, scope::relation_row};

/// The custom setting that applies the check to all statements, in a build with debug assertions.
const SETTING: &str = "debug.check_deparser";
/// `pg_proc.oid` of `int4um`.
const INTEGER_NEGATION: u32 = 212;
/// `pg_proc.oid` of `numeric_uminus`.
const NUMERIC_NEGATION: u32 = 1771;

/// Removes the names of a join and of those within it.
fn remove_join_names(item: &mut FromItem) {
    if let FromItem::Join(join) = item {
        **join = Join::new(join.kind, join.left.clone(), join.right.clone(), join.on.take());
        [&mut join.left, &mut join.right].into_iter().for_each(remove_join_names);
    }
}

/// Removes the names of a relation's columns, but for those that a function gets from a column definition list.
fn remove_column_names(relation: &mut Relation) {
    let calls = relation.function.iter().flat_map(|function| function.calls.iter().zip(&function.coldefs));
    let mut are_defined = calls.flat_map(|((_, count), is_defined)| std::iter::repeat_n(*is_defined, *count));
    for column in &mut relation.columns {
        if are_defined.next() != Some(true) {
            column.name.clear();
        }
    }
}

/// Turns the negation of a number into a negative number, as the grammar does where the number has no cast.
fn fold_sign(expr: &mut Expr) {
    let ExprKind::Func(Func { oid: INTEGER_NEGATION | NUMERIC_NEGATION, args, .. }) = &mut expr.kind else { return };
    args.iter_mut().for_each(fold_sign);
    let negated = match args.first().and_then(Expr::as_const) {
        Some(Value::Int4(number)) => Value::Int4(number.wrapping_neg()),
        Some(Value::Numeric(number)) => Value::Numeric(number.negate()),
        _ => return,
    };
    expr.kind = ExprKind::Const(negated);
}

/// Replaces each whole row that takes the names of its fields from a relation of `query` by a row that has them itself.
fn spell_out_rows(query: &mut Query) {
    let rows = Vec::from_iter(query.relations.iter().enumerate().map(|(at, relation)| relation_row(relation, at, 0)));
    let mut spell_out = |part: &mut Expr, depth: usize| {
        if let Some(var) = part.as_var()
            && (var.attnum, var.levels_up, part.ty) == (0, depth, oid::RECORD)
            && let Some(row) = rows.get(var.relation)
        {
            part.kind = ExprKind::JoinRow(Box::new(row.clone()));
            part.raise(depth);
        }
        if let ExprKind::JoinRow(row) = &mut part.kind {
            row.alias.iter_mut().for_each(String::clear);
        }
        false
    };
    query.each_expr_mut(0, &mut |expr, depth| expr.each_mut(depth, &mut spell_out));
}

/// Removes from a statement what has no meaning: the aliases, which the deparser may choose differently, and the
/// privileges and signs that depend on how a column or a number is written.
fn normalized(mut statement: Query) -> Query {
    statement.each_expr_mut(0, &mut |expr, depth| {
        expr.each_mut(depth, &mut |part, _| {
            fold_sign(part);
            false
        })
    });

    visit_queries_mut(&mut statement, &mut |query| {
        spell_out_rows(query);
        query.from.iter_mut().for_each(remove_join_names);
        for relation in &mut query.relations {
            (relation.name, relation.alias, relation.lateral, relation.permissions) = Default::default();
            remove_column_names(relation);
        }
    });
    statement
}

/// Wraps expressions in a query, so that they can be compared like one.
pub fn select_of(exprs: impl IntoIterator<Item = Expr>) -> Query {
    Query { targets: exprs.into_iter().map(tree::target).collect(), ..Query::default() }
}

/// Checks that `again`, the analysis of the stored `text`, has the trees of `original`. Fails with 0A000 if not, and with
/// 54001 if the text is nested too deeply.
pub fn check_same_trees(original: Vec<Query>, text: &str, again: Result<Vec<Query>>) -> Result<()> {
    let comparable = |trees: Vec<Query>| Vec::from_iter(trees.into_iter().map(normalized));
    let original = comparable(original);
    let fault = match again.map(comparable) {
        Ok(again) if again == original => return Ok(()),
        Ok(_) => "would have another meaning".to_owned(),
        // The casts that the text spells out make it deeper than the statement.
        Err(error) if error.state() == SqlState::STATEMENT_TOO_COMPLEX => return Err(error.with_position(None)),
        Err(error) => format!("could not be read ({})", error.message()),
    };
    Err(pg_error!(FEATURE_NOT_SUPPORTED, "storing this definition is not supported")
        .with_detail(format!("Its stored form {fault}: {text}"))
        .with_hint("Write it in another way, for example with a distinct name for each column."))
}

/// Returns an analyser that knows no more than a later reader of a stored text.
pub(crate) fn stored_text_reader(catalog: &Arc<dyn Catalog>) -> Analyzer<'_> {
    Analyzer::new(catalog, &STORED_SETTINGS)
}

/// Returns the stored form of a new expression, which `analyze` has made. Fails as [`check_same_trees`] does.
pub(crate) fn store_expression(
    catalog: &Arc<dyn Catalog>,
    expr: &Expr,
    rows: Rows<'_>,
    analyze: impl FnOnce(&mut Analyzer<'_>, &Node) -> Result<Expr>,
) -> Result<StoredSql> {
    let sql = StoredSql::expression(&Deparser::stored(catalog).expression(expr, rows)?);
    let again = stored_text_reader(catalog).stored(&sql, |reader| analyze(reader, sql.node()?));
    check_same_trees(vec![select_of([expr.clone()])], sql.text(), again.map(|again| vec![select_of([again])]))?;
    Ok(sql)
}

impl Analyzer<'_> {
    /// If the session asks for the check, fails with XX000 unless `query`, the tree of `node`, passes it.
    pub(crate) fn check_round_trip(&self, node: &Node, query: &Query) -> Result<()> {
        if !cfg!(debug_assertions)
            || !self.session.extensions.contains_key(SETTING)
            || matches!(node, Node::CallStmt(_))
        {
            return Ok(());
        }

        let text = match Deparser::stored(self.catalog).statement(query, Rows::None) {
            Err(error)
                if [SqlState::FEATURE_NOT_SUPPORTED, SqlState::STATEMENT_TOO_COMPLEX].contains(&error.state()) =>
            {
                return Ok(());
            }
            text => text?,
        };
        let sql = StoredSql::statement(&text, &[]);
        let types = self.parameter_types()?;
        let again = stored_text_reader(self.catalog).stored(&sql, |reader| {
            reader.parameters = Parameters { types, is_open: false };
            Ok(vec![reader.statement(sql.node()?)?])
        });

        match check_same_trees(vec![query.clone()], &text, again) {
            Err(error) if error.state() == SqlState::FEATURE_NOT_SUPPORTED => {
                Err(Error::internal("the deparsed statement is wrong").with_detail(error.detail().unwrap_or_default()))
            }
            _ => Ok(()),
        }
    }
}
