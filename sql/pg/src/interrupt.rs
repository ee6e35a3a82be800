//! Checks for a cancel, a timeout and a lack of memory, from anywhere inside of a function.
//!
//! The checks find the running statement by the thread, so code that has no [`Host`](crate::Host) can make them too.
//! They are cheap: [`step`] and [`allocate`] only count, and ask the statement once enough has added up.
//! A check may block until the statement gets CPU time or memory, so make none while you hold a lock.
//!
//! The analyser and the planner copy expressions in hundreds of places, and copies of copies grow exponentially. `Clone`
//! cannot return an error. So inside of [`abortable`], a copy that fails its check unwinds the stack instead.

use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::OnceLock,
};

use rupg_common::{Error, Result};

/// So many steps pass between two checks. A step takes 10 to 1,000 ns.
const STEPS_PER_CHECK: usize = 1 << 14;
/// An allocation counts as one step for so many of its bytes.
const BYTES_PER_STEP: usize = 16;

/// A callback that takes the number of bytes about to be allocated. It fails if the computation was cancelled or would
/// exceed its memory limit.
type InterruptCheck = Box<dyn FnMut(usize) -> Result<()>>;

/// Makes the checks of the statement that the calling thread works for.
static STATEMENT_CHECK: OnceLock<fn(usize) -> Result<()>> = OnceLock::new();

thread_local! {
    /// Takes the place of [`STATEMENT_CHECK`] inside of [`checked`].
    static CHECK: RefCell<Option<InterruptCheck>> = const { RefCell::new(None) };
    static UNCHECKED_STEPS: Cell<usize> = const { Cell::new(0) };
    static FAILED_CHECKS: Cell<u64> = const { Cell::new(0) };
    static MAY_ABORT: Cell<bool> = const { Cell::new(false) };
}

/// Installs the check of the running statement. Only the first call has an effect. Without one, nothing is interrupted.
pub fn install(check: fn(usize) -> Result<()>) {
    STATEMENT_CHECK.get_or_init(|| check);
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

/// Runs `compute`, which no check fails. For reading a stored definition: it was admitted once, and other sessions may
/// get the result from a cache.
pub fn shielded<T>(compute: impl FnOnce() -> T) -> T {
    let _outer = RestoreCheckGuard(CHECK.replace(Some(Box::new(|_| Ok(())))));
    compute()
}

/// Runs `compute`, and also returns whether a check has failed in it. Code that does without a value after any error,
/// as an estimate does, has then given a result that no cache should keep.
pub fn watched<T>(compute: impl FnOnce() -> T) -> (T, bool) {
    let failed_before = FAILED_CHECKS.get();
    let result = compute();
    (result, FAILED_CHECKS.get() != failed_before)
}

/// The payload with which [`allocate_or_abort`] unwinds.
struct Abort(Error);

/// Decides whether [`allocate_or_abort`] has an effect on this thread, until it is dropped.
pub struct AbortScope {
    outer_may_abort: bool,
}

impl AbortScope {
    /// Opens a scope in which nothing aborts. For code that changes what outlives it, such as a user's function.
    #[inline]
    pub fn forbidding() -> Self {
        AbortScope { outer_may_abort: MAY_ABORT.replace(false) }
    }
}

impl Drop for AbortScope {
    #[inline]
    fn drop(&mut self) {
        MAY_ABORT.set(self.outer_may_abort);
    }
}

/// Runs `work`, and ends it with the error of the first [`allocate_or_abort`] that fails. What it has changed may then be
/// half done, so the caller must drop that.
#[inline]
pub fn abortable<T, E: From<Error>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let _scope = AbortScope { outer_may_abort: MAY_ABORT.replace(true) };
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| match payload.downcast::<Abort>() {
        Ok(abort) => Err(abort.0.into()),
        Err(panic) => resume_unwind(panic),
    })
}

/// Like [`allocate`], but a failure unwinds the stack up to [`abortable`]. Outside of that, nothing is checked.
#[inline]
pub fn allocate_or_abort(bytes: usize) {
    if MAY_ABORT.get()
        && let Err(error) = allocate(bytes)
    {
        abort(error);
    }
}

#[cold]
fn abort(error: Error) -> ! {
    // Unlike a panic, this does not call the panic hook.
    resume_unwind(Box::new(Abort(error)))
}

/// Counts `steps` turns of a loop. Fails with 57014 if the statement has been cancelled, and with 53200 if it has grown
/// beyond its memory. That covers a loop that allocates a little in each turn.
#[inline]
pub fn step(steps: usize) -> Result<()> {
    count(steps, 0)
}

/// Counts a pass over `bytes` that allocates nothing. Fails like [`step`].
#[inline]
pub(crate) fn read(bytes: usize) -> Result<()> {
    step(bytes / BYTES_PER_STEP)
}

/// Call it before allocating or copying `bytes` at once. Fails like [`step`], and if there is no room for them.
#[inline]
pub fn allocate(bytes: usize) -> Result<()> {
    count(bytes / BYTES_PER_STEP, bytes)
}

#[inline]
fn count(steps: usize, bytes: usize) -> Result<()> {
    let steps = UNCHECKED_STEPS.get().saturating_add(steps);
    if steps >= STEPS_PER_CHECK {
        return check_allocation(bytes);
    }
    UNCHECKED_STEPS.set(steps);
    Ok(())
}

/// Like [`allocate`], but always asks the statement. After a failure the next step asks again, so a fast path may drop the
/// error and leave the call to a kernel.
#[cold]
pub(crate) fn check_allocation(bytes: usize) -> Result<()> {
    // No node has more, and the accounts compute with signed numbers.
    let bytes = bytes.min(1 << 56);
    let local = CHECK.with_borrow_mut(|check| check.as_mut().map(|check| check(bytes)));
    let outcome = local.unwrap_or_else(|| STATEMENT_CHECK.get().map_or(Ok(()), |check| check(bytes)));

    FAILED_CHECKS.set(FAILED_CHECKS.get() + u64::from(outcome.is_err()));
    UNCHECKED_STEPS.set(if outcome.is_ok() { 0 } else { STEPS_PER_CHECK });
    outcome
}
