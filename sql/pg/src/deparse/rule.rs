//! Implements `pg_get_ruledef`. The rupg library deparses only queries, so the clauses of an INSERT, UPDATE or DELETE
//! action are deparsed as a SELECT and then reassembled.
//!
//! ```text
//!   UPDATE t SET a = 'x' FROM u WHERE c      SELECT 'x'::date AS value FROM t, u WHERE c
//! ```

use std::ops::Range;

use rupg_analyze::Query;
use rupg_catalog::{NewRule, Relation, Rule};
use rupg_common::{Error, Result};
use rupg_sql::token;
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog, DefinitionFunction, Runtime, SessionSnapshot,
    catalog::{aliases, types},
    parse::{
        parsed::{not_yet, quoted},
        tokens::{Edits, Tokens},
    },
};

/// Deparses one rule.
pub(super) struct RuleDeparser<'a> {
    pub names: &'a AnalyzerCatalog,
    pub rule: &'a Rule,
    /// The session settings to deparse under, including the caller's search path.
    pub facts: &'a SessionSnapshot,
    /// Omit unnecessary parentheses.
    pub pretty: bool,
}

/// One INSERT, UPDATE or DELETE of a rule.
struct Action<'a> {
    deparser: &'a RuleDeparser<'a>,
    tokens: &'a Tokens<'a>,
    table: &'a Relation,
    /// The source text of the action's WITH clause; empty if it has none.
    with: &'a str,
    /// The FROM clause with which the action's expressions are analysed.
    from: String,
}

fn unsupported() -> Error {
    not_yet("the deparsed form of this rule")
}

fn source<'a>(tokens: &Tokens<'a>, range: Range<usize>) -> &'a str {
    &tokens.text[tokens.span(range)]
}

/// Returns the token range of each item of the comma-separated list that begins at token `start`.
fn items(tokens: &Tokens<'_>, start: usize) -> Vec<Range<usize>> {
    let item = |start: usize| start..tokens.target_end(start);
    std::iter::successors(Some(item(start)), |last| (tokens.word(last.end) == ",").then(|| item(last.end + 1)))
        .collect()
}

/// Returns true if token `at` is an untyped constant: a string or NULL.
fn is_literal(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.all.get(at).is_some_and(|own| own.kind == token::SCONST) || tokens.is(at, &["null"])
}

/// If the expression in `range` is a single token, possibly in parentheses, returns that token's index.
fn only_token(tokens: &Tokens<'_>, range: Range<usize>) -> Option<usize> {
    let depth = range.clone().take_while(|at| tokens.word(*at) == "(").count();
    (range.len() == 2 * depth + 1).then_some(range.start + depth)
}

/// Appends an expression. If it starts with a newline, trailing whitespace is trimmed first.
fn append(text: &mut String, expression: &str) {
    if expression.starts_with('\n') {
        text.truncate(text.trim_end().len());
    }
    text.push_str(expression);
}

