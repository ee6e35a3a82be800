//! What functions of users ask of the session that runs their statement.

use std::sync::Arc;

use rupg_common::{Error, Result, SqlState};
use rupg_types::Value;

use crate::{
    Facts, Names,
    authority::Authority,
    call_scope::CallScope,
    facts::DateSettings,
    refcursors::SharedCursors,
    statement::{Rows, Statement},
};

/// What all parts of one run share.
pub struct Run {
    /// Values of the parameters.
    pub parameters: Vec<Value>,
    /// Of the session.
    pub facts: Facts,
    /// What functions ask.
    pub host: Box<dyn Host>,
    /// What the statements of [`Statement::before`] have returned, one after another.
    pub written: Vec<Rows>,
}

/// What a statement of a function has done.
#[derive(Debug, Default)]
pub struct Done {
    /// Its rows.
    pub rows: Rows,
    /// How many it read or wrote.
    pub count: u64,
    /// What names mean from now on; `None` when they mean what they did.
    pub names: Option<Arc<Names>>,
}

/// What functions do beyond computing. Called on the thread that runs the statement; may wait.
pub trait Host: Send + Sync {
    /// The session's user and search path as they are now. `None`: there is no session.
    fn authority(&self) -> Option<Arc<dyn Authority>>;
    /// The session's settings as they are now. `None`: those of the run's [`Facts`] hold.
    fn date_settings(&self) -> Option<DateSettings> {
        None
    }
    /// `current_user` as it is now. `None`: that of the run's [`Facts`].
    fn user_name(&self) -> Option<String> {
        self.authority().map(|authority| authority.user_name())
    }
    /// Checks EXECUTE on a function where there is no [`Host::authority`]. 42501.
    fn check_execute(&self, _function: u32) -> Result<()> {
        Ok(())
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
    /// Runs a statement of a function.
    fn execute(&self, statement: Statement, parameters: Vec<Value>, scope: CallScope) -> Result<Done>;
    /// What names mean once they cover a text that EXECUTE may run. `None` when they have covered it before.
    fn names_for(&self, text: &str) -> Result<Option<Arc<Names>>>;
    /// What names mean in the session's catalog as it is now. `None`: there is no session.
    fn current_names(&self) -> Result<Option<Arc<Names>>> {
        Ok(None)
    }
    /// The functions and triggers that the statement runs in.
    fn call_scope(&self) -> CallScope;
    /// The cursors that functions have opened.
    fn cursors(&self) -> SharedCursors;
    /// COMMIT or ROLLBACK in a procedure. Also returns [`Facts::transaction_start`] of the next transaction. 2D000.
    fn end_transaction(&self, commit: bool, chain: bool) -> Result<(Done, i64)>;
    /// Runs one that is neither a query nor a change of rows: CREATE TABLE, SET.
    fn utility(&self, text: &str) -> Result<Done>;
    /// Calls a function that reads or changes the session, with arguments of these types; it gives a value of type `gives`.
    fn call(&self, name: &str, types: &[u32], arguments: &[Value], gives: u32) -> Result<Value>;
    /// A block that catches errors begins.
    fn begin_block(&self) -> Result<()>;
    /// It ends, with what it has written or without.
    fn end_block(&self, keep: bool) -> Result<()>;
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

impl ExpressionHost for NoHost {}

/// The part of [`Host`] that an expression of a table may have outside of a statement. Every other request is 0A000.
pub trait ExpressionHost: Send + Sync {
    /// As [`Host::next_value`].
    fn draw(&self, _schema: &str, _sequence: &str) -> Result<i64> {
        refused("a sequence")
    }
    /// `current_setting`; `None` for a setting that does not exist.
    fn setting(&self, _name: &str) -> Result<Option<String>> {
        refused("the function current_setting")
    }
    /// As [`Host::enter_function`].
    fn push_frame(&self, _settings: &[String], _definer: Option<u32>) {}
    /// As [`Host::leave_function`].
    fn pop_frame(&self) {}
    /// The name of the owner of the innermost SECURITY DEFINER function.
    fn definer(&self) -> Option<String> {
        None
    }
    /// As [`Host::check_execute`].
    fn authorize_call(&self, _function: u32) -> Result<()> {
        Ok(())
    }
}

impl<T: ExpressionHost> Host for T {
    fn authority(&self) -> Option<Arc<dyn Authority>> {
        None
    }
    fn names_for(&self, _: &str) -> Result<Option<Arc<Names>>> {
        Ok(None)
    }
    fn user_name(&self) -> Option<String> {
        self.definer()
    }
    fn check_execute(&self, function: u32) -> Result<()> {
        self.authorize_call(function)
    }
    fn enter_function(&self, settings: &[String], definer: Option<u32>) -> Result<()> {
        self.push_frame(settings, definer);
        Ok(())
    }
    fn leave_function(&self) -> Result<()> {
        self.pop_frame();
        Ok(())
    }
    fn next_value(&self, schema: &str, sequence: &str) -> Result<i64> {
        self.draw(schema, sequence)
    }
    fn current_value(&self, _: Option<(&str, &str)>) -> Result<i64> {
        refused("a sequence")
    }
    fn set_value(&self, _: &str, _: &str, _: i64, _: bool) -> Result<i64> {
        refused("a sequence")
    }
    fn interrupted(&self) -> Result<()> {
        Ok(())
    }
    fn notice(&self, _: Error) {}
    fn call_scope(&self) -> CallScope {
        CallScope::default()
    }
    fn cursors(&self) -> SharedCursors {
        SharedCursors::default()
    }
    fn end_transaction(&self, _: bool, _: bool) -> Result<(Done, i64)> {
        Err(invalid_termination())
    }
    fn execute(&self, _: Statement, _: Vec<Value>, _: CallScope) -> Result<Done> {
        refused("a function that runs statements")
    }
    fn utility(&self, _: &str) -> Result<Done> {
        refused("a function that runs statements")
    }
    fn call(&self, name: &str, _: &[u32], arguments: &[Value], _: u32) -> Result<Value> {
        let ("current_setting", [Value::Text(setting), rest @ ..]) = (name, arguments) else {
            return refused(&format!("the function {name}"));
        };
        let value = self.setting(setting)?.map(Value::Text).or((rest == [Value::Bool(true)]).then_some(Value::Null));
        let message = || format!("unrecognized configuration parameter \"{setting}\"");
        value.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))
    }
    fn begin_block(&self) -> Result<()> {
        Ok(())
    }
    fn end_block(&self, _: bool) -> Result<()> {
        Ok(())
    }
}
