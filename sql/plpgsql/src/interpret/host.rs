//! What the interpreter needs from the database.

use std::rc::Rc;

use crate::{
    program::{Destination, Direction, Sql, Target, VariableId},
    report::{ExtraCheck, Level, Report},
};

/// A value that the language itself produces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Constant {
    /// A NULL without a type.
    Null,
    /// A `boolean`.
    Boolean(bool),
    /// An `integer`.
    Integer(i32),
    /// A `bigint`.
    BigInteger(i64),
    /// An `oid`.
    Oid(u32),
    /// A `text`.
    Text(String),
}

/// An SQL statement to run.
#[derive(Debug)]
pub enum Command<'a, V> {
    /// A statement of the body, which may name variables.
    Static(&'a Sql),
    /// The text of an EXECUTE, which may hold several statements, and the values of `$1`, `$2` and so on.
    Dynamic(Rc<str>, Vec<V>),
}

/// The category of a statement that has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandKind {
    /// SELECT, VALUES or TABLE.
    Query,
    /// INSERT, UPDATE, DELETE or MERGE.
    Write,
    /// Any other statement.
    Utility,
}

/// The result of a statement.
#[derive(Debug)]
pub struct Outcome<R> {
    /// The statement's category.
    pub kind: CommandKind,
    /// The number of rows that it has returned or written.
    pub count: u64,
    /// Its first row, or a row of NULLs if it had none. `None` for a statement that returns no rows by its form.
    pub first: Option<R>,
}

/// One call of a function, as the database sees it. The host keeps the variables' values and the function's result.
pub trait Host {
    /// The database's errors.
    type Error: Clone;
    /// A value with its type.
    type Value;
    /// A row with the names and types of its columns.
    type Row;
    /// The remaining rows of a loop.
    type Rows;

    /// Converts a report to an error.
    fn error(report: Report) -> Self::Error;
    /// Converts a report that RAISE has made in the handler of the error `_cause`, whose items it may have copied.
    fn error_in_handler(report: Report, _cause: &Self::Error) -> Self::Error {
        Self::error(report)
    }
    /// Returns the items of an error.
    fn report(error: &Self::Error) -> Report;
    /// Adds a line to the end of an error's CONTEXT.
    fn with_context(error: Self::Error, line: String) -> Self::Error;
    /// Returns the first SQLSTATE of an error condition with this name.
    fn condition_state(name: &str) -> Option<String>;
    /// Converts a constant to a value.
    fn constant(constant: Constant) -> Self::Value;

    /// Fails if the statement has been cancelled or has timed out.
    fn check_interrupts(&self) -> Result<(), Self::Error>;
    /// Returns the oid of the running function; 0 for the code of DO.
    fn routine_oid(&self) -> u32;
    /// Returns the setting `plpgsql.check_asserts`.
    fn checks_assertions(&self) -> bool;
    /// Returns what the extra check with this name does; `None` if it is off.
    fn extra_check(&self, name: &str) -> Option<ExtraCheck>;
    /// Sends a message to the client. Fails if the client's encoding cannot show it.
    fn notify(&self, level: Level, report: Report) -> Result<(), Self::Error>;

    /// Returns a copy of the value of a variable. Fails if there is no memory for it.
    fn read(&self, variable: VariableId) -> Result<Self::Value, Self::Error>;
    /// Sets a variable to a constant of its own type, without any check.
    fn set(&mut self, variable: VariableId, constant: Constant);
    /// Casts a value to the type of `target`, checks its constraints, and stores it.
    fn assign(&mut self, target: &Target, value: Self::Value) -> Result<(), Self::Error>;
    /// Evaluates an expression, and assigns its value.
    fn assign_expression(&mut self, target: &Target, expression: &Sql) -> Result<(), Self::Error>;
    /// Assigns the columns of a row by position. Missing columns count as NULL.
    fn assign_row(&mut self, destination: &Destination, row: Self::Row) -> Result<(), Self::Error>;
    /// Assigns a value that [`Host::elements`] has returned. A list of targets receives its fields.
    fn assign_element(&mut self, destination: &Destination, value: Self::Value) -> Result<(), Self::Error>;

