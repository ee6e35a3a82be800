//! A session for callers in the same process: administration, tests and the simulator.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::Format,
};
use futures::{FutureExt, future::BoxFuture};

use super::{Session, Step};
use crate::{backend::Backend, thread::SessionThread};

/// A [`Session`] with its [`SessionThread`]. Each call that may run a statement lends the session to that thread.
///
/// Dropping a pending call ends the session. Later calls answer 08003, and a dereference panics.
pub struct LocalSession {
    session: Option<Box<Session>>,
    backend: Arc<Backend>,
    thread: SessionThread,
}

impl LocalSession {
    pub(super) fn new(session: Session) -> Self {
        let backend = Arc::clone(session.backend());
        LocalSession { session: Some(Box::new(session)), backend, thread: SessionThread::default() }
    }

    /// Lets the session run only while its call is polled. On a runtime with one thread, sessions then interleave in a fixed order.
    #[must_use]
    pub fn in_lockstep(self) -> Self {
        LocalSession { thread: SessionThread::in_lockstep(), ..self }
    }

    async fn call<T: Send + 'static>(
        &mut self,
        method: impl FnOnce(&mut Session) -> BoxFuture<'_, SqlResult<T>> + Send + 'static,
    ) -> SqlResult<T> {
        let mut session = self.session.take().ok_or_else(ended)?;
        let (result, session) = self
            .thread
            .run(async move {
                let result = method(&mut session).await;
                (result, session)
            })
            .await;
        self.session = Some(session);
        result
    }

    /// See [`Session::backend`].
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// See [`Session::simple`].
    pub async fn simple(&mut self, sql: &str) -> SqlResult<()> {
        self.session.as_mut().ok_or_else(ended)?.simple(sql).await
    }

    /// See [`Session::parse`].
    pub async fn parse(&mut self, name: &str, sql: &str, param_oids: &[u32]) -> SqlResult<()> {
        self.session.as_mut().ok_or_else(ended)?.parse(name, sql, param_oids).await
    }

    /// See [`Session::bind`].
    pub async fn bind(
        &mut self,
        portal: &str,
        statement: &str,
        param_formats: &[Format],
        params: Vec<Option<Bytes>>,
        result_formats: &[Format],
    ) -> SqlResult<()> {
        self.session.as_mut().ok_or_else(ended)?.bind(portal, statement, param_formats, params, result_formats).await
    }

    /// See [`Session::execute`].
    pub async fn execute(&mut self, portal: &str, max_rows: u32, last: bool) -> SqlResult<()> {
        let portal = portal.to_owned();
        self.call(move |session| async move { session.execute(&portal, max_rows, last).await }.boxed()).await
    }

    /// See [`Session::next`].
    pub async fn next(&mut self) -> SqlResult<Option<Step>> {
        self.call(|session| session.next().boxed()).await
    }

    /// See [`Session::sync`].
    pub async fn sync(&mut self) -> SqlResult<()> {
        self.call(|session| session.sync().boxed()).await
    }

    /// See [`Session::copy_data`].
    pub async fn copy_data(&mut self, data: Bytes) -> SqlResult<()> {
        self.call(|session| session.copy_data(data)).await
    }

    /// See [`Session::copy_done`].
    pub async fn copy_done(&mut self) -> SqlResult<()> {
        self.call(|session| session.copy_done()).await
    }

    /// See [`Session::close`].
    pub async fn close(&mut self) {
        // Ignore the error: it only means that the session has already ended.
        drop(self.call(|session| session.close().map(Ok).boxed()).await);
    }
}

fn ended() -> SqlError {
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
