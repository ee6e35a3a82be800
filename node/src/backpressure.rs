//! Keeps bulk writes from outrunning the splits of their regions.
//!
//! Each bulk write checks its region's size. Above the split size, PD hears of the region at once, and the split runs
//! while the load goes on. From one and a half times that size, counting the writes in flight, a write waits for the
//! split. That leaves room below three times the size for the memtables, which no estimate includes. RocksDB does
//! not limit their number, so a write also waits while flushes are behind.
//!
//! PD also hears of a load that appends. It cuts the region ahead of such a load, and moves the new part while it is small.
//!
//! A write waits for at most half of its timeout, and is then served. So a region that cannot be split slows a load,
//! but never fails it. Small writes, commits and rollbacks do not wait.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kv::{
    Clock, SortedRun,
    waits::{self, WaitEvent},
};
use parking_lot::Mutex;
use prost::Message;
use proto::{
    Region, RegionId,
    wire::{KvRequest, RequestHeader, kv_request::Body},
};
use raftstore::{StoreHandle, engine::Engine};

use crate::region_size::RegionSizes;

/// The least size of a bulk write, in bytes.
const BULK_BYTES: u64 = 32 << 10;
/// A prewrite with fewer keys is no bulk write, unless it is a spill. No split helps a single large row.
const BULK_KEYS: usize = 512;
/// A healthy family flushes one memtable while it fills the next.
const MAX_IMMUTABLE_MEMTABLES: u64 = 1;
/// The interval between the checks of a waiting write, in ms.
const POLL_MS: u64 = 10;
/// The longest wait of one write, in ms.
const WAIT_MAX_MS: u64 = 2_000;

/// Delays the bulk writes to a store's oversized regions.
pub struct Backpressure {
    store: StoreHandle,
    engine: Arc<dyn Engine>,
    sizes: Arc<RegionSizes>,
    bytes_in_flight: Mutex<BTreeMap<RegionId, u64>>,
}

/// Counts a bulk write as in flight until it is dropped.
pub struct WritePermit<'a> {
    owner: &'a Backpressure,
    region: RegionId,
    bytes: u64,
}

impl Drop for WritePermit<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.owner.bytes_in_flight.lock();
        in_flight.entry(self.region).and_modify(|bytes| *bytes -= self.bytes);
        in_flight.retain(|_, bytes| *bytes > 0);
    }
}

impl Backpressure {
    /// Creates the back-pressure for the regions of `store`.
    pub fn new(store: StoreHandle, engine: Arc<dyn Engine>, sizes: Arc<RegionSizes>) -> Self {
        Backpressure { store, engine, sizes, bytes_in_flight: Mutex::default() }
    }

    /// Waits until `request` may be served, and takes the wait off its timeout. Returns a permit for a bulk write.
    pub async fn admit(&self, clock: &dyn Clock, request: &mut KvRequest) -> Option<WritePermit<'_>> {
        let (first_key, bytes) = bulk_write(request.body.as_ref()?)?;
        let header = request.header.as_mut().filter(|_| bytes >= BULK_BYTES)?;
        let (region, size) = self.region_and_bytes(header)?;
        self.sizes.note_bulk_write(&*self.engine, (&region, size), first_key, clock.now()).ok()?;

        let region = region.id;
        let start = clock.now();
        let wait_max_ms = WAIT_MAX_MS.min(header.deadline_ms / 2);
        loop {
            // In this order, a memtable that is flushed meanwhile is not missed.
            let are_flushes_behind = self.engine.backlog().ok()?.immutable_memtables > MAX_IMMUTABLE_MEMTABLES;
            let size = self.region_and_bytes(header)?.1;
            let wait_ms = clock.now().since(start).as_millis() as u64;
            {
                let mut in_flight = self.bytes_in_flight.lock();
                let size = size + in_flight.get(&region).unwrap_or(&0);
                let has_room = size <= self.sizes.split_bytes() / 2 * 3 && !are_flushes_behind;
                if has_room || wait_ms >= wait_max_ms {
                    *in_flight.entry(region).or_default() += bytes;
                    header.deadline_ms -= wait_ms.min(wait_max_ms);
                    return Some(WritePermit { owner: self, region, bytes });
                }
            }
            waits::during(WaitEvent::FlowControl, clock.sleep(Duration::from_millis(POLL_MS))).await;
        }
    }

    /// Returns a request's region and its size. Returns `None` if the request is misrouted, as it is after the split.
    fn region_and_bytes(&self, header: &RequestHeader) -> Option<(Arc<Region>, u64)> {
        let view = self.store.status(RegionId(header.region_id))?.view;
        let is_led_elsewhere = view.leader.is_some_and(|leader| leader.id != view.peer.id);
        if is_led_elsewhere || view.region.epoch.version != header.epoch?.version {
            return None;
        }
        Some((view.region.clone(), self.sizes.current_bytes(&*self.engine, &view.region).ok()?))
    }
}

/// Returns the first key and the bytes of a request that writes many keys.
fn bulk_write(body: &Body) -> Option<(&[u8], u64)> {
    let (first_key, bytes) = match body {
        Body::Load(load) => (SortedRun::peek_first_key(&load.run)?, load.run.len()),
        Body::Prewrite(write) if let Some(sorted) = &write.sorted => {
            (SortedRun::peek_first_key(&sorted.rows)?, sorted.rows.len())
        }
        Body::Prewrite(write) if write.spill > 0 || write.mutations.len() >= BULK_KEYS => {
            (&write.mutations.first()?.key[..], write.encoded_len())
        }
        _ => return None,
    };
    Some((first_key, bytes as u64))
}
