//! A session for callers in the same process: administration, tests and the simulator.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::Format,
    user_types::TypeScope,
};
use futures::{FutureExt, future::BoxFuture};
use gateway::{backend::Backend, thread::SessionThread};

use crate::session::{MigratableSession, Session, SqlNode, StatementDescription, Step};

/// A [`Session`] bundled with its [`SessionThread`], so that callers need not manage the thread themselves.
///
/// Dropping the future of an unfinished call ends the session. Later calls then fail with 08003, and dereferencing the
/// `LocalSession` panics.
pub struct LocalSession {
    session: Option<Box<Session>>,
    backend: Arc<Backend>,
    thread: SessionThread,
    types: TypeScope,
}

impl LocalSession {
    pub(crate) fn new(session: Session) -> Self {
        let backend = Arc::clone(session.backend());
        let types = TypeScope::new(backend.database.id);
        LocalSession { session: Some(Box::new(session)), backend, thread: SessionThread::default(), types }
    }

    /// Creates the new copy of a session that moves to `node`; see [`SqlNode::accept_migration`].
    pub async fn accept_migration(node: &Arc<SqlNode>, saved: MigratableSession) -> SqlResult<Self> {
        let types = TypeScope::new(saved.database());
        let mut thread = SessionThread::default();
        let node = Arc::clone(node);
        let accept = async move { node.accept_migration(&saved).await.map(Box::new) };

        let session = thread.run(types.clone().run(accept)).await?;
        Ok(LocalSession { backend: Arc::clone(session.backend()), session: Some(session), thread, types })
    }

    /// Makes the session run only while one of its methods is being polled. On a single-threaded runtime, sessions then
    /// interleave deterministically.
    #[must_use]
    pub fn in_lockstep(self) -> Self {
        LocalSession { thread: SessionThread::in_lockstep(), ..self }
    }

    /// Runs `method`, on a thread if it asks for one. The session moves into the call, and is lost if that is dropped.
    pub(crate) async fn call_session_method<T: Send + 'static>(
        &mut self,
        method: impl FnOnce(&mut Session) -> BoxFuture<'_, SqlResult<T>> + Send + 'static,
    ) -> SqlResult<T> {
        let mut session = self.session.take().ok_or_else(session_ended_error)?;
        let call = async move {
            let result = method(&mut session).await.inspect_err(|error| session.count_error(error));
            (result, session)
        };
        let (result, session) = self.thread.run(self.types().run(call)).await;
        self.session = Some(session);
        result
    }

    /// Returns the state that other sessions can access; see [`Session::backend`].
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Returns the user-defined types that the session sees.
    pub fn types(&self) -> TypeScope {
        self.types.clone()
    }

    /// Returns the sequential round trips of all statements so far; see [`kv::critical_path`].
    pub fn sequential_round_trips(&self) -> u64 {
        self.thread.sequential_round_trips()
    }

    /// Handles a Query message; see [`Session::simple`].
    pub async fn simple(&mut self, sql: &str) -> SqlResult<()> {
        self.types().run(self.session.as_mut().ok_or_else(session_ended_error)?.simple(sql)).await
    }

    /// Handles a Parse message; see [`Session::parse`].
    pub async fn parse(&mut self, name: &str, sql: &str, param_oids: &[u32]) -> SqlResult<()> {
        self.types().run(self.session.as_mut().ok_or_else(session_ended_error)?.parse(name, sql, param_oids)).await
    }

    /// Handles a Bind message; see [`Session::bind`].
    pub async fn bind(
        &mut self,
        portal: &str,
        statement: &str,
        param_formats: &[Format],
        params: Vec<Option<Bytes>>,
        result_formats: &[Format],
    ) -> SqlResult<()> {
        let types = self.types();
        let session = self.session.as_mut().ok_or_else(session_ended_error)?;
        types.run(session.bind(portal, statement, param_formats, params, result_formats)).await
    }

    /// Handles a Describe message for a statement; see [`Session::describe_statement`].
    pub async fn describe_statement(&mut self, name: &str) -> SqlResult<StatementDescription> {
        self.types().run(self.session.as_mut().ok_or_else(session_ended_error)?.describe_statement(name)).await
    }

    /// Handles an Execute message; see [`Session::execute`].
    pub async fn execute(&mut self, portal: &str, max_rows: u32, last: bool) -> SqlResult<()> {
        let portal = portal.to_owned();
        self.call_session_method(move |session| async move { session.execute(&portal, max_rows, last).await }.boxed())
            .await
    }

    /// Returns the next protocol response; see [`Session::next`].
    pub async fn next(&mut self) -> SqlResult<Option<Step>> {
        let mut step = self.call_session_method(|session| session.next()).await?;
        if let Some(Step::Rows(batch)) = &mut step {
            batch.set_type_scope(self.types());
        }
        Ok(step)
    }

    /// Handles a Sync message; see [`Session::sync`].
    pub async fn sync(&mut self) -> SqlResult<()> {
        self.call_session_method(|session| session.sync().boxed()).await
    }

    /// Handles a CopyData message; see [`Session::copy_data`].
    pub async fn copy_data(&mut self, data: Bytes) -> SqlResult<()> {
        self.call_session_method(|session| session.copy_data(data)).await
    }

    /// Handles a CopyDone message; see [`Session::copy_done`].
    pub async fn copy_done(&mut self) -> SqlResult<()> {
        self.call_session_method(|session| session.copy_done()).await
    }

    /// Ends the old copy of a session that has moved; see [`Session::finish_migration`].
    pub async fn finish_migration(self) {
        if let Some(session) = self.session {
            session.finish_migration().await;
        }
    }

    /// Ends the session; see [`Session::close`].
    pub async fn close(&mut self) {
        // Ignore the error: it only means that the session has already ended.
        drop(self.call_session_method(|session| session.close().map(Ok).boxed()).await);
    }
}

fn session_ended_error() -> SqlError {
    SqlError::new(SqlState("08003"), "the session has ended with a call that was dropped").fatal()
}

impl Deref for LocalSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.session.as_ref().expect("no call was dropped")
    }
}

impl DerefMut for LocalSession {
    fn deref_mut(&mut self) -> &mut Session {
        self.session.as_mut().expect("no call was dropped")
    }
}
