//! Cancelling a running statement from another task.

use std::{
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
use futures::{
    FutureExt,
    channel::oneshot,
    future::{Either, select},
};
use kv::{
    Clock, Instant,
    waits::{self, WaitEvent},
};
use memory::{Account, ThreadUsage};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::GatewayConfig;

/// Cancels a session's running statement. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CancelToken(Arc<CancelState>);

/// Interrupts a statement on a cancel request, at `statement_timeout`, or at the memory limit.
#[derive(Clone)]
pub struct StatementGuard {
    /// Signals a cancel request or the termination of the session.
    pub cancel: CancelToken,
    /// The clock with which `deadline` is compared.
    pub clock: Arc<dyn Clock>,
    /// The time at which `statement_timeout` expires; `None` if there is no timeout.
    pub deadline: Option<Instant>,
}

impl StatementGuard {
    /// Runs `work` unless it is interrupted. Fails with 57014 on a cancel or timeout, 57P01 on termination, and 53200
    /// at the memory limit. If the statement already uses much memory, `work` may first be delayed until memory is
    /// available.
    pub fn run<T, F>(&self, work: F) -> impl Future<Output = SqlResult<T>> + use<T, F>
    where
        F: Future<Output = SqlResult<T>>,
    {
        self.run_after_memory_wait(self.cancel.memory().is_due(0).then(|| self.await_memory(0)), work)
    }

    /// Waits for `pause`. Fails as [`StatementGuard::run`] does.
    pub fn sleep(&self, pause: Duration) -> impl Future<Output = SqlResult<()>> + use<> {
        self.run(self.clock.sleep(pause).map(Ok))
    }

    /// Awaits an answer of the cluster. Fails on a cancel, a timeout or termination, but only while it has to wait.
    pub async fn wait_for<T, E: Into<SqlError>>(self, answer: impl Future<Output = Result<T, E>>) -> SqlResult<T> {
        let timeout = async {
            match self.deadline {
                Some(deadline) => self.clock.sleep(deadline.since(self.clock.now())).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            answer = answer => answer.map_err(Into::into),
            error = self.cancel.cancelled() => Err(error),
            () = timeout => Err(statement_timeout_error()),
        }
    }

    pub(crate) fn run_after_memory_wait<T, F>(
        &self,
        mut wait: Option<MemoryWait>,
        work: F,
    ) -> impl Future<Output = SqlResult<T>> + use<T, F>
    where
        F: Future<Output = SqlResult<T>>,
    {
        let StatementGuard { cancel, clock, deadline } = self.clone();
        async move {
            let timeout = async {
                match deadline {
                    Some(deadline) => clock.sleep(deadline.since(clock.now())).await,
                    None => std::future::pending().await,
                }
            };

            let mut work = pin!(work);
            let work = std::future::poll_fn(|context| {
                cancel.check()?;
                if let Some(waiting) = &mut wait {
                    std::task::ready!(waiting.as_mut().poll(context))?;
                    wait = None;
                }
                cancel.memory().check(0)?;

                let before = ThreadUsage::now();
                let polled = work.as_mut().poll(context);
                cancel.memory().add_poll(before);
                polled
            });

            tokio::select! {
                biased;
                // Polled first, so that work that is ready at once never registers a waker for interrupts.
                done = work => done,
                error = cancel.cancelled() => Err(error),
                () = timeout => Err(statement_timeout_error()),
            }
        }
    }

    /// Waits until the statement's request for `more` additional bytes of memory is granted.
    pub(crate) fn await_memory(&self, more: usize) -> MemoryWait {
        let StatementGuard { cancel, clock, .. } = self.clone();
        Box::pin(async move {
            let _wait = waits::begin(WaitEvent::Memory);
            while !cancel.memory().request(more, clock.now().0)? {
                clock.sleep(cancel.memory().retry_pause()).await;
            }
            Ok(())
        })
    }
}

pub(crate) type MemoryWait = futures::future::BoxFuture<'static, SqlResult<()>>;

/// Returns the error 57014 of `statement_timeout`.
pub fn statement_timeout_error() -> SqlError {
    sql_error!(QUERY_CANCELED, "canceling statement due to statement timeout")
}

/// Returns the fatal error 25P04 of `transaction_timeout`.
pub fn transaction_timeout_error() -> SqlError {
    SqlError::new(SqlState("25P04"), "terminating connection due to transaction timeout").fatal()
}

#[derive(Debug, Default)]
struct CancelState {
    cancel_requested: AtomicBool,
    termination_error: OnceLock<SqlError>,
    closing: AtomicBool,
    wake: Notify,
    memory: Account,
    /// Set while the timer of `transaction_timeout` runs, with the time at which it expires. Dropping the sender stops it.
    transaction_timer: Mutex<Option<(Instant, oneshot::Sender<()>)>>,
}

impl CancelToken {
    /// Creates the token of a session whose transactions are charged to `memory`.
    pub(crate) fn with_account(memory: Account) -> Self {
        CancelToken(Arc::new(CancelState { memory, ..CancelState::default() }))
    }
    /// Returns whether both are tokens of one session.
    pub(crate) fn is_same(&self, other: &CancelToken) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
    /// Returns the memory account of the session's transaction.
    pub fn memory(&self) -> &Account {
        &self.0.memory
    }
    /// Asks the running statement to end with 57014. Without one it does nothing.
    pub fn cancel(&self) {
        self.0.cancel_requested.store(true, Ordering::Release);
        self.0.wake.notify_waiters();
    }
    /// Asks the session to terminate with this error, and cancels its running statement.
    pub fn terminate(&self, error: SqlError) {
        // Only the first reason is kept.
        let _ = self.0.termination_error.set(error);
        self.cancel();
    }
    /// Terminates the session with 25P04 after `timeout`, unless the timer already runs. `None` stops the timer.
    pub fn set_transaction_timer(&self, timeout: Option<Duration>, config: &GatewayConfig) {
        let mut timer = self.0.transaction_timer.lock();
        match timeout {
            None => *timer = None,
            Some(_) if timer.is_some() => {}
            Some(timeout) => {
                let (sender, stopped) = oneshot::channel::<()>();
                let expired = config.clock.sleep(timeout);
                *timer = Some((config.clock.now() + timeout, sender));

                let cancel = self.clone();
                config.spawn.spawn(Box::pin(async move {
                    if let Either::Right(_) = select(stopped, expired).await {
                        cancel.terminate(transaction_timeout_error());
                    }
                }));
            }
        }
    }
    /// Stops the timer of `transaction_timeout`. Returns when it would have expired, if it was running.
    pub fn stop_transaction_timer(&self) -> Option<Instant> {
        self.0.transaction_timer.lock().take().map(|(deadline, _)| deadline)
    }
    /// Terminates the session with 08006, because its client is gone.
    pub fn lose_client(&self) {
        self.terminate(sql_error!(CONNECTION_FAILURE, "connection to client lost").fatal());
    }
    /// Clears an earlier cancel request at the start of a new statement. A termination stays in effect.
    pub fn reset(&self) {
        self.0.cancel_requested.store(self.0.termination_error.get().is_some(), Ordering::Release);
    }
    /// Marks the session as closing, so that no cancel request, earlier or later, interrupts its cleanup.
    pub fn begin_closing(&self) {
        self.0.closing.store(true, Ordering::Release);
    }
    fn is_requested(&self) -> bool {
        self.0.cancel_requested.load(Ordering::Acquire) && !self.0.closing.load(Ordering::Acquire)
    }
    /// Fails with 57014 if the statement was cancelled, or with 57P01 if the session was terminated.
    pub fn check(&self) -> SqlResult<()> {
        if self.is_requested() { Err(self.error()) } else { Ok(()) }
    }
    /// Fails with the termination error if the session has been asked to terminate.
    pub fn check_terminated(&self) -> SqlResult<()> {
        self.0.termination_error.get().cloned().map_or(Ok(()), Err)
    }

    /// Waits until the running statement is cancelled, and returns the error for the client.
    pub async fn cancelled(&self) -> SqlError {
        self.wait_for(|| self.is_requested()).await;
        self.error()
    }
    /// Waits until the session is asked to terminate, and returns the error for the client.
    pub async fn terminated(&self) -> SqlError {
        self.wait_for(|| self.0.termination_error.get().is_some()).await;
        self.error()
    }
    fn error(&self) -> SqlError {
        self.0.termination_error.get().cloned().unwrap_or_else(SqlError::canceled)
    }
    async fn wait_for(&self, happened: impl Fn() -> bool) {
        loop {
            let mut wake = pin!(self.0.wake.notified());
            // Register before checking the condition, so that a request in between is not missed.
            wake.as_mut().enable();
            if happened() {
                return;
            }
            wake.await;
        }
    }
}
