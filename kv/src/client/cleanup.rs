//! Passes over many regions that end old locks or delete dropped keys. Each is a [`Job`], and repeats a batch until it succeeds.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use proto::{
    KeyRange, Timestamp, keyspace,
    wire::{FindLocksRequest, LockRecord, UnsafeDeleteRangeRequest, kv_request::Body, kv_response},
};

use super::{
    Client,
    near::Source,
    read::{unexpected, wrong_answer},
    resolver::LockWait,
    sleepers,
};
use crate::{Error, Job, JobKind, error::Refusal};

/// Between two regions that are asked for old locks. A region that sleeps is woken by that: with fifty a second few are
/// awake at a time, and ten thousand take some minutes.
const OLDER_PAUSE: Duration = Duration::from_millis(20);

/// After so many of those regions (five seconds) the stores are asked again which regions sleep. Otherwise all that have
/// fallen asleep or were split off since would be woken, one by one.
const PAGES_PER_SLEEPER_LIST: usize = 256;

/// A pass over the locks of a range.
struct LockScan<F> {
    /// What is not known to be free of such locks yet.
    rest: KeyRange,
    sought: FindLocksRequest,
    /// Which of the locks that are found have to end.
    matters: F,
    wait: LockWait,
}

impl<F> LockScan<F> {
    fn new(rest: KeyRange, sought: FindLocksRequest, matters: F) -> Self {
        LockScan { rest, sought, matters, wait: LockWait::on_range() }
    }

    /// Goes on at `key`. Returns whether the range has keys from there on.
    fn move_to(&mut self, key: Bytes) -> bool {
        let has_more = !sleepers::is_beyond(&key, &self.rest);
        self.rest.start = key;
        has_more
    }
}

impl Client {
    /// Waits until no lock in `range` needs a key of `dropped` to learn its transaction's outcome, and resolves the locks of finished and
    /// dead transactions. No transaction with such a key may begin to commit any more. The locks of `range` are scanned once for all of `dropped`.
    pub async fn finish_transactions(&self, dropped: &[KeyRange], range: &KeyRange, job: &Job) {
        let sought = FindLocksRequest { primaries: Some(range.into()), ..Default::default() };
        // A lock asks its primary, and the primary of an async commit asks all its locks.
        let is_dropped = |key: &[u8]| dropped.iter().any(|keys| keys.contains(key));
        let needs_dropped = |lock: &LockRecord| is_dropped(&lock.primary) || is_dropped(&lock.key);
        let mut scan = LockScan::new(range.clone(), sought, needs_dropped);
        while self.finish_page(&mut scan, job).await {}
    }

    /// Waits until no lock of a transaction that began before `safe_point` is left anywhere, and gets those of finished and dead
    /// ones out of the way. `safe_point` must be durable at PD, and refused by every store that has not just taken over.
    /// Regions that sleep without such locks sleep on.
    pub async fn finish_older(&self, safe_point: Timestamp) {
        let all = KeyRange::new(keyspace::keyspace_range(keyspace::PD_KEYSPACE).end, Bytes::new());
        let older = FindLocksRequest { started_before: safe_point.0, ..Default::default() };
        let job = self.jobs().start(JobKind::OldLocks, Bytes::new(), 0);
        let mut scan = LockScan::new(all, older, |_: &LockRecord| true);
        'pass: loop {
            let clear = match self.sleepers_clear_of(safe_point).await {
                Ok(clear) => clear,
                Err(error) => {
                    job.retry_after(error).await;
                    continue;
                }
            };
            tracing::debug!(%safe_point, sleepers = clear.len(), "old locks are looked for, but for sleepers that have none");
            for _ in 0..PAGES_PER_SLEEPER_LIST {
                let has_awake = sleepers::behind(&clear, &scan.rest.start).is_none_or(|behind| scan.move_to(behind));
                if !has_awake || !self.finish_page(&mut scan, &job).await {
                    break 'pass;
                }
                job.advance(1);
                self.inner.clock.sleep(OLDER_PAUSE).await;
            }
        }
        job.succeed();
    }

    /// Ends the locks of the scan's next page. Returns whether another page follows.
    async fn finish_page(&self, scan: &mut LockScan<impl Fn(&LockRecord) -> bool>, job: &Job) -> bool {
        loop {
            match job.batch(self.clear_page(scan)).await {
                Ok(Some(next)) => return scan.move_to(next),
                // Some of the locks may live on for a while.
                Ok(None) => {}
                Err(error) => job.retry_after(error).await,
            }
        }
    }

    /// Resolves the locks of the next page, or waits a little for their owners. Returns the end of a page that had none.
    async fn clear_page(&self, scan: &mut LockScan<impl Fn(&LockRecord) -> bool>) -> Result<Option<Bytes>, Error> {
        let sought = &scan.sought;
        let body = |part: KeyRange| Body::FindLocks(FindLocksRequest { range: Some((&part).into()), ..sought.clone() });
        let (part, reply) = self.call_clipped(&scan.rest, false, Source::Leader, self.deadline(), body).await?;
        let Some(kv_response::Body::FindLocks(found)) = reply.response.body else {
            return Err(wrong_answer("find locks"));
        };
        if let Some(error) = found.error {
            return Err(unexpected(Refusal::from(error)));
        }
        // The first lock of each transaction is resolved together with those behind it.
        let mut first_locks = BTreeMap::new();
        for lock in found.locks.iter().filter(|lock| (scan.matters)(lock)) {
            first_locks.entry(lock.start_ts).or_insert(lock);
        }
        if first_locks.is_empty() {
            return Ok(Some(if found.resume_key.is_empty() { part.end } else { found.resume_key }));
        }
        for lock in first_locks.into_values() {
            self.clear_lock(lock, &mut scan.wait, self.deadline()).await?;
        }
        Ok(None)
    }

    /// Drops every version and lock in `range`, region by region, outside of any transaction. Only for key
    /// spaces nobody reads or writes any more (the table id of a dropped or truncated table), [`super::COMMIT_MEMORY`] after the last
    /// commit there and after [`Client::finish_transactions`]. May be repeated.
    pub async fn delete_range_unsafe(&self, range: &KeyRange, job: &Job) {
        let mut rest = range.clone();
        let body = |part: KeyRange| Body::UnsafeDeleteRange(UnsafeDeleteRangeRequest { range: Some((&part).into()) });
        loop {
            let delete = async { self.call_clipped(&rest, false, Source::Leader, self.deadline(), body).await };
            match job.batch(delete).await {
                Ok((part, _)) if sleepers::is_beyond(&part.end, range) => return,
                Ok((part, _)) => rest.start = part.end,
                Err(error) => job.retry_after(error).await,
            }
        }
    }
}
