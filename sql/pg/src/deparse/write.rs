//! Deparses INSERT, UPDATE, DELETE and MERGE, clause by clause.

use std::ops::Range;

use rupg_catalog::Relation;
use rupg_common::Result;
use rupg_sql::token;
use rupg_types::{Value, oid};

use super::statement::{StatementDeparser, items, select_list, source, unsupported};
use crate::{
    Runtime, SessionSnapshot,
    catalog::types,
    parse::{
        parsed::quoted,
        tokens::{Edits, Tokens},
    },
};

/// A statement that writes, or one WHEN clause of MERGE.
#[derive(Clone)]
struct Action<'a> {
    deparser: &'a StatementDeparser<'a>,
    tokens: &'a Tokens<'a>,
    table: &'a Relation,
    /// The name by which expressions refer to the table.
    reference: &'a str,
    /// The source text of the WITH clause; empty if there is none.
    with: &'a str,
    /// The FROM clause with which the expressions are analysed.
    from: String,
}

/// Returns true if token `at` is an untyped constant: a string or NULL.
fn is_literal(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.all.get(at).is_some_and(|token| token.kind == token::SCONST) || tokens.is(at, &["null"])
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

/// Like [`Tokens::until`], but skips CASE expressions.
fn outside_case(tokens: &Tokens<'_>, mut at: usize, word: &str) -> usize {
    let mut depth = 0_usize;
    loop {
        at = tokens.until(at, &["case", "end", word]);
        if tokens.is(at, &["case"]) {
            depth += 1;
        } else if tokens.is(at, &["end"]) {
            depth = depth.saturating_sub(1);
        } else if depth == 0 || !tokens.is(at, &[word]) {
            return at;
        }
        at += 1;
    }
}

/// Returns the index of the token after the possibly qualified name that begins at token `at`.
fn name_end(tokens: &Tokens<'_>, at: usize) -> usize {
    (at + 1..=tokens.all.len()).step_by(2).find(|next| tokens.word(*next) != ".").unwrap_or(at + 1)
}

impl StatementDeparser<'_> {
    /// Deparses an expression. `with` and `from` are the clauses of a query in which it may occur.
    fn expression(&self, text: &str, with: &str, from: &str) -> Result<String> {
        let deparsed = self.query(&format!("{with} SELECT {text} AS \"?\" {from}"))?;
        let tokens = Tokens::new(&deparsed);
        let keyword = tokens.until(0, &["select"]);
        let whole = source(&tokens, keyword..tokens.until(keyword, &["as"]));
        let expression =
            whole.strip_prefix("SELECT").filter(|_| deparsed.contains(" AS \"?\"")).ok_or_else(unsupported)?;
        Ok(expression.strip_prefix(' ').unwrap_or(expression).to_owned())
    }

    /// Deparses a statement that is only a VALUES list. The result begins with a space.
    pub(super) fn values(&self, tokens: &Tokens<'_>) -> Result<String> {
        let mut rows = Vec::new();
        for row in items(tokens, 1) {
            let values =
                items(tokens, row.start + 1).into_iter().map(|item| self.expression(source(tokens, item), "", ""));
            rows.push(format!("({})", values.collect::<Result<Vec<_>>>()?.join(",")));
        }
        Ok(format!(" VALUES {}", rows.join(", ")))
    }

    /// Deparses a statement that writes, given without its WITH clause `with`.
    pub(super) fn write(&self, statement: &str, with: &str) -> Result<String> {
        let whole = Tokens::new(statement);
        let returning = whole.until(0, &["returning"]);
        let tokens = &Tokens::new(source(&whole, 0..returning));
        let verb = tokens.name(0);
        let (words, keyword) = match verb.as_str() {
            "insert" => (2, "INSERT INTO"),
            "update" => (1, "UPDATE"),
            "merge" => (2, "MERGE INTO"),
            _ => (2, "DELETE FROM"),
        };
        let is_only = tokens.is(words, &["only"]);
        let first = words + usize::from(is_only);
        let mut next = name_end(tokens, first);
        let name = source(tokens, first..next);
        let table = self.names.input(oid::REGCLASS, name, self.session_snapshot)?.as_oid();
        let table = table.and_then(|oid| self.names.catalog().relation(oid)).ok_or_else(unsupported)?;
        next += usize::from(tokens.word(next) == "*");
        let deparsed =
            self.names.output(oid::REGCLASS, &Value::Oid(table.oid), self.session_snapshot)?.unwrap_or_default();
        let mut text = format!("{keyword} {}{deparsed}", if is_only { "ONLY " } else { "" });
        let (mut reference, has_as) = (quoted(&table.name), tokens.is(next, &["as"]));
        if has_as || !(verb == "insert" || tokens.is(next, &["set", "using", "where", ""])) {
            next += 1 + usize::from(has_as);
            reference = quoted(&tokens.name(next - 1));
            text += &format!(" {}{reference}", if verb == "insert" { "AS " } else { "" });
        }
        let visible =
            if reference == quoted(&table.name) { format!("FROM {name}") } else { format!("FROM {name} {reference}") };
        // The source rows cannot read the table, but a second use of its name is numbered.
        let hidden = format!("FROM (SELECT) {reference}");
        let mut action = Action { deparser: self, tokens, table, reference: &reference, with, from: visible.clone() };
        match verb.as_str() {
            "insert" => {
                let end = Action { from: hidden, ..action.clone() }.insert(next, &mut text)?;
                Action { from: format!("{visible}, {name} excluded"), ..action.clone() }.on_conflict(end, &mut text)?;
            }
            "merge" => action.merge(next, &hidden, &mut text)?,
            _ => action.change(next, &mut text)?,
        }
        if returning < whole.all.len() {
            let list = action.select(source(&whole, returning + 1..whole.all.len()), "")?;
            text += &format!("\n  RETURNING {}", select_list(&list));
        }
        Ok(text)
    }
}

