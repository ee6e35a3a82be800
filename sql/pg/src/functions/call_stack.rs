//! Limits the stack used by nested calls of user-defined functions, like PostgreSQL's `check_stack_depth`.

use std::cell::Cell;

use rupg_common::Result;

use crate::stack::{THREAD_STACK_BYTES, too_deep};

/// The stack space, in bytes, that nested calls of user-defined functions may use. The rest of the thread's stack is for
/// the statement in the innermost function. Like that stack, it is larger in unoptimised code.
const CALL_STACK_BYTES: usize = THREAD_STACK_BYTES / 8;

thread_local! {
    /// The number of running calls, and the stack address at the outermost call.
    static CALLS: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
    static STARTED: Cell<u64> = const { Cell::new(0) };
}

/// Returns how many calls of user-defined functions this thread has started. If the count changes during constant
/// folding, such a function was run, and the plan may depend on the session.
pub fn user_function_calls() -> u64 {
    STARTED.get()
}

/// Counts one running call of a user-defined function, and restores the nesting count when dropped.
pub struct StackGuard {
    outer_state: (usize, usize),
}

impl StackGuard {
    /// Runs `call` as a nested function call. Fails with 54001 if the nested calls already use more than
    /// `CALL_STACK_BYTES` of stack.
    pub fn run<T>(call: impl FnOnce() -> Result<T>) -> Result<T> {
        let _guard = StackGuard::enter()?;
        STARTED.set(STARTED.get() + 1);
        call()
    }

    /// Begins a level of nesting, such as the analysis of a called function's body. Fails like [`StackGuard::run`].
    pub(crate) fn enter() -> Result<StackGuard> {
        let outer = CALLS.get();
        let address = std::ptr::from_ref(std::hint::black_box(&outer)).addr();
        let base = if outer.0 == 0 { address } else { outer.1 };
        if base.abs_diff(address) > CALL_STACK_BYTES {
            return Err(too_deep());
        }
        CALLS.set((outer.0 + 1, base));
        Ok(StackGuard { outer_state: outer })
    }
}

impl Drop for StackGuard {
    fn drop(&mut self) {
        CALLS.set(self.outer_state);
    }
}
