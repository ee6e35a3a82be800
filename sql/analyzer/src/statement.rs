//! Turns a parsed query, write or CALL into the statements to run: analyses it, rewrites it and finishes the results.

use std::{collections::BTreeSet, sync::Arc};

use pg::{
    Error, ParsedStatement, Result, SessionSnapshot, SqlState, Statement,
    ast::Node,
    catalog::Catalog,
    pg_error,
    tree::{self, Expr, ExprKind, Query},
};

pub use crate::copy_from::CopyFrom;
use crate::{
    Analyzer, Lookups, Parameters, ctid_scans,
    query::check_plan_depth,
    rewrite::{Origin, Product, note_privileges},
};

/// The result of analysing a query, a write or CALL.
#[derive(Clone, Debug)]
pub struct Analysis {
    /// The statements to run, in order: the statement itself, or what rules make of it.
    pub statements: Vec<Statement>,
    /// The position of the statement whose rows and count the client gets. `None` if rules have removed it.
    pub main: Option<usize>,
    /// The types of the parameters, from `$1` on.
    pub parameter_types: Vec<u32>,
    /// The error that `COPY (statement) TO` must raise because of rules.
    pub copy_error: Option<Error>,
    /// The notices to send to the client.
    pub notices: Vec<Error>,
    /// What the analysis has looked up in the catalog.
    pub lookups: Lookups,
}

/// Analyses, rewrites and finishes a query, a write or CALL. `declared` has the types that the client has given the
/// parameters, with 0 for none. With `is_extended`, the statement may have further parameters.
pub fn analyze(
    parsed: &ParsedStatement,
    catalog: &Arc<dyn Catalog>,
    declared: &[u32],
    is_extended: bool,
    session: &SessionSnapshot,
) -> Result<Analysis> {
    let parameters = Parameters { types: declared.to_vec(), is_open: is_extended };
    let mut analyzer = Analyzer::new(catalog, session).with_parameters(parameters);
    let query = analyzer.statement(parsed.node())?;
    analyzer.check_round_trip(parsed.node(), &query)?;
    analyzer.compile(query)
}

impl Analysis {
    /// Returns the only statement. Fails with 0A000 if rules have made none or several.
    pub fn into_single(self) -> Result<Statement> {
        let refusal = || pg_error!(FEATURE_NOT_SUPPORTED, "rules must rewrite this statement to exactly one");
        <[Statement; 1]>::try_from(self.statements).map(|[only]| only).map_err(|_| refusal())
    }
}

