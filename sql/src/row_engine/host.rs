//! What functions ask of the session while a statement runs on a thread of its own.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use catalog::{
    CatalogSnapshot, Sequence,
    access::SequenceUse,
    error::{Severity, SqlError, SqlResult, outside},
    names,
    system::{functions, table::SystemTable},
    types::{Datum, PgType, values},
};
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use pg::{CallScope, authority::Authority, facts::DateSettings, refcursors::SharedCursors};
use tokio::sync::{mpsc, oneshot};

use super::guards::FunctionAccess;
use crate::{dml::Loads, reader::OpenFills, sequence::Sequences, session::Backend};

/// The session, for one run.
pub struct SessionHost {
    /// The ids of the tables that the statement writes.
    pub written: Vec<u32>,
    /// The catalog as of the session's last answer.
    pub catalog: Mutex<Arc<CatalogSnapshot>>,
    /// The settings as of the session's last answer; `None` before the first.
    pub date_settings: Mutex<Option<DateSettings>>,
    /// What it draws from.
    pub sequences: Arc<Sequences>,
    /// How often the run has called nextval.
    pub draws: AtomicU64,
    /// Whom notices are for.
    pub backend: Arc<Backend>,
    /// The statement was given up.
    pub stopped: Arc<AtomicBool>,
    /// To the session's task, which runs what functions ask for.
    pub ask: mpsc::UnboundedSender<Ask>,
    /// The client's statement.
    pub within: Mutex<Within>,
    /// The cursors of functions.
    pub cursors: SharedCursors,
    /// The statement is CALL or DO outside of a transaction block.
    pub may_commit: bool,
}

/// Where a statement of a function runs.
#[derive(Clone, Debug)]
pub struct Within {
    /// The client's statement. Behind it stand the names that its dynamic statements have needed.
    pub sql: Arc<str>,
    /// How many statements of functions are around it.
    pub depth: usize,
    /// The functions and triggers around it.
    pub scope: CallScope,
    /// One record for each statement around it.
    pub callers: Vec<Arc<FunctionAccess>>,
    /// The unpublished tables of the statements around it.
    pub fills: OpenFills,
    /// The catalog that the names of `sql` were last looked up in. `None` before the statement runs.
    pub catalog: Option<Arc<CatalogSnapshot>>,
}

impl Within {
    /// The client's statement itself.
    pub fn client(sql: &Arc<str>) -> Self {
        Within {
            sql: Arc::clone(sql),
            depth: 0,
            scope: CallScope::default(),
            callers: Vec::new(),
            fills: OpenFills::default(),
            catalog: None,
        }
    }

    /// For a statement inside of this one.
    pub fn deeper(self) -> Self {
        Within { depth: self.depth + 1, ..self }
    }
}

/// For an answer. The catalog and the settings come with it as the session sees them now: the request may have changed them.
pub type Reply<T> = oneshot::Sender<(pg::Result<T>, Arc<CatalogSnapshot>, DateSettings)>;

/// What a function wants of its session.
pub enum Ask {
    /// A statement.
    Execute {
        /// Analysed.
        statement: Box<pg::Statement>,
        /// Its parameters.
        parameters: Vec<pg::Value>,
        /// Around it.
        within: Within,
        /// What it has done.
        reply: Reply<pg::Done>,
    },
    /// A statement that is neither a query nor a change of rows.
    Utility {
        /// Its text.
        text: String,
        /// Around it.
        within: Within,
        /// What it has done.
        reply: Reply<pg::Done>,
    },
    /// The table locks of a dynamic statement, before it is analysed.
    LockTables {
        /// The statement.
        text: String,
        /// Done.
        reply: Reply<()>,
    },
    /// One of PostgreSQL's functions that wait for something.
    Call {
        /// Its name.
        name: String,
        /// The arguments.
        arguments: Vec<Datum>,
        /// The value.
        reply: Reply<Datum>,
    },
    /// A function begins that has settings or a user of its own.
    EnterFunction {
        /// Each as `name=value`.
        settings: Vec<String>,
        /// The oid of the owner of a SECURITY DEFINER function.
        user: Option<u32>,
        /// Done.
        reply: Reply<()>,
    },
    /// That function ends.
    LeaveFunction(Reply<()>),
    /// COMMIT or ROLLBACK in a procedure.
    EndTransaction {
        /// COMMIT.
        commit: bool,
        /// AND CHAIN.
        chain: bool,
        /// Around it.
        within: Within,
        /// With the beginning of the next transaction.
        reply: Reply<(pg::Done, i64)>,
    },
    /// Work that waits for the stores. The session's task polls it.
    Await(BoxFuture<'static, SqlResult<i64>>, Reply<i64>),
    /// A block begins that catches errors.
    BeginBlock(OpenFills, Reply<()>),
    /// It ends.
    EndBlock {
        /// With what it has written.
        keep: bool,
        /// Done.
        reply: Reply<()>,
    },
}

/// Runs what functions ask for.
pub trait Caller: Loads {
    /// Answers, whether or not somebody still waits for it.
    fn answer<'a>(&'a mut self, ask: Ask) -> BoxFuture<'a, ()>;
    /// The cursors that functions have opened.
    fn cursors(&self) -> SharedCursors;
    /// The gateway's statistics.
    fn statistics(&self) -> Arc<crate::statistics::Statistics>;
    /// The rows of a system table about the session; `None` for another table.
    fn system_table(&self, name: &str) -> SqlResult<Option<SystemTable>>;
}

