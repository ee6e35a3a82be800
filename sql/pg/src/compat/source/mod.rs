//! Edits SQL text before analysis, to work around differences between the rupg library and PostgreSQL. All edits are
//! collected in one walk over the parse tree, which tracks the names that are in scope.
//!
//! The edited text has the same meaning in PostgreSQL as the original, and needs no further edits.

pub(crate) mod scope;

use std::mem::take;

use rupg_analyze::{Env, figure_colname};
use rupg_catalog::Function;
use rupg_sql::nodes::{CommonTableExpr, List, Node, RangeVar, ResTarget, SelectStmt, WithClause};

use self::scope::{NameScope, RowVariable, is_star, strings};
use super::{
    any_array, function_alias,
    rows::{computed_fields, row_expansion, stored_in_lists},
    set_values, standard_domains, text_casts,
    views::conflict_defaults,
};
use crate::{
    ParsedStatement, Result,
    parse::{
        in_lists::push_children,
        parsed::parse,
        tokens::{Edits, Tokens},
        walk::each_node,
    },
};

impl ParsedStatement {
    /// Edits this statement's SQL text to work around the rupg library's differences from PostgreSQL 18. Returns the
    /// reparsed statement and the edits, or `None` if no edit is needed.
    pub(crate) fn with_workarounds<E: Env>(
        &self,
        parameters: &[u32],
        env: impl FnOnce() -> E,
    ) -> Result<Option<(ParsedStatement, Edits)>> {
        if let Some(quotes) = &self.quoting_edits {
            return Ok(Some((ParsedStatement { quoting_edits: None, ..self.clone() }, Edits::clone(quotes))));
        }
        if self.is_corrected && !self.has_collate {
            return Ok(None);
        }
        let (mut node, env) = (self.node.clone(), env());
        if self.has_collate {
            let text = &self.text[..self.range.end];
            let types = literal_types(&mut node, &NameScope::new(&env, parameters));
            let edits = crate::parse::collate::marker_edits(text, &mut node, types);
            if let Some(text) = edits.apply(text) {
                return Ok(parse(&text)
                    .map_err(|error| edits.map_error_position(error))?
                    .pop()
                    .map(|marked| (marked, edits)));
            }
        }
        if self.is_corrected || !may_need_workarounds(&mut node, &env) {
            return Ok(None);
        }
        let text = &self.text[..self.range.end];
        if let Some(edits) = super::xml_table::edits(text, &mut node)?
            && let Some(text) = edits.apply(text)
        {
            return Ok(parse(&text)
                .map_err(|error| edits.map_error_position(error))?
                .pop()
                .map(|rewritten| (rewritten, edits)));
        }
        let edits = workaround_edits(text, node, NameScope::new(&env, parameters));
        let Some(text) = edits.apply(text) else { return Ok(None) };
        let corrected = parse(&text).map_err(|error| edits.map_error_position(error))?.pop();
        Ok(corrected.map(|corrected| (ParsedStatement { is_corrected: true, ..corrected }, edits)))
    }
}

/// Returns the parts of a statement that may need a workaround: the queries inside CREATE VIEW, CREATE TABLE AS, CREATE
/// RULE or CREATE FUNCTION, or else the statement itself.
fn inner_queries(statement: &mut Node) -> Vec<&mut Node> {
    match statement {
        Node::ViewStmt(view) => view.query.iter_mut().collect(),
        Node::CreateTableAsStmt(table) => table.query.iter_mut().collect(),
        Node::RuleStmt(rule) => rule.actions.iter_mut().flatten().chain(&mut rule.whereClause).collect(),
        Node::CreateFunctionStmt(function) => function.sql_body.iter_mut().collect(),
        other => vec![other],
    }
}

/// Returns whether a statement defines an object by [`inner_queries`] within it.
fn is_definition(statement: &Node) -> bool {
    matches!(
        statement,
        Node::ViewStmt(_) | Node::CreateTableAsStmt(_) | Node::RuleStmt(_) | Node::CreateFunctionStmt(_)
    )
}

/// Finds the types of the literals and parameters with a COLLATE clause in the [`inner_queries`] of a statement, or in
/// the expressions of the checks or the index that it creates.
fn literal_types(statement: &mut Node, scope: &NameScope<'_>) -> crate::parse::collate::LiteralTypes {
    if let Some(query) = super::collated_literals::select_table_expressions(statement) {
        return super::collated_literals::collate_operand_types(&query, scope);
    }
    inner_queries(statement)
        .into_iter()
        .flat_map(|query| super::collated_literals::collate_operand_types(query, scope))
        .collect()
}

