//! Implements `pg_get_functiondef` and `pg_get_function_sqlbody` for a function with a BEGIN ATOMIC or RETURN body.

use rupg_analyze::{Expr, ExprKind, Query, SqlBody, Target};
use rupg_catalog::Function;
use rupg_common::Result;
use rupg_sql::token;
use rupg_types::{Value, oid};

use super::{
    query::with_wait_policies,
    statement::{EnclosingDefinition, StatementDeparser, WRITE_MARKER, indented, source_text, unsupported_error},
};
use crate::{
    AnalyzerCatalog, DefinitionFunction, Runtime, SessionSnapshot,
    parse::{
        parsed::quoted,
        tokens::{Edits, Tokens},
        walk::visit_mut,
    },
};

/// Is added to the number of a parameter that must be shown with the function's name, because a column might have the
/// parameter's name. A function has at most 100 parameters.
const QUALIFIED: usize = 1000;

/// Returns the index of the token BEGIN, if the tokens of a CREATE FUNCTION have a BEGIN ATOMIC body.
fn begin_atomic_index(tokens: &Tokens<'_>) -> Option<usize> {
    let begins = |at: usize| tokens.word(at).eq_ignore_ascii_case("begin") && tokens.is_any_of(at + 1, &["atomic"]);
    (0..tokens.all.len()).find(|at| begins(*at))
}

fn select_of(expr: Expr) -> Query {
    Query { targets: vec![Target { name: "?column?".to_owned(), expr, origin: None, junk: false }], ..Query::default() }
}

/// Marks the parameters that are used where the columns of some relation are visible.
fn mark_parameters(query: &mut Query) {
    visit_mut(query, &mut |query| {
        if query.relations.is_empty() {
            return;
        }
        visit_mut(query, &mut |inner| {
            for expr in inner.exprs_mut() {
                expr.each_mut(0, &mut |expr, _| {
                    if let ExprKind::Param(number) = &mut expr.kind {
                        *number = *number % QUALIFIED + QUALIFIED;
                    }
                    false
                });
            }
        });
    });
}

/// Gives the parameters in a deparsed query their names, and removes the name of each unnamed output column.
fn with_parameter_names(text: &str, function: &Function) -> String {
    let is_input = |at: &usize| !matches!(function.argmodes.get(*at), Some(b'o' | b't'));
    let names = Vec::from_iter((0..function.argnames.len()).filter(is_input).map(|at| &function.argnames[at]));
    let (tokens, mut edits) = (Tokens::new(text), Edits::default());
    for at in (0..tokens.all.len()).filter(|at| tokens.all[*at].kind == token::PARAM) {
        let marked: usize = tokens.word(at)[1..].parse().unwrap_or_default();
        let number = marked % QUALIFIED;
        let text = match names.get(number.wrapping_sub(1)).filter(|name| !name.is_empty()) {
            Some(name) if marked == number => quoted(name),
            Some(name) => format!("{}.{}", quoted(&function.name), quoted(name)),
            None => format!("${number}"),
        };
        edits.replace(tokens.span(at..at + 1), text);
    }
    let mut at = tokens.scan_until(0, &["as"]);
    while tokens.is_any_of(at, &["as"]) {
        if tokens.word(at + 1) == "\"?column?\"" {
            edits.replace(tokens.span(at - 1..at).end..tokens.span(at..at + 2).end, String::new());
        }
        at = tokens.scan_until(at + 1, &["as"]);
    }
    edits.apply(text).unwrap_or_else(|| text.to_owned())
}

impl AnalyzerCatalog {
    /// Returns a copy of this catalog in which the BEGIN ATOMIC body of `function` is the one statement `text`.
    fn with_body(&self, function: &Function, text: &str) -> Result<AnalyzerCatalog> {
        let tokens = Tokens::new(&function.body.as_ref().ok_or_else(unsupported_error)?.text);
        let head = source_text(&tokens, 0..begin_atomic_index(&tokens).ok_or_else(unsupported_error)?);
        self.with_definition(function, &format!("{head} BEGIN ATOMIC {text}; END"))
    }

    /// Returns a copy of this catalog in which `function` has the body of the CREATE FUNCTION `text`.
    fn with_definition(&self, function: &Function, text: &str) -> Result<AnalyzerCatalog> {
        let mut names = self.clone();
        names.catalog_mut().alter_function(function.oid, |function| {
            function.body.iter_mut().for_each(|body| text.clone_into(&mut body.text))
        })?;
        Ok(names)
    }

