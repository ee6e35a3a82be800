//! Cancellation and memory checks for expressions that are evaluated without a session.

use std::cell::RefCell;

use rupg_common::Result;

/// A callback that takes the number of bytes about to be allocated. It fails if the computation was cancelled or would
/// exceed its memory limit.
type InterruptCheck = Box<dyn FnMut(usize) -> Result<()>>;

thread_local! {
    static CHECK: RefCell<Option<InterruptCheck>> = const { RefCell::new(None) };
}

/// A guard that holds the thread's previous callback for cancellation and memory checks, and reinstalls it when
/// dropped.
struct RestoreCheckGuard(Option<InterruptCheck>);

impl Drop for RestoreCheckGuard {
    fn drop(&mut self) {
        CHECK.set(self.0.take());
    }
}

/// Runs `compute`, and aborts it on the first error from `check`. `check` is called with the number of bytes that are
/// about to be allocated.
pub fn checked<T>(check: impl FnMut(usize) -> Result<()> + 'static, compute: impl FnOnce() -> Result<T>) -> Result<T> {
    let _outer = RestoreCheckGuard(CHECK.replace(Some(Box::new(check))));
    compute()
}

/// Fails if this thread's computation has been cancelled, or may not allocate `bytes` more bytes. Loops call it with 0
/// to check only for cancellation.
pub(crate) fn check_allocation(bytes: usize) -> Result<()> {
    CHECK.with_borrow_mut(|check| check.as_mut().map_or(Ok(()), |check| check(bytes)))
}
