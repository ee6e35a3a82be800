//! RAISE and GET DIAGNOSTICS (manual, 43.9, 43.5.5 and 43.6.8.1).

use super::{Parser, Result, TokenKind};
use crate::{
    program::{Diagnostic, Raise, StatementKind},
    report::{Item, Level, Report, state},
};

/// The levels of RAISE. EXCEPTION has none.
const LEVELS: [(&str, Option<Level>); 6] = [
    ("exception", None),
    ("warning", Some(Level::Warning)),
    ("notice", Some(Level::Notice)),
    ("info", Some(Level::Info)),
    ("log", Some(Level::Log)),
    ("debug", Some(Level::Debug)),
];

const RAISE_OPTIONS: [(&str, Item); 9] = [
    ("errcode", Item::SqlState),
    ("message", Item::Message),
    ("detail", Item::Detail),
    ("hint", Item::Hint),
    ("column", Item::Column),
    ("constraint", Item::Constraint),
    ("datatype", Item::DataType),
    ("table", Item::Table),
    ("schema", Item::Schema),
];

const DIAGNOSTICS: [(&str, Diagnostic); 13] = [
    ("row_count", Diagnostic::RowCount),
    ("pg_context", Diagnostic::CallStack),
    ("pg_routine_oid", Diagnostic::RoutineOid),
    ("returned_sqlstate", Diagnostic::Stacked(Item::SqlState)),
    ("message_text", Diagnostic::Stacked(Item::Message)),
    ("pg_exception_detail", Diagnostic::Stacked(Item::Detail)),
    ("pg_exception_hint", Diagnostic::Stacked(Item::Hint)),
    ("pg_exception_context", Diagnostic::Stacked(Item::Stack)),
    ("column_name", Diagnostic::Stacked(Item::Column)),
    ("constraint_name", Diagnostic::Stacked(Item::Constraint)),
    ("pg_datatype_name", Diagnostic::Stacked(Item::DataType)),
    ("table_name", Diagnostic::Stacked(Item::Table)),
    ("schema_name", Diagnostic::Stacked(Item::Schema)),
];

/// Splits a format at each `%`. `%%` stands for the character itself.
fn split_format(format: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut letters = format.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter == '%' && letters.next_if_eq(&'%').is_none() {
            parts.push(std::mem::take(&mut part));
        } else {
            part.push(letter);
        }
    }
    parts.push(part);
    parts
}

impl Parser<'_> {
    /// Parses the next token as one of `choices`.
    fn parse_one_of<T: Copy>(&mut self, choices: &[(&'static str, T)]) -> Option<(&'static str, T)> {
        choices.iter().copied().find(|(keyword, _)| self.eat(keyword))
    }

    pub(super) fn raise_statement(&mut self) -> Result<StatementKind> {
        let mut raise = Raise::default();
        if self.peek() == ";" {
            return Ok(StatementKind::Raise(Box::new(raise)));
        }

        raise.level = self.parse_one_of(&LEVELS).and_then(|(_, level)| level);
        let token = self.token(self.position);
        if token.kind == TokenKind::String {
            self.position += 1;
            raise.format = split_format(&token.text);
            while self.eat(",") {
                raise.arguments.push(self.expression(&[",", "using", ";"])?);
            }
        } else if self.eat("sqlstate") {
            raise.condition = self.sqlstate().map(|code| Some((code.clone(), code)))?;
        } else if self.peek() != "using" {
            let name = self.name()?;
            raise.condition = self.condition_states(name)?.into_iter().next().map(|code| (name.to_owned(), code));
        }

        while self.eat(if raise.options.is_empty() { "using" } else { "," }) {
            let option = self.parse_one_of(&RAISE_OPTIONS);
            let (keyword, item) =
                option.ok_or_else(|| self.error_near(self.position, "unrecognized RAISE statement option"))?;
            if !self.eat("=") && !self.eat(":=") {
                return Err(self.error_near(self.position, "syntax error, expected \"=\""));
            }
            raise.options.push((keyword, item, self.expression(&[",", ";"])?));
        }

        let placeholders = raise.format.len().saturating_sub(1);
        if self.peek() == ";" && placeholders != raise.arguments.len() {
            let how = if placeholders > raise.arguments.len() { "few" } else { "many" };
            return Err(Report::new(state::SYNTAX_ERROR, format!("too {how} parameters specified for RAISE")));
        }
        Ok(StatementKind::Raise(Box::new(raise)))
    }

    /// Parses the rest of GET DIAGNOSTICS.
    pub(super) fn diagnostics_statement(&mut self) -> Result<StatementKind> {
        let start = self.position - 1;
        let is_stacked = !self.eat("current") && self.eat("stacked");
        self.expect("diagnostics")?;

        let mut items = Vec::new();
        while items.is_empty() || self.eat(",") {
            let at = self.position;
            let target = self.named_target()?;
            let variable = &self.program.variables[target.variable];
            if (target.path.is_empty() && variable.data_type.is_row()) || self.peek() == "[" {
                let message = format!("\"{}\" is not a scalar variable", variable.name);
                return Err(self.error_at(at, state::SYNTAX_ERROR, message));
            }

            if !self.eat(":=") {
                self.expect("=")?;
            }
            let choice = self.parse_one_of(&DIAGNOSTICS);
            let (keyword, item) =
                choice.ok_or_else(|| self.error_near(self.position, "unrecognized GET DIAGNOSTICS item"))?;

            let area = match (item, is_stacked) {
                (Diagnostic::RowCount | Diagnostic::RoutineOid, true) => "STACKED",
                (Diagnostic::Stacked(_), false) => "CURRENT",
                _ => {
                    items.push((target, item));
                    continue;
                }
            };
            let message =
                format!("diagnostics item {} is not allowed in GET {area} DIAGNOSTICS", keyword.to_uppercase());
            return Err(self.error_at(start, state::SYNTAX_ERROR, message));
        }
        Ok(StatementKind::Diagnostics { is_stacked, items })
    }
}
