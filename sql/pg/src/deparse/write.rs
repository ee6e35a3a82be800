//! Deparses INSERT, UPDATE, DELETE and MERGE, clause by clause.

use std::{collections::BTreeSet, ops::Range};

use rupg_catalog::Relation;
use rupg_common::Result;
use rupg_sql::token;
use rupg_types::{Value, oid};

use super::statement::{StatementDeparser, list_item_ranges, select_list, source_text, unsupported_error};
use crate::{
    Runtime, SessionSnapshot,
    analyze::returning,
    catalog::types,
    parse::{
        parsed::{parse, quoted},
        tokens::{Edits, Tokens},
    },
};

/// The column that stands for `merge_action()` while RETURNING is deparsed as a select list.
const ACTION_COLUMN: [&str; 3] = ["\"*merge*\"", ".", "\"*action*\""];

/// A statement that writes, or one WHEN clause of MERGE.
#[derive(Clone)]
struct DmlDeparser<'a> {
    deparser: &'a StatementDeparser<'a>,
    tokens: &'a Tokens<'a>,
    table: &'a Relation,
    /// The name by which expressions refer to the table.
    table_alias: &'a str,
    /// The source text of the WITH clause; empty if there is none.
    with_clause: &'a str,
    /// The FROM clause with which the expressions are analysed.
    from_clause: String,
}

