//! The parsed form of a function: its variables, their names, and its statements.

use std::rc::Rc;

use crate::report::{Item, Level, Report, state};

/// The position of a variable in [`Program::variables`].
pub type VariableId = usize;

/// What kind of values a variable holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TypeClass {
    /// Values without named fields, including arrays.
    Scalar,
    /// Rows of a named type.
    Composite,
    /// Any rows. The variable takes the fields of the last row assigned to it.
    Record,
    /// Any values. The hidden variable of a CASE takes the type of its operand.
    Any,
}

/// The data type of a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Type {
    /// `pg_type.oid`.
    pub oid: u32,
    /// The type modifier, or −1.
    pub modifier: i32,
    /// What kind of values the type has.
    pub class: TypeClass,
    /// `pg_collation.oid` of the collation that a declaration has chosen, or 0.
    pub collation: u32,
}

impl Type {
    /// The type `record`.
    pub const RECORD: Type = Type { oid: 2249, modifier: -1, class: TypeClass::Record, collation: 0 };
    pub(crate) const BOOLEAN: Type = Type::scalar(16);
    pub(crate) const INTEGER: Type = Type::scalar(23);
    pub(crate) const TEXT: Type = Type::scalar(25);
    pub(crate) const CURSOR: Type = Type::scalar(1790);

    /// Returns the scalar type with this oid and no modifier.
    pub const fn scalar(oid: u32) -> Type {
        Type { oid, modifier: -1, class: TypeClass::Scalar, collation: 0 }
    }

    /// Returns whether a variable of this type has fields.
    pub fn is_row(self) -> bool {
        matches!(self.class, TypeClass::Composite | TypeClass::Record)
    }
}

/// A parameter or a declared variable.
#[derive(Debug)]
pub struct Variable {
    /// The name for messages.
    pub name: String,
    /// The declared type.
    pub data_type: Type,
    /// The variable is declared NOT NULL.
    pub is_not_null: bool,
    pub(crate) is_constant: bool,
    pub(crate) default: Option<Sql>,
    pub(crate) cursor: Option<BoundCursor>,
    pub(crate) line: u32,
}

impl Variable {
    /// Fails with 22005 if the variable is declared CONSTANT.
    pub fn check_assignable(&self) -> Result<(), Report> {
        if !self.is_constant {
            return Ok(());
        }
        Err(Report::new(state::ERROR_IN_ASSIGNMENT, format!("variable \"{}\" is declared CONSTANT", self.name)))
    }
}

/// The query that a cursor variable is declared with.
#[derive(Debug)]
pub(crate) struct BoundCursor {
    pub query: Sql,
    pub parameters: Vec<VariableId>,
    pub scroll: Option<bool>,
}

/// The names that are visible at one point of a program: the position of the innermost one in `Program::names`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope(pub(crate) Option<usize>);

/// A declared name. Each block and loop begins with an entry for its label, which is empty if it has none.
#[derive(Debug)]
pub(crate) struct NamespaceItem {
    pub text: String,
    pub meaning: NameTarget,
    pub outer: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameTarget {
    Variable(VariableId),
    Block,
    Loop,
}

/// The position of a block's or a loop's entry in `Program::names`.
pub(crate) type Label = usize;

/// The grammar of a piece of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlMode {
    /// A whole statement.
    Statement,
    /// What follows the keyword of a SELECT.
    Expression,
    /// A target, `:=` and an expression.
    Assignment,
}

impl SqlMode {
    /// Returns the line of an error's CONTEXT for a text of this mode.
    pub fn describe(self, text: &str) -> String {
        match self {
            SqlMode::Statement => format!("SQL statement \"{text}\""),
            SqlMode::Expression => format!("PL/pgSQL expression \"{text}\""),
            SqlMode::Assignment => format!("PL/pgSQL assignment \"{text}\""),
        }
    }
}

