//! The counter checker: every increment must be counted exactly once.
//!
//! Each increment returns the counter's new value. No two return the same value. One that began after another was
//! answered returns a greater value. The final value counts all acknowledged increments and some of unknown outcome.

use std::{collections::BTreeSet, time::Duration};

/// One increment as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Increment {
    /// When the increment was called.
    pub called: Duration,
    /// The increment's outcome. `Some(Ok)` holds the time of the answer and the counter's new value. `Some(Err)` means
    /// that it certainly failed, and `None` that the outcome is unknown.
    pub answered: Option<Result<(Duration, u64), ()>>,
}

/// Checks the increments against each other and against `end`, the counter's final value.
pub fn check(increments: &[Increment], end: u64) -> Result<(), String> {
    let done = |one: &Increment| match one.answered {
        Some(Ok((at, value))) => Some((one.called, at, value)),
        _ => None,
    };
    let mut answered: Vec<(Duration, Duration, u64)> = increments.iter().filter_map(done).collect();
    let unknown = increments.iter().filter(|increment| increment.answered.is_none()).count() as u64;

    let values: BTreeSet<u64> = answered.iter().map(|(_, _, value)| *value).collect();
    if values.len() != answered.len() {
        return Err(format!("{} increments saw only {} different values", answered.len(), values.len()));
    }
    if let Some(value) = values.iter().find(|value| !(1..=end).contains(value)) {
        return Err(format!("an increment saw {value}, the counter ended at {end}"));
    }
    if end > answered.len() as u64 + unknown {
        return Err(format!(
            "the counter ended at {end}, after {} increments and {unknown} of unknown outcome",
            answered.len()
        ));
    }

    // Check real-time order: an increment must return a higher value than every increment that was answered before it
    // began.
    answered.sort_unstable();
    let mut ends: Vec<(Duration, u64)> = answered.iter().map(|(_, at, value)| (*at, *value)).collect();
    ends.sort_unstable();
    let mut ends = ends.into_iter().peekable();

    let mut highest = 0;
    for (called, _, value) in answered {
        while let Some((_, ended)) = ends.next_if(|(at, _)| *at < called) {
            highest = highest.max(ended);
        }
        if value <= highest {
            return Err(format!("an increment called at {called:?} saw {value}, {highest} had been answered before"));
        }
    }
    Ok(())
}
