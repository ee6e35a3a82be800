//! Blocks, with their declarations and exception handlers (manual, 43.2, 43.3 and 43.6.8).

use super::{Parser, Result, TokenKind, TypeName};
use crate::{
    program::{Block, BoundCursor, ExceptionBlock, ExceptionHandler, Label, NameTarget, Type, VariableId},
    report::state,
};

/// The tokens that may follow the type of a variable.
const BEHIND_TYPE: [&str; 6] = [";", "collate", "not", "=", ":=", "default"];

impl<'a> Parser<'a> {
    /// Parses `<<label>>`. Returns an empty name if there is none.
    pub(super) fn label(&mut self) -> Result<&'a str> {
        if !self.eat("<<") {
            return Ok("");
        }
        let name = self.name()?;
        self.expect(">>").map(|()| name)
    }

    /// Parses the label that may follow END or END LOOP, and ends the scope.
    pub(super) fn end_label(&mut self, label: Label) -> Result<()> {
        self.leave_scope(label);
        if !self.is_name(self.position) {
            return Ok(());
        }

        let end_label = self.name()?;
        let message = match self.program.names[label].text.as_str() {
            block_label if block_label == end_label => return Ok(()),
            "" => format!("end label \"{end_label}\" specified for unlabeled block"),
            block_label => format!("end label \"{end_label}\" differs from block's label \"{block_label}\""),
        };
        Err(self.error_at(self.position - 1, state::SYNTAX_ERROR, message))
    }

    pub(super) fn block(&mut self, label: &str) -> Result<Block> {
        let label = self.enter_scope(label, NameTarget::Block);
        let mut variables = Vec::new();
        let has_declarations = self.eat("declare");
        while has_declarations && self.peek() != "begin" {
            if self.peek() == "<<" {
                let message = "block label must be placed before DECLARE, not after";
                return Err(self.error_at(self.position, state::SYNTAX_ERROR, message));
            }
            if !self.eat("declare") {
                variables.extend(self.declaration()?);
                self.expect(";")?;
            }
        }

        let line = self.line_of(self.position);
        self.expect("begin")?;
        let body = self.statements()?;
        let exceptions = if self.eat("exception") { Some(self.exception_section()?) } else { None };

        self.expect("end")?;
        self.end_label(label)?;
        Ok(Block { label, line, variables, body, exceptions })
    }

    fn new_name(&mut self) -> Result<&'a str> {
        let name = self.name()?;
        if self.is_declared_here(name) {
            return Err(self.error_near(self.position - 1, "duplicate declaration"));
        }
        if self.program.lookup(self.scope, &[name]).is_some() {
            let message = format!("variable \"{name}\" shadows a previously defined variable");
            self.program.shadowing.push(self.error_at(self.position - 1, state::DUPLICATE_ALIAS, message));
        }
        Ok(name)
    }

    /// Parses one declaration without its semicolon. Returns `None` for an alias.
    fn declaration(&mut self) -> Result<Option<VariableId>> {
        let line = self.line_of(self.position);
        let name = self.new_name()?;

        if self.eat("alias") {
            self.expect("for")?;
            let parts = self.dotted_name(self.position);
            let Some((id, _)) = self.program.lookup(self.scope, &parts) else {
                let message = format!("variable \"{}\" does not exist", parts.join("."));
                let error = self.error_at(self.position, state::UNDEFINED_OBJECT, message);
                return Err(if parts.is_empty() { self.syntax_error() } else { error });
            };
            self.position += 2 * parts.len() - 1;
            self.add_name(name, NameTarget::Variable(id));
            return Ok(None);
        }

        let is_cursor = matches!(self.peek(), "cursor" | "scroll" | "no");
        let id = if is_cursor { self.cursor_declaration(name)? } else { self.variable_declaration(name)? };
        self.program.variables[id].line = line;
        Ok(Some(id))
    }

    fn variable_declaration(&mut self, name: &str) -> Result<VariableId> {
        let is_constant = self.eat("constant");
        let mut data_type = self.data_type(name)?;
        if self.eat("collate") {
            let keyword = self.token(self.position - 1);
            let parts = self.dotted_name(self.position);
            self.position += (2 * parts.len()).checked_sub(1).ok_or_else(|| self.syntax_error())?;
            data_type.collation =
                self.resolver.collation(&parts, data_type).map_err(|error| error.at(keyword.span.start))?;
        }

        let constraint = self.position;
        let is_not_null = self.eat("not");
        if is_not_null {
            self.expect("null")?;
        }
        let has_default = self.eat(":=") || self.eat("=") || self.eat("default");
        let default = if has_default { Some(self.expression(&[";"])?) } else { None };
        if is_not_null && !has_default {
            let message = format!("variable \"{name}\" must have a default value, since it's declared NOT NULL");
            return Err(self.error_at(constraint, state::NULL_VALUE_NOT_ALLOWED, message));
        }

        let id = self.declare(name, data_type);
        let variable = &mut self.program.variables[id];
        variable.is_constant = is_constant;
        variable.is_not_null = is_not_null;
        variable.default = default;
        Ok(id)
    }

    /// Parses SCROLL or NO SCROLL, if either is next.
    pub(super) fn scroll_option(&mut self) -> Result<Option<bool>> {
        if self.eat("no") {
            self.expect("scroll").map(|()| Some(false))
        } else {
            Ok(self.eat("scroll").then_some(true))
        }
    }

    fn cursor_declaration(&mut self, name: &str) -> Result<VariableId> {
        let scroll = self.scroll_option()?;
        self.expect("cursor")?;

        let label = self.enter_scope(name, NameTarget::Block);
        let mut parameters = Vec::new();
        while self.eat(if parameters.is_empty() { "(" } else { "," }) {
            let parameter = self.new_name()?;
            let data_type = self.data_type(parameter)?;
            parameters.push(self.declare(parameter, data_type));
        }
        if !parameters.is_empty() {
            self.expect(")")?;
        }

        if !self.eat("is") {
            self.expect("for")?;
        }
        let query = self.sql_statement(";")?;
        self.leave_scope(label);

        let id = self.declare(name, Type::CURSOR);
        self.program.variables[id].cursor = Some(BoundCursor { query, parameters, scroll });
        Ok(id)
    }

    /// Parses the type of the variable `name`.
    fn data_type(&mut self, name: &str) -> Result<Type> {
        let data_type = match self.percent_type()? {
            Some(element) => self.with_array_bounds(element)?,
            None => self.explicit_type()?,
        };
        self.resolver.check_variable(name, data_type).map(|()| data_type)
    }

    /// Parses `name%TYPE` or `name%ROWTYPE`, if that is next and the name is known.
    fn percent_type(&mut self) -> Result<Option<Type>> {
        let parts = self.dotted_name(self.position);
        let word = self.position + 2 * parts.len();
        if parts.is_empty() || self.keyword(word - 1) != "%" {
            return Ok(None);
        }

        let names = Vec::from_iter(parts.iter().map(|part| (*part).to_owned()));
        let data_type = match (self.keyword(word), self.variable_at(self.position)) {
            ("type", Some((id, _))) => Some(self.program.variables[id].data_type),
            ("type", None) => self.resolver.data_type(&TypeName::Column(names))?,
            ("rowtype", _) => {
                self.position = word;
                self.resolver.data_type(&TypeName::Row(names))?
            }
            _ => None,
        };

        if data_type.is_some() {
            self.position = word + 1;
        }
        Ok(data_type)
    }

    /// Parses the ARRAY or the brackets that may follow `%TYPE` or `%ROWTYPE`. The bounds have no effect.
    fn with_array_bounds(&mut self, element: Type) -> Result<Type> {
        let mut is_array = self.eat("array");
        while self.eat("[") {
            is_array = true;
            self.position += usize::from(self.peek().parse::<u32>().is_ok());
            self.expect("]")?;
        }

        if !is_array {
            return Ok(element);
        }
        self.resolver.array_type(element)
    }

    fn explicit_type(&mut self) -> Result<Type> {
        let start = self.position;
        let mut depth = 0_usize;
        while !BEHIND_TYPE.contains(&self.peek()) && (depth > 0 || !matches!(self.peek(), "," | ")")) {
            match self.peek() {
                _ if self.is_end() => return Err(self.error_near(self.position, "incomplete data type declaration")),
                "(" => depth += 1,
                ")" => depth -= 1,
                _ => {}
            }
            self.position += 1;
        }
        if self.position == start {
            return Err(self.error_near(self.position, "missing data type declaration"));
        }

        let text = self.text(start..self.position);
        let offset = self.token(start).span.start;
        match self.resolver.data_type(&TypeName::Written(text.to_owned())) {
            Ok(data_type) => data_type.ok_or_else(|| self.error_near(start, "syntax error")),
            Err(error) => {
                let position = offset + error.position.unwrap_or(0);
                Err(error.at(position))
            }
        }
    }

    fn exception_section(&mut self) -> Result<ExceptionBlock> {
        let [state, message] = ["sqlstate", "sqlerrm"].map(|name| {
            let id = self.declare(name, Type::TEXT);
            self.program.variables[id].is_constant = true;
            id
        });

        let mut handlers = Vec::new();
        while handlers.is_empty() || self.peek() == "when" {
            self.expect("when")?;
            let mut conditions = self.exception_condition()?;
            while self.eat("or") {
                conditions.extend(self.exception_condition()?);
            }
            self.expect("then")?;
            handlers.push(ExceptionHandler { conditions, body: self.statements()? });
        }
        Ok(ExceptionBlock { state, message, handlers })
    }

    fn exception_condition(&mut self) -> Result<Vec<Option<String>>> {
        Ok(match self.name()? {
            "others" => vec![None],
            "sqlstate" => vec![Some(self.sqlstate()?)],
            name => self.condition_states(name)?.into_iter().map(Some).collect(),
        })
    }

    /// Parses the string behind the keyword SQLSTATE.
    pub(super) fn sqlstate(&mut self) -> Result<String> {
        let token = self.token(self.position);
        if token.kind != TokenKind::String {
            return Err(self.syntax_error());
        }
        if !state::is_valid(&token.text) {
            return Err(self.error_near(self.position, "invalid SQLSTATE code"));
        }
        self.position += 1;
        Ok(token.text.clone())
    }
}