impl SessionHost {
    fn within(&self) -> Within {
        self.within.lock().clone()
    }
    fn wait<T>(&self, ask: impl FnOnce(Reply<T>) -> Ask) -> pg::Result<T> {
        let given_up = || pg::Error::new(pg::SqlState::QUERY_CANCELED, "canceling statement due to user request");
        let (reply, answer) = oneshot::channel();
        self.ask.send(ask(reply)).map_err(|_| given_up())?;
        let (result, catalog, date_settings) = answer.blocking_recv().map_err(|_| given_up())?;
        *self.catalog.lock() = catalog;
        *self.date_settings.lock() = Some(date_settings);
        result
    }
    /// Most values of a sequence are reserved already, and need no change of thread.
    fn drawn(&self, mut work: BoxFuture<'static, SqlResult<i64>>) -> pg::Result<i64> {
        match (&mut work).now_or_never() {
            Some(value) => value.map_err(outside),
            None => self.wait(|reply| Ask::Await(work, reply)),
        }
    }
    fn sequence(&self, schema: &str, name: &str, used: SequenceUse<'_>) -> pg::Result<Sequence> {
        let catalog = self.catalog.lock();
        let sequence = catalog.resolve_sequence(Some(schema), name).map_err(outside)?;
        catalog.check_sequence(sequence, used).map_err(outside)?;
        Ok(Sequence::clone(sequence))
    }
}

