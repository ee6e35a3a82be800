//! A hash of everything that happened in a run, to check determinism.

/// A running hash of a simulation's events. It uses FNV-1a, which is fast and gives the same result on every machine.
#[derive(Clone)]
pub struct Trace(u64);

impl Default for Trace {
    fn default() -> Self {
        Trace(0xcbf2_9ce4_8422_2325)
    }
}

impl Trace {
    /// Mixes `bytes` into the hash.
    pub fn add_bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    /// Mixes an event's label and number into the hash.
    pub fn add(&mut self, label: &str, detail: u64) {
        self.add_bytes(label.as_bytes());
        self.add_bytes(&detail.to_le_bytes());
    }
    /// Returns the hash of everything added so far.
    pub fn hash(&self) -> u64 {
        self.0
    }
    /// Returns the FNV-1a hash of `bytes`.
    pub fn of(bytes: &[u8]) -> u64 {
        let mut trace = Trace::default();
        trace.add_bytes(bytes);
        trace.0
    }
}
