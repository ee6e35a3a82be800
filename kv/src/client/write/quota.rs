//! Limits the bytes that one transaction adds to the stores.
//!
//! Bytes are charged before they leave the client: as spilled writes, as sorted writes, or in a bulk load. Deletes and
//! locks are free. A transaction that commits from its buffer is never charged, because the buffer has its own bound.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Error;

/// The value of [`WriteQuota::max_bytes`] while there is no limit.
const NO_LIMIT: u64 = 0;

/// The bytes of keys and values that a session's current transaction may store, and has stored. The default has no
/// limit.
#[derive(Debug, Default)]
pub struct WriteQuota {
    max_bytes: AtomicU64,
    pub(crate) charged_bytes: AtomicU64,
}

impl WriteQuota {
    /// Removes the limit and all charges.
    pub fn reset(&self) {
        self.max_bytes.store(NO_LIMIT, Ordering::Relaxed);
        self.charged_bytes.store(0, Ordering::Relaxed);
    }

    /// Sets the limit to `bytes`, which must not be zero, unless it has been set higher since the last reset.
    pub fn grant(&self, bytes: u64) {
        debug_assert!(bytes != NO_LIMIT, "a grant sets a limit");
        self.max_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Charges the result of `bytes`, which is only called if there is a limit. Beyond the limit, charges nothing and
    /// fails with [`Error::QuotaExceeded`].
    pub fn charge(&self, bytes: impl FnOnce() -> usize) -> Result<(), Error> {
        let max_bytes = self.max_bytes.load(Ordering::Relaxed);
        if max_bytes == NO_LIMIT {
            return Ok(());
        }

        let bytes = bytes() as u64;
        let grown = |charged: u64| Some(charged + bytes).filter(|total| *total <= max_bytes);
        if self.charged_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, grown).is_err() {
            return Err(Error::QuotaExceeded { max_bytes });
        }
        Ok(())
    }
}
