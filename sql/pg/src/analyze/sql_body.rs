//! The body of an SQL-language function: its statements, and their analysis for the argument types of a call.

use std::cell::{Cell, RefCell};

use rupg_analyze::{Env, Query, Script};
use rupg_catalog::Function;
use rupg_common::{Error, Result};
use rupg_sql::{Lexer, nodes::Node, token};
use rupg_types::Value;

use crate::{
    Statement,
    analyze::{
        binding::source::parse_tree,
        casts::probe::TypeProber,
        compat::{column_privileges, utility_parameters},
        privileges::StatementOrigin,
    },
    catalog::thread_types,
    compat::{source, wait_policy},
    functions::collations,
    oids::PG_CATALOG,
    parse::parsed::parse,
    runtime::Runtime,
};

/// The parsed body of a function.
pub(crate) struct SqlBody {
    function: u32,
    pub script: Script,
    /// True if a statement analysed so far has a time-dependent literal such as `'today'`. The analysis may then be
    /// cached only until the client's statement ends, because PostgreSQL parses the literal anew for each one.
    pub has_time_literal: Cell<bool>,
}

impl SqlBody {
    pub(crate) fn new(function: u32, runtime: &Runtime<'_>) -> Result<Self> {
        let script = body_statements(runtime, function)?;
        Ok(SqlBody { function, script, has_time_literal: Cell::new(false) })
    }

    /// Returns the body with the user-defined casts written into its statement number `at`; `None` if that needs none.
    fn with_casts(&self, at: usize, types: &[u32], runtime: &Runtime<'_>) -> Result<Option<Script>> {
        if self.script.src().is_empty() || !runtime.shared_catalog()?.applies_casts(runtime) {
            return Ok(None);
        }
        let copy = RefCell::new(body_statements(runtime, self.function)?);
        let Some(text) = statement_with_casts(&copy, self.function, at, types, runtime)? else { return Ok(None) };
        let mut copy = copy.into_inner();
        copy.statements[at].0 = parse_tree(&text)?;
        Ok(Some(copy))
    }

    /// Analyses the body's statement number `at` for these argument types. Fails with 42501 if a privilege is missing.
    pub(crate) fn analyse(&self, at: usize, types: &[u32], runtime: &Runtime<'_>) -> Result<Statement> {
        let (types, collation) = split_collation_type(self.function, types, runtime)?;
        runtime.has_read_time.set(false);
        let written = self.with_casts(at, types, runtime)?;
        let script = written.as_ref().unwrap_or(&self.script);
        let query = script.analyze(runtime, types, at).or_else(|error| match is_sort_column_cast_error(&error) {
            true => with_outer_query(runtime, self.function)?.analyze(runtime, types, at),
            false => Err(error),
        });
        self.has_time_literal.update(|has| has || (runtime.has_read_time.get() && !self.script.src().is_empty()));
        let mut query = query?.ok_or_else(|| Error::internal("a statement of a function without a query"))?;
        super::returning::check_supported(&script.statements[at].0, &query, runtime)?;
        super::returning::separate_rows(&mut query);
        let mut query = wait_policy::restore(query, &script.statements[at].0, runtime.shared_catalog()?.catalog())?;
        if let Some(collation) = collation {
            collations::mark_parameters(&mut query, collation);
        }
        let authorship =
            if self.script.src().is_empty() { StatementOrigin::StandardBody } else { StatementOrigin::User };
        Statement::from_function_query(query, &authorship, runtime)
    }
}

/// Returns the text of statement number `at` of a body in a string, with the user-defined casts written out. Returns
/// `None` if it needs none. That statement's tree in `script` is unusable afterwards.
fn statement_with_casts(
    script: &RefCell<Script>,
    function: u32,
    at: usize,
    types: &[u32],
    runtime: &Runtime<'_>,
) -> Result<Option<String>> {
    let Some(names) = runtime.names().filter(|_| script.borrow().planned(at)) else { return Ok(None) };
    let (text, count) = (script.borrow().statements[at].1.clone(), script.borrow().statements.len());
    let results =
        Vec::from_iter(names.catalog().function(function).filter(|_| at + 1 == count).map(|function| function.rettype));
    let analyse = |tree: Node, env: &dyn Env| {
        let mut script = script.borrow_mut();
        script.statements[at].0 = tree;
        script.analyze(env, types, at).map(drop)
    };
    let subject = TypeProber { declared: None, results: &results, analyse: &analyse };
    Ok(names.text_with_casts(&text, &parse_tree, &subject, runtime)?.map(|(text, _)| text))
}

/// Returns the body of a new function as it is validated: with the workarounds for the rupg library applied, and the
/// user-defined casts written out. Returns `None` if that is the body as given.
pub(crate) fn validated_source(function: &Function, runtime: &Runtime<'_>) -> Result<Option<String>> {
    let corrected = source::rewritten_sql_body(function, runtime);
    let applies_casts = !function.src.is_empty() && runtime.names().is_some_and(|names| names.applies_casts(runtime));
    let script = applies_casts.then(|| rupg_analyze::function_script(runtime, function.oid).ok()).flatten().flatten();
    let (Some(mut script), Ok(parsed)) = (script, parse(corrected.as_ref().unwrap_or(&function.src))) else {
        return Ok(corrected);
    };
    script.statements = parsed.iter().map(|statement| (statement.node.clone(), statement.text().to_owned())).collect();
    let script = RefCell::new(script);
    let written =
        (0..parsed.len()).map(|at| statement_with_casts(&script, function.oid, at, &function.argtypes, runtime));
    let written = written.collect::<Result<Vec<_>>>().map_err(|error| error.with_position(None))?;
    if written.iter().all(Option::is_none) {
        return Ok(corrected);
    }
    let texts = written.iter().zip(&parsed).map(|(written, original)| written.as_deref().unwrap_or(original.text()));
    Ok(Some(Vec::from_iter(texts).join("\n;")))
}