/// An SQL statement or expression in a program.
#[derive(Clone, Debug)]
pub struct Sql {
    /// A number below [`Program::sql_count`] that is unique in the program.
    pub id: usize,
    /// The source text. An INTO clause is blanked out.
    pub text: Rc<str>,
    /// The grammar of the text.
    pub mode: SqlMode,
    /// The variables that the text can name.
    pub scope: Scope,
    /// The variable, if the text is an expression that consists of its name.
    pub variable: Option<VariableId>,
    /// The byte offset of an assignment's expression, and otherwise 0.
    pub(crate) value_start: usize,
}

impl Sql {
    fn prefix(&self) -> &'static str {
        if self.mode == SqlMode::Statement { "" } else { "SELECT " }
    }

    /// Returns the statement to run: the text itself, or the SELECT that computes the expression.
    pub fn statement(&self) -> String {
        [self.prefix(), &self.text[self.value_start..]].concat()
    }

    /// Converts a byte offset in [`Sql::statement`] to one in [`Sql::text`].
    pub fn offset_in_text(&self, offset: usize) -> usize {
        offset.saturating_sub(self.prefix().len()) + self.value_start
    }
}

/// A variable, or the part of one, that receives a value.
#[derive(Debug)]
pub struct Target {
    /// The variable.
    pub variable: VariableId,
    /// The way from the variable to the part; empty for the whole variable.
    pub path: Vec<Step>,
}

impl Target {
    pub(crate) fn whole_variable(variable: VariableId) -> Self {
        Target { variable, path: Vec::new() }
    }
}

/// One step from a value to a part of it.
#[derive(Debug)]
pub enum Step {
    /// `.name`
    Field(String),
    /// One or more subscripts in a row.
    Subscripts(Vec<Subscript>),
}

/// `[upper]` or `[lower:upper]`. A slice may omit either bound.
#[derive(Debug)]
pub struct Subscript {
    /// The bound before the colon.
    pub lower: Option<Sql>,
    /// The bound behind the colon, or the only one.
    pub upper: Option<Sql>,
    /// The subscript has a colon.
    pub is_slice: bool,
}

/// The variables that receive a row.
#[derive(Debug)]
pub enum Destination {
    /// One variable that has fields.
    Row(VariableId),
    /// One target for each column.
    List(Vec<Target>),
}

/// The direction of FETCH and MOVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// A number of rows ahead.
    Forward,
    /// A number of rows back.
    Backward,
    /// The row with a number, counted from the end if that is negative.
    Absolute,
    /// The row at a distance.
    Relative,
}

/// What a name means that is both a variable and a column (manual, 43.11.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VariableConflict {
    /// The statement fails.
    #[default]
    Error,
    /// The name means the variable.
    UseVariable,
    /// The name means the column.
    UseColumn,
}

impl VariableConflict {
    /// Parses a value of `#variable_conflict` or of the setting `plpgsql.variable_conflict`, given in lower case.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "error" => Some(VariableConflict::Error),
            "use_variable" => Some(VariableConflict::UseVariable),
            "use_column" => Some(VariableConflict::UseColumn),
            _ => None,
        }
    }
}

/// The options that a body can set before its first block.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// `#variable_conflict`.
    pub variable_conflict: VariableConflict,
    /// `#print_strict_params`: an error of INTO STRICT shows the statement's parameters.
    pub prints_strict_parameters: bool,
}

/// A parsed function, procedure or DO block.
#[derive(Debug, Default)]
pub struct Program {
    /// All variables. The parameters come first, in the order of the signature.
    pub variables: Vec<Variable>,
    /// The number of SQL statements and expressions.
    pub sql_count: usize,
    /// The options in effect.
    pub options: Options,
    /// A report for each declaration that hides a variable, for the extra check `shadowed_variables`.
    pub shadowing: Vec<Report>,
    pub(crate) names: Vec<NamespaceItem>,
    pub(crate) body: Block,
    pub(crate) found_variable: VariableId,
    /// The message for reaching the end of the body, if the function must end with RETURN.
    pub(crate) missing_return: Option<&'static str>,
}

