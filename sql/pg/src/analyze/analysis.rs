//! Semantic analysis: turns a parsed statement into an analysed one, with all names and types resolved.

use std::{borrow::Cow, sync::Arc};

use rupg_analyze::{CastForm, Expr, ExprKind, Func, FuncForm, Params, Query};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{ColumnRef, Node, ResTarget, RowExpr, SelectStmt};
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    analyze::{
        binding::{ProductQuery, RuleRewriter},
        compat::column_privileges,
        privileges::{self, StatementOrigin},
        returning, row_security,
    },
    compat::{
        any_array, column_definitions, function_alias, group_keys,
        rows::row_domains,
        version::{errors, pg19},
        wait_policy,
    },
    extensions::base_type,
    functions::{collations, overrides},
    oids::VIEWS,
    parse::{
        collate, in_lists, json_subscripts,
        parsed::{ParsedStatement, not_yet},
        walk::{each_node, each_query, try_visit_mut, visit},
    },
    query::{statement::Statement, system},
    runtime::Runtime,
};

/// Returns whether a statement, or one of its WITH queries, is a MERGE with WITH RECURSIVE.
fn has_recursive_merge(statement: &Node) -> bool {
    let with = match statement {
        Node::CommonTableExpr(query) => return query.ctequery.as_ref().is_some_and(has_recursive_merge),
        Node::SelectStmt(select) => select.withClause.as_deref(),
        Node::InsertStmt(insert) => insert.withClause.as_deref(),
        Node::UpdateStmt(update) => update.withClause.as_deref(),
        Node::DeleteStmt(delete) => delete.withClause.as_deref(),
        Node::MergeStmt(merge) => merge.withClause.as_deref(),
        _ => None,
    };
    let is_merge = matches!(statement, Node::MergeStmt(_));
    with.is_some_and(|with| (is_merge && with.recursive) || with.ctes.iter().flatten().any(has_recursive_merge))
}

/// Returns the parse tree with its system tables redirected to FlareDB's own definitions, and the analyser
/// catalog extended with those definitions.
fn with_system_tables<'a>(
    parsed: &'a ParsedStatement,
    names: Arc<AnalyzerCatalog>,
    path: &[String],
) -> Result<(Cow<'a, Node>, Arc<AnalyzerCatalog>)> {
    let mut node = Cow::Borrowed(&parsed.node);
    crate::compat::temporary_routines::qualify_calls(&mut node, names.catalog(), path);
    if !parsed.text().to_ascii_lowercase().contains("pg_") {
        return Ok((node, names));
    }
    let mut node = node.into_owned();
    let names = system::redirect_system_relations(&mut node, names, path)?;
    Ok((Cow::Owned(node), names))
}

/// Returns true if the catalog `names` contains a rewrite rule ON INSERT, UPDATE or DELETE.
fn has_rules(names: &AnalyzerCatalog) -> bool {
    names.catalog().rules().any(|rule| rule.event != VIEWS)
}

/// Fails with 0A000 for a write whose rules were not applied, such as one in the query of CREATE TABLE AS.
fn check_rules(node: &mut Node, runtime: &Runtime<'_>) -> Result<()> {
    if rupg_analyze::query_rewrite(node, runtime)?.is_some() {
        return Err(not_yet("a write to a table with rules in this place"));
    }
    let mut inner = Vec::new();
    in_lists::push_children(node, &mut inner);
    inner.into_iter().try_for_each(|inner| check_rules(inner, runtime))
}

