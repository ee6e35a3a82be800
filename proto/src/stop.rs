//! The words with which PD and the tools say why a store may not stop.

use crate::wire::{MayStopResponse, VoterTrouble};

impl VoterTrouble {
    /// Returns the rest of a sentence whose subject is the voter's store.
    pub fn predicate(self) -> &'static str {
        match self {
            VoterTrouble::Silent | VoterTrouble::Unconfirmed => "does not report",
            VoterTrouble::Unreachable => "does not answer its leader",
            VoterTrouble::Lagging => "is catching up",
            VoterTrouble::Rebuilding => "is being rebuilt",
            VoterTrouble::Damaged => "has a damaged file",
            VoterTrouble::Stopping => "is reserved for a stop",
        }
    }
}

impl MayStopResponse {
    /// Adds to the reason what a yes does not promise.
    pub fn add_caveat(&mut self, caveat: &str) {
        if !self.reason.is_empty() {
            self.reason.push_str("; ");
        }
        self.reason.push_str(caveat);
    }
}
