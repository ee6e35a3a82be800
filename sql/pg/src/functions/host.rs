//! What functions of users ask of the session that runs their statement.

use std::{any::Any, cell::OnceCell, sync::Arc};

use rupg_common::{Error, Result, SqlState};
use rupg_types::Value;

use crate::{
    Names,
    catalog::{authority::Authority, facts::ValueSettings},
    functions::call_scope::CallScope,
    parse::cursor::Motion,
    query::statement::{Column, Rows, Statement},
};

/// A statement of a function. It is used only while [`Host::authority`] stays the same.
pub struct NestedStatement {
    /// The analysed statement.
    pub statement: Statement,
    /// The place where the session keeps the statement's plans.
    pub plans: OnceCell<Box<dyn Any>>,
}

/// A query that has started and waits for its next fetch. Only the session knows its type.
pub struct SuspendedQuery(pub Box<dyn Any + Send>);

/// The session's interface for the statements of functions (PostgreSQL's SPI).
pub trait StatementHost {
    /// The present form of `names`, with all that the bodies of its functions and `texts` can name.
    fn routine_names(&self, names: &Names, texts: &[String]) -> Result<Arc<Names>>;
    /// Words that name all that a dynamic statement needs beside tables, for [`StatementHost::routine_names`]. Locks its tables first.
    fn lock_dynamic(&self, text: &str) -> Result<Vec<String>>;
    /// Takes a statement's table locks. `false` if its analysis is out of date then.
    fn lock(&self, statement: &NestedStatement) -> Result<bool>;
    /// Runs a locked statement. Returns its rows, and how many it has read or written. A query stops after `limit` rows.
    fn execute(
        &self,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
        limit: Option<u64>,
    ) -> Result<(Rows, u64)>;
    /// Starts a locked query that writes nothing, and takes its snapshot.
    fn start(&self, statement: &NestedStatement, parameters: &[Value], scope: &CallScope) -> Result<SuspendedQuery>;
    /// Computes the next row of such a query; `None` at its end.
    fn resume(&self, query: &mut SuspendedQuery) -> Result<Option<Vec<Value>>>;
    /// Runs an EXPLAIN without parameters, and returns the text of its rows.
    fn explain(&self, text: &str) -> Result<Vec<String>>;
    /// Runs a statement that is neither a query nor a change of rows. Returns the count of its command tag.
    fn utility(&self, text: &str) -> Result<u64>;
    /// A block that catches errors begins. Returns its mark.
    fn begin_subtransaction(&self) -> Result<usize>;
    /// The block with this mark ends, and keeps or undoes its changes.
    fn end_subtransaction(&self, mark: usize, keep: bool) -> Result<()>;
    /// COMMIT or ROLLBACK in a procedure. 2D000.
    fn end_transaction(&self, commit: bool, chain: bool) -> Result<()>;
    /// The name for a cursor that has none.
    fn new_cursor_name(&self) -> String;
    /// Opens a cursor over a locked statement. `scroll` is `None` without SCROLL and NO SCROLL.
    fn open_cursor(
        &self,
        name: &str,
        statement: &NestedStatement,
        parameters: &[Value],
        scope: &CallScope,
        scroll: Option<bool>,
    ) -> Result<()>;
    /// The columns of a cursor. 34000.
    fn cursor_columns(&self, name: &str) -> Result<Vec<Column>>;
    /// FETCH, or MOVE without `keep_rows`. Returns the rows and their count. 34000, 55000.
    fn fetch_cursor(&self, name: &str, motion: Motion, keep_rows: bool) -> Result<(Rows, u64)>;
    /// CLOSE. 34000.
    fn close_cursor(&self, name: &str) -> Result<()>;
    /// A pinned cursor belongs to a running loop, and outlives the end of its transaction.
    fn pin_cursor(&self, name: &str, is_pinned: bool);
}

/// What functions do beyond computing. Called on the thread that runs the statement; may block.
pub trait Host {
    /// `None` outside of a session, where functions cannot use tables.
    fn statements(&self) -> Option<&dyn StatementHost> {
        None
    }
    /// [`crate::Facts::transaction_start`], if a procedure may have ended the statement's first transaction.
    fn transaction_start(&self) -> Option<i64> {
        None
    }
    /// The session's user and search path as they are now. `None`: there is no session.
    fn authority(&self) -> Option<Arc<dyn Authority>>;
    /// The session's settings as they are now. `None`: those of the run's [`crate::Facts`] hold.
    fn value_settings(&self) -> Option<ValueSettings> {
        None
    }
    /// `current_user` as it is now. `None`: that of the run's [`crate::Facts`].
    fn user_name(&self) -> Option<String> {
        self.authority().map(|authority| authority.user_name())
    }
    /// A function begins that has settings (`name=value`) or is SECURITY DEFINER. `definer` is then the function's oid.
    fn enter_function(&self, settings: &[String], definer: Option<u32>) -> Result<()>;
    /// The function of the last [`Host::enter_function`] has ended.
    fn leave_function(&self) -> Result<()>;
    /// nextval of the sequence with this schema and name.
    fn next_value(&self, schema: &str, sequence: &str) -> Result<i64>;
    /// currval of it; of the session's last one without a name.
    fn current_value(&self, sequence: Option<(&str, &str)>) -> Result<i64>;
    /// setval; `called`: the next value is another one.
    fn set_value(&self, schema: &str, sequence: &str, value: i64, called: bool) -> Result<i64>;
    /// 57014 when the statement was cancelled.
    fn interrupted(&self) -> Result<()>;
    /// A notice or warning for the client.
    fn notice(&self, notice: Error);
    /// 53200 if there is no room for a value of so many bytes.
    fn reserve(&self, bytes: usize) -> Result<()>;
    /// The functions and triggers that the statement runs in.
    fn call_scope(&self) -> &CallScope;
    /// Calls a function that reads or changes the session, with arguments of these types; it gives a value of type `gives`.
    fn call(&self, name: &str, types: &[u32], arguments: &[Value], gives: u32) -> Result<Value>;
}

/// 2D000: COMMIT or ROLLBACK where the transaction is not the procedure's own.
pub fn invalid_termination() -> Error {
    Error::new(SqlState::INVALID_TRANSACTION_TERMINATION, "invalid transaction termination")
}

/// For expressions that only compute: every request is 0A000.
pub struct NoHost;

fn refused<T>(what: &str) -> Result<T> {
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{what} in this place is not supported yet")))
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
        refused("a sequence")
    }
    fn current_value(&self, _: Option<(&str, &str)>) -> Result<i64> {
        refused("a sequence")
    }
    fn set_value(&self, _: &str, _: &str, _: i64, _: bool) -> Result<i64> {
        refused("a sequence")
    }
    fn interrupted(&self) -> Result<()> {
        self.reserve(0)
    }
    fn reserve(&self, bytes: usize) -> Result<()> {
        crate::functions::interrupt::reserve(bytes)
    }
    fn notice(&self, _: Error) {}
    fn call_scope(&self) -> &CallScope {
        CallScope::top_level()
    }
    fn call(&self, name: &str, _: &[u32], _: &[Value], _: u32) -> Result<Value> {
        refused(&format!("the function {name}"))
    }
}
