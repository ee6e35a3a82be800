//! The interface through which functions call back into the session that runs their statement.

use std::{any::Any, cell::OnceCell, sync::Arc};

use rupg_common::{Error, Result};
use rupg_types::Value;

use crate::{
    catalog::{Catalog, authority::Authority, session_snapshot::ValueSettings},
    functions::call_scope::CallScope,
    parse::cursor::CursorMotion,
    statement::Statement,
};

/// An analysed statement from a function's body. It is valid only while the session's user, search path and catalog
/// ([`Host::authority`]) stay the same.
pub struct NestedStatement {
    /// The analysed statement.
    pub statement: Statement,
    /// The text from which the statement's query id is computed.
    pub text: String,
    /// The statement is that of PL/pgSQL's EXECUTE, whose plan is to suit the values of its parameters.
    pub is_dynamic: bool,
    /// The session's cache of the statement's plans.
    pub plans: OnceCell<Box<dyn Any>>,
}

/// A query that has started and is waiting for its next fetch. The contents are opaque here, and only the session
/// downcasts them.
pub struct SuspendedQuery(pub Box<dyn Any + Send>);

/// The receiver of a statement's rows. It runs while the session is busy, so it must not call the [`Host`].
pub type RowSink<'a> = dyn FnMut(Vec<Value>) -> Result<()> + 'a;

/// Rows of a cursor.
#[derive(Debug, Default)]
pub struct RowBatch {
    /// The values of all columns, row after row.
    pub values: Vec<Value>,
    /// The number of rows.
    pub count: u64,
}

/// A queue of values that spills to disk.
pub trait ValueStore: Send {
    /// Appends a value. Fails with 53100 if the disk is full.
    fn push(&mut self, value: &Value) -> Result<()>;
    /// Returns the oldest value that has not been returned yet.
    fn pop(&mut self) -> Result<Option<Value>>;
}

/// The interface through which user-defined functions run SQL statements in their session, like PostgreSQL's SPI.
pub trait StatementHost {
    /// Returns the session's current catalog.
    fn catalog(&self) -> Result<Arc<dyn Catalog>>;
    /// Returns whether `authority` is the one that [`Host::authority`] returns now. It changes no reference count.
    fn has_authority(&self, authority: &Arc<dyn Authority>) -> bool;
    /// In a `table_rewrite` trigger, returns the catalog that built-in functions describe. It has the new definitions
    /// of the command.
    fn described_catalog(&self) -> Option<Arc<dyn Catalog>>;
    /// Returns whether a statement may still run in the session's current catalog. The first call ties the statement to
    /// that catalog. With `accepts_older`, it stays valid in a later one if nothing that it uses has changed.
    fn is_valid(&self, statement: &NestedStatement, accepts_older: bool) -> Result<bool>;
    /// Takes a statement's table locks. Returns `false` if the catalog has changed, so that the statement must be
    /// analysed again.
    fn lock(&self, statement: &NestedStatement) -> Result<bool>;
    /// Runs a statement whose tables are already locked. Hands its rows to `sink`, and returns the number of rows read
    /// or written. A query stops after `limit` rows.
    fn execute(
        &self,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
        limit: Option<u64>,
        sink: &mut RowSink<'_>,
    ) -> Result<u64>;
    /// Starts a read-only query whose tables are already locked, and takes its snapshot.
    fn start(&self, statement: &NestedStatement, parameters: &[Value], scope: &CallScope) -> Result<SuspendedQuery>;
    /// Returns the next row of a query begun with `start`, or `None` at its end.
    fn resume(&self, query: &mut SuspendedQuery) -> Result<Option<Vec<Value>>>;
    /// Runs an EXPLAIN without parameters, and returns the text of its rows.
    fn explain(&self, text: &str) -> Result<Vec<String>>;
    /// Runs a utility statement, such as DDL. Returns the row count of its command tag.
    fn utility(&self, text: &str) -> Result<u64>;
    /// Returns the text and the parameter types of a prepared statement. Fails with 26000 for an unknown name.
    fn prepared_statement(&self, name: &str) -> Result<(String, Vec<u32>)>;
    /// Creates a store for the values of a set-returning function.
    fn new_store(&self) -> Box<dyn ValueStore>;
    /// Starts a subtransaction for a PL/pgSQL block with an EXCEPTION clause. Returns a handle that identifies it.
    fn begin_subtransaction(&self) -> Result<usize>;
    /// Ends the subtransaction with the handle `mark`, and keeps or undoes its changes.
    fn end_subtransaction(&self, mark: usize, keep: bool) -> Result<()>;
    /// Runs COMMIT or ROLLBACK for a procedure. Fails with 2D000 where that is not allowed.
    fn end_transaction(&self, commit: bool, chain: bool) -> Result<()>;
    /// Returns a setting's name as SHOW spells it in the name of its column.
    fn setting_spelling(&self, name: &str) -> String;
    /// Generates a name for an unnamed cursor.
    fn new_cursor_name(&self) -> String;
    /// Opens a cursor over a statement whose tables are already locked. `scroll` is `None` if neither SCROLL nor NO
    /// SCROLL was given.
    fn open_cursor(
        &self,
        name: &str,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
        scroll: Option<bool>,
    ) -> Result<()>;
    /// Opens the pinned cursor of a FOR loop over a statement whose tables are already locked, and returns its name.
    fn open_loop(&self, statement: &NestedStatement, parameters: &[Value], scope: &CallScope) -> Result<String>;
    /// Returns the statement of a cursor. Fails with 34000 if it does not exist.
    fn cursor_statement(&self, name: &str) -> Result<Arc<dyn AsRef<Statement>>>;
    /// Runs FETCH, or MOVE if `keep_rows` is false, which only counts. Fails with 34000 if the cursor does not exist,
    /// and with 55000 if it cannot move that way.
    fn fetch_cursor(&self, name: &str, motion: CursorMotion, keep_rows: bool) -> Result<RowBatch>;
    /// Replaces `rows` with up to `most` of a cursor's next rows, fewer if they are large, and none at its end. After
    /// an error, `rows` has those before the failing one. Returns `false` if it is certain that no more rows follow.
    fn read_cursor(&self, name: &str, most: u64, rows: &mut RowBatch) -> Result<bool>;
    /// Closes a cursor. Fails with 34000 if it does not exist.
    fn close_cursor(&self, name: &str) -> Result<()>;
    /// Pins or unpins a cursor. The cursor of a running PL/pgSQL FOR loop is pinned, so that it survives a COMMIT
    /// inside the loop.
    fn pin_cursor(&self, name: &str, is_pinned: bool);
}

