//! Bounds the memory of operations whose results or intermediate states can be much larger than their inputs.
//!
//! Each has a fixed limit. Below it, the operation asks its caller for the memory before it allocates.

use crate::{Result, interrupt, invalid};

/// The greatest number of positions that an operation generates. They take 320 MB.
pub const MAX_POSITIONS: usize = 10_000_000;
/// The memory of a generated position in bytes: in its shape, in WKB, and in the hexadecimal digits of that.
const POSITION_BYTES: usize = 128;

/// Fails if the result of `function` would have more than [`MAX_POSITIONS`], or if `count` is NaN.
pub(crate) fn check_position_count(function: &str, count: f64) -> Result<()> {
    if count <= MAX_POSITIONS as f64 {
        return Ok(());
    }
    Err(invalid(format!("{function}: the result would have more than {MAX_POSITIONS} points")))
}

/// Like [`check_position_count`], before the positions exist. Also asks for their memory.
pub(crate) fn check_room_for_positions(function: &str, count: f64) -> Result<()> {
    check_position_count(function, count)?;
    interrupt::allocate(count as usize * POSITION_BYTES);
    Ok(())
}