impl Analyzer<'_> {
    /// Analyses a query, a write or CALL as it is written, in a level of its own.
    pub fn statement(&mut self, node: &Node) -> Result<Query> {
        self.abortable(|analyzer| analyzer.written_statement(node))
    }

    fn written_statement(&mut self, node: &Node) -> Result<Query> {
        match node {
            Node::SelectStmt(select) => self.select(select),
            Node::CallStmt(call) => {
                let ((mut call, _), _) = self.with_level(|analyzer| analyzer.procedure_call(call))?;
                self.assign_collations(&mut call)?;
                self.call_query(call)
            }
            _ => self
                .modify(node)?
                .ok_or_else(|| pg_error!(FEATURE_NOT_SUPPORTED, "a utility statement is not allowed in this place")),
        }
    }

    /// Rewrites and finishes a statement from [`Self::statement`], whose `targets` the caller may have cast.
    pub fn compile(&mut self, query: Query) -> Result<Analysis> {
        self.abortable(|analyzer| analyzer.rewrite_and_finish(query))
    }

    fn rewrite_and_finish(&mut self, mut query: Query) -> Result<Analysis> {
        let parameter_types = self.parameter_types()?;
        if !parameter_types.is_empty() {
            check_parameter_types(&query, &parameter_types)?;
        }

        note_privileges(&mut query, None);
        let kind = query.modify.as_ref().map(|modify| modify.kind);
        let products = self.apply_rules(query)?;

        let replaces = |product: &Product| {
            product.origin != Origin::AlsoRule && product.query.modify.as_ref().map(|modify| modify.kind) == kind
        };
        let main = products.iter().position(|product| product.origin == Origin::Client);
        let main = main.or_else(|| products.iter().rposition(replaces));

        let copy_error = Product::kind_of_rules(&products).or(main.is_none().then_some("DO INSTEAD")).map(|rules| {
            let message = match rules {
                "DO INSTEAD NOTIFY" => "COPY query must not be a utility command".to_owned(),
                _ => format!("{rules} rules are not supported for COPY"),
            };
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        });

        let statements = products.into_iter().map(|product| self.finish(product.query, &parameter_types, true));
        let statements = statements.collect::<Result<_>>()?;
        let notices = self.take_notices();
        let lookups = self.take_lookups();
        Ok(Analysis { statements, main, parameter_types, copy_error, notices, lookups })
    }

    /// Finishes a statement to which the rules have been applied. With `has_rows`, the user must also be allowed to
    /// call the functions that the written tables apply to a row.
    pub(crate) fn finish(&mut self, mut query: Query, parameter_types: &[u32], has_rows: bool) -> Result<Statement> {
        remove_unread_ctes(&mut query);
        self.expand_relations(&mut query, &mut Vec::new())?;
        check_plan_depth(&query)?;

        let authority = self.session.user.authority.as_deref();
        let of_relations = authority.filter(|_| !self.is_of_subscription());
        let refusal = of_relations.and_then(|authority| self.check_relations(&query, authority).err());
        let mentions = tree::RelationMention::all_in(&query);

        self.expand_query(&mut query)?;
        self.lay_out(&mut query)?;
        tree::try_visit_queries_mut(&mut query, &mut |query| {
            query.exprs_mut().into_iter().try_for_each(|expr| self.fill_all_arguments(expr, true))
        })?;
        if self.has_met_tid {
            ctid_scans::adapt_to_locators(&mut query)?;
        }

        let of_tables =
            if has_rows && authority.is_some() { self.table_functions(&query)? } else { Default::default() };
        let mut statement = Statement::new(query, parameter_types.to_vec(), self.catalog)?;
        let mut called = statement.function_oids().iter().chain(&of_tables);
        let refusal = refusal.or_else(|| called.find_map(|function| authority?.check_execute(*function).err()));
        statement.privilege_error = refusal;
        statement.mentions = mentions;

        let dependencies = BTreeSet::from_iter(self.lookups.borrow().found().map(|(_, oid)| oid));
        statement.dependencies = dependencies.into_iter().collect();
        statement.check_transaction_id_uses()?;
        Ok(statement)
    }

    /// Makes a stand-alone expression without subqueries ready for `eval`. Its columns stay as they are.
    pub fn finish_expression(&mut self, mut expr: Expr) -> Result<Expr> {
        self.fill_all_arguments(&mut expr, false)?;
        pg::lower_expr(&mut expr, self.catalog)?;
        Ok(expr)
    }

    /// Puts the arguments of each call outside subqueries in order, and adds the defaults of the others. In a
    /// statement, calls also get the present casts to `text`. What a table stores must not depend on those.
    pub(crate) fn fill_all_arguments(&mut self, expr: &mut Expr, is_statement: bool) -> Result<()> {
        self.has_met_tid |= expr.ty == pg::oid::TID;
        match expr.kind {
            ExprKind::Const(_) | ExprKind::Var(_) => return Ok(()),
            ExprKind::Func(_) | ExprKind::Window(_) => {
                self.fill_arguments(expr)?;
                if is_statement {
                    self.apply_text_cast(expr)?;
                }
            }
            _ => {}
        }

        let mut operands = expr.children_mut().into_iter().peekable();
        if operands.peek().is_none() {
            return Ok(());
        }
        self.nested(|analyzer| operands.try_for_each(|operand| analyzer.fill_all_arguments(operand, is_statement)))
    }
}

/// Removes the WITH queries that only read and whose name nothing uses. They never run, and so need no privileges.
fn remove_unread_ctes(statement: &mut Query) {
    loop {
        let mut defined = BTreeSet::new();
        let mut read = BTreeSet::new();
        tree::visit_queries(statement, &mut |query| {
            defined.extend(query.ctes.iter().filter(|cte| cte.write.is_none()).map(|cte| cte.name.clone()));
            let references = query.relations.iter().filter_map(|relation| relation.cte.as_ref());
            read.extend(
                references.filter(|reference| reference.work.is_none()).map(|reference| reference.name.clone()),
            );
        });
        if defined.is_subset(&read) {
            return;
        }

        let is_needed = |cte: &tree::Cte| cte.write.is_some() || read.contains(&cte.name);
        tree::visit_queries_mut(statement, &mut |query| query.ctes.retain(is_needed));
    }
}

/// Fails with 42P08 if a parameter got its type only after a use that left it open, as in `$1 IS NULL OR a = $1`.
fn check_parameter_types(query: &Query, types: &[u32]) -> Result<()> {
    let mut error = None;
    tree::visit_exprs(query, &mut |expr| {
        if let (ExprKind::Param(number), pg::oid::UNKNOWN, None) = (&expr.kind, expr.ty, &error)
            && types.get(number - 1).is_some_and(|ty| *ty != expr.ty)
        {
            let message = format!("could not determine data type of parameter ${number}");
            error = Some(Error::new(SqlState::AMBIGUOUS_PARAMETER, message).with_position(expr.location));
        }
    });
    error.map_or(Ok(()), Err)
}
