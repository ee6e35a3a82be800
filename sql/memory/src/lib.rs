//! The node's one budget of memory. Whoever grows beyond it waits, or fails with 53200.
//!
//! | memory | counted by | bounded by |
//! |---|---|---|
//! | a transaction: values, variables, write buffers, savepoints | [`Account`] | its group's limit, and the process |
//! | requests, answers and catalogs | [`MemoryCharge`] | its group's limit, and its share of the node |
//! | what a session keeps | [`KeptMemory`], which adds up to a charge | the same |
//! | operators that can spill | [`OperatorMemory`] | their pool, which shrinks with [`operator_headroom`] |
//!
//! All four add up for each resource group ([`GroupMemory`]). An operator is never the reason for 53200.
//!
//! While the process is short of memory, large statements allocate one at a time (`queue`). At its limit, the group
//! that is furthest above its share must give way. That limit applies to the resident memory (`process`), so it also
//! stops what nobody has counted. What was granted and is not yet resident makes others wait (`promises`).

mod account;
mod charge;
mod group;
mod process;
mod promises;
mod queue;
mod session;

use std::{cell::Cell, sync::OnceLock};

use catalog::error::{SqlError, SqlResult, sql_error};

pub use account::{Account, MemoryUse};
pub use charge::{MemoryCharge, are_charges_high, charged_bytes};
pub use group::GroupMemory;
pub use queue::MemoryPressure;
pub use session::{Allocated, GUARANTEED_SESSION_BYTES, KeptMemory, SessionMemory, kept_charge, scope};

/// The process's memory use is measured each time that it may have grown by this many bytes.
const STEP_BYTES: i64 = 4 << 20;
/// Predicts the memory growth until the next check, as a multiple of the growth since the last one. After a buffer has
/// doubled by n bytes, filling it touches those n bytes, and its next doubling copies 2n more.
const UNSEEN_GROWTH: usize = 3;

thread_local! {
    /// The net bytes that this thread has added to any [`OperatorMemory`].
    static OPERATOR_BYTES: Cell<i64> = const { Cell::new(0) };
    /// The largest allocation that this thread has announced since [`Account::add_thread`] last ran on it, in bytes.
    static ANNOUNCED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// This thread's usage when an [`Account`] was last charged for it.
    static CHARGED_USAGE: Cell<ThreadUsage> = const { Cell::new(ThreadUsage { allocated_bytes: 0, of_operators: 0 }) };
}

/// Measures the memory use of the process.
pub trait Meter: Send + Sync {
    /// Returns the process's limit, in bytes.
    fn limit_bytes(&self) -> usize;
    /// Bytes that this thread has allocated, less those that it has freed.
    fn thread_bytes(&self) -> i64;
    /// Whether `more` bytes would take the process beyond its limit, even after the caches have given their memory back.
    fn lacks(&self, more: usize) -> bool;
    /// Returns the memory pressure after allocating `more` bytes, and the bytes that the process uses now, excluding
    /// caches.
    fn pressure(&self, more: usize) -> (MemoryPressure, usize);
    /// Returns the bytes by which the process may grow before operators must spill. Negative if it is past that point.
    fn operator_headroom(&self) -> isize;
    /// Returns freed memory to the OS, so that [`Meter::pressure`] no longer counts it as used.
    fn release_free_pages(&self) {}
    /// Returns to the OS the pages of the calling thread's stack that a deep recursion has left behind.
    fn release_unused_stack(&self) {}
}

static METER: OnceLock<&'static dyn Meter> = OnceLock::new();

/// Installs the meter that measures the process's memory use. Only the first call has an effect. Without a meter, no
/// transaction is refused memory.
pub fn measure_with(meter: &'static dyn Meter) {
    METER.get_or_init(|| meter);
    catalog::memory::install_room_check(charge::check_room_for_catalog);
    pg::install_room_check(|bytes| check_room(bytes).map_err(catalog::error::outside));
}

/// Returns the meter of the process, if one is installed.
pub fn meter() -> Option<&'static dyn Meter> {
    METER.get().copied()
}

/// Returns the net bytes that this thread has allocated ([`Meter::thread_bytes`]), or 0 if no meter is installed.
pub fn thread_bytes() -> i64 {
    METER.get().map_or(0, |meter| meter.thread_bytes())
}

