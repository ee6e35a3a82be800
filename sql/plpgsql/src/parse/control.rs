//! Conditionals and loops (manual, 43.6.4 to 43.6.7).

use super::{Parser, Result};
use crate::{
    program::{
        Branches, Destination, IntegerRange, Loop, LoopHead, NameTarget, Query, SqlMode, StatementKind, Type, TypeClass,
    },
    report::{Report, state},
};

impl Parser<'_> {
    pub(super) fn if_statement(&mut self) -> Result<StatementKind> {
        let mut arms = Vec::new();
        while arms.is_empty() || self.eat("elsif") || self.eat("elseif") {
            let condition = self.expression(&["then"])?;
            self.expect("then")?;
            arms.push((condition, self.statements()?));
        }
        let otherwise = if self.eat("else") { Some(self.statements()?) } else { None };

        self.expect("end")?;
        self.expect("if")?;
        Ok(StatementKind::If(Branches { arms, otherwise }))
    }

    /// Parses CASE. An operand is assigned to a hidden variable, which each arm compares with its values by IN.
    pub(super) fn case_statement(&mut self) -> Result<StatementKind> {
        let outer = self.scope;
        let mut operand = None;
        let hidden = format!("__Case__Variable_{}__", self.program.variables.len());
        if self.peek() != "when" {
            let value = self.expression(&["when"])?;
            operand = Some((self.declare(&hidden, Type { class: TypeClass::Any, ..Type::INTEGER }), value));
        }

        let mut arms = Vec::new();
        while self.eat("when") {
            let mut condition = self.expression(&["then"])?;
            if operand.is_some() {
                condition.text = format!("\"{hidden}\" IN ({})", condition.text).into();
                condition.variable = None;
            }
            self.expect("then")?;
            arms.push((condition, self.statements()?));
        }
        let otherwise = if self.eat("else") { Some(self.statements()?) } else { None };

        self.expect("end")?;
        self.expect("case")?;
        self.scope = outer;
        Ok(StatementKind::Case(operand, Branches { arms, otherwise }))
    }

    /// Parses the rest of EXIT or CONTINUE, and finds the block or the loop that it refers to.
    pub(super) fn exit_statement(&mut self, continues: bool) -> Result<StatementKind> {
        let at = self.position;
        let name = if self.is_name(at) { Some(self.name()?) } else { None };
        let target = self.program.visible_names(self.scope).find(|(_, entry)| match name {
            Some(name) => entry.text == name && !matches!(entry.meaning, NameTarget::Variable(_)),
            None => entry.meaning == NameTarget::Loop,
        });

        let (at, message) = match (target.map(|(label, entry)| (label, entry.meaning)), name) {
            (Some((_, NameTarget::Block)), Some(name)) if continues => {
                (at, format!("block label \"{name}\" cannot be used in CONTINUE"))
            }
            (Some((label, _)), _) => {
                return Ok(StatementKind::Exit {
                    label,
                    continues,
                    condition: self.optional_expression("when", &[";"])?,
                });
            }
            (None, Some(name)) => {
                (at, format!("there is no label \"{name}\" attached to any block or loop enclosing this statement"))
            }
            (None, None) if continues => (at - 1, "CONTINUE cannot be used outside a loop".to_owned()),
            (None, None) => (at - 1, "EXIT cannot be used outside a loop, unless it has a label".to_owned()),
        };
        Err(self.error_at(at, state::SYNTAX_ERROR, message))
    }

    /// Parses a loop of any kind.
    pub(super) fn loop_statement(&mut self, label: &str) -> Result<Loop> {
        let label = self.enter_scope(label, NameTarget::Loop);
        let head = if self.eat("while") {
            LoopHead::While(self.expression(&["loop"])?)
        } else if self.eat("for") {
            self.for_head()?
        } else if self.eat("foreach") {
            self.foreach_head()?
        } else {
            LoopHead::Endless
        };

        self.expect("loop")?;
        let body = self.statements()?;
        self.expect("end")?;
        self.expect("loop")?;
        self.end_label(label)?;
        Ok(Loop { label, head, body })
    }

    /// Parses what stands between FOR and LOOP. The tokens behind IN decide whether the names before it declare a
    /// variable or refer to some.
    fn for_head(&mut self) -> Result<LoopHead> {
        let first = self.position;
        self.name()?;
        while self.eat(",") || self.eat(".") {
            self.name()?;
        }

        let name = self.token(first).text.as_str();
        let is_single = self.position == first + 1;
        self.expect("in")?;
        let only_one = |parser: &Self, kind: &str| {
            let message = format!("{kind} FOR loop must have only one target variable");
            if is_single { Ok(()) } else { Err(parser.error_at(first, state::SYNTAX_ERROR, message)) }
        };

        if self.peek() == "execute" {
            let query = self.query("loop")?;
            return Ok(LoopHead::Rows(self.loop_destination(first)?, query));
        }

        if let Some((cursor, behind)) = self.variable_at(self.position)
            && self.program.variables[cursor].data_type == Type::CURSOR
        {
            only_one(self, "cursor")?;
            if self.program.variables[cursor].cursor.is_none() {
                let message = "cursor FOR loop must use a bound cursor variable";
                return Err(self.error_at(self.position, state::SYNTAX_ERROR, message));
            }
            self.position = behind;
            let arguments = self.cursor_arguments(cursor)?;
            return Ok(LoopHead::Cursor { record: self.declare(name, Type::RECORD), cursor, arguments });
        }

        let reverse = self.position;
        let is_reverse = self.eat("reverse");
        let tokens = self.tokens_until(&["..", "loop"], SqlMode::Statement)?;
        if self.eat("..") {
            let low = self.sql_of(tokens, SqlMode::Expression)?;
            let last = self.expression(&["by", "loop"])?;
            let step = self.optional_expression("by", &["loop"])?;
            only_one(self, "integer")?;
            let variable = self.declare(name, Type::INTEGER);
            return Ok(LoopHead::Integers(Box::new(IntegerRange { variable, first: low, last, step, is_reverse })));
        }

        if is_reverse {
            return Err(self.error_at(reverse, state::SYNTAX_ERROR, "cannot specify REVERSE in query FOR loop"));
        }
        let query = Query::Static(self.sql_of(tokens, SqlMode::Statement)?);
        Ok(LoopHead::Rows(self.loop_destination(first)?, query))
    }

    /// Parses the variables of a loop over rows, which begin at the earlier token `first`.
    fn loop_destination(&mut self, first: usize) -> Result<Destination> {
        if self.keyword(first + 1) == "in" && self.variable_at(first).is_none() {
            let message = "loop variable of loop over rows must be a record variable or list of scalar variables";
            return Err(self.error_at(first, state::SYNTAX_ERROR, message));
        }
        let behind = std::mem::replace(&mut self.position, first);
        let destination = self.destination()?;
        self.position = behind;
        Ok(destination)
    }

    fn foreach_head(&mut self) -> Result<LoopHead> {
        if matches!(self.keyword(self.position + 1), "in" | "slice") && self.variable_at(self.position).is_none() {
            let message = "loop variable of FOREACH must be a known variable or list of variables";
            return Err(Report::new(state::SYNTAX_ERROR, message).at(self.token(self.position).span.start));
        }

        let into = self.destination()?;
        let mut slice = 0;
        if self.eat("slice") {
            slice = self.peek().parse::<usize>().map_err(|_| self.syntax_error())?;
            self.position += 1;
        }

        self.expect("in")?;
        self.expect("array")?;
        Ok(LoopHead::Elements { into, slice, array: self.expression(&["loop"])? })
    }
}
