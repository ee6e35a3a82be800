//! The stack of the running functions and their SQL statements, which PG_CONTEXT shows (manual, 43.6.9).
//!
//! A function runs on the thread of its caller, so the stack is thread-local.

use std::{
    cell::{Cell, RefCell},
    marker::PhantomData,
    rc::Rc,
};

use crate::program::{SourcePosition, SqlMode};

thread_local! {
    static STACK: RefCell<Vec<ContextFrame>> = const { RefCell::new(Vec::new()) };
}

enum ContextFrame {
    Function(Rc<ActiveCall>),
    Sql(SqlMode, Rc<str>),
}

/// One running call of a function.
pub(super) struct ActiveCall {
    /// The function's name with the types of its arguments.
    pub name: Rc<str>,
    pub place: Cell<SourcePosition>,
}

impl ActiveCall {
    /// Returns the call's line in the CONTEXT of an error.
    pub fn describe(&self) -> String {
        let SourcePosition { line, activity } = self.place.get();
        let name = &self.name;
        match (line, activity) {
            (_, "") => format!("PL/pgSQL function {name}"),
            (0, _) => format!("PL/pgSQL function {name} {activity}"),
            _ => format!("PL/pgSQL function {name} line {line} {activity}"),
        }
    }
}

/// An entry of the call stack, which is removed when this value is dropped.
pub struct StackEntry(PhantomData<*const ()>);

impl StackEntry {
    /// Records that the innermost function runs an SQL text.
    pub fn sql(mode: SqlMode, text: &Rc<str>) -> Self {
        StackEntry::push(ContextFrame::Sql(mode, Rc::clone(text)))
    }

    pub(super) fn push_function(activation: &Rc<ActiveCall>) -> Self {
        StackEntry::push(ContextFrame::Function(Rc::clone(activation)))
    }

    fn push(entry: ContextFrame) -> Self {
        STACK.with_borrow_mut(|stack| stack.push(entry));
        StackEntry(PhantomData)
    }
}

impl Drop for StackEntry {
    fn drop(&mut self) {
        STACK.with_borrow_mut(Vec::pop);
    }
}

/// Returns the call stack of this thread, with the innermost entry on the first line.
pub fn call_stack() -> String {
    let describe = |entry: &ContextFrame| match entry {
        ContextFrame::Function(activation) => activation.describe(),
        ContextFrame::Sql(mode, text) => mode.describe(text),
    };
    STACK.with_borrow(|stack| Vec::from_iter(stack.iter().rev().map(describe)).join("\n"))
}
