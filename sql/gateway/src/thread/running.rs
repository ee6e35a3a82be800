//! The statement that the calling task runs, for the checks that functions make through [`pg::interrupt`].
//!
//! Literals, constant folding, constraints and the expressions of indexes are computed far from their session. So the
//! statement lies in a thread-local variable while its session's future is polled, on whichever thread that is.

use std::{cell::RefCell, future::poll_fn, sync::Arc, time::Duration};

use catalog::error::{SqlResult, outside};
use futures::FutureExt;
use kv::{Clock, Instant};

use crate::{
    cancel::{CancelToken, StatementGuard},
    thread,
};

/// How long a function may keep a thread of the runtime from its other tasks.
const MAX_BLOCKING: Duration = Duration::from_millis(20);

/// The last statement of a session. It is kept between statements, so that the next one clones nothing.
struct Statement {
    guard: StatementGuard,
    is_running: bool,
    /// Since when functions have computed on a thread of the runtime, in this poll.
    blocks_since: Option<Instant>,
}

impl Statement {
    /// Returns true once for each [`MAX_BLOCKING`] of a poll.
    fn has_blocked_for_long(&mut self) -> bool {
        let now = self.guard.clock.now();
        let is_long = now.since(*self.blocks_since.get_or_insert(now)) >= MAX_BLOCKING;
        if is_long {
            self.blocks_since = None;
        }
        is_long
    }
}

thread_local! {
    /// `None` outside of a [`scope`].
    static CURRENT: RefCell<Option<Option<Statement>>> = const { RefCell::new(None) };
}

/// Makes a task's statement the thread's for one poll, and takes it back when dropped, also after a panic.
struct PollScope<'a>(&'a mut Option<Option<Statement>>);

impl PollScope<'_> {
    fn swap(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

impl Drop for PollScope<'_> {
    fn drop(&mut self) {
        self.swap();
    }
}

/// Runs the future of a session, which names its statements with [`begin`].
pub(crate) fn scope<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> {
    let mut statement: Option<Option<Statement>> = Some(None);
    poll_fn(move |context| {
        if let Some(Some(last)) = &mut statement {
            last.blocks_since = None;
        }
        let mut poll_scope = PollScope(&mut statement);
        poll_scope.swap();
        future.poll_unpin(context)
    })
}

/// Lets `cancel` and `deadline` interrupt the functions that the calling task computes, until [`end`].
pub fn begin(cancel: &CancelToken, clock: &Arc<dyn Clock>, deadline: Option<Instant>) {
    CURRENT.with_borrow_mut(|current| match current {
        None => {}
        Some(Some(last)) if last.guard.cancel.is_same(cancel) => {
            last.guard.deadline = deadline;
            last.is_running = true;
        }
        Some(other) => {
            let guard = StatementGuard { cancel: cancel.clone(), clock: Arc::clone(clock), deadline };
            *other = Some(Statement { guard, is_running: true, blocks_since: None });
        }
    });
}

/// Notes that the statement has ended, so that its cancel or its deadline does not fail the session's next message.
pub fn end() {
    CURRENT.with_borrow_mut(|current| {
        if let Some(Some(last)) = current {
            last.is_running = false;
        }
    });
}

/// Connects [`pg::interrupt`] to the statements of this process.
pub(crate) fn install() {
    pg::interrupt::install(|bytes| check(bytes).map_err(outside));
}

/// Fails if the calling task's statement is interrupted, or if there is no room for `bytes` more. Only a session's own
/// thread waits for CPU time and memory.
fn check(bytes: usize) -> SqlResult<()> {
    let last = CURRENT.with_borrow_mut(|current| {
        let last = current.as_mut()?.as_mut()?;
        Some((last.guard.clone(), last.is_running, last.has_blocked_for_long()))
    });
    let Some((guard, is_running, has_blocked_for_long)) = last else { return memory::check_room(bytes) };
    if is_running && thread::is_dedicated() {
        return guard.check(bytes);
    }

    // A key plan computes defaults and constraints on the runtime, which must still accept the request to cancel it.
    if has_blocked_for_long {
        thread::let_runtime_advance(MAX_BLOCKING);
    }
    if is_running {
        guard.check_interrupts()?;
    }
    guard.cancel.memory().check(bytes)?;
    memory::announce(bytes);
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use catalog::error::SqlState;
    use futures::{executor::block_on, future::BoxFuture};

    use super::*;

    pub struct StoppedClock;

    impl kv::MonotonicClock for StoppedClock {
        fn now(&self) -> Instant {
            Instant::default()
        }
    }

    impl Clock for StoppedClock {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            std::future::pending().boxed()
        }
    }

    #[test]
    fn a_cancel_reaches_only_the_running_statement_of_its_own_task() {
        let clock: Arc<dyn Clock> = Arc::new(StoppedClock);
        let cancel = CancelToken::default();
        cancel.cancel();

        let session = async {
            begin(&cancel, &clock, None);
            assert_eq!(check(0).unwrap_err().sqlstate, SqlState::QUERY_CANCELED);
            assert!(scope(async { check(0) }.boxed()).await.is_ok(), "another session");
            end();
            assert!(check(0).is_ok(), "between statements");
            begin(&cancel, &clock, None);
        };
        block_on(scope(session.boxed()));
        assert!(check(0).is_ok(), "after the poll");
    }
}
