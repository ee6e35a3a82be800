//! The parser: a recursive descent over the tokens of a body, which resolves variables and labels as it goes.
//!
//! It does not parse SQL. An expression or a query extends to the next token outside of brackets that may follow it.

mod control;
mod cursor;
mod declare;
mod raise;
mod sql;
mod statement;
#[cfg(test)]
mod tests;

use std::ops::Range;

use crate::{
    program::{
        Label, NameTarget, NamespaceItem, Options, Program, Scope, Sql, Type, Variable, VariableConflict, VariableId,
    },
    report::{Item, Report, state},
};

type Result<T> = std::result::Result<T, Report>;

/// The deepest nesting of statements. The parser and the interpreter recurse on it.
const MAX_NESTING: usize = 1000;

/// The words that cannot name a variable without quotes.
const RESERVED: [&str; 24] = [
    "all", "begin", "by", "case", "declare", "else", "end", "execute", "for", "foreach", "from", "if", "in", "into",
    "loop", "not", "null", "or", "strict", "then", "to", "using", "when", "while",
];

/// The class of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// A keyword, a name without quotes, or a parameter such as `$1`.
    Word,
    /// A name in double quotes.
    QuotedName,
    /// A string constant.
    String,
    /// A number, an operator or punctuation.
    Symbol,
}

/// A token of SQL's lexer.
#[derive(Clone, Debug)]
pub struct Token {
    /// The token's class.
    pub kind: TokenKind,
    /// A word in lower case, the content of a quoted name or a string, or a symbol as written.
    pub text: String,
    /// The token's bytes in the source.
    pub span: Range<usize>,
}

/// A data type as a declaration names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypeName {
    /// The SQL text of a type.
    Written(String),
    /// `table.column%TYPE`
    Column(Vec<String>),
    /// `table%ROWTYPE`
    Row(Vec<String>),
}

/// What the parser asks about the database and about SQL.
pub trait Resolver {
    /// Looks up a type. Returns `None` for a column that does not exist, and fails for another unknown name. The
    /// position of an error refers to the text of [`TypeName::Written`].
    fn data_type(&self, name: &TypeName) -> std::result::Result<Option<Type>, Report>;
    /// Returns the array type of `element`, with its modifier and collation. An array is its own array type. Fails if
    /// there is none.
    fn array_type(&self, element: Type) -> std::result::Result<Type, Report>;
    /// Fails unless the variable `name` may have this type.
    fn check_variable(&self, name: &str, data_type: Type) -> std::result::Result<(), Report>;
    /// Returns the oid of the collation with this dotted name. Fails if there is none, or if the type has no collations.
    fn collation(&self, name: &[&str], data_type: Type) -> std::result::Result<u32, Report>;
    /// Checks the syntax of an SQL statement. The position of an error refers to `statement`.
    fn check_syntax(&self, statement: &str) -> std::result::Result<(), Report>;
    /// Returns the SQLSTATEs of the errors with this condition name.
    fn condition(&self, name: &str) -> Vec<String>;
}

/// A parameter of a function, or a variable that its caller supplies, such as NEW.
#[derive(Clone, Debug)]
pub struct Parameter {
    /// All names of the variable, such as `$1` and the declared name. Messages show the last one.
    pub names: Vec<String>,
    /// The type, which is not polymorphic.
    pub data_type: Type,
}

/// What a function returns, which decides the forms of RETURN that it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returns {
    /// The value of its RETURN statement.
    Value,
    /// The row of a trigger.
    Trigger,
    /// `void`.
    Void,
    /// Nothing, because it is a procedure without output parameters.
    Nothing,
    /// The values of its output parameters.
    Outputs,
}

/// What the parser knows about a function besides its body.
#[derive(Clone, Debug)]
pub struct Signature {
    /// The function's name, which is the label of its parameters.
    pub name: String,
    /// The parameters. They become the program's first variables.
    pub parameters: Vec<Parameter>,
    /// What the function returns, or what each of its rows is.
    pub returns: Returns,
    /// The function returns a set.
    pub is_set: bool,
    /// The body is parsed by the statement that contains it, CREATE FUNCTION or DO, and not for a call.
    pub is_validated: bool,
    /// The options that apply unless the body sets them.
    pub options: Options,
}