/// Splits a call's argument types into the declared ones and the oid of its collation; see [`collations::split_routine_collation`].
fn split_collation_type<'a>(
    function: u32,
    types: &'a [u32],
    runtime: &Runtime<'_>,
) -> Result<(&'a [u32], Option<u32>)> {
    let known_function = runtime.shared_catalog()?.catalog().function(function);
    Ok(known_function
        .map_or((types, None), |function| collations::split_routine_collation(function.argtypes.len(), types)))
}

impl Statement {
    /// Builds a `Statement` from a query that the rupg library analysed for a function, applying the current user's
    /// policies. Fails with 42501 if a privilege is missing.
    pub(crate) fn from_function_query(
        mut query: Query,
        authorship: &StatementOrigin,
        runtime: &Runtime<'_>,
    ) -> Result<Self> {
        let names = runtime.shared_catalog()?;
        column_privileges::exempt_defaulted_columns(&mut query, None, names, runtime);
        let statement = Statement::from_analysed_query(query, names, runtime, None, authorship)?;
        statement.check_privileges().map(|()| statement)
    }
}

/// Returns the statements in the body of an SQL function. A body `RETURN x` is turned into `SELECT x`, because the rupg
/// library reports the required privileges for statements but not for bare expressions.
pub(super) fn body_statements(runtime: &Runtime<'_>, function: u32) -> Result<Script> {
    let known_function =
        runtime.shared_catalog()?.catalog().function(function).filter(|candidate| !candidate.src.is_empty());
    let source = known_function.and_then(|function| source::rewritten_sql_body(function, runtime));
    // A function body given as a string must resolve its names with the caller's search path. The rupg library would
    // use the search path from when the function was created.
    let mut path = Vec::from_iter(
        runtime.search_path().into_iter().filter(|schema| *schema != crate::functions::overrides::NAMESPACE),
    );
    if !path.contains(&PG_CATALOG) {
        path.insert(0, PG_CATALOG);
    }
    // Without a session, as in an index expression, the caller has no search path. The body then keeps the search path
    // from when the function was created.
    let has_other_path = (runtime.session_snapshot.user.has_search_path || runtime.host().authority().is_some())
        && known_function.and_then(|function| function.body.as_ref()).is_some_and(|body| body.path != path);
    if source.is_none()
        && !has_other_path
        && let Some(script) = rupg_analyze::function_script(runtime, function)?
    {
        return Ok(script);
    }
    let mut names = crate::AnalyzerCatalog::clone(runtime.shared_catalog()?);
    names.catalog_mut().alter_function(function, |function| {
        let Some(body) = &mut function.body else { return };
        if let Some(text) = with_atomic_body(&body.text) {
            body.text = text;
        }
        if has_other_path {
            body.path = path;
        }
        if let Some(source) = source {
            function.src = source;
        }
    })?;
    let script = thread_types::with_types_restored(|| {
        rupg_analyze::function_script(&Runtime::for_analysis(runtime.session_snapshot, &names), function)
    })?;
    script.ok_or_else(|| Error::internal("a function in SQL without statements"))
}

/// Returns the statements of a function, with the last one wrapped in `SELECT * FROM (…)`. The analyser cannot cast a
/// result column that ORDER BY or GROUP BY uses, but it can cast the columns of this wrapper.
fn with_outer_query(runtime: &Runtime<'_>, function: u32) -> Result<Script> {
    let mut script = body_statements(runtime, function)?;
    if let Some((last, _)) = script.statements.last_mut()
        && let Some(mut outer) = parse("SELECT * FROM (SELECT) AS result")?.pop()
        && let Node::SelectStmt(select) = &mut outer.node
        && let [Some(Node::RangeSubselect(from))] = &mut select.fromClause[..]
    {
        from.subquery = Some(last.clone());
        *last = outer.node;
    }
    Ok(script)
}

/// Rewrites `CREATE FUNCTION … RETURN x` to `CREATE FUNCTION … BEGIN ATOMIC SELECT x; END`. The word `return` may also
/// be an identifier, so each occurrence is tried until the result parses.
fn with_atomic_body(text: &str) -> Option<String> {
    let mut lexer = Lexer::new(text);
    let tokens = std::iter::from_fn(|| lexer.next_token().ok().filter(|token| token.kind != 0));
    let words = tokens.filter(|word| word.kind == token::RETURN);
    let mut texts =
        words.map(|word| format!("{} BEGIN ATOMIC SELECT {}\n; END", &text[..word.start], &text[word.end..]));
    texts.find(|text| parse(text).is_ok())
}

/// Prepares a utility statement of an SQL function: inlines the function's arguments into CREATE TABLE AS.
pub(crate) fn inline_arguments(
    runtime: &Runtime<'_>,
    function: u32,
    text: &str,
    types: &[u32],
    values: &[Value],
) -> Result<String> {
    let Some(source) = utility_parameters::query_of(text).filter(|_| !values.is_empty()) else {
        return Ok(text.to_owned());
    };
    let mut script = body_statements(runtime, function)?;
    script.statements.insert(0, (source.clone(), text.to_owned()));
    let query = script.analyze(runtime, split_collation_type(function, types, runtime)?.0, 0)?.unwrap_or_default();
    let arguments = utility_parameters::resolve(source.clone(), &query, values);
    utility_parameters::substitute(text, source, &arguments, runtime)
}

/// Returns true if `error` says that the analyser cannot cast a function's result column, because ORDER BY, GROUP BY or
/// DISTINCT uses that column.
pub(crate) fn is_sort_column_cast_error(error: &Error) -> bool {
    error.message().starts_with("a cast of a sorted column")
}
