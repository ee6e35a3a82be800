//! Applies rules to a statement of an SQL function. The rewriter knows no functions, so the statement's references to
//! arguments are first turned into numbered parameters.

use std::{collections::BTreeMap, sync::Arc};

use rupg_analyze::{ExprKind, Query};
use rupg_catalog::Function;
use rupg_common::Result;
use rupg_sql::{nodes::Node, token};
use rupg_types::oid::VOID;

use crate::{
    SessionSnapshot, Statement,
    analyze::{binding::source::parse_tree, sql_body::body_statements},
    compat::views::view_writes::without_rules,
    functions::collations,
    oids::VIEWS,
    parse::{
        parsed::{not_yet, parse, quoted},
        tokens::{Edits, Tokens},
        walk::{each_node, visit},
    },
    runtime::Runtime,
};

/// Returns the text of statement number `at` of the BEGIN ATOMIC body in a CREATE FUNCTION.
fn atomic_statement(definition: &str, at: usize) -> Option<&str> {
    let tokens = Tokens::new(definition);
    let is_begin = |at: &usize| tokens.word(*at).eq_ignore_ascii_case("begin") && tokens.is_any_of(at + 1, &["atomic"]);
    let first = (0..tokens.all.len()).find(is_begin)? + 2;
    let statement = |start: usize| (start < tokens.all.len()).then(|| start..tokens.scan_until(start, &[]));
    let all = std::iter::successors(statement(first), |last| statement(last.end + 1));
    all.filter(|range| !range.is_empty()).nth(at).map(|range| &definition[tokens.span(range)])
}

/// Returns `text` with `$n` in place of each name that its analysed form `query` has taken for an argument.
fn with_positional_parameters(text: &str, query: &Query, function: &Function) -> Result<String> {
    let (tokens, mut edits, mut numbers) = (Tokens::new(text), Edits::default(), BTreeMap::new());
    visit(query, &mut |query| {
        for expr in query.exprs() {
            expr.find(0, &mut |expr, _| {
                let ExprKind::Param(number) = expr.kind else { return None };
                numbers.insert(tokens.token_index(i32::try_from(expr.location?).ok()?)?, number);
                None::<()>
            });
        }
    });
    let mut outputs = BTreeMap::new();
    each_node(&mut parse_tree(text)?, &mut |node| {
        if let Node::ResTarget(target) = node
            && let (None, Some(Node::ColumnRef(name))) = (&target.name, &target.val)
        {
            outputs.extend(tokens.token_index(name.location).map(|at| (at, 2 * name.fields.len() - 1)));
        }
    });
    for (at, number) in numbers.into_iter().filter(|(at, _)| tokens.all[*at].kind != token::PARAM) {
        let is_qualified = tokens.identifier(at) == function.name
            && tokens.word(at + 1) == "."
            && function.argnames.contains(&tokens.identifier(at + 2));
        let length = if is_qualified { 3 } else { 1 };
        let alias =
            outputs.get(&at).filter(|output| **output == length).map(|_| quoted(&tokens.identifier(at + length - 1)));
        let alias = alias.map_or_else(String::new, |name| format!(" AS {name}"));
        edits.replace(tokens.span(at..at + length), format!("${number}{alias}"));
    }
    Ok(edits.apply(text).unwrap_or_else(|| text.to_owned()))
}

/// Analyses statement number `at` of the function with this oid, for arguments of these types. Returns the statements
/// that rules make of it, with true for the one that gives the result, or `None` if no rule applies.
pub(crate) fn rewrite(
    (oid, at): (u32, usize),
    types: &[u32],
    runtime: &Runtime<'_>,
    session_snapshot: &SessionSnapshot,
) -> Result<Option<Vec<(Statement, bool)>>> {
    let names = runtime.shared_catalog()?;
    let has_rules = names.catalog().rules().any(|rule| rule.event != VIEWS);
    let Some(function) = names.catalog().function(oid).filter(|_| has_rules) else { return Ok(None) };
    let (mut script, (types, collation)) =
        (body_statements(runtime, oid)?, collations::split_routine_collation(function.argtypes.len(), types));
    let (text, session_snapshot) = match &function.body {
        // The names in such a body do not depend on the search path.
        Some(body) if function.src.is_empty() => {
            (atomic_statement(&body.text, at), SessionSnapshot { schemas: Vec::new(), ..session_snapshot.clone() })
        }
        _ => (script.statements.get(at).map(|(_, text)| text.as_str()), session_snapshot.clone()),
    };
    let Some(text) = text.filter(|_| collation.is_none()).map(str::to_owned) else { return Ok(None) };
    script.statements[at].0 = parse_tree(&text)?;
    let mut plain = crate::AnalyzerCatalog::clone(names);
    plain.set_catalog(without_rules(names.catalog())?);
    let Some(query) = script.analyze(&Runtime::for_analysis(&session_snapshot, &plain), types, at)? else {
        return Ok(None);
    };
    let Some(parsed) = parse(&with_positional_parameters(&text, &query, function)?)?.pop() else { return Ok(None) };
    let Some((statements, ..)) = Statement::by_rules(&parsed, Arc::clone(names), types, false, &session_snapshot)?
    else {
        return Ok(None);
    };
    let result = query.write.as_ref().and_then(|write| write.returning.as_ref());
    let targets = result.map_or(&query.targets, |list| &list.targets).iter().filter(|target| !target.junk);
    let main = statements.iter().find(|(_, is_main)| *is_main);
    let fits = main.is_some_and(|(main, _)| main.types().eq(targets.map(|target| target.expr.ty)));
    if at + 1 == script.statements.len() && function.rettype != VOID && !fits {
        return Err(not_yet("a function's result that needs a cast, from a table with rules"));
    }
    Ok(Some(statements))
}