/// Parses a body. `tokens` are those of `source`.
///
/// Fails with 42601 for a syntax error, and with the errors of `resolver`. An error may have a position in `source`.
/// It has a context that names the line, unless it has a position and the body is being validated.
pub fn parse(
    source: &str,
    mut tokens: Vec<Token>,
    signature: &Signature,
    resolver: &dyn Resolver,
) -> std::result::Result<Program, Report> {
    tokens.push(Token { kind: TokenKind::Symbol, text: String::new(), span: source.len()..source.len() });
    let mut parser = Parser {
        source,
        tokens: &tokens,
        position: 0,
        signature,
        resolver,
        program: Program { options: signature.options, ..Program::default() },
        scope: Scope::default(),
        depth: 0,
        line_ends: source.match_indices('\n').map(|(at, _)| at).collect(),
    };

    match parser.parse_function() {
        Ok(()) => Ok(parser.program),
        Err(error) if error.position.is_some() && signature.is_validated => Err(error),
        Err(error) => {
            let line = parser.line_of(parser.position.saturating_sub(1));
            let name = &signature.name;
            Err(error.with(Item::Stack, format!("compilation of PL/pgSQL function \"{name}\" near line {line}")))
        }
    }
}

struct Parser<'a> {
    source: &'a str,
    /// The tokens. The last one is empty, and stands for the end of the source.
    tokens: &'a [Token],
    /// The position of the next token.
    position: usize,
    signature: &'a Signature,
    resolver: &'a dyn Resolver,
    program: Program,
    scope: Scope,
    depth: usize,
    /// The byte offsets of the source's line breaks.
    line_ends: Vec<usize>,
}

impl<'a> Parser<'a> {
    fn parse_function(&mut self) -> Result<()> {
        let signature = self.signature;
        self.enter_scope(&signature.name, NameTarget::Block);
        for parameter in &signature.parameters {
            let id = self.new_variable(parameter.names.last().map_or("", String::as_str), parameter.data_type);
            for name in &parameter.names {
                if self.is_declared_here(name) {
                    let message = format!("parameter name \"{name}\" used more than once");
                    return Err(Report::new(state::INVALID_FUNCTION_DEFINITION, message));
                }
                self.add_name(name, NameTarget::Variable(id));
            }
        }

        self.program.found_variable = self.declare("found", Type::BOOLEAN);
        self.program.missing_return = match signature.returns {
            Returns::Value if !signature.is_set => Some("control reached end of function without RETURN"),
            Returns::Trigger => Some("control reached end of trigger procedure without RETURN"),
            _ => None,
        };

        while self.eat("#") {
            self.parse_compile_option()?;
        }

        let label = self.label()?;
        self.program.body = self.block(label)?;
        self.eat(";");
        if !self.is_end() {
            return Err(self.syntax_error());
        }
        Ok(())
    }

    fn parse_compile_option(&mut self) -> Result<()> {
        if self.eat("variable_conflict") {
            let choice = VariableConflict::named(&self.token(self.position).text).ok_or_else(|| self.syntax_error())?;
            self.program.options.variable_conflict = choice;
            self.position += 1;
        } else if self.eat("print_strict_params") {
            self.program.options.prints_strict_parameters = match self.name()? {
                "on" => true,
                "off" => false,
                other => return Err(Report::new("XX000", format!("unrecognized print_strict_params option {other}"))),
            };
        } else {
            self.expect("option")?;
            self.expect("dump")?;
        }
        Ok(())
    }

