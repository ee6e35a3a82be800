//! Ids that a gateway has reserved for tables, indexes and other objects.
//!
//! A gateway that makes many objects reserves ids ahead, which saves a commit for each object.
//! Ids must follow creation order, so the gateway discards its reserve when the catalog contains a higher id.

use std::ops::Range;

use kv::Client;
use parking_lot::Mutex;

use crate::{error::SqlResult, store};

/// A SQL node reserves ids in advance: the number that it has used in a row, divided by this. So few ids are wasted.
const AHEAD_DIVISOR: u32 = 8;
const MAX_AHEAD: u32 = 256;

/// The ids that a gateway has reserved.
#[derive(Default)]
pub struct IdAllocator(Mutex<ReservedIds>);

#[derive(Default)]
struct ReservedIds {
    left: Range<u32>,
    /// The number of ids that this gateway has used since another gateway last allocated any.
    used: u32,
}

impl IdAllocator {
    /// Allocates `count` consecutive, cluster-wide unique ids above `highest`, and returns the first.
    pub async fn take(&self, client: &Client, count: u32, highest: u32) -> SqlResult<u32> {
        loop {
            let wanted = {
                let mut reserve = self.0.lock();
                let first = reserve.left.start;
                if first > highest && reserve.left.len() >= count as usize {
                    *reserve = ReservedIds { left: first + count..reserve.left.end, used: reserve.used + count };
                    return Ok(first);
                }
                count + (reserve.used / AHEAD_DIVISOR).min(MAX_AHEAD)
            };
            let first = store::allocate_ids(client, wanted).await?;
            let mut reserve = self.0.lock();
            if reserve.left.end != first || reserve.left.start <= highest {
                *reserve = ReservedIds { left: first + count..first + wanted, used: 0 };
                return Ok(first);
            }
            reserve.left.end += wanted;
        }
    }
}
