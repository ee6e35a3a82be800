//! Stops an operation when its caller says so: after a cancel, or when memory runs out.
//!
//! The checks are not in the algorithms, but in what they are made of: reading a position, comparing coordinates,
//! joining boxes. So a new algorithm can be stopped without a line of its own. Most of those steps are closures that a
//! sort or a library calls, and cannot return an error. Therefore a failed check unwinds the stack, up to
//! [`interruptible`]. No operation of this crate holds a lock or changes shared state, so nothing is left half done.
//!
//! | library | how it is stopped |
//! | --- | --- |
//! | `rstar` | it asks our entries for their boxes (`box_tree`) |
//! | `geo`: relations and validity | it computes with our own type of number (`checked_float`) |
//! | `geo`: a point in a ring; `serde_json`, `roxmltree` | one linear pass, which is counted beforehand |
//! | GeographicLib, `proj4rs` | they get one position at a time |
//! | `i_overlay` | it calls nothing of ours, so it gets only a few segments; larger areas go to `arrangement` |

use std::{
    any::Any,
    cell::Cell,
    cmp::Ordering,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

/// So many steps pass between two checks. A step takes from a few nanoseconds to some microseconds.
const STEPS_PER_CHECK: usize = 1 << 12;
/// An allocation counts as one step for so many of its bytes.
const BYTES_PER_STEP: usize = 64;

/// The caller's reason to stop an operation.
pub type Cause = Box<dyn Any + Send>;

/// Decides whether an operation goes on. It gets the number of bytes that the operation is about to allocate.
pub type Check = fn(usize) -> Result<(), Cause>;

/// The payload with which a stopped operation unwinds.
struct Interruption(Cause);

thread_local! {
    static CHECK: Cell<Option<Check>> = const { Cell::new(None) };
    static UNCHECKED_STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Runs operations of this crate, and ends them at the first error of `check`. Outside of it, nothing is checked.
pub fn interruptible<T>(check: Check, work: impl FnOnce() -> T) -> Result<T, Cause> {
    let outer_check = CHECK.replace(Some(check));
    let outcome = catch_unwind(AssertUnwindSafe(work));
    CHECK.set(outer_check);
    outcome.map_err(|payload| match payload.downcast::<Interruption>() {
        Ok(interruption) => interruption.0,
        Err(panic) => resume_unwind(panic),
    })
}

/// Returns `None` if `work` panics. An interruption passes.
pub(crate) fn catch_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Err(payload) if payload.is::<Interruption>() => resume_unwind(payload),
        outcome => outcome.ok(),
    }
}

/// Counts one turn of a loop.
#[inline(always)]
pub fn step() {
    count(1, 0);
}

/// Counts the turns of a loop that cannot count them itself.
#[inline(always)]
pub(crate) fn steps(turns: usize) {
    count(turns, 0);
}

/// Call it before allocating `bytes` at once. Growth in small pieces is found by any check.
#[inline]
pub fn allocate(bytes: usize) {
    count(1 + bytes / BYTES_PER_STEP, bytes);
}

/// Appends to a list whose length nobody knows beforehand.
pub(crate) fn push<T>(items: &mut Vec<T>, item: T) {
    allocate(if items.len() == items.capacity() { 2 * size_of_val(&items[..]) } else { 0 });
    items.push(item);
}

/// Collects items by [`push`], up to the first error.
pub(crate) fn try_collect<T>(items: impl Iterator<Item = crate::Result<T>>) -> crate::Result<Vec<T>> {
    let mut list = Vec::new();
    for item in items {
        push(&mut list, item?);
    }
    Ok(list)
}

#[inline(always)]
fn count(steps: usize, bytes: usize) {
    let steps = UNCHECKED_STEPS.get().wrapping_add(steps);
    UNCHECKED_STEPS.set(steps);
    if steps >= STEPS_PER_CHECK {
        check(bytes);
    }
}

#[cold]
fn check(bytes: usize) {
    UNCHECKED_STEPS.set(0);
    if let Some(Err(cause)) = CHECK.get().map(|check| check(bytes)) {
        // Unlike a panic, this does not call the panic hook.
        resume_unwind(Box::new(Interruption(cause)));
    }
}

/// A total order whose comparisons count as steps, so that a sort by it can be stopped.
pub(crate) trait CountedOrder {
    fn counted_cmp(&self, other: &Self) -> Ordering;
}

impl CountedOrder for f64 {
    #[inline]
    fn counted_cmp(&self, other: &Self) -> Ordering {
        step();
        self.total_cmp(other)
    }
}