impl Program {
    /// Returns the visible names with their positions, innermost first.
    pub(crate) fn visible_names(&self, scope: Scope) -> impl Iterator<Item = (usize, &NamespaceItem)> {
        std::iter::successors(scope.0, |at| self.names[*at].outer.0).map(|at| (at, &self.names[at]))
    }

    /// Finds the variable that a dotted name begins with: `variable` or `label.variable`. Returns it with the number of
    /// parts that name it. Further parts are allowed only behind a variable that has fields.
    pub fn lookup(&self, scope: Scope, parts: &[&str]) -> Option<(VariableId, usize)> {
        let mut qualified = None;
        for (_, name) in self.visible_names(scope) {
            let is_part = |at: usize| parts.get(at) == Some(&name.text.as_str());
            match name.meaning {
                NameTarget::Variable(id) => {
                    let ends_at = |at: usize| parts.len() == at + 1 || self.variables[id].data_type.is_row();
                    if is_part(0) && ends_at(0) {
                        return Some((id, 1));
                    }
                    qualified = qualified.or((is_part(1) && ends_at(1)).then_some((id, 2)));
                }
                _ if qualified.is_some() && is_part(0) => return qualified,
                _ => qualified = None,
            }
        }
        None
    }
}

/// A point of a program, as the CONTEXT of an error shows it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SourcePosition {
    /// The line of the body, from 1; 0 outside of all statements.
    pub line: u32,
    /// What the function is doing, such as `at RAISE`.
    pub activity: &'static str,
}

#[derive(Debug)]
pub(crate) struct Statement {
    pub place: SourcePosition,
    pub kind: StatementKind,
}

#[derive(Debug, Default)]
pub(crate) struct Block {
    pub label: Label,
    /// The line of BEGIN.
    pub line: u32,
    pub variables: Vec<VariableId>,
    pub body: Vec<Statement>,
    pub exceptions: Option<ExceptionBlock>,
}

/// The EXCEPTION clause of a block, with its variables SQLSTATE and SQLERRM.
#[derive(Debug)]
pub(crate) struct ExceptionBlock {
    pub state: VariableId,
    pub message: VariableId,
    pub handlers: Vec<ExceptionHandler>,
}

#[derive(Debug)]
pub(crate) struct ExceptionHandler {
    /// The SQLSTATEs that the handler catches. `None` stands for OTHERS.
    pub conditions: Vec<Option<String>>,
    pub body: Vec<Statement>,
}

/// The arms of IF or CASE.
#[derive(Debug)]
pub(crate) struct Branches {
    pub arms: Vec<(Sql, Vec<Statement>)>,
    pub otherwise: Option<Vec<Statement>>,
}

#[derive(Debug)]
pub(crate) struct Loop {
    pub label: Label,
    pub head: LoopHead,
    pub body: Vec<Statement>,
}

#[derive(Debug)]
pub(crate) enum LoopHead {
    Endless,
    While(Sql),
    Integers(Box<IntegerRange>),
    Rows(Destination, Query),
    Cursor { record: VariableId, cursor: VariableId, arguments: Vec<Sql> },
    Elements { into: Destination, slice: usize, array: Sql },
}

#[derive(Debug)]
pub(crate) struct IntegerRange {
    pub variable: VariableId,
    pub first: Sql,
    pub last: Sql,
    pub step: Option<Sql>,
    pub is_reverse: bool,
}

/// A statement that is written in the body, or computed by EXECUTE.
#[derive(Debug)]
pub(crate) enum Query {
    Static(Sql),
    Dynamic { text: Sql, using: Vec<Sql> },
}

