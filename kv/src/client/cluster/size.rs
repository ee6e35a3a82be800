//! Size estimates of key ranges, from the leaders of their regions.

use proto::{
    KeyRange,
    wire::{SizeRequest, kv_request::Body},
};

use crate::{
    Client, Error,
    client::routing::{ReadSource, fail_if_refused, response_of},
};

impl Client {
    /// Returns the approximate bytes of one replica of `range`, including old versions and locks. `range` must not be
    /// empty. A table with a fill source counts as at least as large as its source.
    pub async fn size(&self, range: KeyRange) -> Result<u64, Error> {
        let mut missing_bytes = 0;
        for (own, source) in self.source_ranges(&range) {
            missing_bytes += self.stored_size(source).await?.saturating_sub(self.stored_size(own).await?);
        }
        Ok(self.stored_size(range).await? + missing_bytes)
    }

    async fn stored_size(&self, mut range: KeyRange) -> Result<u64, Error> {
        let mut total = 0;
        loop {
            let (part, bytes) = self.size_in_first_region(&range).await?;
            total += bytes;
            if part.end == range.end {
                return Ok(total);
            }
            range.start = part.end;
        }
    }

    /// Whether `range` lies in one region and holds no record: no version of any time, no lock, and no fill source.
    pub async fn is_blank(&self, range: &KeyRange) -> Result<bool, Error> {
        if self.has_fill_source_in(range) {
            return Ok(false);
        }

        let (part, bytes) = self.size_in_first_region(range).await?;
        Ok(part == *range && bytes == 0)
    }

    /// Returns the part of `range` that lies in its first region, and that part's approximate size in bytes.
    async fn size_in_first_region(&self, range: &KeyRange) -> Result<(KeyRange, u64), Error> {
        let request = |part: KeyRange| Body::Size(SizeRequest { range: Some((&part).into()) });
        let reverse = false;
        let (part, reply) = self
            .call_first_region_of_range(range, reverse, ReadSource::Leader, self.new_operation_deadline(), request)
            .await?;

        let size = response_of!(reply, Size)?;
        fail_if_refused(size.error)?;
        Ok((part, size.bytes))
    }
}
