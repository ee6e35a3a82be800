//! Bulk loads on the leader. A large request becomes one SST file, which every replica ingests from one log entry.
//!
//! Loads latch no keys, and may write versions below the timestamps of reads already served. That is safe because no
//! other client uses their key range yet, or because each one that does has loaded the same versions before
//! (`client::fill_sources`).

use bytes::Bytes;
use proto::{
    Batch, Cf, KeyRange, Timestamp,
    wire::{DiskRoom, KeyError, LoadRequest, LoadResponse, RegionError, kv_response::Body},
};
use raftstore::RegionSnapshot;

use crate::{
    Reply, SortedRun,
    service::{
        read::spans::table_around,
        request::{RequestContext, check_keys_in_region, reply_with_body},
    },
    storage::{mvcc::MvccError, txn::load},
    waits::WaitEvent,
};

impl RequestContext<'_> {
    /// Writes the sorted rows of a bulk load as versions at one timestamp, without locks.
    pub(crate) async fn bulk_load(&self, request: LoadRequest) -> Result<Reply, RegionError> {
        let answer = |error| Ok(reply_with_body(Body::Load(LoadResponse { error })));
        let ts = Timestamp(request.ts);
        if let Err(refusal) = self.reject_future_ts(ts).await? {
            return answer(Some(refusal));
        }

        let run = match SortedRun::parse(request.run.clone()) {
            Ok(run) => run,
            Err(reason) => return answer(Some(MvccError::corrupt(&[], reason).into())),
        };
        let (Some(first), Some(last)) = (run.first_key(), run.last_key()) else {
            return answer(Some(MvccError::corrupt(&[], "a load has no rows").into()));
        };

        self.throttle_write(request.run.len()).await?;

        // Make garbage collection wait for this load. Otherwise a delayed load could bring back rows that were deleted
        // and collected in the meantime.
        let mut prewrite_guard = Some(self.inner.safe_point_lease.register_prewrite(ts));
        let mut claim_guard = None;
        let snapshot = self.snapshot().await?;
        check_keys_in_region(&snapshot.region, [first, last])?;
        // The zero byte makes the range's exclusive end the key just after `last`.
        let range = KeyRange::new(first.to_vec(), [last, &[0_u8][..]].concat());
        if let Err(refusal) = self.check_safe_point(ts).await? {
            // The safe point need not wait for a load that it has passed. Only the sweeps do.
            prewrite_guard = None;
            claim_guard = Some(self.inner.safe_point_lease.register_claimed_load().await);
            if !self.are_claimed(table_around(&range).as_slice(), ts).await? {
                return answer(Some(refusal));
            }
        }

        let mut batch = match self.build_bulk_load_batch(&snapshot, &request, &run, [first, last]) {
            Ok(batch) => batch,
            Err(refusal) => return answer(Some(refusal)),
        };

        if request.uses_reserve {
            batch.fullest_disk = DiskRoom::Reserve;
        }

        // A merge adds keys at an end of the region, so the run's ends show whether it has any of them.
        let ends = [Bytes::copy_from_slice(first), Bytes::copy_from_slice(last)];
        self.wait_for_inherited_lock_leases(&snapshot, &ends).await?;
        // A guard without keys counts as a write in flight, which holds new read leases off.
        let latch_guard = self
            .await_with_deadline(WaitEvent::WriteInFlight, "waiting for latches", self.inner.latches.acquire(&[]))
            .await?;
        self.wait_for_range_read_leases(&range).await?;

        // `None` marks all keys of the region as changed, for the statements that have read them from a follower.
        let recent_write = self.record_write_on_drop(&snapshot, None);
        self.propose(&snapshot, batch, move |_| drop((recent_write, prewrite_guard, claim_guard, latch_guard))).await?;
        answer(None)
    }

    /// Checks a load, and returns its batch: an SST file to ingest, or plain puts. `ends` are its first and last
    /// key.
    fn build_bulk_load_batch(
        &self,
        snapshot: &RegionSnapshot,
        request: &LoadRequest,
        run: &SortedRun,
        ends: [&[u8]; 2],
    ) -> Result<Batch, KeyError> {
        let ts = Timestamp(request.ts);
        if request.distinct
            && let Some(refusal) = load::check_distinct(&self.mvcc_reader(snapshot), run, ts)?
        {
            return Err(refusal);
        }

        if !request.ingest {
            return Ok(load::puts(run, ts));
        }

        let file = self.inner.store.sorted_file(&|put| load::records(run, ts, put)).map_err(MvccError::from)?;
        let [first_key, last_key] = ends.map(Bytes::copy_from_slice);
        let mut batch = Batch::default();
        batch.ingest(Cf::Data, first_key, last_key, file, ts);
        Ok(batch)
    }
}
