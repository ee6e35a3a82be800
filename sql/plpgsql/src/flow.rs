//! Where the results of a program's SQL texts go, for a host that follows a value through the variables.

use crate::program::{
    Block, Branches, Destination, LoopHead, Program, Query, Sql, Statement, StatementKind, Step, Target, VariableId,
};

/// What receives the result of an SQL text.
#[derive(Clone, Copy, Debug)]
pub enum Receiver<'a> {
    /// A variable, or its field with this name, gets the only column.
    Variable(VariableId, Option<&'a str>),
    /// A variable with fields gets the row.
    Row(VariableId),
    /// Each target gets one column.
    Targets(&'a [Target]),
    /// RETURN or RETURN NEXT gets the only column.
    Result,
    /// The caller, a cursor or a statement of EXECUTE gets the columns as they are.
    Outside,
}

impl Target {
    /// Returns the name of the variable's field that the target is, or is a part of.
    pub fn field(&self) -> Option<&str> {
        if let Some(Step::Field(name)) = self.path.first() { Some(name) } else { None }
    }
}

impl Destination {
    fn receiver(&self) -> Receiver<'_> {
        match self {
            Destination::Row(variable) => Receiver::Row(*variable),
            Destination::List(targets) => Receiver::Targets(targets),
        }
    }
}

impl Program {
    /// Returns each SQL text whose result is kept, with its receiver. Conditions and messages are not among them.
    pub fn flows(&self) -> Vec<(&Sql, Receiver<'_>)> {
        let mut walk = FlowWalk { program: self, flows: Vec::new() };
        for (id, variable) in self.variables.iter().enumerate() {
            walk.flows.extend(variable.default.iter().map(|value| (value, Receiver::Variable(id, None))));
            walk.flows.extend(variable.cursor.iter().map(|cursor| (&cursor.query, Receiver::Outside)));
        }
        walk.add_block(&self.body);
        walk.flows
    }
}

struct FlowWalk<'a> {
    program: &'a Program,
    flows: Vec<(&'a Sql, Receiver<'a>)>,
}

impl<'a> FlowWalk<'a> {
    fn add_block(&mut self, block: &'a Block) {
        self.add_statements(&block.body);
        for handler in block.exceptions.iter().flat_map(|exceptions| &exceptions.handlers) {
            self.add_statements(&handler.body);
        }
    }

    fn add_statements(&mut self, statements: &'a [Statement]) {
        for statement in statements {
            match &statement.kind {
                StatementKind::Block(block) => self.add_block(block),
                StatementKind::Assign(target, value) => {
                    self.flows.push((value, Receiver::Variable(target.variable, target.field())));
                }
                StatementKind::If(branches) | StatementKind::Case(_, branches) => self.add_branches(branches),
                StatementKind::Loop(repeated) => {
                    self.add_loop_head(&repeated.head);
                    self.add_statements(&repeated.body);
                }
                StatementKind::Return(Some(value)) | StatementKind::ReturnNext(Some(value)) => {
                    self.flows.push((value, Receiver::Result));
                }
                StatementKind::ReturnQuery(query) | StatementKind::Open { query, .. } => {
                    self.add_query(query, Some(Receiver::Outside));
                }
                StatementKind::Execute(query, into) => {
                    self.add_query(query, into.as_ref().map(|into| into.destination.receiver()));
                }
                StatementKind::OpenBound { cursor, arguments } => self.add_cursor_arguments(*cursor, arguments),
                _ => {}
            }
        }
    }

    fn add_branches(&mut self, branches: &'a Branches) {
        for statements in branches.arms.iter().map(|(_, statements)| statements).chain(&branches.otherwise) {
            self.add_statements(statements);
        }
    }

    fn add_loop_head(&mut self, head: &'a LoopHead) {
        match head {
            LoopHead::Rows(destination, query) => self.add_query(query, Some(destination.receiver())),
            LoopHead::Cursor { cursor, arguments, .. } => self.add_cursor_arguments(*cursor, arguments),
            LoopHead::Elements { into: Destination::List(targets), array, .. } if targets.len() == 1 => {
                self.flows.push((array, Receiver::Targets(targets)));
            }
            LoopHead::Elements { array, .. } => self.flows.push((array, Receiver::Outside)),
            LoopHead::Endless | LoopHead::While(_) | LoopHead::Integers(_) => {}
        }
    }

    fn add_query(&mut self, query: &'a Query, receiver: Option<Receiver<'a>>) {
        match query {
            Query::Static(sql) => self.flows.extend(receiver.map(|receiver| (sql, receiver))),
            Query::Dynamic { using, .. } => self.flows.extend(using.iter().map(|value| (value, Receiver::Outside))),
        }
    }

    fn add_cursor_arguments(&mut self, cursor: VariableId, arguments: &'a [Sql]) {
        let program = self.program;
        let parameters = program.variables[cursor].cursor.iter().flat_map(|bound| &bound.parameters);
        self.flows.extend(arguments.iter().zip(parameters).map(|(value, id)| (value, Receiver::Variable(*id, None))));
    }
}
