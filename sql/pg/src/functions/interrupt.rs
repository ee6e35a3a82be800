//! Cancellation and memory checks for expressions that are evaluated without a session.

use std::cell::RefCell;

use rupg_common::Result;

/// A callback that fails if the computation must stop, or may not allocate this many more bytes.
type Check = Box<dyn FnMut(usize) -> Result<()>>;

thread_local! {
    static CHECK: RefCell<Option<Check>> = const { RefCell::new(None) };
}

/// A guard that restores the enclosing computation's cancellation and memory check, also after a panic.
struct OuterCheck(Option<Check>);

impl Drop for OuterCheck {
    fn drop(&mut self) {
        CHECK.set(self.0.take());
    }
}

/// Runs `compute`, and aborts it on the first error from `check`. `check` is called with the number of bytes that are
/// about to be allocated.
pub fn checked<T>(check: impl FnMut(usize) -> Result<()> + 'static, compute: impl FnOnce() -> Result<T>) -> Result<T> {
    let _outer = OuterCheck(CHECK.replace(Some(Box::new(check))));
    compute()
}

/// Runs this thread's cancellation and memory check. Called before a large allocation, and with 0 inside loops.
pub(crate) fn reserve(bytes: usize) -> Result<()> {
    CHECK.with_borrow_mut(|check| check.as_mut().map_or(Ok(()), |check| check(bytes)))
}