/// Fails with 0A000 for INSERT … ON CONFLICT into a view whose base table has an UPDATE rule. The rupg library checks
/// only the view itself for such rules.
fn check_view_upsert(query: &Query, names: &AnalyzerCatalog) -> Result<()> {
    /// The `pg_rewrite.ev_type` of an UPDATE rule.
    const ON_UPDATE: u8 = b'2';
    let has_rule = |table: u32| names.catalog().rules().any(|rule| rule.relation == table && rule.event == ON_UPDATE);
    if query.write.as_ref().is_some_and(|write| write.views > 0 && write.on_conflict.is_some() && has_rule(write.table))
    {
        let message = "INSERT with ON CONFLICT clause cannot be used with table that has INSERT or UPDATE rules";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    // The rupg library would give such a reference the columns of the base table.
    let is_whole_row = |expr: &Expr, depth| {
        matches!(&expr.kind, ExprKind::Var(var) if var.attnum == 0 && var.levels_up == depth).then_some(())
    };
    if query.write.as_ref().is_some_and(|write| write.views > 0 && write.on_conflict.is_some())
        && query.exprs().into_iter().any(|expr| expr.find(0, &mut |expr, depth| is_whole_row(expr, depth)).is_some())
    {
        return Err(not_yet("a whole-row reference in ON CONFLICT of a view"));
    }
    Ok(())
}

/// If `error` says that a whole-row reference `name` cannot be cast to a row type, rewrites the reference to
/// `ROW(name.*)`, which the analyser can cast. Returns `false` for any other error.
fn expand_whole_row_cast(statement: &mut Node, error: &Error) -> bool {
    let is_refused = error.message().starts_with("cannot cast type record to") && error.detail().is_none();
    let (Some(place), mut found) = (error.position().filter(|_| is_refused), false) else { return false };
    let is_there = |location: i32| usize::try_from(location) == Ok(place);
    each_node(statement, &mut |node| {
        let row = match node {
            // Set the output column's name explicitly, so that the rewrite does not change it.
            Node::ResTarget(target) if matches!(&target.val, Some(Node::TypeCast(cast)) if is_there(cast.location)) => {
                target.name.get_or_insert_with(|| rupg_analyze::figure_colname(target.val.as_ref()).into());
                None
            }
            Node::TypeCast(cast) if is_there(cast.location) => cast.arg.as_mut(),
            Node::FuncCall(call) => call
                .args
                .iter_mut()
                .flatten()
                .find(|arg| matches!(arg, Node::ColumnRef(name) if is_there(name.location))),
            _ => None,
        };
        if let Some(row) = row
            && let Node::ColumnRef(name) = row
            && let [table] | [table, Some(Node::A_Star(_))] = &name.fields[..]
        {
            let all = ColumnRef {
                fields: vec![table.clone(), Some(Node::A_Star(Default::default()))],
                location: name.location,
            };
            let (location, args) = (name.location, vec![Some(Node::ColumnRef(Box::new(all)))]);
            (*row, found) = (Node::RowExpr(Box::new(RowExpr { args, location, ..RowExpr::default() })), true);
        }
    });
    found
}

/// Removes function arguments of type `void`, as PostgreSQL's `ParseFuncOrColumn` does. JDBC passes one for each result
/// of `{? = call f(?)}`.
fn drop_void_arguments(statement: &mut Node, declared: &[u32]) {
    let is_void = |argument: &Option<Node>| {
        let Some(Node::ParamRef(parameter)) = argument else { return false };
        usize::try_from(parameter.number - 1).is_ok_and(|at| declared.get(at) == Some(&oid::VOID))
    };
    each_node(statement, &mut |node| {
        if let Node::FuncCall(call) = node {
            call.args.retain(|argument| !is_void(argument));
        }
    });
}

/// Returns the error that PostgreSQL would report for a statement that the rupg library rejected with `error`. The
/// two can differ if the statement has several mistakes, because rupg checks in a different order.
fn first_error(statement: &Node, error: Error, analyse: impl Fn(&Node) -> Result<Query>) -> Error {
    let fails = |node: &Node| analyse(node).err();
    let error = missing_function_error(statement, &error).unwrap_or(error);
    let error = crate::compat::recursive_writes::translate_error(statement, &error).unwrap_or(error);
    let error = json_subscripts::slice_error(statement, &error).unwrap_or(error);
    let error = in_lists::error_of_item(statement, &error, fails).map_or(error, errors::reword);
    let is_before = |nested: &Error| error.position().is_some_and(|place| nested.position() < Some(place));
    let mut nested =
        calls_over_subqueries(statement).into_iter().filter_map(|call| nested_aggregate_error(&analyse(&call).ok()?));
    nested.find(is_before).unwrap_or(error)
}

/// Returns 0A000 if `error` is about the call of a function of PostGIS that FlareDB's extension lacks.
fn missing_function_error(statement: &Node, error: &Error) -> Option<Error> {
    let place = error.position().filter(|_| error.state() == SqlState::UNDEFINED_FUNCTION)?;
    let mut name = None;
    each_node(&mut statement.clone(), &mut |node| {
        if let Node::FuncCall(call) = node
            && usize::try_from(call.location) == Ok(place)
        {
            name = Some(crate::parse::parsed::name_of(&call.funcname).1);
        }
    });
    // The statement's own catalog has the extension's types only if the statement uses them.
    let all_types = crate::catalog::types::catalog_for_type(oid::TEXT)?;
    crate::extensions::postgis::missing_function(&name?, all_types.catalog())
        .map(|error| error.with_position(Some(place)))
}

/// Finds the first few function calls with a subquery among their arguments, in select lists and HAVING. Returns each
/// as `SELECT <call> FROM <original FROM clause>`, so that it can be analysed on its own.
fn calls_over_subqueries(statement: &Node) -> Vec<Node> {
    /// The maximum number of function calls to extract from the statement. Each one costs a separate analysis.
    const MAX_CALLS: usize = 16;
    let mut queries = Vec::new();
    each_node(&mut statement.clone(), &mut |node| {
        let Node::SelectStmt(select) = node else { return };
        let (from, with) = (&select.fromClause, &select.withClause);
        for clause in select.targetList.iter_mut().flatten().chain(&mut select.havingClause) {
            each_node(clause, &mut |call| {
                let mut has_subquery = false;
                if matches!(call, Node::FuncCall(_)) && queries.len() < MAX_CALLS {
                    each_node(call, &mut |part| has_subquery |= matches!(part, Node::SubLink(_)));
                }
                if has_subquery {
                    let target = Node::ResTarget(Box::new(ResTarget { val: Some(call.clone()), ..Default::default() }));
                    let query = SelectStmt {
                        targetList: vec![Some(target)],
                        fromClause: from.clone(),
                        withClause: with.clone(),
                        ..Default::default()
                    };
                    queries.push(Node::SelectStmt(Box::new(query)));
                }
            });
        }
    });
    queries
}

/// The result of applying rewrite rules (CREATE RULE) to a statement:
///
/// - the statements to run, each with a flag that is true if it sets the command tag;
/// - the oids of the parameter types;
/// - the error to raise if the original statement is used inside `COPY (…) TO`.
type RewrittenStatement = (Vec<(Statement, bool)>, Vec<u32>, Option<Error>);

impl Statement {
    /// Analyses a statement. `declared` holds the parameter types given by the client, with 0 for "infer". With
    /// `extended` (the extended protocol), the statement may use undeclared parameters.
    pub fn new(
        parsed: &ParsedStatement,
        names: Arc<AnalyzerCatalog>,
        declared: &[u32],
        extended: bool,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Self> {
        if let Some((corrected, edits)) =
            parsed.with_workarounds(declared, || Runtime::for_analysis(session_snapshot, &names))?
        {
            let analysed = Self::new(&corrected, Arc::clone(&names), declared, extended, session_snapshot);
            let mut statement = analysed.map_err(|error| edits.map_error_position(error))?;
            if parsed.has_collate && parsed.quoting_edits.is_none() {
                let clauses = collate::conflict_collations(&parsed.text[..parsed.range.end], &parsed.node);
                names.match_arbiters(&mut statement.query, &clauses, &session_snapshot.schemas)?;
            }
            return Ok(statement);
        }
        let parameters = Params { types: declared.to_vec(), variable: extended };
        if let Some((written, edits)) = names.with_casts(parsed, &parameters, session_snapshot)? {
            return Self::new(&written, names, declared, extended, session_snapshot)
                .map_err(|error| edits.map_error_position(error));
        }
        if parsed.has_collate && names.has_collations() && collate::has_collated_column_list(&parsed.node) {
            return Err(not_yet("COLLATE in a column definition list"));
        }
        let (mut node, names) = with_system_tables(parsed, names, &session_snapshot.schemas)?;
        let new_runtime = || Runtime::for_analysis(session_snapshot, &names);
        if has_recursive_merge(&node) {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "WITH RECURSIVE is not supported for MERGE statement"));
        }
        if has_rules(&names) {
            check_rules(node.to_mut(), &new_runtime())?;
        }
        if base_type::has_citext(names.catalog()) {
            base_type::mark_casts(node.to_mut());
        }
        if declared.contains(&oid::VOID) {
            drop_void_arguments(node.to_mut(), declared);
        }
        let condition = match super::arbiter_condition::has_parameter(&node) {
            true => super::arbiter_condition::add_index_predicates(node.to_mut(), &new_runtime(), &|_| true)?,
            false => None,
        };
        let mut may_imply = true;
        loop {
            let analysed =
                Self::from_parsed(parsed, &names, session_snapshot, declared, &StatementOrigin::User, |runtime| {
                    let mut query = rupg_analyze::analyze(&node, runtime, &parameters)?;
                    returning::check_supported(&node, &query, runtime)?;
                    returning::separate_rows(&mut query);
                    column_privileges::exempt_defaulted_columns(&mut query, Some(&*node), &names, runtime);
                    wait_policy::restore(query, &node, names.catalog())
                });
            match analysed.as_ref().err().and_then(json_subscripts::rejected_position) {
                Some(place) if json_subscripts::rewrite_as_calls(node.to_mut(), place) => {}
                _ if analysed.as_ref().is_err_and(|error| expand_whole_row_cast(node.to_mut(), error)) => {}
                _ if analysed.as_ref().is_err_and(|error| any_array::cast_arguments(node.to_mut(), error)) => {}
                _ if analysed.is_err() && crate::compat::rows::anonymous_rows::select_fields(node.to_mut()) => {}
                _ if analysed.as_ref().is_err_and(|error| error.state() == SqlState::INVALID_COLUMN_REFERENCE)
                    && std::mem::take(&mut may_imply)
                    && super::arbiter_condition::add_implied_predicates(node.to_mut(), &new_runtime(), &parameters) => {
                }
                _ => {
                    let analyse = |node: &Node| rupg_analyze::analyze(node, &new_runtime(), &parameters);
                    let mut statement = analysed.map_err(|error| first_error(&node, error, analyse))?;
                    if let Some(condition) = &condition {
                        let analysed = condition.analyse(statement.parameters(), &new_runtime())?;
                        statement.arbiter_condition = Some(Arc::new(analysed));
                    }
                    return Ok(statement);
                }
            }
        }
    }

    /// Applies rewrite rules to a write (manual, 41.4). Returns the statements to run in order, each flagged if it sets
    /// the command tag. Returns `None` if no rule applies.
    pub fn by_rules(
        parsed: &ParsedStatement,
        names: Arc<AnalyzerCatalog>,
        declared: &[u32],
        extended: bool,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<RewrittenStatement>> {
        if !has_rules(&names) {
            return Ok(None);
        }
        if let Some((corrected, edits)) =
            parsed.with_workarounds(declared, || Runtime::for_analysis(session_snapshot, &names))?
        {
            return Self::by_rules(&corrected, names, declared, extended, session_snapshot)
                .map_err(|error| edits.map_error_position(error));
        }
        let parameters = Params { types: declared.to_vec(), variable: extended };
        if let Some((written, edits)) = names.with_casts(parsed, &parameters, session_snapshot)? {
            return Self::by_rules(&written, names, declared, extended, session_snapshot)
                .map_err(|error| edits.map_error_position(error));
        }
        let (mut node, names) = with_system_tables(parsed, names, &session_snapshot.schemas)?;
        let rules = RuleRewriter::new(parsed.source().0, &names, session_snapshot)?;
        if let Some(with) = rules.analyse_with(&node, &parameters).map_err(errors::reword)? {
            let (product, mut query) = (with.product, with.query);
            returning::separate_rows(&mut query);
            let restored = |_: &Runtime<'_>| wait_policy::restore(query, &product.stmt, names.catalog());
            let statement = Self::from_parsed(parsed, &names, session_snapshot, declared, &with.authorship, restored)?;
            return Ok(Some((
                vec![(statement, product.sets_tag)],
                with.parameter_types,
                ProductQuery::copy_error(&[product]),
            )));
        }
        let returning = rules.take_returning(node.to_mut(), &parameters).map_err(errors::reword)?;
        let Some(mut products) = rules.rewrite(&node).map_err(errors::reword)? else { return Ok(None) };
        returning.iter().try_for_each(|clause| clause.attach(&mut products))?;
        let statement = |product: &ProductQuery| {
            let query = rules.analyse(|runtime| product.analyse(runtime, &parameters));
            let mut query = query.map_err(errors::reword)?;
            returning::separate_rows(&mut query);
            let authorship = rules.assign_privileges(&node, product, &mut query)?;
            returning.iter().filter(|_| product.sets_tag).try_for_each(|clause| clause.add_privileges(&mut query))?;
            crate::compat::rules::rule_rows::inline_new_columns(&mut query);
            let analysed = Self::from_parsed(parsed, &names, session_snapshot, declared, &authorship, |_| {
                wait_policy::restore(query, &product.stmt, names.catalog())
            })?;
            Ok((analysed, product.sets_tag))
        };
        let statements = products.iter().map(statement).collect::<Result<_>>()?;
        // Take the parameter types from the original statement, because the rules may drop every use of a parameter.
        let original = rupg_analyze::analyze(&node, &Runtime::for_analysis(session_snapshot, &names), &parameters);
        let types = original.map_or_else(|_| declared.to_vec(), |query| query.params);
        Ok(Some((statements, types, ProductQuery::copy_error(&products))))
    }

    fn from_parsed(
        parsed: &ParsedStatement,
        names: &Arc<AnalyzerCatalog>,
        session_snapshot: &SessionSnapshot,
        declared: &[u32],
        authorship: &StatementOrigin,
        analyse: impl FnOnce(&Runtime<'_>) -> Result<Query>,
    ) -> Result<Self> {
        let runtime = Runtime::for_analysis(session_snapshot, names);
        let query = analyse(&runtime).map_err(errors::reword)?;
        // Reject calls of functions that PostgreSQL 18 lacks. The rupg library's system views call some such `pg_…`
        // functions, so reject those only if their name appears in the user's SQL text.
        let is_mentioned = |oid: u32| {
            let name = builtin::proc_by_oid(oid).map_or("", |row| row.name);
            !name.starts_with("pg_") || parsed.text().to_ascii_lowercase().contains(name)
        };
        if let Some(function) = query.funcs.iter().find(|oid| pg19::later_function(**oid) && is_mentioned(**oid)) {
            return Err(pg19::undefined(*function));
        }
        if let Some(error) = pg19::newer_cast_error(&query).or_else(|| late_parameter_type_error(&query)) {
            return Err(error);
        }
        json_subscripts::type_error(&query).map_or(Ok(()), Err)?;
        Self::from_analysed_query(query, names, &runtime, Some(declared), authorship)
    }

    /// Finishes an analysed query: checks privileges, applies row security, and substitutes FlareDB's system tables and
    /// functions. Fails with 0A000 for unsupported features.
    pub(crate) fn from_analysed_query(
        mut query: Query,
        names: &Arc<AnalyzerCatalog>,
        runtime: &Runtime<'_>,
        declared: Option<&[u32]>,
        authorship: &StatementOrigin,
    ) -> Result<Self> {
        returning::separate_rows(&mut query);
        nested_aggregate_error(&query).map_or(Ok(()), Err)?;
        super::compat::merge_barrier::add_gates(&mut query, names);
        record_transition_origins(&mut query, runtime);
        if !matches!(authorship, StatementOrigin::Rules { .. } | StatementOrigin::RulesAndWith { .. }) {
            crate::compat::views::view_defaults::check(&query, runtime)?;
        }
        crate::compat::outer_references::check_lateral_target(&query)?;
        super::ctid_scans::check_page_ranges(&query)?;
        super::ctid_scans::add_ctid_order(&mut query);
        let mut refusal = None;
        if let Some(authority) = runtime.authority() {
            column_privileges::require_subquery_select(&mut query, runtime);
            names.apply_casts(&mut query);
            column_privileges::require_excluded_select(&mut query, runtime);
            privileges::add_element_cast_functions(&mut query);
            privileges::check_schemas(&query, authorship, runtime, &*authority)?;
            row_security::apply(&mut query, runtime, names, &*authority, authorship)?;
            refusal = privileges::check(&query, names, &*authority).err();
            each_query(&mut query, &mut crate::functions::partition_classes::use_checked_calls);
        }
        query.perms.clear();
        expand_defaults(&mut query, names);
        base_type::retype(&mut query, names.catalog(), declared);
        base_type::lower(&mut query, names.catalog())?;
        each_query(&mut query, &mut |query| add_element_domain_checks(query, names));
        each_query(&mut query, &mut |query| crate::compat::nested_domains::add_checks(query, names.catalog()));
        try_visit_mut(&mut query, |query| {
            function_alias::check(query)?;
            group_keys::check_no_window_function(query)?;
            crate::compat::outer_references::check_direct_arguments(query)?;
            check_view_upsert(query, names)?;
            row_domains::check(query)?;
            query
                .relations
                .iter_mut()
                .try_for_each(|relation| column_definitions::attach(relation, overrides::takes_column_list))
        })?;
        try_visit_mut(&mut query, crate::analyze::current_of::lower)?;
        crate::parse::walk::visit_mut(&mut query, &mut crate::functions::column_size::use_stored_variant);
        each_query(&mut query, &mut overrides::replace_in_query);
        let collations =
            collations::apply_to_query(&mut query, names, runtime, || rupg_func::Session::schemas(runtime))?;
        let collations =
            collations.into_iter().map(|collation| (collation.collation(), collation.is_conflict())).collect();
        let names = system::replace_catalog_tables(&mut query, names)?;
        system::rewrite_table_oids(&mut query);
        let statement = Statement { query, names, privilege_error: refusal, collations, arbiter_condition: None };
        statement.check_supported()?;
        statement.check_xmax_uses()?;
        statement.check_snapshot_uses()?;
        Ok(statement)
    }

    /// Returns whether a statement that rules have produced is an action that returns rows: a SELECT or VALUES.
    pub fn is_select_action(&self) -> bool {
        let is_notify =
            self.query.targets.first().is_some_and(|target| target.name == crate::compat::rules::rule_notify::MARKER);
        self.query.write.is_none() && !is_notify
    }

    /// Checks the parameters against their domains' constraints. Fails with 23502 or 23514 for a violation.
    pub fn check_parameters(&self, parameters: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        let mut of_users =
            self.query.params.iter().zip(parameters).filter(|(oid, _)| crate::oids::object_of(**oid).is_some());
        of_users.try_for_each(|(oid, value)| rupg_exec::check_input(*oid, value, runtime))
    }

    /// Rejects unsupported features with 0A000.
    fn check_supported(&self) -> Result<()> {
        if compares_records(&self.query) { Err(not_yet("a comparison of rows in a list")) } else { Ok(()) }
    }
}

/// Records in each reference to a transition table which table its rows come from; see [`crate::tree::row_table`].
fn record_transition_origins(query: &mut Query, runtime: &Runtime<'_>) {
    let scope = runtime.call_scope();
    crate::parse::walk::each_relation(query, &mut |relation| {
        if let Some(reference) = relation.cte.as_mut().filter(|reference| reference.transition) {
            reference.origins = vec![scope.transition_relation(&reference.name).map(|table| (table, 0))];
        }
    });
}

/// Writes the default arguments of users' functions into their calls if they compute with a type of an extension or
/// with COLLATE. The passes that give those their meaning run before the planner adds the other defaults.
fn expand_defaults(query: &mut Query, names: &AnalyzerCatalog) {
    let has_defaults = |oid: u32| names.catalog().function(oid).is_some_and(|function| function.nargdefaults > 0);
    if !query.funcs.iter().any(|oid| has_defaults(*oid)) {
        return;
    }
    let function_of = |part: &Expr| if let ExprKind::Func(call) = &part.kind { Some(call.oid) } else { None };
    let mut needs_pass = |part: &Expr, _: usize| {
        let is_marker = function_of(part).and_then(builtin::proc_by_oid).is_some_and(|row| row.name == collate::MARKER);
        (is_marker || base_type::find_through_arrays(part.ty).is_some()).then_some(())
    };
    let mut called = Vec::new();
    let mut expand = |expr: &mut Expr, _: usize| {
        if let ExprKind::Func(call) = &mut expr.kind
            && has_defaults(call.oid)
            && let Ok(Cow::Owned(all)) = rupg_analyze::expand_arguments(call)
        {
            let defaults = Vec::from_iter(
                all.iter().filter(|argument| argument.as_const().is_none() && !call.args.contains(argument)),
            );
            if defaults.iter().any(|candidate| candidate.find(0, &mut needs_pass).is_some()) {
                for default in defaults {
                    default.find(0, &mut |part, _| {
                        called.extend(function_of(part));
                        None::<()>
                    });
                }
                call.args = all;
            }
        }
        false
    };
    each_query(query, &mut |query| query.each_expr_mut(0, &mut |expr, _| expr.each_mut(0, &mut expand)));
    query.funcs.extend(called);
}

/// Returns 42P08 for a query like `$1 IS NULL OR a = $1`, where a parameter gets its type only after a null test.
fn late_parameter_type_error(query: &Query) -> Option<Error> {
    let is_late = |expr: &Expr| match &expr.kind {
        ExprKind::NullTest(operand, _)
            if let (ExprKind::Param(number), oid::UNKNOWN) = (&operand.kind, operand.ty)
                && query.params.get(number - 1).is_some_and(|found| *found != oid::UNKNOWN) =>
        {
            let message = format!("could not determine data type of parameter ${number}");
            Some(Error::new(SqlState::AMBIGUOUS_PARAMETER, message).with_position(operand.location))
        }
        _ => None,
    };
    let exprs = if query.params.is_empty() { Vec::new() } else { query.all_exprs(0) };
    exprs.into_iter().find_map(|(expr, depth)| expr.find(depth, &mut |expr, _| is_late(expr)))
}

/// Rewrites each cast to an array of a domain, so that every element is checked against the domain's constraints. The
/// rupg library's analyser omits these checks.
fn add_element_domain_checks(query: &mut Query, names: &AnalyzerCatalog) {
    let domain_of = |array: u32| {
        let element = names.catalog().type_by_oid(names.catalog().type_by_oid(array)?.element)?;
        element.domain.as_ref().map(|domain| (element.oid, (domain.base, domain.typmod)))
    };
    query.each_expr_mut(0, &mut |expr, _| {
        expr.each_mut(0, &mut |expr, _| {
            if let ExprKind::Relabel(arg, form) = &expr.kind
                && let Some((domain, base)) = domain_of(expr.ty).filter(|_| arg.ty != expr.ty)
            {
                let checked = ExprKind::CoerceToDomain(Box::new(element_typmod_coercion(base, *form)), *form);
                expr.kind = ExprKind::ArrayCoerce {
                    arg: arg.clone(),
                    element: Box::new(Expr::new(checked, domain)),
                    form: *form,
                };
            }
            false
        });
    });
}

/// Builds the expression that applies a domain's type modifier, such as the 4 of `varchar(4)`, to one array element.
fn element_typmod_coercion((base, type_mod): (u32, i32), form: CastForm) -> Expr {
    let element = Expr::new(ExprKind::CaseTest, base);
    let fits = builtin::cast(base, base).filter(|_| type_mod >= 0).and_then(|cast| builtin::proc_by_oid(cast.func));
    let Some(fits) = fits else { return element };
    let constant = |value, oid| Expr::new(ExprKind::Const(value), oid);
    let (type_mod, is_explicit) = (Value::Int4(type_mod), Value::Bool(form == CastForm::Explicit));
    let mut args = vec![element, constant(type_mod, oid::INT4), constant(is_explicit, oid::BOOL)];
    args.truncate(fits.argtypes.len());
    Expr::new(ExprKind::Func(Func { oid: fits.oid, args, form: FuncForm::Call, variadic: false, retset: false }), base)
}

/// Returns the error 42803 if an aggregate's argument has a subquery with another aggregate of the same query level, as
/// in `sum((SELECT min(outer.x) FROM …))`.
fn nested_aggregate_error(query: &Query) -> Option<Error> {
    let mut found = None;
    visit(query, &mut |query| {
        for expr in query.exprs() {
            let inner = expr.find(0, &mut |expr, depth| match &expr.kind {
                ExprKind::Agg(call) if depth == 0 => {
                    call.args.iter().chain(call.filter.as_deref()).find_map(|argument| {
                        argument.find(0, &mut |expr, depth| match &expr.kind {
                            ExprKind::Agg(inner) if depth > 0 && inner.levels_up == depth => Some(expr.location),
                            _ => None,
                        })
                    })
                }
                _ => None,
            });
            found = found.or(inner);
        }
    });
    let message = "aggregate function calls cannot be nested";
    found.map(|location| Error::new(SqlState::GROUPING_ERROR, message).with_position(location))
}

/// Detects `(a, b) IN ((…), (…))`, which the rupg library turns into a whole-record comparison without PostgreSQL's
/// field-by-field NULL semantics.
fn compares_records(query: &Query) -> bool {
    const RECORD_COMPARISONS: [u32; 2] = [2981, 2982];
    let is_row = |expr: &rupg_analyze::Expr| matches!(expr.kind, ExprKind::Row(..)) && expr.ty == oid::RECORD;
    let mut found = false;
    visit(query, &mut |query| {
        for expr in query.exprs() {
            let compared = expr.find(0, &mut |expr, _| match &expr.kind {
                ExprKind::Func(call) if RECORD_COMPARISONS.contains(&call.oid) && call.args.iter().all(is_row) => {
                    Some(())
                }
                _ => None,
            });
            found |= compared.is_some();
        }
    });
    found
}
