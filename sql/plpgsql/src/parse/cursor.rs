//! OPEN, FETCH, MOVE and CLOSE (manual, 43.7).

use super::{Parser, Result};
use crate::{
    program::{Direction, Fetch, Sql, StatementKind, Type, VariableId},
    report::state,
};

/// The tokens between the direction of a FETCH and its cursor.
const BEFORE_CURSOR: [&str; 2] = ["from", "in"];

impl Parser<'_> {
    pub(super) fn cursor_variable(&mut self) -> Result<VariableId> {
        let (id, behind) = self.variable_at(self.position).ok_or_else(|| self.not_a_variable_error())?;
        let variable = &self.program.variables[id];
        let message = if variable.data_type.is_row() || self.keyword(behind) == "[" {
            "cursor variable must be a simple variable".to_owned()
        } else if variable.data_type != Type::CURSOR {
            format!("variable \"{}\" must be of type cursor or refcursor", variable.name)
        } else {
            self.position = behind;
            return Ok(id);
        };
        Err(self.error_at(self.position, state::DATATYPE_MISMATCH, message))
    }

    pub(super) fn open_statement(&mut self) -> Result<StatementKind> {
        let cursor = self.cursor_variable()?;
        if self.program.variables[cursor].cursor.is_some() {
            return Ok(StatementKind::OpenBound { cursor, arguments: self.cursor_arguments(cursor)? });
        }
        let scroll = self.scroll_option()?;
        if !self.eat("for") {
            return Err(self.error_near(self.position, "syntax error, expected \"FOR\""));
        }
        Ok(StatementKind::Open { cursor, scroll, query: self.query(";")? })
    }

    /// Parses the arguments of a bound cursor, by position or by name. Returns them in the order of its parameters.
    pub(super) fn cursor_arguments(&mut self, cursor: VariableId) -> Result<Vec<Sql>> {
        let variables = &self.program.variables;
        let parameters = variables[cursor].cursor.iter().flat_map(|bound| &bound.parameters);
        let names = Vec::from_iter(parameters.map(|id| variables[*id].name.clone()));
        let cursor = format!("cursor \"{}\"", variables[cursor].name);

        let refuse = |parser: &Self, at: usize, message: String| parser.error_at(at, state::SYNTAX_ERROR, message);
        match (names.is_empty(), self.eat("(")) {
            (true, true) => return Err(refuse(self, self.position - 1, format!("{cursor} has no arguments"))),
            (false, false) => return Err(refuse(self, self.position, format!("{cursor} has arguments"))),
            _ => {}
        }

        let mut arguments: Vec<Option<Sql>> = vec![None; names.len()];
        for number in 0..names.len() {
            let start = self.position;
            let mut position = number;
            if self.is_name(start) && matches!(self.keyword(start + 1), ":=" | "=>") {
                let name = self.name()?;
                let unknown = || refuse(self, start, format!("{cursor} has no argument named \"{name}\""));
                position = names.iter().position(|candidate| candidate == name).ok_or_else(unknown)?;
                self.position += 1;
            }

            if arguments[position].is_some() {
                let message =
                    format!("value for parameter \"{}\" of {cursor} specified more than once", names[position]);
                return Err(refuse(self, start, message));
            }

            arguments[position] = Some(self.expression(&[",", ")"])?);
            match (number + 1 == names.len(), self.peek()) {
                (false, ")") => return Err(refuse(self, self.position, format!("not enough arguments for {cursor}"))),
                (true, ",") => return Err(refuse(self, self.position, format!("too many arguments for {cursor}"))),
                _ => self.position += 1,
            }
        }
        Ok(arguments.into_iter().flatten().collect())
    }

    /// Parses the rest of FETCH or MOVE.
    pub(super) fn fetch_statement(&mut self, is_move: bool) -> Result<StatementKind> {
        let start = self.position - 1;
        let (direction, count, expression) = self.direction()?;
        if self.position > start + 1 && !BEFORE_CURSOR.contains(&self.peek()) {
            return Err(self.error_near(self.position, "expected FROM or IN"));
        }

        self.position += usize::from(BEFORE_CURSOR.contains(&self.peek()));
        let cursor = self.cursor_variable()?;
        let into = if is_move { None } else { Some(self.expect("into").and_then(|()| self.destination())?) };

        let is_counted = matches!(direction, Direction::Forward | Direction::Backward);
        if !is_move && is_counted && (count > 1 || expression.is_some()) {
            let message = "FETCH statement cannot return multiple rows";
            return Err(self.error_at(start, state::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(StatementKind::Fetch(Box::new(Fetch { cursor, direction, count, expression, into })))
    }

    /// Parses a direction. Returns it with its distance, or with the expression that computes the distance.
    fn direction(&mut self) -> Result<(Direction, i64, Option<Sql>)> {
        let keyword = self.peek();
        let (direction, count) = match keyword {
            "next" => (Direction::Forward, Some(1)),
            "prior" => (Direction::Backward, Some(1)),
            "first" => (Direction::Absolute, Some(1)),
            "last" => (Direction::Absolute, Some(-1)),
            "all" => (Direction::Forward, Some(i64::MAX)),
            "absolute" => (Direction::Absolute, None),
            "relative" => (Direction::Relative, None),
            "forward" => (Direction::Forward, None),
            "backward" => (Direction::Backward, None),
            _ if BEFORE_CURSOR.contains(&keyword) || self.variable_at(self.position).is_some() => {
                return Ok((Direction::Forward, 1, None));
            }
            _ => return Ok((Direction::Forward, 1, Some(self.expression(&BEFORE_CURSOR)?))),
        };
        self.position += 1;

        let may_omit = matches!(keyword, "forward" | "backward");
        Ok(match count {
            Some(count) => (direction, count, None),
            None if may_omit && BEFORE_CURSOR.contains(&self.peek()) => (direction, 1, None),
            None if may_omit && self.eat("all") => (direction, i64::MAX, None),
            None => (direction, 1, Some(self.expression(&BEFORE_CURSOR)?)),
        })
    }
}