/// Returns true if token `at` is an untyped constant: a string or NULL.
fn is_literal(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.all.get(at).is_some_and(|token| token.kind == token::SCONST) || tokens.is_any_of(at, &["null"])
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

/// Like [`Tokens::scan_until`], but skips CASE expressions.
fn until_outside_case(tokens: &Tokens<'_>, mut at: usize, word: &str) -> usize {
    let mut depth = 0_usize;
    loop {
        at = tokens.scan_until(at, &["case", "end", word]);
        if tokens.is_any_of(at, &["case"]) {
            depth += 1;
        } else if tokens.is_any_of(at, &["end"]) {
            depth = depth.saturating_sub(1);
        } else if depth == 0 || !tokens.is_any_of(at, &[word]) {
            return at;
        }
        at += 1;
    }
}

/// Returns whether the WHEN clause of MERGE at token `when` is NOT MATCHED BY SOURCE.
fn is_by_source(tokens: &Tokens<'_>, when: usize) -> bool {
    tokens.is_any_of(when + 3, &["by"]) && tokens.is_any_of(when + 4, &["source"])
}

/// Returns the index of the token after the possibly qualified name that begins at token `at`.
fn name_end(tokens: &Tokens<'_>, at: usize) -> usize {
    (at + 1..=tokens.all.len()).step_by(2).find(|next| tokens.word(*next) != ".").unwrap_or(at + 1)
}

/// Replaces each [`ACTION_COLUMN`] in a deparsed select list with the call that it stands for.
fn restore_merge_action(list: &str) -> String {
    let (tokens, mut edits) = (Tokens::new(list), Edits::default());
    for at in (0..tokens.all.len()).filter(|at| tokens.word(*at) == ACTION_COLUMN[2]) {
        if at < 2 || tokens.word(at - 2) != ACTION_COLUMN[0] {
            edits.replace(tokens.span(at..at + 1), "\"merge_action\"".to_owned());
            continue;
        }
        let is_item = list_item_ranges(&tokens, 0).contains(&(at - 2..at + 1));
        let alias = if is_item { " AS \"merge_action\"" } else { "" };
        edits.replace(tokens.span(at - 2..at + 1), format!("MERGE_ACTION(){alias}"));
    }
    edits.apply(list).unwrap_or_else(|| list.to_owned())
}

impl StatementDeparser<'_> {
    /// Deparses an expression. `with` and `from` are the clauses of a query in which it may occur.
    fn deparse_expression(&self, text: &str, with: &str, from: &str) -> Result<String> {
        let deparsed = self.deparse_query(&format!("{with} SELECT {text} AS \"?\" {from}"))?;
        let tokens = Tokens::new(&deparsed);
        let keyword = tokens.scan_until(0, &["select"]);
        let whole = source_text(&tokens, keyword..tokens.scan_until(keyword, &["as"]));
        let expression =
            whole.strip_prefix("SELECT").filter(|_| deparsed.contains(" AS \"?\"")).ok_or_else(unsupported_error)?;
        Ok(expression.strip_prefix(' ').unwrap_or(expression).to_owned())
    }

    /// Deparses a statement that is only a VALUES list. The result begins with a space.
    pub(super) fn deparse_values(&self, tokens: &Tokens<'_>) -> Result<String> {
        let mut rows = Vec::new();
        for row in list_item_ranges(tokens, 1) {
            let values = list_item_ranges(tokens, row.start + 1)
                .into_iter()
                .map(|item| self.deparse_expression(source_text(tokens, item), "", ""));
            rows.push(format!("({})", values.collect::<Result<Vec<_>>>()?.join(",")));
        }
        Ok(format!(" VALUES {}", rows.join(", ")))
    }

    /// Deparses a statement that writes, given without its WITH clause `with`.
    pub(super) fn deparse_write(&self, statement: &str, with: &str) -> Result<String> {
        let whole = Tokens::new(statement);
        let returning = whole.scan_until(0, &["returning"]);
        let tokens = &Tokens::new(source_text(&whole, 0..returning));
        let verb = tokens.identifier(0);
        let (words, keyword) = match verb.as_str() {
            "insert" => (2, "INSERT INTO"),
            "update" => (1, "UPDATE"),
            "merge" => (2, "MERGE INTO"),
            _ => (2, "DELETE FROM"),
        };
        let is_only = tokens.is_any_of(words, &["only"]);
        let first = words + usize::from(is_only);
        let mut next = name_end(tokens, first);
        let name = source_text(tokens, first..next);
        let table = self.names.input(oid::REGCLASS, name, self.session_snapshot)?.as_oid();
        let table = table.and_then(|oid| self.names.catalog().relation(oid)).ok_or_else(unsupported_error)?;
        next += usize::from(tokens.word(next) == "*");
        let deparsed =
            self.names.output(oid::REGCLASS, &Value::Oid(table.oid), self.session_snapshot)?.unwrap_or_default();
        let mut text = format!("{keyword} {}{deparsed}", if is_only { "ONLY " } else { "" });
        let (mut reference, has_as) = (quoted(&table.name), tokens.is_any_of(next, &["as"]));
        if has_as || !(verb == "insert" || tokens.is_any_of(next, &["set", "using", "where", ""])) {
            next += 1 + usize::from(has_as);
            reference = quoted(&tokens.identifier(next - 1));
            text += &format!(" {}{reference}", if verb == "insert" { "AS " } else { "" });
        }
        let visible =
            if reference == quoted(&table.name) { format!("FROM {name}") } else { format!("FROM {name} {reference}") };
        // The source rows cannot read the table, but a second use of its name is numbered.
        let hidden = format!("FROM (SELECT) {reference}");
        let mut action = DmlDeparser {
            deparser: self,
            tokens,
            table,
            table_alias: &reference,
            with_clause: with,
            from_clause: visible.clone(),
        };
        match verb.as_str() {
            "insert" => {
                let end = DmlDeparser { from_clause: hidden, ..action.clone() }.deparse_insert(next, &mut text)?;
                DmlDeparser { from_clause: format!("{visible}, {name} excluded"), ..action.clone() }
                    .deparse_on_conflict(end, &mut text)?;
            }
            "merge" => action.deparse_merge(next, &hidden, &mut text)?,
            _ => action.deparse_update_or_delete(next, &mut text)?,
        }
        if returning < whole.all.len() {
            text += &format!("\n  RETURNING {}", action.deparse_returning(&whole, returning + 1, name)?);
        }
        Ok(text)
    }
}