impl RuleDeparser<'_> {
    /// Returns the rule's CREATE RULE statement. Fails with 0A000 if the rupg library's deparser would produce a wrong
    /// text, for example by omitting RETURNING or an operator's schema.
    pub fn definition(&self) -> Result<String> {
        let tokens = Tokens::new(&self.rule.text);
        let locks = |at: usize| tokens.is(at, &["for"]) && tokens.is(at + 1, &["update", "share", "no", "key"]);
        if (0..tokens.all.len()).any(|at| tokens.is(at, &["collate", "returning"]) || locks(at)) {
            return Err(unsupported());
        }
        let keyword = tokens.until(0, &["do"]);
        let head = self.variant(format!("{} DO NOTHING", source(&tokens, 0..keyword)))?;
        let mut at = keyword + 1 + usize::from(tokens.is(keyword + 1, &["also", "instead"]));
        let end = tokens.until(at, &[]);
        // Skip the parenthesis that opens a list of actions, but not one that opens the first query of a set operation,
        // as in `(SELECT …) UNION …`.
        let first_end = tokens.until(at + 1, &[]);
        at += usize::from(tokens.word(at) == "(" && (tokens.word(first_end) == ";" || first_end + 1 == end));
        let mut actions: Vec<String> = Vec::new();
        while !["", ")"].contains(&tokens.word(at)) && !tokens.is(at, &["nothing"]) {
            let end = tokens.until(at, &[]);
            if crate::compat::rule_returning::is_marked(&tokens, at..end) {
                let shown = self.query(source(&tokens, at..end))?;
                let shown = Tokens::new(&shown);
                let list = source(&shown, 1..items(&shown, 1).last().map_or(1, |item| item.end));
                let action = actions.pop().ok_or_else(unsupported)?;
                actions.push(format!("{action}\n  RETURNING {list}"));
            } else if at < end {
                actions.push(self.action(&Tokens::new(source(&tokens, at..end)))?);
            }
            at = end + 1;
        }
        let actions = match &actions[..] {
            [] => "NOTHING".to_owned(),
            [only] => only.clone(),
            all => format!("({};\n)", all.join(";\n")),
        };
        let text = format!("{}{actions};", head.strip_suffix("NOTHING;").ok_or_else(unsupported)?);
        // Subscripts and ON CONFLICT keys were copied from the stored text without deparsing. If they contain an
        // internal `pg_object_<id>` qualifier, fail instead of showing it to the user.
        if aliases::ids(&text).is_empty() {
            self.names.with_aggregates(&text, &self.facts.schemas)
        } else {
            Err(unsupported())
        }
    }

    /// Deparses `text`, a CREATE RULE statement that holds just one part of this rule, such as one query. It
    /// temporarily replaces the real rule in a copy of the catalog, so that the rupg library can deparse that part
    /// alone.
    fn variant(&self, text: String) -> Result<String> {
        let Rule { oid, name, relation, event, instead, qualified, path, .. } = self.rule.clone();
        let mut names = self.names.clone();
        names.catalog_mut().create_rule(
            NewRule { name, relation, event, instead, qualified, text, path },
            true,
            &[],
            &[],
        )?;
        let tree = rupg_analyze::rule_tree(&Runtime::naming(self.facts, &names), oid)?.ok_or_else(unsupported)?;
        for query in tree.actions.iter().chain([&Query { filter: tree.qual, ..tree.base }]) {
            if names.needs_preparation(query, self.facts)? {
                return Err(unsupported());
            }
        }
        names.shown_with(DefinitionFunction::Rule, (oid, self.pretty), self.facts)?.ok_or_else(unsupported)
    }

    /// Deparses a query of the rule, which may read OLD and NEW. The result begins with a space.
    fn query(&self, query: &str) -> Result<String> {
        let shown = self.variant(format!("CREATE RULE r AS ON UPDATE TO t DO {query}"))?;
        let tokens = Tokens::new(&shown);
        let start = tokens.until(0, &["do"]) + 1 + usize::from(self.rule.instead);
        Ok(format!(" {}", source(&tokens, start..tokens.until(start, &[]))))
    }

    fn action(&self, tokens: &Tokens<'_>) -> Result<String> {
        let verb = tokens.until(0, &["insert", "update", "delete", "select", "values"]);
        let (words, keyword) = match tokens.name(verb).as_str() {
            "insert" => (2, "INSERT INTO"),
            "update" => (1, "UPDATE"),
            "delete" => (2, "DELETE FROM"),
            _ => return self.query(tokens.text),
        };
        let is_only = tokens.is(verb + words, &["only"]);
        // A stored rule always qualifies the table, so its name is three tokens: schema, dot, name.
        let first = verb + words + usize::from(is_only);
        let (name, mut next) = (source(tokens, first..first + 3), first + 3);
        let table = self.names.input(oid::REGCLASS, name, self.facts)?.as_oid();
        let table = table.and_then(|oid| self.names.catalog().relation(oid)).ok_or_else(unsupported)?;
        let (is_insert, has_as) = (tokens.is(verb, &["insert"]), tokens.is(next, &["as"]));
        let mut alias = String::new();
        if has_as || !(is_insert || tokens.is(next, &["set", "using", "where", ""])) {
            next += 1 + usize::from(has_as);
            alias = format!(" {}{}", if is_insert { "AS " } else { "" }, quoted(&tokens.name(next - 1)));
        }
        let with = source(tokens, 0..verb);
        let mut text = if with.is_empty() { " SELECT".to_owned() } else { self.query(&format!("{with} SELECT"))? };
        text.truncate(text.len().saturating_sub("SELECT".len()));
        let shown = self.names.output(oid::REGCLASS, &Value::Oid(table.oid), self.facts)?.unwrap_or_default();
        text += &format!("{keyword} {}{shown}{alias}", if is_only { "ONLY " } else { "" });
        let (mut action, from) =
            (Action { deparser: self, tokens, table, with, from: String::new() }, format!("FROM {name}{alias}"));
        if is_insert {
            let end = action.insert(next, &mut text)?;
            action.from = format!("{from}, {name} excluded");
            action.on_conflict(end, &mut text)?;
        } else {
            action.from = from;
            action.change(next, &mut text)?;
        }
        Ok(text)
    }
}