    /// Runs `pg_get_functiondef` or `pg_get_function_sqlbody`.
    pub(super) fn deparse_function(
        &self,
        definition_function: DefinitionFunction,
        oid: u32,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        let function = self.catalog().function(oid).filter(|candidate| candidate.src.is_empty());
        let Some((function, body)) = function.and_then(|function| Some((function, function.body.as_ref()?))) else {
            return self.deparse_definition(definition_function, oid, false, session_snapshot);
        };
        let tokens = Tokens::new(&body.text);
        let Some(begin) = begin_atomic_index(&tokens) else {
            return self.deparse_return_body(definition_function, function, &tokens, session_snapshot);
        };
        let deparser = StatementDeparser {
            names: self,
            definition: EnclosingDefinition::Function(function),
            session_snapshot,
            pretty: false,
        };
        let (mut text, mut at) = ("BEGIN ATOMIC\n".to_owned(), begin + 2);
        while at + 1 < tokens.all.len() {
            let end = tokens.scan_until(at, &[]);
            if at < end {
                text += &indented(&deparser.deparse_statement(&Tokens::new(source_text(&tokens, at..end)), "")?, 1);
                text += ";\n";
            }
            at = end + 1;
        }
        let frame = self
            .with_body(function, "SELECT")?
            .deparse_definition(definition_function, oid, false, session_snapshot)?
            .ok_or_else(unsupported_error)?;
        let (head, rest) = frame.rsplit_once("BEGIN ATOMIC\n").ok_or_else(unsupported_error)?;
        Ok(Some(format!("{head}{text}{}", rest.split_once(";\n").ok_or_else(unsupported_error)?.1)))
    }

    /// Like [`Self::deparse_function`], for a RETURN body, which is shown on one line.
    fn deparse_return_body(
        &self,
        definition_function: DefinitionFunction,
        function: &Function,
        tokens: &Tokens<'_>,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<String>> {
        // The rupg library cannot print every body by itself, and then supplies only the text around it.
        let deparsed =
            self.deparse_definition(definition_function, function.oid, false, session_snapshot).or_else(|_| {
                let frame = format!("{} RETURN NULL", source_text(tokens, 0..tokens.scan_until(0, &["return"])));
                self.with_definition(function, &frame)?.deparse_definition(
                    definition_function,
                    function.oid,
                    false,
                    session_snapshot,
                )
            })?;
        let runtime = Runtime::for_analysis(session_snapshot, self);
        let (Some(deparsed), Some(SqlBody::Return(value))) =
            (&deparsed, rupg_analyze::function_sqlbody(&runtime, function.oid)?)
        else {
            return Ok(deparsed);
        };
        let written =
            format!("SELECT {}", source_text(tokens, tokens.scan_until(0, &["return"]) + 1..tokens.all.len()));
        let mut query = with_wait_policies(select_of(value), &written, self)?;
        mark_parameters(&mut query);
        let uncorrected = rupg_func::view_statement(&query, "v", &[], &runtime);
        let text = self.deparsed_query(query, session_snapshot)?;
        if uncorrected.is_ok_and(|uncorrected| uncorrected.ends_with(&text)) {
            return Ok(Some(deparsed.clone()));
        }
        let text = with_parameter_names(&text, function);
        let (text_tokens, frame) = (Tokens::new(&text), Tokens::new(deparsed));
        let gap = |at: usize| {
            if text_tokens.all[at - 1].end < text_tokens.all[at].start && text_tokens.word(at - 1) != "(" {
                " "
            } else {
                ""
            }
        };
        let flat = String::from_iter((1..text_tokens.all.len()).flat_map(|at| [gap(at), text_tokens.word(at)]));
        let body = frame.span(frame.scan_until(0, &["return"])..frame.all.len());
        Ok(Some(format!("{}RETURN{flat}{}", &deparsed[..body.start], &deparsed[body.end..])))
    }
}

impl StatementDeparser<'_> {
    /// Deparses a query that may read the function's parameters. Each WITH query that writes is shown as a SELECT of
    /// [`WRITE_MARKER`]. The result begins with a space.
    pub(super) fn deparse_function_query(&self, function: &Function, text: &str) -> Result<String> {
        let names = self.names.with_body(function, text)?;
        let body = rupg_analyze::function_sqlbody(&Runtime::for_analysis(self.session_snapshot, &names), function.oid)?;
        let Some(SqlBody::Atomic(mut queries)) = body else { return Err(unsupported_error()) };
        let mut query = queries.pop().ok_or_else(unsupported_error)?;
        for cte in query.ctes.iter_mut().filter(|cte| cte.query.write.is_some()) {
            *cte.query = select_of(Expr::new(ExprKind::Const(Value::Text(WRITE_MARKER.to_owned())), oid::TEXT));
        }
        let mut query = with_wait_policies(query, text, &names)?;
        mark_parameters(&mut query);
        Ok(format!(
            " {}",
            with_parameter_names(names.deparsed_query(query, self.session_snapshot)?.trim_start(), function)
        ))
    }
}
