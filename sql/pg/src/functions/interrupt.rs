//! The checks for a cancel and for memory where an expression is computed without a session.

use std::cell::RefCell;

use rupg_common::Result;

/// Decides whether a computation may go on, and take so many bytes more.
type Check = Box<dyn FnMut(usize) -> Result<()>>;

thread_local! {
    static CHECK: RefCell<Option<Check>> = const { RefCell::new(None) };
}

/// Brings the check of the outer computation back, also after a panic.
struct OuterCheck(Option<Check>);

impl Drop for OuterCheck {
    fn drop(&mut self) {
        CHECK.set(self.0.take());
    }
}

/// Runs `compute`, and ends it with the first error of `check`. The argument of `check` is a number of bytes that are about to be allocated.
pub fn checked<T>(check: impl FnMut(usize) -> Result<()> + 'static, compute: impl FnOnce() -> Result<T>) -> Result<T> {
    let _outer = OuterCheck(CHECK.replace(Some(Box::new(check))));
    compute()
}

/// Asks before a large allocation, and with 0 inside of loops.
pub(crate) fn reserve(bytes: usize) -> Result<()> {
    CHECK.with_borrow_mut(|check| check.as_mut().map_or(Ok(()), |check| check(bytes)))
}