/// Returns true if the statement's text may need editing to work around the rupg library, because it has one of these:
///
/// - the action of a rule;
/// - a function or XMLTABLE in FROM;
/// - `row.*` or a function call in VALUES;
/// - DEFAULT or the whole row `excluded` in ON CONFLICT DO UPDATE;
/// - a cast to a domain of `information_schema`;
/// - in a definition, the call of a function that may be given an `anyarray`;
/// - the name of a function that takes a row.
///
/// In a function body, `variable.*` may need editing too; the caller must check that.
pub(crate) fn may_need_workarounds(statement: &mut Node, env: &dyn Env) -> bool {
    let mut found = computed_fields::row_functions(env).next().is_some();
    found |= matches!(statement, Node::RuleStmt(_));
    let defines = is_definition(statement);
    for query in inner_queries(statement) {
        each_node(query, &mut |node| {
            found |= match node {
                Node::List(row) => row.iter().flatten().any(is_star),
                Node::MergeWhenClause(clause) => clause.values.iter().flatten().any(is_star),
                Node::InsertStmt(insert) => {
                    !conflict_defaults::default_assignments(insert).is_empty()
                        || set_values::has_call(insert)
                        || !super::views::excluded_row::whole_row_references(insert).is_empty()
                }
                Node::TypeCast(cast) => standard_domains::base_type(cast).is_some(),
                Node::FuncCall(call) => defines && any_array::takes_any_array(call),
                other => matches!(other, Node::RangeFunction(_) | Node::RangeTableFunc(_)),
            };
        });
    }
    found
}

/// Returns the edits to the SQL `text` that make the rupg library analyse it as PostgreSQL would. `statement` is the
/// parse tree of one statement in `text`.
pub(crate) fn workaround_edits(text: &str, mut statement: Node, mut scope: NameScope<'_>) -> Edits {
    if let Node::RuleStmt(rule) = &statement
        && let Some(table) = &rule.relation
    {
        let columns = scope.columns(&Node::RangeVar(table.clone()));
        let row = |name: &str| RowVariable { name: name.to_owned(), columns: columns.clone(), is_expandable: true };
        scope.variables.extend(["new", "old"].map(row));
    }
    if let Node::CreateFunctionStmt(function) = &statement {
        for parameter in function.parameters.iter().flatten() {
            if let Node::FunctionParameter(parameter) = parameter
                && let (Some(name), Some(type_name)) = (&parameter.name, &parameter.argType)
            {
                let parts = Vec::from_iter(strings(&type_name.names).map(crate::parse::parsed::quoted));
                scope.declare_as(name, &format!("{}{}", parts.join("."), "[]".repeat(type_name.arrayBounds.len())));
            }
        }
    }
    let is_definition = is_definition(&statement);
    let mut walk = WorkaroundCollector { tokens: Tokens::new(text), scope, edits: Edits::default(), is_definition };
    let rule = if let Node::RuleStmt(rule) = &statement { Some(rule.clone()) } else { None };
    inner_queries(&mut statement).into_iter().for_each(|query| walk.visit_node(query));
    if let Some(mut rule) = rule {
        super::rules::rule_returning::rewrite_returning(&mut rule, &walk.tokens, &mut walk.edits);
        super::rules::rule_notify::rewrite_notify_actions(&rule, &walk.tokens, &mut walk.edits);
    }
    walk.edits
}

/// Returns the edits that make the rupg library analyse all statements in `text` as PostgreSQL would. Syntax errors are
/// ignored here, and reported when the text runs.
pub(crate) fn script_edits(text: &str, scope: &NameScope<'_>) -> Edits {
    let mut all = crate::dialect::keywords::quoting_edits(text);
    text_casts::preserve_text_casts(text, scope.env, &mut all);
    for statement in rupg_sql::parse(text).into_iter().flat_map(|(list, _)| list) {
        if let Some(Node::RawStmt(raw)) = statement
            && let Some(mut statement) = raw.stmt
            && (may_need_workarounds(&mut statement, scope.env) || scope.variables.iter().any(|row| !row.is_expandable))
        {
            all.add_fragment_edits(0, workaround_edits(text, statement, scope.clone()));
        }
    }
    all
}

