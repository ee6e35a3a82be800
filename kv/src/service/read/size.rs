//! The size of a range on the leader's store.

use proto::{
    Cf, KeyRange,
    wire::{RegionError, SizeRequest, SizeResponse, kv_response::Body},
};
use raftstore::engine::Snapshot;

use crate::{
    Reply,
    service::request::{RequestContext, reply_with_body},
    storage::mvcc::MvccError,
};

/// If the engine estimates a range below this many bytes, the range is read to get its exact size. The estimate is poor
/// for small ranges, because it counts only whole SST blocks and omits memtables.
const EXACT_SIZE_THRESHOLD_BYTES: u64 = 4 << 20;

impl RequestContext<'_> {
    pub(crate) async fn approximate_range_size(&self, request: SizeRequest) -> Result<Reply, RegionError> {
        let range: KeyRange = request.range.unwrap_or_default().into();
        let snapshot = self.snapshot().await?;
        if range.is_empty() || !snapshot.region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }

        let response = match self.exact_or_estimated_bytes(&*snapshot.engine, &range) {
            Ok(bytes) => SizeResponse { bytes, error: None },
            Err(fault) => SizeResponse { bytes: 0, error: Some(fault.into()) },
        };
        Ok(reply_with_body(Body::Size(response)))
    }

    /// Returns the bytes of the versions and locks in `range`: counted if they are few, and otherwise estimated.
    fn exact_or_estimated_bytes(&self, snapshot: &dyn Snapshot, range: &KeyRange) -> Result<u64, MvccError> {
        let estimate = self.inner.store.approximate_bytes(range)?;
        if estimate >= EXACT_SIZE_THRESHOLD_BYTES {
            return Ok(estimate);
        }

        let mut bytes = 0;
        for cf in [Cf::Data, Cf::Lock] {
            let mut cursor = snapshot.cursor(cf, &range.start, &range.end);
            let mut is_valid = cursor.seek_to_first()?;
            while is_valid && bytes < EXACT_SIZE_THRESHOLD_BYTES {
                bytes += (cursor.key().len() + cursor.value().len()) as u64;
                is_valid = cursor.next()?;
            }
        }
        Ok(bytes)
    }
}
