//! The last line of defence: the resident memory of the process, which also has all that nobody has counted.
//!
//! Measuring it reads a file, so that is done once per `STEP_BYTES` by which all accounts and charges together have
//! grown. A step for each of them would let a thousand sessions grow unseen.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::{METER, STEP_BYTES, charge::Priority};

/// The bytes of growth that were reported since the process last had room.
static UNMEASURED_BYTES: AtomicUsize = AtomicUsize::new(0);
/// Whether the last measurement has found the process beyond the point at which growth is refused.
static IS_SHORT: AtomicBool = AtomicBool::new(false);

/// Returns the process's limit in bytes, which is `usize::MAX` without a meter.
pub(super) fn limit_bytes() -> usize {
    METER.get().map_or(usize::MAX, |meter| meter.limit_bytes())
}

pub(super) fn is_short() -> bool {
    IS_SHORT.load(Relaxed)
}

/// Returns whether so much of the process is in use, without its caches, that a group which holds much must stop growing.
/// What is left is for the statements of the other groups.
pub(super) fn is_crowded(priority: Priority) -> bool {
    let Some(meter) = METER.get() else { return false };
    let sixteenths = if priority == Priority::Large { 10 } else { 11 };
    let is_above = || meter.pressure(0).1 > meter.limit_bytes() / 16 * sixteenths;
    is_above() && {
        meter.release_free_pages();
        is_above()
    }
}

/// Returns whether a caller that has allocated `grown` bytes since its last call may allocate `more`. With
/// `may_overdraw` it may take the process to 15/16 of its limit. A refusal is always based on a new
/// measurement.
pub(super) fn has_room(grown: usize, more: usize, may_overdraw: bool) -> bool {
    let Some(meter) = METER.get() else { return true };
    let step = STEP_BYTES as usize;
    let reported = grown.saturating_add(more).min(step);
    if UNMEASURED_BYTES.fetch_add(reported, Relaxed) + reported < step {
        return true;
    }

    let is_short = meter.lacks(more);
    IS_SHORT.store(is_short, Relaxed);
    let fits_overdraft = || meter.pressure(0).1.saturating_add(more) <= meter.limit_bytes() / 16 * 15;
    let has_room = !is_short || (may_overdraw && fits_overdraft());
    if has_room {
        UNMEASURED_BYTES.store(0, Relaxed);
    }
    has_room
}