impl Action<'_> {
    fn select(&self, list: &str, rest: &str) -> Result<String> {
        self.deparser.query(&format!("{} SELECT {list} {} {rest}", self.with, self.from))
    }

    fn expression(&self, range: Range<usize>) -> Result<String> {
        self.deparser.expression(source(self.tokens, range), self.with, &self.from)
    }

    /// Deparses the value `text` that is assigned to `target`, a column or a part of one.
    fn value(&self, text: &str, target: &str) -> Result<String> {
        let (tokens, mut text) = (Tokens::new(text), text.to_owned());
        let only = only_token(&tokens, 0..tokens.all.len());
        if only.is_some_and(|at| tokens.is(at, &["default"])) {
            return Ok("DEFAULT".to_owned());
        } else if only.is_some_and(|at| is_literal(&tokens, at)) {
            let Some(column) = self.table.columns.iter().find(|candidate| quoted(&candidate.name) == target) else {
                return Ok(text);
            };
            let (session_snapshot, (base, _)) = (SessionSnapshot::without_path(), types::below_domains(column.ty, -1));
            let runtime = Runtime::naming(&session_snapshot, self.deparser.names);
            text += &format!("::{}", types::shown_with(base, -1, &runtime));
        }
        self.deparser.expression(&text, self.with, &self.from)
    }

    /// Returns the source texts of the values in the list that begins at token `start`, with each `row.*` expanded.
    fn row(&self, start: usize) -> Result<Vec<String>> {
        let mut values = Vec::new();
        for item in items(self.tokens, start) {
            let text = source(self.tokens, item.clone());
            if self.tokens.word(item.end.wrapping_sub(1)) != "*" {
                values.push(text.to_owned());
                continue;
            }
            let deparsed = self.select(text, "")?;
            let list = Tokens::new(select_list(&deparsed));
            let without_alias = |item: Range<usize>| {
                source(&list, item.start..list.until(item.start, &["as"]).min(item.end)).to_owned()
            };
            values.extend(items(&list, 0).into_iter().map(without_alias));
        }
        Ok(values)
    }

    /// Deparses the subquery in the token `range` of a rule's action. The result begins with a space.
    fn subquery(&self, range: Range<usize>) -> Result<String> {
        let deparsed = self.select(&format!("EXISTS ({})", source(self.tokens, range)), "")?;
        let tokens = Tokens::new(&deparsed);
        let start = tokens.until(0, &["select"]) + ["SELECT", "(", "EXISTS", "("].len();
        Ok(format!(" {}", source(&tokens, start..tokens.until(start, &[]))))
    }

    /// Deparses an assignment's target: a column name, with any subscripts and field selections.
    fn target(&self, range: Range<usize>) -> Result<String> {
        let (tokens, mut at) = (self.tokens, range.start + 1);
        let mut text = quoted(&tokens.name(range.start));
        while at < range.end {
            text += tokens.word(at);
            let end = match tokens.word(at) {
                "." => at + 2,
                "[" | ":" => tokens.until(at + 1, &[":"]),
                _ => at + 1,
            };
            if tokens.word(at) == "." {
                text += &quoted(&tokens.name(at + 1));
            } else if at + 1 < end {
                text += &self.expression(at + 1..end)?;
            }
            at = end;
        }
        Ok(text)
    }

    /// Deparses the column list and the OVERRIDING clause of an INSERT, which begin at token `at`. Returns the columns,
    /// the clause with a leading space, and the index of the next token.
    fn insert_head(&self, mut at: usize) -> Result<(Vec<String>, String, usize)> {
        let tokens = self.tokens;
        let mut columns = Vec::from_iter(self.table.columns.iter().map(|column| quoted(&column.name)));
        if tokens.word(at) == "(" && !tokens.is(at + 1, &["select", "values", "with", "("]) {
            columns = items(tokens, at + 1).into_iter().map(|item| self.target(item)).collect::<Result<_>>()?;
            at = tokens.until(at + 1, &[]) + 1;
        }
        Ok(match tokens.is(at, &["overriding"]) {
            true => (columns, format!(" OVERRIDING {} VALUE", tokens.word(at + 1).to_uppercase()), at + 3),
            false => (columns, String::new(), at),
        })
    }

    /// Deparses the column list and the source rows of an INSERT into `text`. Returns the index of the token after
    /// them.
    fn insert(&self, at: usize, text: &mut String) -> Result<usize> {
        let (tokens, (columns, overriding, at)) = (self.tokens, self.insert_head(at)?);
        let mut rest = overriding + " ";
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
            for (at, (value, column)) in self.row(row.start + 1)?.iter().zip(columns).enumerate() {
                text.push_str(if at == 0 { "" } else { comma });
                append(text, &self.value(value, column)?);
                width = at + 1;
            }
            text.push(')');
        }
        Ok(width)
    }

    /// Deparses the query of an INSERT … SELECT into `text`, without the `::text` casts that the deparser adds to
    /// untyped literals. Returns the number of columns.
    fn inserted_query(&self, range: Range<usize>, text: &mut String) -> Result<usize> {
        let list_items = |tokens: &Tokens<'_>, start: usize| {
            let start = (start..tokens.all.len()).find(|at| tokens.word(*at) != "(").unwrap_or(start);
            let keyword = Some(tokens.until(start, &["select"])).filter(|at| tokens.is(*at, &["select"]))?;
            let first = keyword + 1 + usize::from(tokens.is(keyword + 1, &["all", "distinct"]));
            let first = if tokens.is(first, &["on"]) { tokens.until(first + 2, &[]) + 1 } else { first };
            Some(items(tokens, first)).filter(|all| !all[0].is_empty())
        };
        let deparsed = self.subquery(range.clone())?;
        let (tokens, mut edits) = (Tokens::new(&deparsed), Edits::default());
        let lists = list_items(self.tokens, range.start).zip(list_items(&tokens, 0));
        let (written, list) = lists.ok_or_else(unsupported)?;
        let is_text = |item: &Range<usize>| {
            is_literal(&tokens, item.start)
                && source(&tokens, item.start + 1..item.start + 3) == "::text"
                && (item.len() == 3 || tokens.is(item.start + 3, &["as"]))
        };
        for (at, item) in list.iter().enumerate().filter(|(_, item)| is_text(item)) {
            let written_item = written.get(at).filter(|_| written.len() == list.len()).ok_or_else(unsupported)?;
            if !written_item.clone().any(|at| self.tokens.is(at, &["::", "cast"])) {
                edits.replace(tokens.span(item.start + 1..item.start + 3), String::new());
            }
        }
        text.push_str(edits.apply(&deparsed).as_ref().unwrap_or(&deparsed));
        Ok(list.len())
    }

    /// Deparses an expression of ON CONFLICT's target, whose columns are shown without the table's name.
    fn unqualified(&self, range: Range<usize>) -> Result<String> {
        let from = self.from.rsplit_once(", ").map_or("", |(first_items, _)| first_items);
        let deparsed = self.deparser.expression(source(self.tokens, range), self.with, from)?;
        let (tokens, mut edits) = (Tokens::new(&deparsed), Edits::default());
        let is_column =
            |at: &usize| tokens.word(*at) == self.reference && tokens.word(at + 1) == "." && tokens.word(at + 3) != "(";
        (0..tokens.all.len()).filter(is_column).for_each(|at| edits.replace(tokens.span(at..at + 2), String::new()));
        Ok(edits.apply(&deparsed).unwrap_or_else(|| deparsed.clone()))
    }

    /// Deparses one key of ON CONFLICT, with its collation and operator class.
    fn conflict_key(&self, key: Range<usize>) -> Result<String> {
        let tokens = self.tokens;
        let open = if tokens.word(key.start) == "(" { key.start } else { name_end(tokens, key.start) };
        let end = if tokens.word(open) == "(" { tokens.until(open + 1, &[]) + 1 } else { open };
        let value = self.unqualified(key.start..end)?;
        let shown_tokens = Tokens::new(&value);
        let name = name_end(&shown_tokens, 0);
        let is_call = shown_tokens.word(0) != "("
            && shown_tokens.word(name) == "("
            && shown_tokens.until(name + 1, &[]) + 1 == shown_tokens.all.len();
        let mut text = if shown_tokens.all.len() == 1 || is_call { value.clone() } else { format!("({value})") };
        for at in end..key.end {
            let is_joined = tokens.word(at) == "." || tokens.word(at - 1) == ".";
            text += if is_joined { "" } else { " " };
            text += &match tokens.word(at) {
                "." => ".".to_owned(),
                _ if tokens.is(at, &["collate"]) => "COLLATE".to_owned(),
                _ => quoted(&tokens.name(at)),
            };
        }
        Ok(text)
    }

    fn on_conflict(&mut self, at: usize, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        if !tokens.is(at, &["on"]) {
            return Ok(());
        }
        let keyword = tokens.until(at, &["do"]);
        text.push_str(" ON CONFLICT");
        if tokens.is(at + 2, &["on"]) {
            text.push_str(&format!(" ON CONSTRAINT {}", quoted(&tokens.name(at + 4))));
        } else if tokens.word(at + 2) == "(" {
            let keys = items(tokens, at + 3).into_iter().map(|key| self.conflict_key(key));
            text.push_str(&format!("({})", keys.collect::<Result<Vec<_>>>()?.join(", ")));
            let condition = tokens.until(at + 3, &[]) + 2;
            if condition < keyword {
                text.push_str(&format!("\n  WHERE {}", self.unqualified(condition..keyword)?));
            }
        }
        text.push_str(&format!(" DO {}", tokens.word(keyword + 1).to_uppercase()));
        self.change(keyword + 2, text)
    }

    /// Deparses the FROM items after the table.
    fn other_tables(&self) -> Result<String> {
        let deparsed = self.select("", "")?;
        let tokens = Tokens::new(&deparsed);
        Ok(source(&tokens, tokens.until(tokens.until(0, &["from"]), &[","]) + 1..tokens.all.len()).to_owned())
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
        if others < condition {
            text.push_str(&format!("\n   {} {}", tokens.word(others).to_uppercase(), self.other_tables()?));
        }
        if condition < tokens.all.len() {
            let deparsed = self.select("", source(tokens, condition..tokens.all.len()))?;
            let deparsed_tokens = Tokens::new(&deparsed);
            text.push_str(&format!(
                "\n  {}",
                source(&deparsed_tokens, deparsed_tokens.until(0, &["where"])..deparsed_tokens.all.len())
            ));
        }
        Ok(())
    }

    fn assignment(&self, range: Range<usize>, text: &mut String) -> Result<()> {
        let (tokens, sign) = (self.tokens, self.tokens.until(range.start, &["="]));
        let (targets, values) = if tokens.word(range.start) == "(" {
            let targets = items(tokens, range.start + 1).into_iter().map(|item| self.target(item));
            let targets = targets.collect::<Result<Vec<_>>>()?;
            if tokens.is(sign + 2, &["select", "with", "values"]) {
                text.push_str(&format!("({}) = ({})", targets.join(", "), self.subquery(sign + 2..range.end - 1)?));
                return Ok(());
            }
            (targets, self.row(sign + 2 + usize::from(tokens.is(sign + 1, &["row"])))?)
        } else {
            (vec![self.target(range.start..sign)?], vec![source(tokens, sign + 1..range.end).to_owned()])
        };
        if values.len() != targets.len() {
            return Err(unsupported());
        }
        for (number, (target, value)) in targets.iter().zip(&values).enumerate() {
            text.push_str(&format!("{}{target} = ", if number == 0 { "" } else { ", " }));
            append(text, &self.value(value, target)?);
        }
        Ok(())
    }

    /// Deparses MERGE into `text`, starting at its keyword USING. `hidden` is a FROM clause without the table's columns.
    fn merge(&mut self, using: usize, hidden: &str, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        let mut when = outside_case(tokens, using, "when");
        let keywords =
            std::iter::successors(Some(using), |at| Some(tokens.until(at + 1, &["on"])).filter(|next| *next < when));
        let on = keywords.last().unwrap_or(using);
        let rows = source(tokens, using + 1..on);
        self.from += &format!(", {rows}");
        text.push_str(&format!("\n   USING {}\n   ON {}", self.other_tables()?, self.expression(on + 1..when)?));
        while when < tokens.all.len() {
            let end = outside_case(tokens, when + 1, "when");
            let clause = &Tokens::new(source(tokens, when..end));
            let from = if clause.is(1, &["not"]) { format!("{hidden}, {rows}") } else { self.from.clone() };
            let Action { deparser, table, reference, with, .. } = *self;
            Action { deparser, tokens: clause, table, reference, with, from }.merge_clause(text)?;
            when = end;
        }
        Ok(())
    }

    /// Deparses a WHEN clause of MERGE into `text`.
    fn merge_clause(&mut self, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        let (is_matched, then) = (!tokens.is(1, &["not"]), outside_case(tokens, 0, "then"));
        text.push_str(if is_matched { "\n   WHEN MATCHED" } else { "\n   WHEN NOT MATCHED" });
        let condition = if is_matched { 3 } else { 4 };
        if condition < then {
            text.push_str("\n    AND ");
            append(text, &self.expression(condition..then)?);
        }
        text.push_str(&format!("\n    THEN {}", tokens.word(then + 1).to_uppercase()));
        match tokens.name(then + 1).as_str() {
            "do" => text.push_str(" NOTHING"),
            "update" => self.change(then + 2, text)?,
            "insert" if tokens.is(then + 2, &["default"]) => text.push_str(" DEFAULT VALUES"),
            "insert" => {
                let (columns, overriding, at) = self.insert_head(then + 2)?;
                let row = self.row(at + 2)?;
                let values = row.iter().zip(&columns).map(|(value, column)| self.value(value, column));
                let values = values.collect::<Result<Vec<_>>>()?;
                let columns = columns[..values.len()].join(", ");
                text.push_str(&format!(" ({columns}){overriding}\n     VALUES ({})", values.join(", ")));
            }
            _ => {}
        }
        Ok(())
    }
}