impl pg::Host for SessionHost {
    fn authority(&self) -> Option<Arc<dyn Authority>> {
        Some(Arc::<CatalogSnapshot>::clone(&self.catalog.lock()))
    }
    fn date_settings(&self) -> Option<DateSettings> {
        self.date_settings.lock().clone()
    }
    fn enter_function(&self, settings: &[String], definer: Option<u32>) -> pg::Result<()> {
        let catalog = Arc::clone(&self.catalog.lock());
        let gone =
            || pg::Error::new(pg::SqlState::UNDEFINED_FUNCTION, "a function was dropped while the statement ran");
        let function = definer.map(|oid| catalog.securable(oid).ok_or_else(gone)).transpose()?;
        let user = function.map(|function| catalog.protection(&function).owner);
        self.wait(|reply| Ask::EnterFunction { settings: settings.to_vec(), user, reply })
    }
    fn leave_function(&self) -> pg::Result<()> {
        self.wait(Ask::LeaveFunction)
    }
    fn next_value(&self, schema: &str, sequence: &str) -> pg::Result<i64> {
        let sequence = self.sequence(schema, sequence, SequenceUse::Next(&self.written))?;
        let calls = self.draws.fetch_add(1, Ordering::Relaxed);
        let sequences = Arc::clone(&self.sequences);
        self.drawn(async move { sequences.next_of_many(&sequence, calls).await }.boxed())
    }
    fn current_value(&self, sequence: Option<(&str, &str)>) -> pg::Result<i64> {
        let value = match sequence {
            Some((schema, name)) => self.sequences.current(&self.sequence(schema, name, SequenceUse::Current)?),
            None => self.sequences.last(),
        };
        value.map_err(outside)
    }
    fn set_value(&self, schema: &str, sequence: &str, value: i64, called: bool) -> pg::Result<i64> {
        let sequence = self.sequence(schema, sequence, SequenceUse::Set)?;
        let sequences = Arc::clone(&self.sequences);
        self.drawn(async move { sequences.set(&sequence, value, called).await }.boxed())
    }
    fn interrupted(&self) -> pg::Result<()> {
        match self.stopped.load(Ordering::Relaxed) {
            true => Err(pg::Error::new(pg::SqlState::QUERY_CANCELED, "canceling statement due to user request")),
            false => Ok(()),
        }
    }
    fn notice(&self, notice: pg::Error) {
        let severity = match notice.level() {
            Some(pg::Level::Debug) => Severity::Debug,
            Some(pg::Level::Log) => Severity::Log,
            Some(pg::Level::Info) => Severity::Info,
            Some(pg::Level::Notice) => Severity::Notice,
            None if notice.is_notice() => Severity::Notice,
            Some(pg::Level::Warning) | None => Severity::Warning,
        };
        self.backend.notice(SqlError::from(notice).with_severity(severity));
    }
    fn execute(&self, statement: pg::Statement, parameters: Vec<pg::Value>, scope: CallScope) -> pg::Result<pg::Done> {
        let (statement, within) = (Box::new(statement), Within { scope, ..self.within() });
        self.wait(|reply| Ask::Execute { statement, parameters, within, reply })
    }
    fn names_for(&self, text: &str) -> pg::Result<Option<Arc<pg::Names>>> {
        self.wait(|reply| Ask::LockTables { text: text.to_owned(), reply })?;
        let (catalog, mut within) = (Arc::clone(&self.catalog.lock()), self.within.lock());
        let mut needed = names::needed_by(text, &catalog);
        needed.retain(|name| !within.sql.contains(name));
        let before = within.catalog.replace(Arc::clone(&catalog));
        if needed.is_empty() && before.is_some_and(|before| before.version == catalog.version) {
            return Ok(None);
        }
        within.sql = format!("{}\n{}", within.sql, needed.join(" ")).into();
        names::of(&within.sql, &catalog).map(Some).map_err(outside)
    }
    fn current_names(&self) -> pg::Result<Option<Arc<pg::Names>>> {
        let catalog = Arc::clone(&self.catalog.lock());
        names::of(&self.within().sql, &catalog).map(Some).map_err(outside)
    }
    fn call_scope(&self) -> CallScope {
        self.within.lock().scope.clone()
    }
    fn cursors(&self) -> SharedCursors {
        self.cursors.clone()
    }
    fn end_transaction(&self, commit: bool, chain: bool) -> pg::Result<(pg::Done, i64)> {
        if !self.may_commit {
            return Err(pg::host::invalid_termination());
        }
        self.wait(|reply| Ask::EndTransaction { commit, chain, within: self.within(), reply })
    }
    fn utility(&self, text: &str) -> pg::Result<pg::Done> {
        let (text, within) = (text.to_owned(), self.within());
        self.wait(|reply| Ask::Utility { text, within, reply })
    }
    fn call(&self, name: &str, types: &[u32], arguments: &[pg::Value], gives: u32) -> pg::Result<pg::Value> {
        let datum = |(value, oid): (&pg::Value, &u32)| match value {
            pg::Value::Text(text) => Ok(Datum::text(text.as_str())),
            value => values::datum(value.clone(), PgType::from_oid(*oid).unwrap_or(PgType::Unknown).plain()),
        };
        let arguments: Vec<Datum> =
            arguments.iter().zip(types).map(datum).collect::<Result<_, _>>().map_err(outside)?;
        let catalog = Arc::clone(&self.catalog.lock());
        let value = match functions::call(name, &catalog, &arguments) {
            Some(value) => value.map_err(outside)?,
            None => {
                let name = name.to_owned();
                self.wait(|reply| Ask::Call { name, arguments, reply })?
            }
        };
        match PgType::from_oid(gives) {
            Some(PgType::Void) if value.is_null() => Ok(pg::Value::Null),
            Some(PgType::Void) | None => Ok(pg::Value::Text(String::new())),
            Some(gives) => values::value(&value, gives.plain()).map_err(outside),
        }
    }
    fn begin_block(&self) -> pg::Result<()> {
        let fills = self.within.lock().fills.clone();
        self.wait(|reply| Ask::BeginBlock(fills, reply))
    }
    fn end_block(&self, keep: bool) -> pg::Result<()> {
        self.wait(|reply| Ask::EndBlock { keep, reply })
    }
}
