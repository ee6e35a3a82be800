//! The last defence of the process's memory limit: a transaction that grows while the process is at its limit gets 53200.
//!
//! Operators and caches have shares of their own. Single values, the variables of functions and write buffers have none.
//! An [`Account`] measures these: it adds up what threads allocate and do not free while they work for one transaction.
//! Small transactions never ask for the process's size, so they go on.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use catalog::error::{SqlError, SqlResult, SqlState};

/// A transaction asks for the process's size whenever it has grown by so many bytes.
const STEP_BYTES: i64 = 4 << 20;
/// A buffer that has doubled fills its new half, and is copied at its next doubling. No check sees these three halves become resident.
const UNSEEN_GROWTH: usize = 3;

/// What the process knows of its memory.
pub trait Meter: Send + Sync {
    /// Bytes that this thread has allocated, less those that it has freed.
    fn thread_bytes(&self) -> i64;
    /// Whether `more` bytes would take the process beyond its limit, even after the caches have given their memory back.
    fn lacks(&self, more: usize) -> bool;
}

static METER: OnceLock<&'static dyn Meter> = OnceLock::new();

/// Sets the meter of the process; the first one stays. Without a meter no transaction is refused.
pub fn measure_with(meter: &'static dyn Meter) {
    METER.get_or_init(|| meter);
}

/// See [`Meter::thread_bytes`].
pub fn thread_bytes() -> i64 {
    METER.get().map_or(0, |meter| meter.thread_bytes())
}

/// Runs a computation of `pg` on this thread. 53200 when the computation grows while the process has no room, 57014 once `stopped` is set.
pub fn bounded<T>(stopped: Option<Arc<AtomicBool>>, compute: impl FnOnce() -> pg::Result<T>) -> pg::Result<T> {
    let (account, mut known) = (Account::default(), thread_bytes());
    let check = move |more: usize| {
        let now = thread_bytes();
        let grown = now - std::mem::replace(&mut known, now);
        account.add(grown);
        let more = more.saturating_add(if grown < STEP_BYTES { 0 } else { grown as usize * UNSEEN_GROWTH });
        let is_stopped = stopped.as_ref().is_some_and(|stopped| stopped.load(Ordering::Relaxed));
        if is_stopped { Err(SqlError::canceled()) } else { account.check(more) }.map_err(catalog::error::outside)
    };
    pg::interrupt::checked(check, compute)
}

/// Bytes by which a transaction has grown since its last check.
#[derive(Debug, Default)]
pub struct Account(AtomicI64);

impl Account {
    /// Adds what the transaction has allocated; negative when it has freed more.
    pub fn add(&self, bytes: i64) {
        // Memory that other threads allocated earns no credit. A lost update only delays the next check.
        self.0.store((self.0.load(Ordering::Relaxed) + bytes).max(0), Ordering::Relaxed);
    }

    /// 53200 when the transaction has grown by a step, or is about to take `more` bytes, and the process has no room.
    pub fn check(&self, more: usize) -> SqlResult<()> {
        if self.0.load(Ordering::Relaxed).saturating_add_unsigned(more as u64) < STEP_BYTES {
            return Ok(());
        }
        self.reset();
        match METER.get().is_some_and(|meter| meter.lacks(more)) {
            true => Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .with_detail("The statement needs more memory than this node has left.")
                .with_hint("Work on fewer rows at a time, or start the node with a higher --memory.")),
            false => Ok(()),
        }
    }

    /// [`Account::check`] on a thread that serves one session. Adds what the thread has allocated since its last call.
    pub fn check_thread(&self, more: usize) -> SqlResult<()> {
        thread_local! {
            static KNOWN: std::cell::Cell<i64> = const { std::cell::Cell::new(0) };
        }
        let now = thread_bytes();
        let grown = now - KNOWN.replace(now);
        self.add(grown);
        self.check(more.saturating_add(if grown < STEP_BYTES { 0 } else { grown as usize * UNSEEN_GROWTH }))
    }

    /// The transaction has ended.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}