impl Action<'_> {
    fn select(&self, list: &str, rest: &str) -> Result<String> {
        self.deparser.query(&format!("{} SELECT {list} {} {rest}", self.with, self.from))
    }

    /// Deparses the value that is assigned to `target`, a column or a part of one.
    fn value(&self, range: Range<usize>, target: &str) -> Result<String> {
        let (mut text, only) = (source(self.tokens, range.clone()).to_owned(), only_token(self.tokens, range));
        if only.is_some_and(|at| self.tokens.is(at, &["default"])) {
            return Ok("DEFAULT".to_owned());
        } else if only.is_some_and(|at| is_literal(self.tokens, at)) {
            let Some(column) = self.table.columns.iter().find(|own| quoted(&own.name) == target) else {
                return Ok(text);
            };
            let (facts, (base, _)) = (SessionSnapshot::without_path(), types::below_domains(column.ty, -1));
            let runtime = Runtime::naming(&facts, self.deparser.names);
            text += &format!("::{}", types::shown_with(base, -1, &runtime));
        }
        let shown = self.select(&format!("{text} AS \"?\""), "")?;
        let tokens = Tokens::new(&shown);
        let keyword = tokens.until(0, &["select"]);
        let whole = source(&tokens, keyword..tokens.until(keyword, &["as"]));
        let expression =
            whole.strip_prefix("SELECT").filter(|_| shown.contains(" AS \"?\"")).ok_or_else(unsupported)?;
        Ok(expression.strip_prefix(' ').unwrap_or(expression).to_owned())
    }

    /// Deparses the subquery in the token `range` of a rule's action. The result begins with a space.
    fn subquery(&self, range: Range<usize>) -> Result<String> {
        let shown = self.select(&format!("EXISTS ({})", source(self.tokens, range)), "")?;
        let tokens = Tokens::new(&shown);
        let start = tokens.until(0, &["select"]) + ["SELECT", "(", "EXISTS", "("].len();
        Ok(format!(" {}", source(&tokens, start..tokens.until(start, &[]))))
    }

    /// Returns the text of an assignment's target: a column name, with any subscripts and field selections.
    fn target(&self, range: Range<usize>) -> String {
        quoted(&self.tokens.name(range.start)) + source(self.tokens, range.start + 1..range.end)
    }

    /// Deparses the column list and the source rows of an INSERT into `text`. Returns the index of the token after
    /// them.
    fn insert(&self, mut at: usize, text: &mut String) -> Result<usize> {
        let tokens = self.tokens;
        let mut columns = Vec::from_iter(self.table.columns.iter().map(|column| quoted(&column.name)));
        if tokens.word(at) == "(" && !tokens.is(at + 1, &["select", "values", "with", "("]) {
            columns = items(tokens, at + 1).into_iter().map(|item| self.target(item)).collect();
            at = tokens.until(at + 1, &[]) + 1;
        }
        let mut rest = String::from(" ");
        if tokens.is(at, &["overriding"]) {
            (rest, at) = (format!(" OVERRIDING {} VALUE ", tokens.word(at + 1).to_uppercase()), at + 3);
        }
        let mut end = tokens.until(at, &["on"]);
        while end < tokens.all.len() && !tokens.is(end + 1, &["conflict"]) {
            end = tokens.until(end + 1, &["on"]);
        }
        if tokens.is(at, &["default"]) {
            text.push_str(" DEFAULT VALUES");
            return Ok(end);
        }
        let rows = items(tokens, at + 1);
        let width = match tokens.is(at, &["values"]) && rows.last().is_some_and(|row| row.end == end) {
            true => self.rows(&rows, &columns, &mut rest)?,
            false => self.inserted_query(at..end, &mut rest)?,
        };
        let columns = columns.get(..width).filter(|_| width > 0).ok_or_else(unsupported)?;
        text.push_str(&format!(" ({}){rest}", columns.join(", ")));
        Ok(end)
    }

    /// Deparses the rows of VALUES into `text`. Returns the number of columns.
    fn rows(&self, rows: &[Range<usize>], columns: &[String], text: &mut String) -> Result<usize> {
        let (keyword, comma) = if rows.len() == 1 { ("\n  VALUES (", ", ") } else { ("VALUES (", ",") };
        let mut width = 0;
        for (number, row) in rows.iter().enumerate() {
            append(text, if number == 0 { keyword } else { ", (" });
            for (at, (item, column)) in items(self.tokens, row.start + 1).into_iter().zip(columns).enumerate() {
                text.push_str(if at == 0 { "" } else { comma });
                append(text, &self.value(item, column)?);
                width = at + 1;
            }
            text.push(')');
        }
        Ok(width)
    }

    /// Deparses the query of an INSERT … SELECT into `text`, without the `::text` casts that the deparser adds to
    /// untyped literals. Returns the number of columns.
    fn inserted_query(&self, range: Range<usize>, text: &mut String) -> Result<usize> {
        let select_list = |tokens: &Tokens<'_>, start: usize| {
            let start = (start..tokens.all.len()).find(|at| tokens.word(*at) != "(").unwrap_or(start);
            let keyword = Some(tokens.until(start, &["select"])).filter(|at| tokens.is(*at, &["select"]))?;
            let first = keyword + 1 + usize::from(tokens.is(keyword + 1, &["all", "distinct"]));
            let first = if tokens.is(first, &["on"]) { tokens.until(first + 2, &[]) + 1 } else { first };
            Some(items(tokens, first)).filter(|all| !all[0].is_empty())
        };
        let shown = self.subquery(range.clone())?;
        let (tokens, mut edits) = (Tokens::new(&shown), Edits::default());
        let lists = select_list(self.tokens, range.start).zip(select_list(&tokens, 0));
        let (written, list) = lists.ok_or_else(unsupported)?;
        let is_text = |item: &Range<usize>| {
            is_literal(&tokens, item.start)
                && source(&tokens, item.start + 1..item.start + 3) == "::text"
                && (item.len() == 3 || tokens.is(item.start + 3, &["as"]))
        };
        for (at, item) in list.iter().enumerate().filter(|(_, item)| is_text(item)) {
            let own = written.get(at).filter(|_| written.len() == list.len()).ok_or_else(unsupported)?;
            if !own.clone().any(|at| self.tokens.is(at, &["::", "cast"])) {
                edits.replace(tokens.span(item.start + 1..item.start + 3), String::new());
            }
        }
        text.push_str(edits.apply(&shown).as_ref().unwrap_or(&shown));
        Ok(list.len())
    }

    fn on_conflict(&mut self, at: usize, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        if !tokens.is(at, &["on"]) {
            return Ok(());
        }
        let keyword = tokens.until(at, &["do"]);
        let arbiter = match tokens.is(at + 2, &["on"]) {
            true => format!(" ON CONSTRAINT {}", quoted(&tokens.name(at + 4))),
            false => source(tokens, at + 2..keyword).to_owned(),
        };
        text.push_str(&format!(" ON CONFLICT{arbiter} DO {}", tokens.word(keyword + 1).to_uppercase()));
        self.change(keyword + 2, text)
    }

    /// Deparses the SET, FROM or USING, and WHERE clauses of an UPDATE or DELETE into `text`, starting at token `at`.
    fn change(&mut self, at: usize, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        let assignments = if tokens.is(at, &["set"]) { items(tokens, at + 1) } else { Vec::new() };
        let others = assignments.last().map_or(at, |last| last.end);
        let condition = tokens.until(others, &["where"]);
        if others < condition {
            self.from += &format!(", {}", source(tokens, others + 1..condition));
        }
        for (number, assignment) in assignments.into_iter().enumerate() {
            text.push_str(if number == 0 { " SET " } else { ", " });
            self.assignment(assignment, text)?;
        }
        let shown = self.select("", source(tokens, condition..tokens.all.len()))?;
        let own = Tokens::new(&shown);
        let from = own.until(0, &["from"]);
        let filter = own.until(from, &["where"]);
        if others < condition {
            let list = source(&own, own.until(from, &[","]) + 1..filter);
            text.push_str(&format!("\n   {} {list}", tokens.word(others).to_uppercase()));
        }
        if filter < own.all.len() {
            text.push_str(&format!("\n  {}", source(&own, filter..own.all.len())));
        }
        Ok(())
    }

    fn assignment(&self, range: Range<usize>, text: &mut String) -> Result<()> {
        let (tokens, sign) = (self.tokens, self.tokens.until(range.start, &["="]));
        let mut pairs = vec![(self.target(range.start..sign), sign + 1..range.end)];
        if tokens.word(range.start) == "(" {
            let targets = Vec::from_iter(items(tokens, range.start + 1).into_iter().map(|item| self.target(item)));
            if tokens.is(sign + 2, &["select", "with", "values"]) {
                text.push_str(&format!("({}) = ({})", targets.join(", "), self.subquery(sign + 2..range.end - 1)?));
                return Ok(());
            }
            let values = items(tokens, sign + 2 + usize::from(tokens.is(sign + 1, &["row"])));
            if values.len() != targets.len() {
                return Err(unsupported());
            }
            pairs = targets.into_iter().zip(values).collect();
        }
        for (number, (target, value)) in pairs.into_iter().enumerate() {
            text.push_str(&format!("{}{target} = ", if number == 0 { "" } else { ", " }));
            append(text, &self.value(value, &target)?);
        }
        Ok(())
    }
}
