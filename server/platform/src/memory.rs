//! The memory use of this process, as the kernel reports it.

use std::fs;

/// Returns the resident memory of the process in bytes, not counting mapped files such as the binary. Returns 0 if
/// `/proc` is not available.
pub fn resident_bytes() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim_end_matches("kB").trim().parse().ok());
    kib.unwrap_or(0usize) << 10
}