    fn token(&self, at: usize) -> &'a Token {
        let tokens = self.tokens;
        &tokens[at.min(tokens.len() - 1)]
    }

    fn is_end(&self) -> bool {
        self.position + 1 >= self.tokens.len()
    }

    /// Returns the text of a keyword or a symbol, and otherwise an empty string. A word behind a dot is no keyword.
    fn keyword(&self, at: usize) -> &'a str {
        let token = self.token(at);
        let before = self.token(at.wrapping_sub(1));
        match token.kind {
            TokenKind::Word if before.kind == TokenKind::Symbol && before.text == "." => "",
            TokenKind::Word | TokenKind::Symbol => &token.text,
            TokenKind::QuotedName | TokenKind::String => "",
        }
    }

    /// Returns the next token, if it is a keyword or a symbol.
    fn peek(&self) -> &'a str {
        self.keyword(self.position)
    }

    fn eat(&mut self, keyword: &str) -> bool {
        let is_next = self.peek() == keyword;
        self.position += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, keyword: &str) -> Result<()> {
        if self.eat(keyword) { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn is_name(&self, at: usize) -> bool {
        let kind = self.token(at).kind;
        kind == TokenKind::QuotedName || (kind == TokenKind::Word && !RESERVED.contains(&self.keyword(at)))
    }

    fn name(&mut self) -> Result<&'a str> {
        if !self.is_name(self.position) {
            return Err(self.syntax_error());
        }
        self.position += 1;
        Ok(&self.token(self.position - 1).text)
    }

    /// Returns the parts of the dotted name that begins at token `at`. A name of n parts has 2n − 1 tokens.
    fn dotted_name(&self, at: usize) -> Vec<&'a str> {
        let next = |at: &usize| (self.keyword(at + 1) == ".").then_some(at + 2);
        let parts = std::iter::successors(Some(at), next).take_while(|at| self.is_name(*at));
        parts.map(|at| self.token(at).text.as_str()).collect()
    }

    /// Returns the variable whose whole name begins at token `at`, and the position behind that name.
    fn variable_at(&self, at: usize) -> Option<(VariableId, usize)> {
        let parts = self.dotted_name(at);
        let (id, used) = self.program.lookup(self.scope, &parts)?;
        (used == parts.len()).then_some((id, at + 2 * used - 1))
    }

    fn text(&self, tokens: Range<usize>) -> &'a str {
        let start = self.token(tokens.start).span.start;
        let end = self.token(tokens.end.wrapping_sub(1)).span.end;
        self.source.get(start..end).unwrap_or_default()
    }

    fn line_of(&self, at: usize) -> u32 {
        let start = self.token(at).span.start;
        u32::try_from(1 + self.line_ends.partition_point(|end| *end < start)).unwrap_or(u32::MAX)
    }

    fn error_at(&self, at: usize, state: &str, message: impl Into<String>) -> Report {
        Report::new(state, message).at(self.token(at).span.start)
    }

    /// Returns the syntax error `message`, completed by the text of token `at`.
    fn error_near(&self, at: usize, message: &str) -> Report {
        let message = match self.text(at..at + 1) {
            "" => format!("{message} at end of input"),
            near => format!("{message} at or near \"{near}\""),
        };
        self.error_at(at, state::SYNTAX_ERROR, message)
    }

    fn syntax_error(&self) -> Report {
        self.error_near(self.position, "syntax error")
    }

    /// Returns the error for a next token that should name a variable.
    fn not_a_variable_error(&self) -> Report {
        match Vec::from_iter(self.dotted_name(self.position).into_iter().take(3)).join(".") {
            name if name.is_empty() => self.syntax_error(),
            name => self.error_at(self.position, state::SYNTAX_ERROR, format!("\"{name}\" is not a known variable")),
        }
    }

    fn add_name(&mut self, text: &str, meaning: NameTarget) {
        self.program.names.push(NamespaceItem { text: text.to_owned(), meaning, outer: self.scope });
        self.scope = Scope(Some(self.program.names.len() - 1));
    }

    /// Begins the scope of a block or a loop.
    fn enter_scope(&mut self, label: &str, meaning: NameTarget) -> Label {
        self.add_name(label, meaning);
        self.program.names.len() - 1
    }

    fn leave_scope(&mut self, label: Label) {
        self.scope = self.program.names[label].outer;
    }

    fn is_declared_here(&self, name: &str) -> bool {
        let visible = self.program.visible_names(self.scope);
        visible
            .take_while(|(_, column)| matches!(column.meaning, NameTarget::Variable(_)))
            .any(|(_, column)| column.text == name)
    }

    /// Adds a variable that no name refers to yet.
    fn new_variable(&mut self, name: &str, data_type: Type) -> VariableId {
        self.program.variables.push(Variable {
            name: name.to_owned(),
            data_type,
            is_not_null: false,
            is_constant: false,
            default: None,
            cursor: None,
            line: 0,
        });
        self.program.variables.len() - 1
    }

    fn declare(&mut self, name: &str, data_type: Type) -> VariableId {
        let id = self.new_variable(name, data_type);
        self.add_name(name, NameTarget::Variable(id));
        id
    }

    /// Parses `keyword expression`, if the keyword is next. The expression extends to one of `ends`.
    fn optional_expression(&mut self, keyword: &str, ends: &[&str]) -> Result<Option<Sql>> {
        if self.eat(keyword) { self.expression(ends).map(Some) } else { Ok(None) }
    }
}