/// Returns [`Meter::operator_headroom`], which is unlimited if no meter is installed.
pub fn operator_headroom() -> isize {
    METER.get().map_or(isize::MAX, |meter| meter.operator_headroom())
}

/// Declares memory of an operator that can spill, so that no [`Account`] is charged for it. The operator must update it
/// on the thread that allocates or frees, before the next check for interrupts.
#[derive(Debug, Default)]
pub struct OperatorMemory(usize);

impl OperatorMemory {
    /// Returns the declared bytes.
    pub fn bytes(&self) -> usize {
        self.0
    }

    /// Declares that the operator now uses `bytes` in total.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.0 {
            let change = bytes.wrapping_sub(std::mem::replace(&mut self.0, bytes));
            OPERATOR_BYTES.set(OPERATOR_BYTES.get().wrapping_add(change as i64));
        }
    }
}

impl Drop for OperatorMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The net bytes that a thread has allocated so far, and how many of them operators have declared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadUsage {
    allocated_bytes: i64,
    of_operators: i64,
}

impl ThreadUsage {
    /// Measures the calling thread.
    pub fn now() -> Self {
        ThreadUsage { allocated_bytes: thread_bytes(), of_operators: OPERATOR_BYTES.get() }
    }

    /// Returns the growth since `before` in bytes, without that of operators. Operators only estimate their memory, so
    /// their share can cancel what was measured, but never adds to it or reverses it.
    pub fn growth_since(self, before: ThreadUsage) -> i64 {
        let all = self.allocated_bytes - before.allocated_bytes;
        all.saturating_sub(self.of_operators.wrapping_sub(before.of_operators)).clamp(all.min(0), all.max(0))
    }
}

/// Runs `compute` on this thread, and checks for memory and cancellation wherever the crate `pg` checks for interrupts.
/// Fails with 53200 if the process would exceed its memory limit, and with 57014 once `is_stopped` holds.
pub fn bounded<T>(is_stopped: impl Fn() -> bool + 'static, compute: impl FnOnce() -> pg::Result<T>) -> pg::Result<T> {
    let account = Account::default();
    let mut usage = ThreadUsage::now();
    let check = move |more: usize| {
        let now = ThreadUsage::now();
        let grown = now.growth_since(std::mem::replace(&mut usage, now));
        account.add(grown);

        let more = more.saturating_add(if grown < STEP_BYTES { 0 } else { grown as usize * UNSEEN_GROWTH });
        let result = if is_stopped() { Err(SqlError::canceled()) } else { account.check(more) };
        result.map_err(catalog::error::outside)
    };
    pg::interrupt::checked(check, compute)
}

/// Fails with 53200 if allocating `bytes` at once would take the process beyond its limit. Never waits for memory.
#[inline]
pub fn check_room(bytes: usize) -> SqlResult<()> {
    if bytes < STEP_BYTES as usize {
        return Ok(());
    }
    Account::default().check(bytes)?;
    announce(bytes);
    Ok(())
}

/// Notes that this thread is about to allocate `bytes` for a value whose size is known. Unlike a buffer that grows, that
/// value predicts no further growth.
#[inline]
pub fn announce(bytes: usize) {
    ANNOUNCED_BYTES.set(ANNOUNCED_BYTES.get().max(bytes));
}

/// Returns the error for a statement that does not fit into the node's memory (53200).
pub fn out_of_memory() -> SqlError {
    sql_error!(OUT_OF_MEMORY, "out of memory")
        .with_detail("The statement needs more memory than this node has left.")
        .with_hint("Work on fewer rows at a time, or start the node with a higher --memory.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_estimate_only_cancels_what_was_measured() {
        let growth = |(allocated, of_operators)| {
            ThreadUsage { allocated_bytes: allocated, of_operators }.growth_since(ThreadUsage::default())
        };
        assert_eq!([(100, 0), (100, 70), (100, 130), (100, -30)].map(growth), [100, 30, 0, 100]);
        assert_eq!([(-100, 0), (-100, -70), (-100, -130), (0, -30)].map(growth), [-100, -30, 0, 0]);
    }
}