/// The session services that functions need beyond pure computation. Called on the thread that runs the statement; may
/// block.
pub trait Host {
    /// Returns the interface for running statements. `None` outside a session, where functions cannot use tables.
    fn statements(&self) -> Option<&dyn StatementHost> {
        None
    }
    /// Returns the current transaction's start time, which overrides [`crate::SessionSnapshot::transaction_start`]
    /// because a procedure may have committed since the statement began.
    fn transaction_start(&self) -> Option<i64> {
        None
    }
    /// Tells the session that a function is about to use the thread's generator of random numbers.
    fn note_random_use(&self) {}
    /// Returns the session's current user and search path, or `None` if there is no session.
    fn authority(&self) -> Option<Arc<dyn Authority>>;
    /// Returns the session's current settings for parsing and formatting values. If `None`, the caller uses those in
    /// its [`crate::SessionSnapshot`].
    fn value_settings(&self) -> Option<ValueSettings> {
        None
    }
    /// Returns `current_user`. `None` means that the user in [`crate::SessionSnapshot`] applies.
    fn user_name(&self) -> Option<String> {
        self.authority().map(|authority| authority.user_name())
    }
    /// Called on entry to a function that has settings (`name=value`) or is SECURITY DEFINER. In the latter case
    /// `definer` is the function's oid.
    fn enter_function(&self, settings: &[String], definer: Option<u32>) -> Result<()>;
    /// Called on exit from a function, to undo the matching [`Host::enter_function`].
    fn leave_function(&self) -> Result<()>;
    /// Called before a function, a procedure or a DO block runs, other than as a trigger. Fails with 58030 if the audit
    /// log cannot store the call.
    fn note_call(&self, _function: u32) -> Result<()> {
        Ok(())
    }
    /// Returns whether the running query is a cursor's, names `function`, and was opened by a role that could execute it.
    fn is_call_granted_to_cursor(&self, _function: u32) -> bool {
        false
    }
    /// Called before a trigger or an event trigger runs a user's function. Fails with 42501 if it must not.
    fn check_trigger_call(&self, _function: u32) -> Result<()> {
        Ok(())
    }
    /// Called before the body of a user's function runs. Returns whether `track_functions` counts the call, which then
    /// ends with [`Host::end_tracked_call`].
    fn begin_tracked_call(&self, _is_sql: bool) -> bool {
        false
    }
    /// Counts the innermost tracked call for the function with this oid, which is `None` if the call has failed.
    fn end_tracked_call(&self, _function: Option<u32>) {}
    /// Runs `nextval` on the sequence with this schema and name.
    fn next_value(&self, schema: &str, sequence: &str) -> Result<i64>;
    /// Returns `currval` of the sequence with this schema and name, or `lastval` if `sequence` is `None`.
    fn current_value(&self, sequence: Option<(&str, &str)>) -> Result<i64>;
    /// Runs `setval` on a sequence. If `called` is set, the next `nextval` advances before it returns a value.
    fn set_value(&self, schema: &str, sequence: &str, value: i64, called: bool) -> Result<i64>;
    /// Fails with 57014 if the statement has been cancelled.
    fn interrupted(&self) -> Result<()>;
    /// Sends a notice or warning to the client.
    fn notice(&self, notice: Error);
    /// Fails with 22P05 if the client would get this notice, and its encoding lacks one of the characters.
    fn check_notice(&self, _: &Error) -> Result<()> {
        Ok(())
    }
    /// Fails with 53200 if a value of this many bytes would exceed the memory limit.
    fn reserve(&self, bytes: usize) -> Result<()>;
    /// Returns the context that the statement inherits from the functions and triggers that it runs in.
    fn call_scope(&self) -> &CallScope;
    /// Calls a function that the session implements. `types` are the argument types, and `result_type` is the result
    /// type.
    fn call(&self, name: &str, types: &[u32], arguments: &[Value], result_type: u32) -> Result<Value>;
    /// Calls a function that the session implements and that returns records. Returns the fields of each record.
    fn rows(&self, name: &str, _arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
        unsupported_here(&format!("the function {name}"))
    }
}

