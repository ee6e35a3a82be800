//! Bounds the memory of operations whose results or intermediate states can be much larger than their inputs.
//!
//! Each has a fixed limit. Below it, the operation asks the process for the memory before it allocates.

use std::sync::OnceLock;

use crate::{Error, Result, invalid};

/// The greatest number of positions that an operation generates. They take 320 MB.
pub const MAX_POSITIONS: usize = 10_000_000;
/// The memory of a generated position in bytes: in its shape, in WKB, and in the hexadecimal digits of that.
const POSITION_BYTES: usize = 128;

/// A function that returns whether the process can allocate this many bytes.
type RoomCheck = fn(usize) -> bool;

static ROOM_CHECK: OnceLock<RoomCheck> = OnceLock::new();

/// Installs the check of the process's memory. Only the first call has an effect. Without one, only fixed limits apply.
pub fn install_room_check(check: RoomCheck) {
    ROOM_CHECK.get_or_init(|| check);
}

/// Fails with [`Error::OutOfMemory`] if the process cannot allocate `bytes` more.
pub fn check_room(bytes: usize) -> Result<()> {
    if ROOM_CHECK.get().is_none_or(|has_room| has_room(bytes)) { Ok(()) } else { Err(Error::OutOfMemory(bytes)) }
}

/// Fails if the result of `function` would have more than [`MAX_POSITIONS`], or if `count` is NaN.
pub(crate) fn check_position_count(function: &str, count: f64) -> Result<()> {
    if count <= MAX_POSITIONS as f64 {
        return Ok(());
    }
    Err(invalid(format!("{function}: the result would have more than {MAX_POSITIONS} points")))
}

/// Like [`check_position_count`], before the positions exist. Also fails if the process lacks the memory for them.
pub(crate) fn check_room_for_positions(function: &str, count: f64) -> Result<()> {
    check_position_count(function, count)?;
    check_room(count as usize * POSITION_BYTES)
}