#[derive(Debug)]
pub(crate) struct IntoClause {
    pub destination: Destination,
    pub is_strict: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Raise {
    /// `None` for EXCEPTION.
    pub level: Option<Level>,
    /// The condition's name and its SQLSTATE.
    pub condition: Option<(String, String)>,
    /// The parts of the format between its placeholders; empty without a format.
    pub format: Vec<String>,
    pub arguments: Vec<Sql>,
    /// The options of USING, each with its keyword.
    pub options: Vec<(&'static str, Item, Sql)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Diagnostic {
    RowCount,
    CallStack,
    RoutineOid,
    /// An item of the error that is being handled.
    Stacked(Item),
}

#[derive(Debug)]
pub(crate) struct Fetch {
    pub cursor: VariableId,
    pub direction: Direction,
    /// The distance, unless `expression` computes it.
    pub count: i64,
    pub expression: Option<Sql>,
    /// `None` for MOVE.
    pub into: Option<Destination>,
}

#[derive(Debug)]
pub(crate) enum StatementKind {
    Block(Box<Block>),
    Assign(Target, Sql),
    If(Branches),
    /// The operand with the hidden variable that the arms compare, and the arms.
    Case(Option<(VariableId, Sql)>, Branches),
    Loop(Box<Loop>),
    Exit {
        label: Label,
        continues: bool,
        condition: Option<Sql>,
    },
    Return(Option<Sql>),
    ReturnNext(Option<Sql>),
    ReturnQuery(Query),
    Raise(Box<Raise>),
    Assert(Sql, Option<Sql>),
    Execute(Query, Option<IntoClause>),
    Perform(Sql),
    Call(Sql),
    Do(Sql),
    Diagnostics {
        is_stacked: bool,
        items: Vec<(Target, Diagnostic)>,
    },
    OpenBound {
        cursor: VariableId,
        arguments: Vec<Sql>,
    },
    Open {
        cursor: VariableId,
        scroll: Option<bool>,
        query: Query,
    },
    Fetch(Box<Fetch>),
    Close(VariableId),
    EndTransaction {
        commits: bool,
        chains: bool,
    },
}

impl Statement {
    pub fn new(line: u32, kind: StatementKind) -> Self {
        let activity = match &kind {
            StatementKind::Block(_) => "at statement block",
            StatementKind::Assign(..) => "at assignment",
            StatementKind::If(_) => "at IF",
            StatementKind::Case(..) => "at CASE",
            StatementKind::Loop(repeated) => match repeated.head {
                LoopHead::Endless => "at LOOP",
                LoopHead::While(_) => "at WHILE",
                LoopHead::Integers(_) => "at FOR with integer loop variable",
                LoopHead::Rows(_, Query::Static(_)) => "at FOR over SELECT rows",
                LoopHead::Rows(..) => "at FOR over EXECUTE statement",
                LoopHead::Cursor { .. } => "at FOR over cursor",
                LoopHead::Elements { .. } => "at FOREACH over array",
            },
            StatementKind::Exit { continues: true, .. } => "at CONTINUE",
            StatementKind::Exit { .. } => "at EXIT",
            StatementKind::Return(_) => "at RETURN",
            StatementKind::ReturnNext(_) => "at RETURN NEXT",
            StatementKind::ReturnQuery(_) => "at RETURN QUERY",
            StatementKind::Raise(_) => "at RAISE",
            StatementKind::Assert(..) => "at ASSERT",
            StatementKind::Execute(Query::Static(_), _) => "at SQL statement",
            StatementKind::Execute(..) => "at EXECUTE",
            StatementKind::Perform(_) => "at PERFORM",
            StatementKind::Call(_) => "at CALL",
            StatementKind::Do(_) => "at DO",
            StatementKind::Diagnostics { is_stacked: true, .. } => "at GET STACKED DIAGNOSTICS",
            StatementKind::Diagnostics { .. } => "at GET DIAGNOSTICS",
            StatementKind::OpenBound { .. } | StatementKind::Open { .. } => "at OPEN",
            StatementKind::Fetch(fetch) if fetch.into.is_some() => "at FETCH",
            StatementKind::Fetch(_) => "at MOVE",
            StatementKind::Close(_) => "at CLOSE",
            StatementKind::EndTransaction { commits: true, .. } => "at COMMIT",
            StatementKind::EndTransaction { .. } => "at ROLLBACK",
        };
        Statement { place: SourcePosition { line, activity }, kind }
    }
}