/// Returns the body (`prosrc`) of an SQL function, edited to work around the rupg library's differences from
/// PostgreSQL. Returns `None` if no edit is needed.
pub(crate) fn rewritten_sql_body(function: &Function, env: &dyn Env) -> Option<String> {
    let mut scope = NameScope::new(env, &function.argtypes);
    let is_input = |at: &usize| !matches!(function.argmodes.get(*at), Some(b'o' | b't'));
    for (at, argument_type) in (0..function.argnames.len()).filter(is_input).zip(&function.argtypes) {
        scope.declare(&function.argnames[at], *argument_type);
    }
    let source = stored_in_lists::expand_in_lists(&function.src);
    let marked = crate::parse::collate::with_typed_markers(&source, &|statement| literal_types(statement, &scope));
    let source = marked.as_deref().unwrap_or(&source);
    script_edits(source, &scope).apply(source).or_else(|| (source != function.src).then(|| source.to_owned()))
}

/// A walk over a parse tree that collects the text edits for all workarounds. It moves nodes out of the tree, which is
/// unusable afterwards.
struct WorkaroundCollector<'a> {
    tokens: Tokens<'a>,
    scope: NameScope<'a>,
    edits: Edits,
    /// The result of [`is_definition`] for the statement.
    is_definition: bool,
}