/// The name under which [`Host::call`] is asked for the channel at a given place among those on which the session
/// listens. It answers NULL after the last one.
pub const LISTENING_CHANNEL: &str = "listening channel";

/// Implements `pg_listening_channels`.
pub(crate) fn listening_channels(_: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    use rupg_types::oid::{INT4, TEXT};
    let channels = (0..).map(|place| host.call(LISTENING_CHANNEL, &[INT4], &[Value::Int4(place)], TEXT));
    channels.take_while(|channel| !matches!(channel, Ok(Value::Null))).collect()
}

/// Returns the error "invalid transaction termination" (2D000), for a COMMIT or ROLLBACK in a procedure that may not
/// end the transaction.
pub fn invalid_termination() -> Error {
    pg_error!(INVALID_TRANSACTION_TERMINATION, "invalid transaction termination")
}

/// Returns whether an error with this SQLSTATE is caused by the row that a query was computing. Lost connections,
/// conflicts, a lack of resources, cancellations and internal errors are not.
pub fn is_about_row(state: &str) -> bool {
    !["08", "40", "53", "55P03", "57", "58", "XX"].iter().any(|class| state.starts_with(class))
}

/// The host for expressions that are evaluated without a session. Requests that need a session fail with 0A000.
pub struct NoHost;

fn unsupported_here<T>(description: &str) -> Result<T> {
    Err(pg_error!(FEATURE_NOT_SUPPORTED, "{description} in this place is not supported yet"))
}

impl Host for NoHost {
    fn authority(&self) -> Option<Arc<dyn Authority>> {
        None
    }
    fn enter_function(&self, _: &[String], _: Option<u32>) -> Result<()> {
        Ok(())
    }
    fn leave_function(&self) -> Result<()> {
        Ok(())
    }
    fn next_value(&self, _: &str, _: &str) -> Result<i64> {
        unsupported_here("a sequence")
    }
    fn current_value(&self, _: Option<(&str, &str)>) -> Result<i64> {
        unsupported_here("a sequence")
    }
    fn set_value(&self, _: &str, _: &str, _: i64, _: bool) -> Result<i64> {
        unsupported_here("a sequence")
    }
    fn interrupted(&self) -> Result<()> {
        self.reserve(0)
    }
    fn reserve(&self, bytes: usize) -> Result<()> {
        crate::interrupt::check_allocation(bytes)
    }
    fn notice(&self, _: Error) {}
    fn call_scope(&self) -> &CallScope {
        CallScope::top_level()
    }
    fn call(&self, name: &str, _: &[u32], _: &[Value], _: u32) -> Result<Value> {
        unsupported_here(&format!("the function {name}"))
    }
}
