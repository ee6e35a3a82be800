//! Limits the bytes that one transaction adds to the stores.
//!
//! Bytes are charged before they leave the client: as spilled writes, as sorted writes, or in a bulk load. Deletes and
//! locks are free. A transaction that commits from its buffer is never charged, because the buffer has its own bound.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::{Txn, txn::MutableTxnState};
use crate::Error;

/// The value of [`WriteQuota::max_bytes`] while there is no limit.
const NO_LIMIT: u64 = 0;

/// The bytes of keys and values that a session's current transaction may store, and has stored. The default has no
/// limit.
#[derive(Debug, Default)]
pub struct WriteQuota {
    max_bytes: AtomicU64,
    charged_bytes: AtomicU64,
}

impl WriteQuota {
    /// Removes the limit and all charges.
    pub fn reset(&self) {
        self.max_bytes.store(NO_LIMIT, Relaxed);
        self.charged_bytes.store(0, Relaxed);
    }

    /// Sets the limit to `bytes`, which must not be zero, unless it has been set higher since the last reset.
    pub fn grant(&self, bytes: u64) {
        debug_assert!(bytes != NO_LIMIT, "a grant sets a limit");
        self.max_bytes.fetch_max(bytes, Relaxed);
    }

    /// Charges the result of `bytes`, which is only called if there is a limit. Beyond the limit, charges nothing and
    /// fails with [`Error::QuotaExceeded`].
    pub fn charge(&self, bytes: impl FnOnce() -> usize) -> Result<(), Error> {
        let max_bytes = self.max_bytes.load(Relaxed);
        if max_bytes == NO_LIMIT {
            return Ok(());
        }

        let bytes = bytes() as u64;
        let grown = |charged: u64| Some(charged + bytes).filter(|total| *total <= max_bytes);
        if self.charged_bytes.try_update(Relaxed, Relaxed, grown).is_err() {
            return Err(Error::QuotaExceeded { max_bytes });
        }
        Ok(())
    }
}

impl Txn {
    /// Charges the transaction's writes to `quota` from now on. Spills and loads beyond it fail with
    /// [`Error::QuotaExceeded`]. Except in a commit, the transaction can then roll back to a savepoint and go on.
    pub fn set_write_quota(&self, quota: Arc<WriteQuota>) {
        self.inner.state.lock().write_quota = Some(quota);
    }
}

impl MutableTxnState {
    /// Calls [`WriteQuota::charge`] if the transaction has a quota.
    pub(super) fn charge_write_quota(&self, bytes: impl FnOnce() -> usize) -> Result<(), Error> {
        self.write_quota.as_ref().map_or(Ok(()), |quota| quota.charge(bytes))
    }

    /// Returns the most that the writes so far can be charged. That includes the buffer, whose writes outlast a
    /// rollback to this point even if they are spilled later.
    pub(super) fn max_quota_charge(&self) -> u64 {
        let charged_bytes = self.write_quota.as_ref().map_or(0, |quota| quota.charged_bytes.load(Relaxed));
        charged_bytes + self.buffer.size_bytes() as u64
    }

    /// Refunds the writes since [`Self::max_quota_charge`] returned `max_charge`.
    pub(super) fn refund_write_quota(&self, max_charge: u64) {
        if let Some(quota) = &self.write_quota {
            quota.charged_bytes.fetch_min(max_charge, Relaxed);
        }
    }
}