impl WorkaroundCollector<'_> {
    fn visit_node(&mut self, node: &mut Node) {
        let (items, queries) = (self.scope.items.len(), self.scope.queries.len());
        match node {
            Node::ColumnRef(name)
                if computed_fields::rewrite_field_as_call(name, &self.scope, &self.tokens, &mut self.edits) =>
            {
                return;
            }
            Node::ColumnRef(name) => {
                return function_alias::rewrite_alias_reference(name, &self.scope, &self.tokens, &mut self.edits);
            }
            Node::SelectStmt(select) => return self.visit_select(select, false),
            Node::ResTarget(target) => return self.visit_target(target),
            Node::RowExpr(row) => return row.args.iter_mut().flatten().for_each(|field| self.visit_list_item(field)),
            Node::InsertStmt(insert) => {
                conflict_defaults::rewrite_default_assignments(insert, self.scope.env, &self.tokens, &mut self.edits);
                set_values::rewrite_values_as_select(insert, &self.tokens, &mut self.edits);
                super::views::excluded_row::rewrite_excluded_refs(
                    insert,
                    self.scope.env,
                    &self.tokens,
                    &mut self.edits,
                );
                self.visit_with_clause(insert.withClause.take());
                if let Some(Node::SelectStmt(mut source)) = insert.selectStmt.take() {
                    self.visit_select(&mut source, true);
                }
                self.visit_write(None, insert.relation.take(), List::new());
            }
            Node::UpdateStmt(update) => {
                self.visit_write(update.withClause.take(), update.relation.take(), take(&mut update.fromClause))
            }
            Node::DeleteStmt(delete) => {
                self.visit_write(delete.withClause.take(), delete.relation.take(), take(&mut delete.usingClause))
            }
            Node::MergeStmt(merge) => {
                self.visit_write(merge.withClause.take(), merge.relation.take(), vec![merge.sourceRelation.take()])
            }
            Node::TypeCast(cast) => standard_domains::rewrite_domain_cast(cast, &self.tokens, &mut self.edits),
            Node::FuncCall(call) if self.is_definition => {
                any_array::add_cast_edits(call, &self.scope, &self.tokens, &mut self.edits);
            }
            Node::MergeWhenClause(clause) => self.visit_values(vec![take(&mut clause.values)], false),
            _ => {}
        }
        self.visit_children(node);
        self.scope.items.truncate(items);
        self.scope.queries.truncate(queries);
    }

    fn visit_children(&mut self, node: &mut Node) {
        let mut inner = Vec::new();
        push_children(node, &mut inner);
        inner.into_iter().for_each(|inner| self.visit_node(inner));
    }

    fn visit_write(&mut self, with: Option<Box<WithClause>>, table: Option<Box<RangeVar>>, from: List) {
        self.visit_with_clause(with);
        let level = self.scope.items.len();
        from.into_iter()
            .chain([table.map(Node::RangeVar)])
            .flatten()
            .for_each(|item| self.visit_from_item(item, level));
    }

    fn visit_with_clause(&mut self, clause: Option<Box<WithClause>>) {
        let Some(clause) = clause else { return };
        for query in clause.ctes {
            let Some(Node::CommonTableExpr(mut query)) = query else { continue };
            let mut visible = Some(CommonTableExpr::clone(&query));
            self.scope.queries.extend(visible.take_if(|_| clause.recursive));
            query.ctequery.iter_mut().for_each(|query| self.visit_node(query));
            self.scope.queries.extend(visible);
        }
    }

    /// Walks a FROM item and adds it to the scope. `level` is the index in `scope.items` at which the items of the same
    /// query begin.
    fn visit_from_item(&mut self, mut item: Node, level: usize) {
        let (visible, before) = (item.clone(), self.scope.items.len());
        let (is_call, mut has_subquery) = (matches!(item, Node::RangeFunction(_)), false);
        if is_call {
            each_node(&mut item, &mut |part| has_subquery |= matches!(part, Node::SubLink(_)));
        }
        if let Node::JoinExpr(join) = &mut item {
            [join.larg.take(), join.rarg.take()]
                .into_iter()
                .flatten()
                .for_each(|side| self.visit_from_item(side, level));
        }
        let is_isolated = matches!(&item, Node::RangeSubselect(query) if !query.lateral);
        let hidden = if is_isolated { self.scope.items.split_off(level) } else { Vec::new() };
        self.visit_children(&mut item);
        self.scope.items.extend(hidden);
        self.scope.items.truncate(before);
        // The walk above may have edited a function call's arguments, and the call's result type depends on them. So
        // put the edited call into scope, not the original.
        self.scope.items.push(if is_call && !has_subquery { item } else { visible });
    }

    fn visit_select(&mut self, select: &mut SelectStmt, is_inserted: bool) {
        let (level, queries) = (self.scope.items.len(), self.scope.queries.len());
        self.visit_with_clause(select.withClause.take());
        select.larg.iter_mut().chain(&mut select.rarg).for_each(|side| self.visit_select(side, false));
        take(&mut select.fromClause).into_iter().flatten().for_each(|item| self.visit_from_item(item, level));
        let row = |row| if let Some(Node::List(row)) = row { Some(row) } else { None };
        self.visit_values(take(&mut select.valuesLists).into_iter().filter_map(row).collect(), is_inserted);
        let lists = select.targetList.iter_mut().chain(&mut select.windowClause);
        let clauses =
            [&mut select.whereClause, &mut select.havingClause, &mut select.limitCount, &mut select.limitOffset];
        lists.chain(clauses).flatten().for_each(|part| self.visit_node(part));
        let keys = select.sortClause.iter_mut().chain(&mut select.groupClause).chain(&mut select.distinctClause);
        keys.flatten().for_each(|key| self.visit_sort_key(key, &select.targetList));
        self.scope.items.truncate(level);
        self.scope.queries.truncate(queries);
    }

    /// Collects the text edits for an item of ORDER BY, GROUP BY or DISTINCT ON. A bare name that refers to an output
    /// column in `targets` is left alone.
    fn visit_sort_key(&mut self, key: &mut Node, targets: &List) {
        let is_output = |name: &str| {
            targets.iter().any(
                |candidate| matches!(candidate, Some(Node::ResTarget(target)) if target.name.as_deref() == Some(name)),
            )
        };
        match key {
            Node::SortBy(item) => item.node.iter_mut().for_each(|key| self.visit_sort_key(key, targets)),
            Node::GroupingSet(set) => {
                set.content.iter_mut().flatten().for_each(|key| self.visit_sort_key(key, targets))
            }
            Node::ColumnRef(name) if name.fields.len() == 1 && strings(&name.fields).any(is_output) => {}
            other => self.visit_node(other),
        }
    }

    /// Walks a select list item, and adds an alias if an edit would change the output column's name.
    fn visit_target(&mut self, target: &mut ResTarget) {
        let name = figure_colname(target.val.as_ref());
        target.val.iter_mut().for_each(|value| self.visit_list_item(value));
        if target.name.is_none()
            && !target.val.as_ref().is_some_and(is_star)
            && figure_colname(target.val.as_ref()) != name
            && let Some(start) = self.tokens.token_index(target.location)
        {
            let alias = format!(" AS {} ", rupg_func::quote_identifier(&name));
            self.edits.insert_after(&self.tokens, self.tokens.target_end(start) - 1, alias);
        }
        target.name.get_or_insert_with(|| name.into());
    }

    /// Walks an item of a select list, `ROW()` or VALUES, where `name.*` expands to several columns.
    fn visit_list_item(&mut self, item: &mut Node) {
        match &*item {
            Node::ColumnRef(name) if is_star(item) => {
                row_expansion::expand_variable(name, &self.scope, &self.tokens, &mut self.edits);
            }
            _ => self.visit_node(item),
        }
    }

    fn visit_values(&mut self, mut rows: Vec<List>, is_inserted: bool) {
        row_expansion::expand_values(&mut rows, is_inserted, &self.scope, &self.tokens, &mut self.edits);
        rows.iter_mut().flatten().flatten().for_each(|item| self.visit_list_item(item));
    }
}
