//! Lets the caller of a commit stop waiting for it, and tells whether the transaction may commit all the same.
//!
//! Only some requests can decide a commit: a 1PC, the prewrites of an async commit, and the commit of the primary. Each
//! passes the gate before it is sent, and is counted until a store has certainly refused it. A closed gate lets none
//! pass. So if it is closed at a count of zero, the transaction never commits.
//!
//! The commit itself runs on: it meets the closed gate, finds out the outcome, and removes its locks.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use crate::Error;

/// The bit of a closed gate. The others count the requests that may have taken effect.
const CLOSED: u32 = 1 << 31;

/// The gate of one transaction's commit. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CommitGate(Arc<AtomicU32>);

impl CommitGate {
    /// Closes the gate. Returns whether a request that has passed it may have committed the transaction, or may still.
    pub fn close(&self) -> bool {
        self.0.fetch_or(CLOSED, Ordering::SeqCst) & !CLOSED > 0
    }

    /// Counts a request that can decide the commit. Fails with [`Error::Unavailable`] if it must not be sent.
    pub(crate) fn pass(&self) -> Result<(), Error> {
        refuse_if_closed(self.0.fetch_add(1, Ordering::SeqCst)).inspect_err(|_| self.record_no_effect())
    }

    /// Fails like [`Self::pass`], for a request that decides nothing.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        refuse_if_closed(self.0.load(Ordering::SeqCst))
    }

    /// Records that a request which has passed has certainly written nothing.
    pub(crate) fn record_no_effect(&self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

fn refuse_if_closed(state: u32) -> Result<(), Error> {
    if state & CLOSED == 0 { Ok(()) } else { Err(Error::Unavailable("the commit was interrupted".to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_may_have_taken_effect_leaves_a_doubt() {
        let refused = CommitGate::default();
        refused.pass().unwrap();
        refused.record_no_effect();
        assert!(!refused.close());
        assert!(refused.pass().is_err() && refused.check_open().is_err());
        assert!(!refused.close());

        let lost_then_refused = CommitGate::default();
        lost_then_refused.pass().unwrap();
        lost_then_refused.pass().unwrap();
        lost_then_refused.record_no_effect();
        assert!(lost_then_refused.close());
    }
}
