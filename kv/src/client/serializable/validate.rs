//! Validation: asks the leaders whether a serializable transaction's reads are still unchanged.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use proto::{
    KeyRange, RegionId, Timestamp,
    wire::{ValidateRequest, kv_request::Body},
};

use crate::{
    Client, Error,
    client::{
        locks::resolver::LockResolveState,
        routing::{Backoff, Deadline, response_of, unexpected_key_error},
    },
    error::KeyErrorClass,
};

/// Maximum number of regions validated in parallel.
const MAX_PARALLEL_REQUESTS: usize = 16;
/// Maximum number of retries when a younger transaction's lock blocks the validation of reads: about 800 ms in total.
/// The limit applies only if the validating transaction holds locks itself, and so could deadlock.
const MAX_WAITS_FOR_YOUNGER_TXN: u32 = 25;
/// Maximum number of retries when an older transaction's lock blocks the validation of reads: about 30 ms in total. It
/// is the lower limit, so that of two transactions that block each other, the younger one fails first.
const MAX_WAITS_FOR_OLDER_TXN: u32 = 5;

/// The parameters for checking that a serializable transaction's reads are unchanged at its commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidationParams {
    /// The start timestamp of the transaction whose reads are validated.
    pub(crate) start_ts: Timestamp,
    /// The snapshot that the transaction has read.
    pub(crate) snapshot_ts: Timestamp,
    /// The intended commit timestamp.
    pub(crate) commit_ts: Timestamp,
    /// Whether the transaction has prewritten locks. Others may then wait for it, so its own waits must be bounded.
    pub(crate) holds_locks: bool,
    /// Whether the transaction commits at `commit_ts`, so that it can precede prepared writers of what it has read.
    pub(crate) may_push_prepared_txns: bool,
}

impl Client {
    /// Fails with [`Error::ReadConflict`] if another transaction has changed `spans` (sorted, disjoint) after the
    /// snapshot, up to `commit_ts`.
    pub(crate) async fn validate_reads(
        &self,
        spans: &[KeyRange],
        validation: ValidationParams,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let parts = self.group_spans_by_region(spans, deadline).await?;
        let find_first = false;
        let validate = |part| self.validate_region_spans(part, validation, find_first, deadline);
        stream::iter(parts)
            .map(validate)
            .buffer_unordered(MAX_PARALLEL_REQUESTS)
            .map_ok(|_| ())
            .try_collect::<()>()
            .await
    }

    /// Returns the commit timestamp and key of the earliest change to `spans` after the snapshot, or `None` if nothing
    /// has changed. Fails with [`Error::ReadConflict`] if another transaction's lock blocks the search for too long.
    pub(in crate::client) async fn earliest_change_in_spans(
        &self,
        spans: &[KeyRange],
        validation: ValidationParams,
        deadline: Deadline,
    ) -> Result<Option<(Timestamp, Bytes)>, Error> {
        let parts = self.group_spans_by_region(spans, deadline).await?;
        let find_first = true;
        let validate = |part| self.validate_region_spans(part, validation, find_first, deadline);
        let changes: Vec<_> =
            stream::iter(parts).map(validate).buffer_unordered(MAX_PARALLEL_REQUESTS).try_collect().await?;
        Ok(changes.into_iter().flatten().min())
    }

    /// Splits spans at the cached region boundaries, and groups them by region.
    async fn group_spans_by_region(&self, spans: &[KeyRange], deadline: Deadline) -> Result<Vec<Vec<KeyRange>>, Error> {
        let mut parts: Vec<(RegionId, Vec<KeyRange>)> = Vec::new();
        for span in spans {
            let mut rest = Some(span.clone());
            while let Some(span) = rest.take() {
                let route = self.locate(&span.start, deadline).await?;
                let Some(piece) = route.region.range.intersect(&span) else { break };
                rest = span_remainder_after(&span, &piece);
                match parts.last_mut() {
                    Some((region, part)) if *region == route.region.id => part.push(piece),
                    _ => parts.push((route.region.id, vec![piece])),
                }
            }
        }
        Ok(parts.into_iter().map(|(_, part)| part).collect())
    }

    /// Validates spans that are expected to lie in one region. Uses several requests if the region has been split
    /// meanwhile. With `find_first`, a change is no error, and the earliest one is returned with its key.
    async fn validate_region_spans(
        &self,
        mut spans: Vec<KeyRange>,
        validation: ValidationParams,
        find_first: bool,
        deadline: Deadline,
    ) -> Result<Option<(Timestamp, Bytes)>, Error> {
        let ValidationParams { start_ts, snapshot_ts: snapshot, commit_ts: mut until_ts, .. } = validation;
        let mut first_change = None;
        let mut backoff = Backoff::ROUTING;
        let mut lock_wait = LockResolveState::one_lock_at_a_time();
        let mut wait_count = 0;
        let mut bypassed_txns = Vec::new();
        while let Some(first) = spans.first() {
            let route = self.locate(&first.start, deadline).await?;
            let pieces: Vec<KeyRange> = spans.iter().map_while(|span| route.region.range.intersect(span)).collect();
            let request = ValidateRequest {
                spans: pieces.iter().map(Into::into).collect(),
                start_ts: start_ts.0,
                at_ts: until_ts.0,
                snapshot_ts: snapshot.0,
                find_first,
                passed: bypassed_txns.clone(),
            };

            let attempt = self.send_once(&route, Body::Validate(request), backoff.attempt_timeout(), deadline).await;
            let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? else { continue };
            let response = response_of!(reply, Validate)?;

            // From here on, only an earlier change matters.
            if let Some(change) = response.first_change {
                let changed_at = Timestamp(change.conflict_commit_ts);
                until_ts = changed_at.prev();
                first_change = Some((changed_at, change.key));
            }

            match response.error.map(KeyErrorClass::from) {
                // All pieces are validated. The last one's span may continue in the next region.
                None if response.resume_key.is_empty() => {
                    let piece_count = pieces.len();
                    let remainder = pieces.last().and_then(|last| span_remainder_after(&spans[piece_count - 1], last));
                    spans.drain(..piece_count);
                    spans.splice(..0, remainder);
                }
                // The leader has stopped early.
                None => {
                    let unchecked_range = KeyRange::new(response.resume_key, "");
                    spans = spans.iter().filter_map(|span| span.intersect(&unchecked_range)).collect();
                }
                Some(KeyErrorClass::Locked(lock)) => {
                    // A prepared transaction may hold its lock for long. It is forced to commit later than this one,
                    // and ignored.
                    if validation.may_push_prepared_txns
                        && self.push_prepared_txn_commit_ts(&lock, validation.commit_ts, deadline).await?
                    {
                        bypassed_txns.push(lock.start_ts);
                        continue;
                    }

                    // Waiting while holding locks could deadlock, so the waits are limited, and the younger transaction
                    // fails first.
                    wait_count += 1;
                    let max_waits =
                        if lock.start_ts < start_ts.0 { MAX_WAITS_FOR_OLDER_TXN } else { MAX_WAITS_FOR_YOUNGER_TXN };
                    if validation.holds_locks && wait_count > max_waits {
                        return Err(Error::ReadConflict { key: lock.key });
                    }
                    self.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?;
                }
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        Ok(first_change)
    }
}

/// Returns the part of `span` after its prefix `piece`, or `None` if nothing is left.
fn span_remainder_after(span: &KeyRange, piece: &KeyRange) -> Option<KeyRange> {
    let rest = KeyRange::new(piece.end.clone(), span.end.clone());
    (!piece.end.is_empty() && !rest.is_empty()).then_some(rest)
}
