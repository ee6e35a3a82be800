//! The ids that a SQL node has reserved for new tables, indexes and other objects.
//!
//! A node that creates many objects reserves ids in advance, which saves a commit for each object. Ids must follow
//! creation order, so the node discards its reserved ids once the catalog contains a higher one.

use std::ops::Range;

use kv::Client;
use parking_lot::Mutex;

use crate::{error::SqlResult, store};

/// A SQL node reserves one id in advance for every `AHEAD_DIVISOR` ids that it has just used in a row. That keeps the
/// share of wasted ids small.
const AHEAD_DIVISOR: u32 = 8;
const MAX_AHEAD: u32 = 256;

/// The descriptor ids that this SQL node has reserved in advance.
#[derive(Default)]
pub struct IdAllocator(Mutex<ReservedIds>);

#[derive(Default)]
struct ReservedIds {
    remaining: Range<u32>,
    /// The number of ids that this SQL node has used in a row, with no other node allocating ids in between.
    consecutive_used: u32,
}

impl IdAllocator {
    /// Allocates `count` consecutive, cluster-wide unique ids above `highest`, and returns the first.
    pub async fn take(&self, client: &Client, count: u32, highest: u32) -> SqlResult<u32> {
        loop {
            let refill_count = {
                let mut reserve = self.0.lock();
                let first = reserve.remaining.start;
                if first > highest && reserve.remaining.len() >= count as usize {
                    *reserve = ReservedIds {
                        remaining: first + count..reserve.remaining.end,
                        consecutive_used: reserve.consecutive_used + count,
                    };
                    return Ok(first);
                }
                count + (reserve.consecutive_used / AHEAD_DIVISOR).min(MAX_AHEAD)
            };

            let first = store::allocate_ids(client, refill_count).await?;
            let mut reserve = self.0.lock();
            if reserve.remaining.end != first || reserve.remaining.start <= highest {
                *reserve = ReservedIds { remaining: first + count..first + refill_count, consecutive_used: 0 };
                return Ok(first);
            }
            reserve.remaining.end += refill_count;
        }
    }
}