impl DmlDeparser<'_> {
    fn deparse_select(&self, list: &str, rest: &str) -> Result<String> {
        self.deparser.deparse_query(&format!("{} SELECT {list} {} {rest}", self.with_clause, self.from_clause))
    }

    /// Deparses the RETURNING clause of `statement`, from its token `first` after the keyword. `table` is the source
    /// text of the table's name. OLD, NEW and `merge_action()` are supplied by an outer query, which `*` does not see.
    fn deparse_returning(&self, statement: &Tokens<'_>, mut first: usize, table: &str) -> Result<String> {
        let parsed = parse(statement.text)?.pop().ok_or_else(unsupported_error)?;
        let (clause, _) = crate::parse::walk::returning_clause(&parsed.node).ok_or_else(unsupported_error)?;
        let aliases = returning::row_aliases(clause).into_iter().zip(["OLD", "NEW"]);
        let aliases = Vec::from_iter(aliases.filter_map(|(alias, row)| {
            Some(format!("{row} AS {}", quoted(&alias.filter(|alias| *alias != row.to_lowercase())?)))
        }));
        let head = if aliases.is_empty() { String::new() } else { format!("WITH ({}) ", aliases.join(", ")) };
        if !clause.options.is_empty() {
            first = statement.scan_until(first + 2, &[]) + 1;
        }
        let (list, mut edits) = (Tokens::new(source_text(statement, first..statement.all.len())), Edits::default());
        for at in (0..list.all.len()).filter(|at| list.is_any_of(*at, &["merge_action"]) && list.word(at + 1) == "(") {
            edits.replace(list.span(at..at + 3), ACTION_COLUMN.concat());
        }
        let rows = returning::row_references(&parsed.node).into_iter();
        let mut outer = BTreeSet::from_iter(rows.map(|row| format!("{table} {}", quoted(&row.name))));
        let [relation, _, column] = ACTION_COLUMN;
        outer.extend((!edits.is_empty()).then(|| format!("(SELECT ''::pg_catalog.text AS {column}) {relation}")));
        let list = edits.apply(list.text).unwrap_or_else(|| list.text.to_owned());
        if outer.is_empty() {
            return Ok(head + select_list(&self.deparse_select(&list, "")?));
        }
        let (with, from, outer) = (self.with_clause, &self.from_clause, Vec::from_iter(outer).join(", "));
        let deparsed =
            self.deparser.deparse_query(&format!("{with} SELECT EXISTS (SELECT {list} {from}) FROM {outer}"))?;
        let tokens = Tokens::new(&deparsed);
        let start = tokens.scan_until(0, &["select"]) + ["SELECT", "(", "EXISTS", "("].len();
        let inner = super::query::unindented(source_text(&tokens, start..tokens.scan_until(start, &[])));
        Ok(head + restore_merge_action(select_list(&inner)).as_str())
    }

    fn deparse_expression(&self, range: Range<usize>) -> Result<String> {
        self.deparser.deparse_expression(source_text(self.tokens, range), self.with_clause, &self.from_clause)
    }

    /// Deparses the value `text` that is assigned to `target`, a column or a part of one.
    fn deparse_assigned_value(&self, text: &str, target: &str) -> Result<String> {
        let (tokens, mut text) = (Tokens::new(text), text.to_owned());
        let only = only_token(&tokens, 0..tokens.all.len());
        if only.is_some_and(|at| tokens.is_any_of(at, &["default"])) {
            return Ok("DEFAULT".to_owned());
        } else if only.is_some_and(|at| is_literal(&tokens, at)) {
            let Some(column) = self.table.columns.iter().find(|candidate| quoted(&candidate.name) == target) else {
                return Ok(text);
            };
            let (session_snapshot, (base, _)) = (SessionSnapshot::without_path(), types::below_domains(column.ty, -1));
            let runtime = Runtime::for_analysis(&session_snapshot, self.deparser.names);
            text += &format!("::{}", types::format_with_typmod(base, -1, &runtime));
        }
        self.deparser.deparse_expression(&text, self.with_clause, &self.from_clause)
    }

    /// Returns the source texts of the values in the list that begins at token `start`, with each `row.*` expanded.
    fn row_value_texts(&self, start: usize) -> Result<Vec<String>> {
        let mut values = Vec::new();
        for item in list_item_ranges(self.tokens, start) {
            let text = source_text(self.tokens, item.clone());
            if self.tokens.word(item.end.wrapping_sub(1)) != "*" {
                values.push(text.to_owned());
                continue;
            }
            let deparsed = self.deparse_select(text, "")?;
            let list = Tokens::new(select_list(&deparsed));
            let without_alias = |item: Range<usize>| {
                source_text(&list, item.start..list.scan_until(item.start, &["as"]).min(item.end)).to_owned()
            };
            values.extend(list_item_ranges(&list, 0).into_iter().map(without_alias));
        }
        Ok(values)
    }

    /// Deparses the subquery in the token `range` of a rule's action. The result begins with a space.
    fn deparse_subquery(&self, range: Range<usize>) -> Result<String> {
        let deparsed = self.deparse_select(&format!("EXISTS ({})", source_text(self.tokens, range)), "")?;
        let tokens = Tokens::new(&deparsed);
        let start = tokens.scan_until(0, &["select"]) + ["SELECT", "(", "EXISTS", "("].len();
        Ok(format!(" {}", source_text(&tokens, start..tokens.scan_until(start, &[]))))
    }

    /// Deparses an assignment's target: a column name, with any subscripts and field selections.
    fn deparse_target(&self, range: Range<usize>) -> Result<String> {
        let (tokens, mut at) = (self.tokens, range.start + 1);
        let mut text = quoted(&tokens.identifier(range.start));
        while at < range.end {
            text += tokens.word(at);
            let end = match tokens.word(at) {
                "." => at + 2,
                "[" | ":" => tokens.scan_until(at + 1, &[":"]),
                _ => at + 1,
            };
            if tokens.word(at) == "." {
                text += &quoted(&tokens.identifier(at + 1));
            } else if at + 1 < end {
                text += &self.deparse_expression(at + 1..end)?;
            }
            at = end;
        }
        Ok(text)
    }

    /// Deparses the column list and the OVERRIDING clause of an INSERT, which begin at token `at`. Returns the columns,
    /// the clause with a leading space, and the index of the next token.
    fn deparse_insert_head(&self, mut at: usize) -> Result<(Vec<String>, String, usize)> {
        let tokens = self.tokens;
        let mut columns = Vec::from_iter(self.table.columns.iter().map(|column| quoted(&column.name)));
        if tokens.word(at) == "(" && !tokens.is_any_of(at + 1, &["select", "values", "with", "("]) {
            columns = list_item_ranges(tokens, at + 1)
                .into_iter()
                .map(|item| self.deparse_target(item))
                .collect::<Result<_>>()?;
            at = tokens.scan_until(at + 1, &[]) + 1;
        }
        Ok(match tokens.is_any_of(at, &["overriding"]) {
            true => (columns, format!(" OVERRIDING {} VALUE", tokens.word(at + 1).to_uppercase()), at + 3),
            false => (columns, String::new(), at),
        })
    }

    /// Deparses the column list and the source rows of an INSERT into `text`. Returns the index of the token after
    /// them.
    fn deparse_insert(&self, at: usize, text: &mut String) -> Result<usize> {
        let (tokens, (columns, overriding, at)) = (self.tokens, self.deparse_insert_head(at)?);
        let mut rest = overriding + " ";
        let mut end = tokens.scan_until(at, &["on"]);
        while end < tokens.all.len() && !tokens.is_any_of(end + 1, &["conflict"]) {
            end = tokens.scan_until(end + 1, &["on"]);
        }
        if tokens.is_any_of(at, &["default"]) {
            text.push_str(" DEFAULT VALUES");
            return Ok(end);
        }
        let rows = list_item_ranges(tokens, at + 1);
        let width = match tokens.is_any_of(at, &["values"]) && rows.last().is_some_and(|row| row.end == end) {
            true => self.deparse_rows(&rows, &columns, &mut rest)?,
            false => self.deparse_insert_query(at..end, &mut rest)?,
        };
        let columns = columns.get(..width).filter(|_| width > 0).ok_or_else(unsupported_error)?;
        text.push_str(&format!(" ({}){rest}", columns.join(", ")));
        Ok(end)
    }

    /// Deparses the rows of VALUES into `text`. Returns the number of columns.
    fn deparse_rows(&self, rows: &[Range<usize>], columns: &[String], text: &mut String) -> Result<usize> {
        let (keyword, comma) = if rows.len() == 1 { ("\n  VALUES (", ", ") } else { ("VALUES (", ",") };
        let mut width = 0;
        for (number, row) in rows.iter().enumerate() {
            append(text, if number == 0 { keyword } else { ", (" });
            for (at, (value, column)) in self.row_value_texts(row.start + 1)?.iter().zip(columns).enumerate() {
                text.push_str(if at == 0 { "" } else { comma });
                append(text, &self.deparse_assigned_value(value, column)?);
                width = at + 1;
            }
            text.push(')');
        }
        Ok(width)
    }

    /// Deparses the query of an INSERT … SELECT into `text`, without the `::text` casts that the deparser adds to
    /// untyped literals. Returns the number of columns.
    fn deparse_insert_query(&self, range: Range<usize>, text: &mut String) -> Result<usize> {
        let list_items = |tokens: &Tokens<'_>, start: usize| {
            let start = (start..tokens.all.len()).find(|at| tokens.word(*at) != "(").unwrap_or(start);
            let keyword =
                Some(tokens.scan_until(start, &["select"])).filter(|at| tokens.is_any_of(*at, &["select"]))?;
            let first = keyword + 1 + usize::from(tokens.is_any_of(keyword + 1, &["all", "distinct"]));
            let first = if tokens.is_any_of(first, &["on"]) { tokens.scan_until(first + 2, &[]) + 1 } else { first };
            Some(list_item_ranges(tokens, first)).filter(|all| !all[0].is_empty())
        };
        let deparsed = self.deparse_subquery(range.clone())?;
        let (tokens, mut edits) = (Tokens::new(&deparsed), Edits::default());
        let lists = list_items(self.tokens, range.start).zip(list_items(&tokens, 0));
        let (written, list) = lists.ok_or_else(unsupported_error)?;
        let is_text = |item: &Range<usize>| {
            is_literal(&tokens, item.start)
                && source_text(&tokens, item.start + 1..item.start + 3) == "::text"
                && (item.len() == 3 || tokens.is_any_of(item.start + 3, &["as"]))
        };
        for (at, item) in list.iter().enumerate().filter(|(_, item)| is_text(item)) {
            let written_item = written.get(at).filter(|_| written.len() == list.len()).ok_or_else(unsupported_error)?;
            if !written_item.clone().any(|at| self.tokens.is_any_of(at, &["::", "cast"])) {
                edits.replace(tokens.span(item.start + 1..item.start + 3), String::new());
            }
        }
        text.push_str(edits.apply(&deparsed).as_ref().unwrap_or(&deparsed));
        Ok(list.len())
    }

    /// Deparses an expression of ON CONFLICT's target, whose columns are shown without the table's name.
    fn deparse_unqualified(&self, range: Range<usize>) -> Result<String> {
        let from = self.from_clause.rsplit_once(", ").map_or("", |(first_items, _)| first_items);
        let deparsed = self.deparser.deparse_expression(source_text(self.tokens, range), self.with_clause, from)?;
        let (tokens, mut edits) = (Tokens::new(&deparsed), Edits::default());
        let is_column = |at: &usize| {
            tokens.word(*at) == self.table_alias && tokens.word(at + 1) == "." && tokens.word(at + 3) != "("
        };
        (0..tokens.all.len()).filter(is_column).for_each(|at| edits.replace(tokens.span(at..at + 2), String::new()));
        Ok(edits.apply(&deparsed).unwrap_or_else(|| deparsed.clone()))
    }

    /// Deparses one key of ON CONFLICT, with its collation and operator class.
    fn deparse_conflict_key(&self, key: Range<usize>) -> Result<String> {
        let tokens = self.tokens;
        let open = if tokens.word(key.start) == "(" { key.start } else { name_end(tokens, key.start) };
        let end = if tokens.word(open) == "(" { tokens.scan_until(open + 1, &[]) + 1 } else { open };
        let value = self.deparse_unqualified(key.start..end)?;
        let shown_tokens = Tokens::new(&value);
        let name = name_end(&shown_tokens, 0);
        let is_call = shown_tokens.word(0) != "("
            && shown_tokens.word(name) == "("
            && shown_tokens.scan_until(name + 1, &[]) + 1 == shown_tokens.all.len();
        let mut text = if shown_tokens.all.len() == 1 || is_call { value.clone() } else { format!("({value})") };
        for at in end..key.end {
            let is_joined = tokens.word(at) == "." || tokens.word(at - 1) == ".";
            text += if is_joined { "" } else { " " };
            text += &match tokens.word(at) {
                "." => ".".to_owned(),
                _ if tokens.is_any_of(at, &["collate"]) => "COLLATE".to_owned(),
                _ => quoted(&tokens.identifier(at)),
            };
        }
        Ok(text)
    }

    fn deparse_on_conflict(&mut self, at: usize, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        if !tokens.is_any_of(at, &["on"]) {
            return Ok(());
        }
        let keyword = tokens.scan_until(at, &["do"]);
        text.push_str(" ON CONFLICT");
        if tokens.is_any_of(at + 2, &["on"]) {
            text.push_str(&format!(" ON CONSTRAINT {}", quoted(&tokens.identifier(at + 4))));
        } else if tokens.word(at + 2) == "(" {
            let keys = list_item_ranges(tokens, at + 3).into_iter().map(|key| self.deparse_conflict_key(key));
            text.push_str(&format!("({})", keys.collect::<Result<Vec<_>>>()?.join(", ")));
            let condition = tokens.scan_until(at + 3, &[]) + 2;
            if condition < keyword {
                text.push_str(&format!("\n  WHERE {}", self.deparse_unqualified(condition..keyword)?));
            }
        }
        text.push_str(&format!(" DO {}", tokens.word(keyword + 1).to_uppercase()));
        self.deparse_update_or_delete(keyword + 2, text)
    }

    /// Deparses the FROM items after the table.
    fn deparse_from_items(&self) -> Result<String> {
        let deparsed = self.deparse_select("", "")?;
        let tokens = Tokens::new(&deparsed);
        Ok(source_text(&tokens, tokens.scan_until(tokens.scan_until(0, &["from"]), &[","]) + 1..tokens.all.len())
            .to_owned())
    }

    /// Deparses the SET, FROM or USING, and WHERE clauses of an UPDATE or DELETE into `text`, starting at token `at`.
    fn deparse_update_or_delete(&mut self, at: usize, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        let assignments = if tokens.is_any_of(at, &["set"]) { list_item_ranges(tokens, at + 1) } else { Vec::new() };
        let others = assignments.last().map_or(at, |last| last.end);
        let condition = tokens.scan_until(others, &["where"]);
        if others < condition {
            self.from_clause += &format!(", {}", source_text(tokens, others + 1..condition));
        }
        for (number, assignment) in assignments.into_iter().enumerate() {
            text.push_str(if number == 0 { " SET " } else { ", " });
            self.deparse_assignment(assignment, text)?;
        }
        if others < condition {
            text.push_str(&format!("\n   {} {}", tokens.word(others).to_uppercase(), self.deparse_from_items()?));
        }
        if condition < tokens.all.len() {
            let deparsed = self.deparse_select("", source_text(tokens, condition..tokens.all.len()))?;
            let deparsed_tokens = Tokens::new(&deparsed);
            text.push_str(&format!(
                "\n  {}",
                source_text(&deparsed_tokens, deparsed_tokens.scan_until(0, &["where"])..deparsed_tokens.all.len())
            ));
        }
        Ok(())
    }

    fn deparse_assignment(&self, range: Range<usize>, text: &mut String) -> Result<()> {
        let (tokens, sign) = (self.tokens, self.tokens.scan_until(range.start, &["="]));
        let (targets, values) = if tokens.word(range.start) == "(" {
            let targets = list_item_ranges(tokens, range.start + 1).into_iter().map(|item| self.deparse_target(item));
            let targets = targets.collect::<Result<Vec<_>>>()?;
            if tokens.is_any_of(sign + 2, &["select", "with", "values"]) {
                text.push_str(&format!(
                    "({}) = ({})",
                    targets.join(", "),
                    self.deparse_subquery(sign + 2..range.end - 1)?
                ));
                return Ok(());
            }
            (targets, self.row_value_texts(sign + 2 + usize::from(tokens.is_any_of(sign + 1, &["row"])))?)
        } else {
            (vec![self.deparse_target(range.start..sign)?], vec![source_text(tokens, sign + 1..range.end).to_owned()])
        };
        if values.len() != targets.len() {
            return Err(unsupported_error());
        }
        for (number, (target, value)) in targets.iter().zip(&values).enumerate() {
            text.push_str(&format!("{}{target} = ", if number == 0 { "" } else { ", " }));
            append(text, &self.deparse_assigned_value(value, target)?);
        }
        Ok(())
    }

    /// Deparses MERGE into `text`, starting at its keyword USING. `hidden` is a FROM clause without the table's columns.
    fn deparse_merge(&mut self, using: usize, hidden: &str, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        let mut when = until_outside_case(tokens, using, "when");
        let keywords = std::iter::successors(Some(using), |at| {
            Some(tokens.scan_until(at + 1, &["on"])).filter(|next| *next < when)
        });
        let on = keywords.last().unwrap_or(using);
        let rows = source_text(tokens, using + 1..on);
        let target = self.from_clause.clone();
        self.from_clause += &format!(", {rows}");
        let mut clauses = std::iter::successors(Some(when), |at| {
            Some(until_outside_case(tokens, at + 1, "when")).filter(|next| *next < tokens.all.len())
        });
        let has_by_source = clauses.any(|at| is_by_source(tokens, at));
        text.push_str(&format!(
            "\n   USING {}\n   ON {}",
            self.deparse_from_items()?,
            self.deparse_expression(on + 1..when)?
        ));
        while when < tokens.all.len() {
            let end = until_outside_case(tokens, when + 1, "when");
            let clause = &Tokens::new(source_text(tokens, when..end));
            let from = match clause.is_any_of(1, &["not"]) {
                // The second item makes the deparser qualify the columns.
                true if is_by_source(clause, 0) => format!("{target}, (SELECT) {}", ACTION_COLUMN[0]),
                true => format!("{hidden}, {rows}"),
                false => self.from_clause.clone(),
            };
            let DmlDeparser { deparser, table, table_alias: reference, with_clause: with, .. } = *self;
            DmlDeparser {
                deparser,
                tokens: clause,
                table,
                table_alias: reference,
                with_clause: with,
                from_clause: from,
            }
            .deparse_merge_clause(has_by_source, text)?;
            when = end;
        }
        // In RETURNING, `*` begins with the source's columns.
        self.from_clause = target.replacen("FROM", &format!("FROM {rows},"), 1);
        Ok(())
    }

    /// Deparses a WHEN clause of MERGE into `text`. BY TARGET is shown only if the statement `has_by_source`.
    fn deparse_merge_clause(&mut self, has_by_source: bool, text: &mut String) -> Result<()> {
        let tokens = self.tokens;
        let (is_matched, then) = (!tokens.is_any_of(1, &["not"]), until_outside_case(tokens, 0, "then"));
        text.push_str(match (is_matched, has_by_source) {
            (true, _) => "\n   WHEN MATCHED",
            _ if is_by_source(tokens, 0) => "\n   WHEN NOT MATCHED BY SOURCE",
            (false, true) => "\n   WHEN NOT MATCHED BY TARGET",
            (false, false) => "\n   WHEN NOT MATCHED",
        });
        let condition = tokens.scan_until(0, &["and", "then"]) + 1;
        if condition < then {
            text.push_str("\n    AND ");
            append(text, &self.deparse_expression(condition..then)?);
        }
        text.push_str(&format!("\n    THEN {}", tokens.word(then + 1).to_uppercase()));
        match tokens.identifier(then + 1).as_str() {
            "do" => text.push_str(" NOTHING"),
            "update" => self.deparse_update_or_delete(then + 2, text)?,
            "insert" if tokens.is_any_of(then + 2, &["default"]) => text.push_str(" DEFAULT VALUES"),
            "insert" => {
                let (columns, overriding, at) = self.deparse_insert_head(then + 2)?;
                let row = self.row_value_texts(at + 2)?;
                let values = row.iter().zip(&columns).map(|(value, column)| self.deparse_assigned_value(value, column));
                let values = values.collect::<Result<Vec<_>>>()?;
                let columns = columns[..values.len()].join(", ");
                text.push_str(&format!(" ({columns}){overriding}\n     VALUES ({})", values.join(", ")));
            }
            _ => {}
        }
        Ok(())
    }
}
