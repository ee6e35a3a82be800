//! The checks and waits of a [`StatementGuard`] that depend on the session's thread.

use std::{pin::pin, task::Poll};

use catalog::error::{SqlError, SqlResult};

use crate::{
    cancel::{MemoryWait, StatementGuard, statement_timeout_error},
    thread,
};

impl StatementGuard {
    /// Blocks the session's thread until `work` completes. Fails if the statement is interrupted, as
    /// [`StatementGuard::run`] does.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> SqlResult<T> {
        let mut work = pin!(work);
        // Set up the timeout lazily: most reads from a leader on this node complete at once and need no timer.
        let mut interrupted = pin!(async { self.run_after_memory_wait(None, std::future::pending()).await });
        thread::block_on(std::future::poll_fn(|context| {
            self.cancel.check()?;
            match work.as_mut().poll(context) {
                Poll::Ready(output) => Poll::Ready(Ok(output)),
                Poll::Pending => interrupted.as_mut().poll(context),
            }
        }))?
    }

    /// Fails with 57014 after a cancel or at the timeout, and with 57P01 on termination. Never blocks.
    pub(crate) fn check_interrupts(&self) -> SqlResult<()> {
        self.cancel.check()?;
        if thread::is_abandoned() {
            return Err(SqlError::terminated());
        }
        if self.deadline.is_some_and(|deadline| self.clock.now() >= deadline) {
            return Err(statement_timeout_error());
        }
        Ok(())
    }

    /// Fails if the statement is interrupted, like [`StatementGuard::run`]. Called by synchronous code that is about to
    /// allocate `more` bytes. Under load it blocks until admission control grants CPU time or memory.
    pub fn check(&self, more: usize) -> SqlResult<()> {
        self.check_interrupts()?;

        if thread::is_slice_over() {
            self.block_on(thread::next_slice())?;
        }

        let account = self.cancel.memory();
        let predicted_bytes = account.add_thread();
        memory::announce(more);
        let more = more.saturating_add(predicted_bytes);
        if account.is_due(more) { self.run_blocking(self.await_memory(more)) } else { Ok(()) }
    }

    /// Blocks the session's thread until `wait` completes. Only a cancel request or the timeout ends it early.
    #[cold]
    fn run_blocking(&self, wait: MemoryWait) -> SqlResult<()> {
        thread::block_on(self.run_after_memory_wait(Some(wait), std::future::ready(Ok(()))))?
    }
}
