//! Checks that a conversion fits into the node's memory. Its input says little about its size: a row may have one long
//! value many times, and a few bytes of Arrow can stand for billions of NULLs.

use catalog::error::SqlResult;

/// The growth between two checks, in bytes.
const STEP_BYTES: usize = 1 << 20;
/// How many further copies of the output are made on its way to a client, a file or a table.
const COPIES: usize = 2;

/// The size of the output of one conversion.
#[derive(Default)]
pub(crate) struct OutputSize {
    bytes: usize,
    checked_bytes: usize,
}

impl OutputSize {
    /// Adds `bytes`. Fails with 53200 if the node has no room for the copies of the output.
    pub fn add(&mut self, bytes: usize) -> SqlResult<()> {
        self.bytes += bytes;
        if self.bytes - self.checked_bytes < STEP_BYTES {
            return Ok(());
        }
        self.checked_bytes = self.bytes;
        memory::check_room(COPIES * self.bytes)
    }
}