    /// Evaluates an expression. One that has a FROM clause is NULL without a row, and fails with 21000 for several.
    fn evaluate(&mut self, expression: &Sql) -> Result<Self::Value, Self::Error>;
    /// Evaluates a condition, casts its value to `boolean`, and returns whether that is true.
    fn is_true(&mut self, condition: &Sql) -> Result<bool, Self::Error>;
    /// Casts a value to `integer`. `None` is NULL.
    fn integer(&self, value: Self::Value) -> Result<Option<i32>, Self::Error>;
    /// Returns the output form of a value. `None` is NULL.
    fn text(&self, value: &Self::Value) -> Result<Option<String>, Self::Error>;
    /// Splits an array into its elements, or into slices with this many dimensions. Fails with 42804 if the value is no
    /// array or does not suit `destination`.
    fn elements(
        &self,
        array: Self::Value,
        slice: usize,
        destination: &Destination,
    ) -> Result<Vec<Self::Value>, Self::Error>;

    /// Runs a statement. A query that only reads stops after `limit` rows.
    fn execute(
        &mut self,
        command: &Command<'_, Self::Value>,
        limit: Option<u64>,
    ) -> Result<Outcome<Self::Row>, Self::Error>;
    /// Lists the parameters of a statement that has just run, as `name = 'value', …`. `None` if it has none.
    fn describe_parameters(&mut self, command: &Command<'_, Self::Value>) -> Result<Option<String>, Self::Error>;
    /// Runs CALL, and assigns the procedure's output parameters to the variables that were passed for them.
    fn call(&mut self, statement: &Sql) -> Result<(), Self::Error>;

    /// Starts the query of a FOR loop.
    fn open_rows(&mut self, command: &Command<'_, Self::Value>) -> Result<Self::Rows, Self::Error>;
    /// Starts a FOR loop over an open cursor.
    fn cursor_rows(&mut self, cursor: &str) -> Result<Self::Rows, Self::Error>;
    /// Assigns a loop's next row, or returns `false` at the end. If there is no row at all, it assigns NULLs.
    fn next_row(&mut self, rows: &mut Self::Rows, destination: &Destination) -> Result<bool, Self::Error>;
    /// Ends a loop and closes its cursor, also after an error.
    fn close_rows(&mut self, rows: Self::Rows);

    /// Returns whether the session has a cursor with this name.
    fn has_cursor(&self, name: &str) -> bool;
    /// Opens a cursor, and returns its name. Without `name`, one is generated.
    fn open_cursor(
        &mut self,
        name: Option<String>,
        command: &Command<'_, Self::Value>,
        scroll: Option<bool>,
    ) -> Result<String, Self::Error>;
    /// Runs FETCH, or MOVE if there is no destination. Returns the number of rows.
    fn fetch(
        &mut self,
        cursor: &str,
        motion: (Direction, i64),
        destination: Option<&Destination>,
    ) -> Result<u64, Self::Error>;
    /// Closes a cursor.
    fn close_cursor(&mut self, cursor: &str) -> Result<(), Self::Error>;

    /// Checks that RETURN may return a value like this.
    fn check_result(&self, value: &Self::Value) -> Result<(), Self::Error>;
    /// Adds an expression's value to the function's set, or without one the current values of its output parameters.
    fn return_next(&mut self, expression: Option<&Sql>) -> Result<(), Self::Error>;
    /// Adds the rows of a query to the function's set, and returns their number.
    fn return_query(&mut self, command: &Command<'_, Self::Value>) -> Result<u64, Self::Error>;
    /// Ends the call with the value of its RETURN statement, if that has one.
    fn finish(&mut self, value: Option<Self::Value>) -> Result<(), Self::Error>;

    /// Starts the subtransaction of a block with exception handlers, and returns a handle for it.
    fn begin_subtransaction(&mut self) -> Result<usize, Self::Error>;
    /// Ends a subtransaction, and keeps or undoes its changes.
    fn end_subtransaction(&mut self, handle: usize, keeps: bool) -> Result<(), Self::Error>;
    /// Runs COMMIT or ROLLBACK, and starts the next transaction.
    fn end_transaction(&mut self, commits: bool, chains: bool) -> Result<(), Self::Error>;
}
