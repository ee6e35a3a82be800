//! Ends a computation from inside the engine's loops, after a cancel or when memory runs out.
//!
//! The engine asks for interrupts only in recursive queries and in PL/pgSQL. But it asks its session for the catalog at every function call.
//! That question cannot fail, so a check that fails there unwinds the stack up to [`checked`]. No panic message is printed.

use std::{
    cell::RefCell,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use rupg_common::{Error, Result};

/// Decides whether a computation may go on, and take so many bytes more.
type Check = Box<dyn FnMut(usize) -> Result<()>>;

thread_local! {
    static CHECK: RefCell<Option<Check>> = const { RefCell::new(None) };
}

/// Runs `compute`, and ends it with the first error of `check`. The argument of `check` is a number of bytes that are about to be allocated.
pub fn checked<T>(check: impl FnMut(usize) -> Result<()> + 'static, compute: impl FnOnce() -> Result<T>) -> Result<T> {
    let outer = CHECK.replace(Some(Box::new(check)));
    let computed = catch_unwind(AssertUnwindSafe(compute));
    CHECK.set(outer);
    computed.unwrap_or_else(|payload| match payload.downcast::<Error>() {
        Ok(error) => Err(*error),
        Err(panic) => resume_unwind(panic),
    })
}

/// Asks before a large allocation.
pub(crate) fn reserve(bytes: usize) -> Result<()> {
    CHECK.with_borrow_mut(|check| check.as_mut().map_or(Ok(()), |check| check(bytes)))
}

/// Returns only if the computation may go on.
pub(crate) fn poll() {
    if let Err(error) = reserve(0) {
        resume_unwind(Box::new(error));
    }
}
